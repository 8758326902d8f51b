package testapp_test

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp/grpccall"
)

// pipeListener is an application's listener in memory, so that a test can use the time of a synctest bubble.
type pipeListener struct {
	net.Listener
	conns  chan net.Conn
	closed <-chan struct{}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (pipeListener) Close() error { return nil }

// fakeService routes connections in turn to the pods "hung" and "working".
type fakeService struct {
	// closeAfter is when the connections of the hung pod are closed. Zero: never.
	closeAfter time.Duration
	isDiverted bool

	mu        sync.Mutex
	listeners map[string]pipeListener
	dials     int
	hasHung   bool
	toHung    []net.Conn
}

func (s *fakeService) start(ctx context.Context) {
	s.listeners = map[string]pipeListener{}
	for _, name := range []string{"hung", "working"} {
		l := pipeListener{conns: make(chan net.Conn, 100), closed: ctx.Done()}
		s.listeners[name] = l
		go testapp.Serve(ctx, l, name, func() { s.hang(ctx) })
	}
}

func (s *fakeService) hang(ctx context.Context) {
	s.mu.Lock()
	s.hasHung = true
	conns := s.toHung
	s.mu.Unlock()
	if s.closeAfter > 0 {
		time.AfterFunc(s.closeAfter, func() {
			for _, c := range conns {
				c.Close()
			}
		})
	}
	<-ctx.Done()
}

func (s *fakeService) dial(context.Context) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	client, app := net.Pipe()
	switch s.dials++; {
	case s.dials%2 == 1 || s.hasHung && s.isDiverted:
		s.listeners["working"].conns <- app
	case !s.hasHung:
		s.toHung = append(s.toHung, app)
		s.listeners["hung"].conns <- stoppable{app, s}
	}
	return client, nil
}

// stoppable is a connection of the pod "hung". After the hang, that gets nothing of what it reads.
type stoppable struct {
	net.Conn
	service *fakeService
}

func (c stoppable) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		c.service.mu.Lock()
		hasHung := c.service.hasHung
		c.service.mu.Unlock()
		if !hasHung || err != nil {
			return n, err
		}
	}
}

func TestClientReportsWhatItSees(t *testing.T) {
	const closeAfter = 5 * time.Second
	for name, c := range map[string]struct {
		service *fakeService
		victim  string
		want    testapp.Result
	}{
		"the failover works":        {&fakeService{closeAfter: closeAfter, isDiverted: true}, "hung", testapp.Result{HasHung: true, ClosedAfter: closeAfter, ServedAfter: closeAfter}},
		"the connection stays open": {&fakeService{isDiverted: true}, "hung", testapp.Result{HasHung: true, IsStillOpen: true, ServedAfter: 25200 * time.Millisecond}},
		"nothing works":             {&fakeService{}, "hung", testapp.Result{HasHung: true, IsStillOpen: true, Error: "of 17"}},
		"the Service still routes":  {&fakeService{closeAfter: closeAfter}, "hung", testapp.Result{HasHung: true, ClosedAfter: closeAfter, Error: "of 17"}},
		"the pod is never reached":  {&fakeService{}, "other", testapp.Result{Error: "never other"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.service.start(t.Context())
				got := testapp.RunClient(t.Context(), c.service.dial, grpccall.Open, c.victim)
				if c.want.Error != "" && strings.Contains(got.Error, c.want.Error) {
					got.Error = c.want.Error
				}
				if got != c.want {
					t.Errorf("got %+v, want %+v", got, c.want)
				}
			})
		})
	}
}
