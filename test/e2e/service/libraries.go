package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
)

const (
	// libraryRequestInterval is the time between two requests of a client, and libraryRetryDelay how long it waits after an error.
	libraryRequestInterval, libraryRetryDelay = time.Second, 100 * time.Millisecond
	// podTXTRecord is a TXT record with the name of the DNS server's pod.
	podTXTRecord = "pod.e2e.test."
)

// requestFunc sends one request. The answer is the name of a pod, followed by an ID of the connection.
type requestFunc func(ctx context.Context) (answer string, err error)

// RunLibraryClients runs clients of a Go library at its default settings until ctx ends. The library is http, grpc, dns or
// dns-socket. address is the ip:port of the service. RunLibraryClients writes the lines that ParseRequests reads.
func RunLibraryClients(ctx context.Context, out io.Writer, library, address string, count int) error {
	newClient, ok := map[string]func(address string, id int) (requestFunc, error){
		"http": newHTTPRequestFunc, "grpc": newGRPCRequestFunc, "dns": newDNSRequestFunc, "dns-socket": newDNSOneSocketRequestFunc,
	}[library]
	if !ok {
		return fmt.Errorf("the library %q is unknown: use http, grpc, dns or dns-socket", library)
	}
	clients := make([]requestFunc, count)
	for id := range clients {
		var err error
		if clients[id], err = newClient(address, id); err != nil {
			return err
		}
	}
	logger := log.New(out, "", 0)
	var wg sync.WaitGroup
	for id, send := range clients {
		wg.Go(func() {
			for next := rand.N(libraryRequestInterval); sleep(ctx, next) == nil; {
				start := time.Now()
				answer, err := send(ctx)
				if next = libraryRequestInterval; err != nil {
					answer, next = "!"+err.Error(), libraryRetryDelay
				}
				logger.Println(id, start.UnixMilli(), time.Now().UnixMilli(), answer)
			}
		})
	}
	wg.Wait()
	return nil
}

func newHTTPRequestFunc(address string, id int) (requestFunc, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil // Don't use a proxy: a client that runs outside the nodes inherits the proxy variables of the test.
	client := http.Client{Transport: transport}
	return func(ctx context.Context) (string, error) {
		var reusable atomic.Bool
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{PutIdleConn: func(err error) { reusable.Store(err == nil) }})
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s/connection/%d", address, id), http.NoBody)
		if err != nil {
			return "", err
		}
		response, err := client.Do(request)
		if err != nil {
			return "", errors.Unwrap(err) // drop the URL from the error
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err == nil && response.StatusCode != http.StatusOK {
			err = errors.New(response.Status)
		}
		// On a busy machine, net/http drops a connection if it can't tell within 50 ms that the request was written.
		if pod, _, _ := strings.Cut(string(body), " "); !reusable.Load() {
			return pod + " " + connClosedByClientMarker, err
		}
		return string(body), err
	}, nil
}

// newGRPCRequestFunc returns a client that starts a gRPC call for each request.
func newGRPCRequestFunc(address string, _ int) (requestFunc, error) {
	client, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (string, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := client.NewStream(ctx, &echoStreamDesc, "/"+echoServiceName+"/"+echoStreamDesc.StreamName)
		if err != nil {
			return "", err
		}
		pod, err := (&grpcSession{stream: stream}).sendRequest(ctx)
		if err != nil {
			return "", err
		}
		connection, _ := peer.FromContext(stream.Context())
		return fmt.Sprint(pod, " ", connection.LocalAddr), nil
	}, nil
}

// newDNSRequestFunc returns a client that opens a socket for each lookup, as resolvers do.
func newDNSRequestFunc(address string, _ int) (requestFunc, error) {
	return newLookupFunc(func() (net.Conn, error) { return net.Dial("udp", address) }), nil
}

// newDNSOneSocketRequestFunc returns a client that sends all lookups through one socket, as DNS caches and
// proxies do. It repeats a lookup after a second.
func newDNSOneSocketRequestFunc(address string, _ int) (requestFunc, error) {
	socket, err := net.Dial("udp", address)
	if err != nil {
		return nil, err
	}
	ask := newLookupFunc(func() (net.Conn, error) { return noCloseUDPConn{socket.(*net.UDPConn)}, nil })
	return func(ctx context.Context) (string, error) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(ctx, libraryRequestInterval)
		defer cancel()
		answer, err := ask(ctx)
		if err != nil && time.Since(start) >= libraryRequestInterval {
			err = errors.New("no answer for 1 s") // Replace the resolver's error, which describes a retry that had no time left rather than the original timeout.
		}
		return answer, err
	}, nil
}

type noCloseUDPConn struct{ *net.UDPConn }

// Close does nothing.
func (noCloseUDPConn) Close() error { return nil }

// newLookupFunc returns a client that uses Go's resolver with the given sockets, instead of the name servers
// of this machine.
func newLookupFunc(socket func() (net.Conn, error)) requestFunc {
	resolver := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return socket() }}
	return func(ctx context.Context) (string, error) {
		records, err := resolver.LookupTXT(ctx, podTXTRecord)
		if failure, ok := errors.AsType[*net.DNSError](err); ok {
			err = errors.New(failure.Err) // The full error would name this machine's name server, which wasn't asked.
		}
		if err != nil {
			return "", err
		}
		return records[0], nil
	}
}
