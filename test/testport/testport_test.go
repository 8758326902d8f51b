package testport

import (
	"errors"
	"fmt"
	"net"
	"os/exec"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func listenAndClose(t *testing.T, port int) {
	t.Helper()
	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
}

func TestPortStaysReservedWhileItsServerIsDown(t *testing.T) {
	port := For(t)
	listenAndClose(t, port)
	if _, err := reserve(port); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("a second reservation: got %v, want EADDRINUSE", err)
	}
}

func TestServerWithOnlyReusePortCanListen(t *testing.T) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	address := &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: For(t)}
	if err := errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1), unix.Bind(fd, address), unix.Listen(fd, 1)); err != nil {
		t.Error(err)
	}
}

func TestReservedPortRefusesConnections(t *testing.T) {
	if _, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", For(t))); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("got %v, want ECONNREFUSED", err)
	}
}

func TestHasListenerSeesOnlyAServer(t *testing.T) {
	address := fmt.Sprint("127.0.0.1:", For(t))
	if HasListener(address) {
		t.Error("a reservation counts as a listener")
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if !HasListener(address) {
		t.Error("a server doesn't count as a listener")
	}
}

// Between fork and exec, a child has all sockets of its parent.
func TestServerCanListenWhileChildProcessesStart(t *testing.T) {
	var children sync.WaitGroup
	t.Cleanup(children.Wait)
	children.Go(func() {
		for t.Context().Err() == nil {
			if err := exec.Command("true").Run(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 500 {
		listenAndClose(t, For(t))
	}
}
