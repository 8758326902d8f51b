package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// podTXTRecord is a TXT record with the name of the DNS server's pod.
const podTXTRecord = "pod.e2e.test."

// useNetHTTP sends GETs with the default settings of net/http, which repeats one if its connection breaks.
func (c *client) useNetHTTP(ctx context.Context) error {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil // a client outside the nodes inherits the proxy variables of this machine
	defer transport.CloseIdleConnections()
	return c.repeat(ctx, func() (string, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s/client/%d", c.Address, c.id), http.NoBody)
		if err != nil {
			return "", err
		}
		return fetch(transport, request)
	})
}

func (c *client) callGRPC(ctx context.Context) error {
	return c.useGRPC(ctx, func(ctx context.Context, conn *grpc.ClientConn, answer any) error {
		return conn.Invoke(ctx, "/"+grpcServiceName+"/"+methodWork, &emptypb.Empty{}, answer)
	})
}

// askForReports makes expensive calls on one connection, which at first leads to the pod of the ClientsConfig.
func (c *client) askForReports(ctx context.Context) error {
	l, err := linkTo(ctx, "grpc", c.Address, c.Pod)
	if err != nil {
		return err
	}
	defer l.close()
	return c.repeat(ctx, func() (string, error) { return l.call(ctx, methodReport) })
}

// readGRPCStreams reads one stream after another. Each counts as one request, which fails unless it is complete.
func (c *client) readGRPCStreams(ctx context.Context) error {
	return c.useGRPC(ctx, func(ctx context.Context, conn *grpc.ClientConn, answer any) error {
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/"+grpcServiceName+"/"+grpcStreamName)
		if err != nil {
			return err
		}
		_ = stream.SendMsg(&emptypb.Empty{}) // RecvMsg returns the error
		for count := 0; ; count++ {
			switch err := stream.RecvMsg(answer); {
			case errors.Is(err, io.EOF) && count == messagesPerStream:
				return nil
			case err != nil:
				return fmt.Errorf("after %d messages: %w", count, err)
			}
		}
	})
}

// useGRPC makes calls with the default settings of grpc-go, which reconnects by itself.
func (c *client) useGRPC(ctx context.Context, call func(ctx context.Context, conn *grpc.ClientConn, answer any) error) error {
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy()}
	if c.UsesRoundRobin {
		options = append(options, grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`))
	}
	conn, err := grpc.NewClient(c.Address, options...)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return c.repeat(ctx, func() (string, error) {
		ctx, cancel := ctx, func() {}
		if c.Timeout > 0 {
			ctx, cancel = context.WithTimeout(ctx, c.Timeout)
		}
		defer cancel()
		var server wrapperspb.StringValue
		ctx = metadata.AppendToOutgoingContext(ctx, "client", strconv.Itoa(c.id)) // nginx chooses its upstream by that
		err := call(ctx, conn, &server)
		return server.GetValue(), err
	})
}

// lookUpOnNewSockets opens a socket for each lookup, as resolvers do.
func (c *client) lookUpOnNewSockets(ctx context.Context) error {
	return c.repeat(ctx, func() (string, error) {
		return lookUp(ctx, func() (net.Conn, error) { return net.Dial("udp", c.Address) })
	})
}

// lookUpOnOneSocket sends all lookups through one socket, as DNS caches and proxies do. It gives each a second.
func (c *client) lookUpOnOneSocket(ctx context.Context) error {
	socket, err := net.Dial("udp", c.Address)
	if err != nil {
		return err
	}
	defer socket.Close()
	return c.repeat(ctx, func() (string, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return lookUp(ctx, func() (net.Conn, error) { return noCloseUDPConn{socket.(*net.UDPConn)}, nil })
	})
}

type noCloseUDPConn struct{ *net.UDPConn }

// Close does nothing.
func (noCloseUDPConn) Close() error { return nil }

// lookUp uses Go's resolver with the given sockets, instead of the name servers of this machine.
func lookUp(ctx context.Context, socket func() (net.Conn, error)) (string, error) {
	resolver := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return socket() }}
	records, err := resolver.LookupTXT(ctx, podTXTRecord)
	if failure, ok := errors.AsType[*net.DNSError](err); ok {
		err = errors.New(failure.Err) // the full error would name this machine's name server, which wasn't asked
	}
	if err != nil {
		return "", err
	}
	return records[0], nil
}
