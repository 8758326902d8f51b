package service

import (
	"context"
	"errors"
	"net"
	"os"
	"sync/atomic"
)

// trackingDialer makes the connections of one client. It records connections that the client didn't close itself.
type trackingDialer struct {
	dialer   net.Dialer
	recorder *clientRecorder
}

func (l *trackingDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := l.dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	tracked := &trackedConn{Conn: conn, recorder: l.recorder}
	l.recorder.setCurrentConn(tracked)
	return tracked, nil
}

// markInUse records which connection the next request uses. Without this call, the newest connection is
// assumed.
func (l *trackingDialer) markInUse(conn net.Conn) {
	if tracked, ok := conn.(*trackedConn); ok {
		l.recorder.setCurrentConn(tracked)
	}
}

// trackedConn is a connection that reports to its recorder when it breaks.
type trackedConn struct {
	net.Conn
	recorder *clientRecorder
	// pod is the name of the server's pod. It is empty until the first answer. recorder.mu protects it.
	pod string
	// closed is true after either side has closed the connection.
	closed atomic.Bool
}

func (l *trackedConn) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	l.recordIfBroken(err)
	return n, err
}

func (l *trackedConn) Write(b []byte) (int, error) {
	n, err := l.Conn.Write(b)
	l.recordIfBroken(err)
	return n, err
}

// recordIfBroken records the end of the connection if err means that it has ended.
func (l *trackedConn) recordIfBroken(err error) {
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) && l.closed.CompareAndSwap(false, true) {
		l.recorder.recordBrokenConn(l)
	}
}

// Close closes the connection for the client. This isn't recorded as a failure.
func (l *trackedConn) Close() error {
	l.closed.Store(true)
	return l.Conn.Close()
}
