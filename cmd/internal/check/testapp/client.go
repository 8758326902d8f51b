package testapp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// findLimit is how long the client looks for the pod that is to hang. The Service may still be new to its node.
	findLimit = 10 * time.Second
	// waitLimit is how long the client waits for the hung pod, and answerLimit for any other answer.
	waitLimit, answerLimit = 25 * time.Second, 3 * time.Second
	// stopDelay gives the server time to stop, so that it doesn't read the next request.
	stopDelay     = 200 * time.Millisecond
	retryInterval = 50 * time.Millisecond
	// newConnections is how many connections must reach a working pod. If the Service still routed to all of three
	// pods, that would happen once in a thousand runs.
	newConnections = 17

	// MaxClientRuntime is more than the client needs after the hang, unless many answers are slow.
	MaxClientRuntime = waitLimit + 3*answerLimit
)

// Result is what the client has seen. The durations count from the hang, and are zero for what didn't happen.
type Result struct {
	HasHung     bool          `json:"hasHung"`
	ClosedAfter time.Duration `json:"closedAfter"`
	ServedAfter time.Duration `json:"servedAfter"`
	// IsHandedOver is true if another server has answered the request to the hung one.
	IsHandedOver bool `json:"isHandedOver,omitempty"`
	// Error is why the client has stopped early.
	Error string `json:"error,omitempty"`
}

// DialFunc opens a connection to the Service.
type DialFunc func(context.Context) (net.Conn, error)

// RunClient connects to the server victim through its Service, makes it hang, and sends it a request. Once that
// connection is closed, it checks that new ones reach another server.
func RunClient(ctx context.Context, dial DialFunc, victim string) (r Result) {
	c := client{&http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }}}
	defer c.CloseIdleConnections()
	if err := c.run(ctx, victim, &r); err != nil {
		r.Error = err.Error()
	}
	return r
}

// client uses one connection at a time, and keeps it until CloseIdleConnections.
type client struct{ *http.Transport }

func (c client) run(ctx context.Context, victim string, r *Result) error {
	if err := c.connectTo(ctx, victim); err != nil {
		return err
	}
	if _, err := c.post(ctx, hangPath, answerLimit); err != nil {
		return err
	}
	hungAt := time.Now()
	r.HasHung = true
	if err := timing.Sleep(ctx, stopDelay); err != nil {
		return err
	}
	switch name, err := c.post(ctx, "/", waitLimit); {
	case name == victim:
		return errors.New("the server hasn't stopped")
	case errors.Is(err, context.DeadlineExceeded), ctx.Err() != nil:
		return fmt.Errorf("the connection is still open after %v", waitLimit)
	case err == nil:
		r.IsHandedOver = true
	}
	r.ClosedAfter = time.Since(hungAt)
	var firstAnswerAt time.Time
	for i := range newConnections {
		c.CloseIdleConnections()
		if _, err := c.post(ctx, "/", answerLimit); err != nil {
			return fmt.Errorf("connection %d of %d: %w", i+1, newConnections, err)
		}
		firstAnswerAt = timing.Earliest(firstAnswerAt, time.Now())
	}
	r.ServedAfter = firstAnswerAt.Sub(hungAt)
	return nil
}

// connectTo opens new connections until one reaches the given server.
func (c client) connectTo(ctx context.Context, server string) error {
	for deadline := time.Now().Add(findLimit); ; c.CloseIdleConnections() {
		name, err := c.post(ctx, "/", answerLimit)
		if name == server {
			return nil
		}
		if time.Now().After(deadline) || timing.Sleep(ctx, retryInterval) != nil {
			if err == nil {
				err = fmt.Errorf("only %s answers, and never %s", name, server)
			}
			return err
		}
	}
}

// post sends a request, and returns the name of the server that has answered. net/http doesn't repeat a POST.
func (c client) post(ctx context.Context, path string, limit time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://web"+path, nil)
	if err != nil {
		return "", err
	}
	response, err := c.RoundTrip(request)
	if err != nil {
		return "", err
	}
	name, err := io.ReadAll(response.Body)
	return string(name), errors.Join(err, response.Body.Close())
}
