package prober

import (
	"net"
	"syscall"
	"testing"
)

// listen listens on the loopback interface. The accept queue has room for backlog + 1 connections.
func listen(t *testing.T, backlog int) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if e := raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), backlog) }); e != nil || err != nil {
		t.Fatal(e, err)
	}
	return l
}
