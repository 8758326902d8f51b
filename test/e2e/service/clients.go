package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"
)

const (
	// maxReconnectJitter limits the random time that a client waits before it reconnects.
	maxReconnectJitter = time.Second
	// dialTimeout is the same as the default of net/http.
	dialTimeout = 30 * time.Second
)

// ClientsConfig configures the clients of a service.
type ClientsConfig struct {
	Protocol Protocol
	// Address is the host:port of the service.
	Address string
	// Count is the number of clients. StartsPerSecond is how many of them start each second.
	Count, StartsPerSecond int
	// RequestInterval is the time between two requests of a client. A slow answer delays the next request.
	RequestInterval time.Duration
	// WorkUnitsPerAnswer is the amount of CPU work that the server does for each HTTP answer. Zero selects
	// the default.
	WorkUnitsPerAnswer int
	// ControlListener is a listener for HTTP. The path /clients returns what the clients have recorded.
	ControlListener net.Listener
}

func (c *ClientsConfig) validate() error {
	switch {
	case c.Address == "" || c.ControlListener == nil:
		return errors.New("address and control are required")
	case c.Count <= 0 || c.StartsPerSecond <= 0 || c.RequestInterval <= 0:
		return fmt.Errorf("count is %d, perSecond %d and every %s: all must be above 0", c.Count, c.StartsPerSecond, c.RequestInterval)
	case c.WorkUnitsPerAnswer < 0 || c.WorkUnitsPerAnswer > 0 && c.Protocol != HTTP:
		return fmt.Errorf("units is %d: it must not be negative, and only %s supports it", c.WorkUnitsPerAnswer, HTTP)
	}
	return c.Protocol.validate()
}

// protocolClient is a client for one of the protocols.
type protocolClient interface {
	openSession(ctx context.Context) (clientSession, error)
	close()
}

// clientSession is a series of requests. For gRPC and WebSocket, it is one stream to one server.
type clientSession interface {
	// sendRequest sends a request, and returns the name of the pod that answered.
	sendRequest(ctx context.Context) (pod string, err error)
	// done returns a channel that is closed when the server ends the session. The channel is nil if the
	// client can detect that only by sending a request.
	done() <-chan struct{}
	end()
}

// RunClients runs the clients until ctx ends. Then it closes the control listener.
func RunClients(ctx context.Context, c ClientsConfig) error {
	if err := c.validate(); err != nil {
		return err
	}
	if c.WorkUnitsPerAnswer == 0 {
		c.WorkUnitsPerAnswer = defaultWorkUnits
	}
	recorders, clients := make([]*clientRecorder, c.Count), make([]protocolClient, c.Count)
	for i := range recorders {
		recorders[i] = newClientRecorder(i)
		var err error
		if clients[i], err = c.newClient(&trackingDialer{dialer: net.Dialer{Timeout: dialTimeout}, recorder: recorders[i]}); err != nil {
			return err
		}
	}
	return runUntilFirstExit(ctx, func(ctx context.Context) error { return serveHTTP(ctx, c.ControlListener, clientsHandler(recorders)) }, func(ctx context.Context) error {
		var wg sync.WaitGroup
		for i, r := range recorders {
			wg.Go(func() {
				if sleep(ctx, time.Duration(i)*time.Second/time.Duration(c.StartsPerSecond)) == nil {
					r.runClient(ctx, clients[i], c.RequestInterval)
				}
			})
		}
		wg.Wait()
		return nil
	})
}

func (c *ClientsConfig) newClient(dialer *trackingDialer) (protocolClient, error) {
	switch c.Protocol {
	case GRPC:
		return newGRPCStreamClient(dialer, c.Address)
	case WebSocket:
		return newWebSocketClient(dialer, c.Address), nil
	default:
		return newHTTPGetClient(dialer, c.Address, c.WorkUnitsPerAnswer), nil
	}
}

// clientsHandler serves the clients' records at /clients.
func clientsHandler(recorders []*clientRecorder) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /clients", func(rw http.ResponseWriter, _ *http.Request) {
		all := make([]ClientRecord, len(recorders))
		for i, r := range recorders {
			all[i] = r.snapshot()
		}
		rw.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(rw).Encode(all)
	})
	return mux
}

// runClient runs one client until ctx ends. After a failure, the client starts a new session.
func (r *clientRecorder) runClient(ctx context.Context, s protocolClient, interval time.Duration) {
	defer s.close()
	for {
		err := r.runSession(ctx, s, interval)
		if ctx.Err() != nil {
			return
		}
		r.recordFailure(time.Now(), err)
		if sleep(ctx, rand.N(maxReconnectJitter)) != nil {
			return
		}
	}
}

// runSession sends requests until one fails.
func (r *clientRecorder) runSession(ctx context.Context, s protocolClient, interval time.Duration) error {
	r.recordRequest(time.Now())
	c, err := s.openSession(ctx)
	if err != nil {
		return err
	}
	defer c.end()
	for {
		began := time.Now()
		r.recordRequest(began)
		pod, err := c.sendRequest(ctx)
		if err != nil {
			return err
		}
		r.recordAnswer(time.Now(), pod)
		next := time.NewTimer(interval - time.Since(began))
		select {
		case <-ctx.Done():
		case <-c.done():
		case <-next.C:
		}
		next.Stop()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}
