package service

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// slowRequestInterval is the mean time between two requests of a client of the kind SlowRequestClient.
const slowRequestInterval = 12 * time.Second

// PostClientsConfig configures clients that send POSTs. They have no timeout for answers, and never repeat a request.
type PostClientsConfig struct {
	// Address is the host:port of the service.
	Address string
	// ClientCountByKind is the number of clients of each kind.
	ClientCountByKind map[ClientKind]int
	// RequestInterval is the mean time between two requests of a client. A slow answer delays the next
	// request.
	RequestInterval time.Duration
	// MinRetryBackoff is the shortest time that a client waits after a failure.
	MinRetryBackoff time.Duration
	// ControlListener is a listener for HTTP. GET /requests returns the clients' Requests, and its parameter since
	// (RFC 3339) omits those that ended earlier. After PUT /reconnect, each client opens a new connection for
	// its next request.
	ControlListener net.Listener
}

func (c *PostClientsConfig) validate() error {
	switch {
	case c.Address == "" || c.ControlListener == nil:
		return errors.New("address and control are required")
	case c.RequestInterval <= 0 || c.MinRetryBackoff < 0:
		return fmt.Errorf("every is %s and backoff %s: every must be above 0, and backoff must not be negative", c.RequestInterval, c.MinRetryBackoff)
	}
	return nil
}

// RunPostClients runs the clients until ctx ends. Then it closes the control listener.
func RunPostClients(ctx context.Context, c PostClientsConfig) error {
	if err := c.validate(); err != nil {
		return err
	}
	log := &requestLog{pendingByClient: map[int]Request{}}
	var generation atomic.Int64
	mux := http.NewServeMux()
	mux.Handle("GET /requests", log)
	mux.HandleFunc("PUT /reconnect", func(http.ResponseWriter, *http.Request) { generation.Add(1) })
	return runUntilFirstExit(ctx, func(ctx context.Context) error { return serveHTTP(ctx, c.ControlListener, mux) }, func(ctx context.Context) error {
		var wg sync.WaitGroup
		id := 0
		for kind, count := range c.ClientCountByKind {
			for range count {
				p := &postClient{config: &c, id: id, kind: kind, path: "/", requestInterval: c.RequestInterval, log: log, reconnectGeneration: &generation}
				if kind == SlowRequestClient {
					p.path, p.requestInterval = "/slow", slowRequestInterval
				}
				wg.Go(func() { p.run(ctx) })
				id++
			}
		}
		wg.Wait()
		return nil
	})
}

// postClient is one client. It doesn't use http.Transport, which hides connections that end while they are idle.
type postClient struct {
	config          *PostClientsConfig
	id              int
	kind            ClientKind
	path            string
	requestInterval time.Duration
	log             *requestLog
	// reconnectGeneration increases when all clients must reconnect.
	reconnectGeneration *atomic.Int64
}

func (p *postClient) run(ctx context.Context) {
	for next := time.Now().Add(rand.N(p.requestInterval)); sleep(ctx, time.Until(next)) == nil; {
		var failed bool
		if next, failed = p.useConnection(ctx); failed && time.Until(next) < p.config.MinRetryBackoff {
			next = time.Now().Add(p.config.MinRetryBackoff)
		}
	}
}

// useConnection opens a connection, and sends requests until the connection ends. It returns the time at
// which the next request is due.
func (p *postClient) useConnection(ctx context.Context) (next time.Time, failed bool) {
	generation := p.reconnectGeneration.Load()
	request, next := p.beginRequest()
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", p.config.Address)
	if err != nil {
		p.log.recordEnd(request, err)
		return next, true
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	reader := bufio.NewReader(conn)
	for {
		var last bool
		request.Pod, last, err = p.post(conn, reader)
		p.log.recordEnd(request, err)
		if err != nil || last {
			return next, err != nil
		}
		if err := waitWhileIdle(conn, reader, next); err != nil {
			p.log.recordEnd(Request{Client: p.id, Kind: p.kind, Start: time.Now(), Pod: request.Pod, Idle: true}, err)
			return next, true
		}
		if generation != p.reconnectGeneration.Load() {
			return next, false
		}
		request, next = p.beginRequest()
	}
}

// beginRequest records that a request begins now, and returns when the next one is due.
func (p *postClient) beginRequest() (Request, time.Time) {
	r := Request{Client: p.id, Kind: p.kind, Start: time.Now()}
	p.log.recordStart(r)
	return r, r.Start.Add(p.requestInterval/2 + rand.N(p.requestInterval))
}

// post sends a request, and returns the pod that answered. last is true if either side has announced that it
// closes the connection.
func (p *postClient) post(conn net.Conn, reader *bufio.Reader) (pod string, last bool, err error) {
	request, err := http.NewRequest(http.MethodPost, "http://"+p.config.Address+p.path, strings.NewReader("order"))
	if err != nil {
		return "", true, err
	}
	request.Close = p.kind != KeepAliveClient
	if err := request.Write(conn); err != nil {
		return "", true, err
	}
	response, err := http.ReadResponse(reader, request)
	if err != nil {
		return "", true, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxPodNameLength))
	if err != nil {
		return "", true, err
	}
	if response.StatusCode != http.StatusOK {
		return "", true, fmt.Errorf("the server answers %s", response.Status)
	}
	return string(body), request.Close || response.Close, nil
}

// waitWhileIdle waits until the given time. It returns an error as soon as the connection ends.
func waitWhileIdle(conn net.Conn, reader *bufio.Reader, until time.Time) error {
	conn.SetReadDeadline(until)
	defer conn.SetReadDeadline(time.Time{})
	switch _, err := reader.Peek(1); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	case err == nil:
		return errors.New("the server sent data without a request")
	default:
		return err
	}
}

// requestLog collects the requests of all clients. Its methods can be called concurrently.
type requestLog struct {
	mu               sync.Mutex
	finishedRequests Requests
	pendingByClient  map[int]Request
}

func (l *requestLog) recordStart(r Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pendingByClient[r.Client] = r
}

func (l *requestLog) recordEnd(r Request, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.End = time.Now()
	if err != nil {
		r.Error = err.Error()
	}
	delete(l.pendingByClient, r.Client)
	l.finishedRequests = append(l.finishedRequests, r)
}

func (l *requestLog) since(from time.Time) Requests {
	l.mu.Lock()
	defer l.mu.Unlock()
	all, now := l.finishedRequests.Since(from), time.Now()
	for _, r := range l.pendingByClient {
		r.End, r.Waiting = now, true
		all = append(all, r)
	}
	return all
}

// ServeHTTP returns the requests as JSON.
func (l *requestLog) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	var from time.Time
	if since := r.URL.Query().Get("since"); since != "" {
		if err := from.UnmarshalText([]byte(since)); err != nil {
			http.Error(rw, err.Error(), http.StatusBadRequest)
			return
		}
	}
	rw.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(rw).Encode(l.since(from))
}
