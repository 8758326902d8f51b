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
	// askEvery is the time between two requests of a client, and askAgainAfter how long it waits after an error.
	askEvery, askAgainAfter = time.Second, 100 * time.Millisecond
	// podRecord is a TXT record with the name of the DNS server's pod.
	podRecord = "pod.e2e.test."
)

// question sends one request. The answer is the name of a pod, and a word that identifies the connection.
type question func(ctx context.Context) (answer string, err error)

// Ask runs clients of a Go library at its default settings until ctx ends. The library is http, grpc, dns or
// dns-socket. address is the ip:port of the service. Ask writes the lines that ParseRequests reads.
func Ask(ctx context.Context, out io.Writer, library, address string, count int) error {
	newClient, ok := map[string]func(address string, id int) (question, error){
		"http": httpClient, "grpc": grpcClient, "dns": dnsClient, "dns-socket": dnsSocketClient,
	}[library]
	if !ok {
		return fmt.Errorf("the library %q is unknown: use http, grpc, dns or dns-socket", library)
	}
	questions := make([]question, count)
	for id := range questions {
		var err error
		if questions[id], err = newClient(address, id); err != nil {
			return err
		}
	}
	lines := log.New(out, "", 0)
	var all sync.WaitGroup
	for id, ask := range questions {
		all.Go(func() {
			for next := rand.N(askEvery); pause(ctx, next) == nil; {
				start := time.Now()
				answer, err := ask(ctx)
				if next = askEvery; err != nil {
					answer, next = "!"+err.Error(), askAgainAfter
				}
				lines.Println(id, start.UnixMilli(), time.Now().UnixMilli(), answer)
			}
		})
	}
	all.Wait()
	return nil
}

func httpClient(address string, id int) (question, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil // A client outside the nodes inherits the environment of the test.
	client := http.Client{Transport: transport}
	return func(ctx context.Context) (string, error) {
		var kept atomic.Bool
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{PutIdleConn: func(err error) { kept.Store(err == nil) }})
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s/connection/%d", address, id), http.NoBody)
		if err != nil {
			return "", err
		}
		response, err := client.Do(request)
		if err != nil {
			return "", errors.Unwrap(err) // without the URL
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err == nil && response.StatusCode != http.StatusOK {
			err = errors.New(response.Status)
		}
		// On a busy machine, net/http drops a connection if it can't tell within 50 ms that the request was written.
		if pod, _, _ := strings.Cut(string(body), " "); !kept.Load() {
			return pod + " " + released, err
		}
		return string(body), err
	}, nil
}

// grpcClient starts a call for each request.
func grpcClient(address string, _ int) (question, error) {
	client, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (string, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := client.NewStream(ctx, &talk, "/"+echo+"/"+talk.StreamName)
		if err != nil {
			return "", err
		}
		pod, err := (&conversing{stream: stream}).ask(ctx)
		if err != nil {
			return "", err
		}
		connection, _ := peer.FromContext(stream.Context())
		return fmt.Sprint(pod, " ", connection.LocalAddr), nil
	}, nil
}

// dnsClient opens a socket for each lookup, as resolvers do.
func dnsClient(address string, _ int) (question, error) {
	return lookup(func() (net.Conn, error) { return net.Dial("udp", address) }), nil
}

// dnsSocketClient sends all lookups through one socket, as DNS caches and proxies do. It repeats a lookup after a second.
func dnsSocketClient(address string, _ int) (question, error) {
	socket, err := net.Dial("udp", address)
	if err != nil {
		return nil, err
	}
	ask := lookup(func() (net.Conn, error) { return keptOpen{socket.(*net.UDPConn)}, nil })
	return func(ctx context.Context) (string, error) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(ctx, askEvery)
		defer cancel()
		answer, err := ask(ctx)
		if err != nil && time.Since(start) >= askEvery {
			err = errors.New("no answer for 1 s") // The resolver reports its second attempt, which had no time left.
		}
		return answer, err
	}, nil
}

type keptOpen struct{ *net.UDPConn }

// Close does nothing.
func (keptOpen) Close() error { return nil }

// lookup uses Go's resolver with the given sockets, instead of the name servers of this machine.
func lookup(socket func() (net.Conn, error)) question {
	resolver := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return socket() }}
	return func(ctx context.Context) (string, error) {
		records, err := resolver.LookupTXT(ctx, podRecord)
		if failure, ok := errors.AsType[*net.DNSError](err); ok {
			err = errors.New(failure.Err) // The whole error names a server that wasn't asked.
		}
		if err != nil {
			return "", err
		}
		return records[0], nil
	}
}
