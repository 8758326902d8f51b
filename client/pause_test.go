package client

import (
	"context"
	"errors"
	"net"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

// pausingConn acts as if the process were paused right after it has set a write deadline.
type pausingConn struct {
	net.Conn
	pause *atomic.Int64
}

func (c pausingConn) SetWriteDeadline(at time.Time) error {
	err := c.Conn.SetWriteDeadline(at)
	sleepInBubble(time.Duration(c.pause.Swap(0)))
	return err
}

func TestPauseBeforeWriteKeepsConnection(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		w := newFakeNetwork(newFakeServer(addrA))
		var pause atomic.Int64
		s := w.startClient(t, func(c *Config) {
			c.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
				nc, err := w.dial(ctx, network, address)
				return pausingConn{nc, &pause}, err
			}
		})
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(time.Second)
		pause.Store(int64(time.Second)) // the write timeout
		if counts := s.countEventsFor(time.Minute); counts[Connected] != 0 {
			t.Errorf("got the events %v, want no new connection", counts)
		}
		s.mustClose()
	})
}

func TestBlockedWriteFailsAfterWriteTimeout(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		defer theirs.Close()
		startedAt := time.Now()
		_, err := newValidatingConn(ours, time.Second, nil).Write(pingreqPacket)
		if !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(startedAt) != time.Second {
			t.Errorf("got %v after %v, want a timeout after 1 s", err, time.Since(startedAt))
		}
	})
}

// manualClock fires the client's timer when the test says so.
type manualClock struct {
	elapsed atomic.Int64
	timer   chan time.Time
}

func (c *manualClock) Now() time.Time                                 { return epoch.Add(time.Duration(c.elapsed.Load())) }
func (c *manualClock) After(time.Duration) (<-chan time.Time, func()) { return c.timer, func() {} }

// starvedConn reads the CONNACK, and then nothing until resumed is closed.
type starvedConn struct {
	net.Conn
	hasRead bool
	resumed chan struct{}
}

func (c *starvedConn) NetConn() net.Conn { return c.Conn }

func (c *starvedConn) Read(p []byte) (int, error) {
	if c.hasRead {
		<-c.resumed
	}
	c.hasRead = true
	return c.Conn.Read(p)
}

func TestUnreadAnswerIsNoMiss(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports unread data")
	}
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	clock, resumed := &manualClock{timer: make(chan time.Time)}, make(chan struct{})
	s := newFakeNetwork().startClient(t, func(c *Config) {
		c.Clock, c.AckTimeout, c.Interval = clock, time.Minute, time.Hour
		c.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := new(net.Dialer).DialContext(ctx, network, address)
			return &starvedConn{Conn: nc, resumed: resumed}, err
		}
	}, listener.Addr().String())
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for _, answer := range [][]byte{{0x20, 3, 0, 0, 0}, {0xD0, 0}} { // CONNACK, and the answer to the first ping
		if _, err := server.Write(answer); err != nil {
			t.Error(err)
		}
		if len(answer) > 2 {
			s.expectEvent(Connected, listener.Addr().String())
		}
	}
	clock.elapsed.Store(int64(time.Minute))
	clock.timer <- clock.Now()
	s.Heartbeat() // returns after the client has handled the timer
	close(resumed)
	s.mustClose()
	if len(s.events) > 0 {
		t.Errorf("got %+v, although the answer had arrived", <-s.events)
	}
}
