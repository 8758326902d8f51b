//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// tlsLoad is a loadGenerator over TLS, with a goroutine for each client. The clients take more CPU time than
// the server, but only the server is measured.
type tlsLoad struct {
	address       string
	firstClientID int
	conns         []*tls.Conn
	// sessionCaches let the clients resume their TLS sessions, by client. If nil, no client resumes.
	sessionCaches []tls.ClientSessionCache
	retryConnect  bool // retry failed connects, because the server closes connections if too many are waiting
	// pingSentNanos holds the send time of each client's last PINGREQ, as nanoseconds since startedAt plus 1.
	// Zero means that the client awaits no response.
	pingSentNanos []atomic.Int64
	startedAt     time.Time
	latencies     chan time.Duration
	readErr       chan error // buffered; receives the first read error
}

func newTLSLoad(address string) (loadGenerator, error) {
	return &tlsLoad{address: address, readErr: make(chan error, 1)}, nil
}

func (l *tlsLoad) close() {
	for _, c := range l.conns {
		if c == nil {
			continue
		}
		if t, ok := c.NetConn().(*net.TCPConn); ok {
			_ = t.SetLinger(0) // close with a reset, so that the connection doesn't stay in TIME_WAIT
			_ = t.Close()
		}
	}
}

func (l *tlsLoad) connect(n, inFlight int) (time.Duration, error) {
	l.conns, l.pingSentNanos = make([]*tls.Conn, n), make([]atomic.Int64, n)
	l.latencies = make(chan time.Duration, n)
	l.startedAt = time.Now()
	group, ctx := errgroup.WithContext(context.Background())
	group.SetLimit(inFlight)
	for i := range n {
		group.Go(func() (err error) {
			l.conns[i], err = l.dial(ctx, i)
			for l.retryConnect && err != nil && time.Since(l.startedAt) < responseTimeout {
				l.conns[i], err = l.dial(ctx, i)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return 0, err
	}
	took := time.Since(l.startedAt)
	for i := range n {
		go l.readResponses(i)
	}
	return took, nil
}

// dial connects a client and waits for CONNACK.
func (l *tlsLoad) dial(ctx context.Context, i int) (*tls.Conn, error) {
	config := &tls.Config{InsecureSkipVerify: true, ServerName: "bench", MinVersion: tls.VersionTLS13} //nolint:gosec // the benchmark has started this server on loopback
	if l.sessionCaches != nil {
		config.ClientSessionCache = l.sessionCaches[i]
	}
	i += l.firstClientID
	d := tls.Dialer{
		NetDialer: &net.Dialer{
			// A thousand clients share an address, as in tcpLoad.dial.
			LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+i/1000))},
			Control: func(_, _ string, c syscall.RawConn) error {
				var err error
				return errors.Join(c.Control(func(fd uintptr) {
					err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
				}), err)
			},
		},
		Config: config,
	}
	c, err := d.DialContext(ctx, "tcp", l.address)
	if err != nil {
		return nil, err
	}
	err = c.SetDeadline(time.Now().Add(responseTimeout))
	if err == nil {
		_, err = c.Write(connectPacket(i))
	}
	var ack [4]byte
	if err == nil {
		_, err = io.ReadFull(c, ack[:])
	}
	if err == nil && (ack[0] != 0x20 || ack[3] != 0) {
		err = fmt.Errorf("client %d was refused: % x", i, ack)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c.(*tls.Conn), c.SetDeadline(time.Time{})
}

// countResumed returns how many clients have resumed a TLS session.
func (l *tlsLoad) countResumed() (n int) {
	for _, c := range l.conns {
		if c.ConnectionState().DidResume {
			n++
		}
	}
	return n
}

// readResponses reads a client's answers until its connection ends.
func (l *tlsLoad) readResponses(i int) {
	var pong [2]byte
	for {
		if _, err := io.ReadFull(l.conns[i], pong[:]); err != nil {
			select {
			case l.readErr <- fmt.Errorf("await PINGRESP: %w", err):
			default:
			}
			return
		}
		if at := l.pingSentNanos[i].Swap(0); at != 0 {
			l.latencies <- time.Since(l.startedAt) - time.Duration(at-1)
		}
	}
}

func (l *tlsLoad) ping(rate int, d time.Duration) ([]time.Duration, error) {
	interval := time.Second / time.Duration(rate)
	latencies := make([]time.Duration, 0, int(d/interval))
	start := time.Now()
	next, waiting := 0, 0
	for nextSendAt := time.Duration(0); nextSendAt < d || waiting > 0; {
		for ; nextSendAt < d && nextSendAt <= time.Since(start); nextSendAt += interval {
			i := next % len(l.conns)
			next++
			if l.pingSentNanos[i].Load() != 0 {
				continue
			}
			l.pingSentNanos[i].Store(int64(time.Since(l.startedAt)) + 1)
			if _, err := l.conns[i].Write([]byte{0xc0, 0}); err != nil {
				return nil, fmt.Errorf("send PINGREQ: %w", err)
			}
			waiting++
		}
		pause := 10 * time.Millisecond
		if nextSendAt < d {
			pause = max(nextSendAt-time.Since(start), 0)
		}
		timer := time.NewTimer(pause)
		for more := true; more; {
			select {
			case took := <-l.latencies:
				latencies = append(latencies, took)
				waiting--
			case err := <-l.readErr:
				return nil, err
			case <-timer.C:
				more = false
			}
		}
		if time.Since(start) > d+responseTimeout {
			return nil, fmt.Errorf("%d PINGREQs were not answered", waiting)
		}
	}
	return latencies, nil
}
