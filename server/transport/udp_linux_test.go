package transport

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// newTestUDPBatch returns a batch, and a function that sends n datagrams to it. They have arrived when it
// returns.
func newTestUDPBatch(t *testing.T) (*mmsgBatch, func(n int)) {
	t.Helper()
	at, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	to, err := net.Dial("udp", at.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	l, err := newUDPBatch(at.(*net.UDPConn))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { to.Close(); l.close() })
	return l.(*mmsgBatch), func(n int) {
		t.Helper()
		for i := range n {
			if _, err := to.Write([]byte{byte(i)}); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestDatagramsAreReadInBatches(t *testing.T) {
	l, send := newTestUDPBatch(t)
	read := func(want int) time.Time {
		t.Helper()
		for {
			n, m, err := l.read(func() ReadInfo { return ReadInfo{} })
			if err != nil || n != want && n != 0 {
				t.Fatalf("read %d datagrams with error %v, want %d", n, err, want)
			}
			if n == want {
				return m.Read
			}
		}
	}
	if n, _, err := l.read(func() ReadInfo { return ReadInfo{} }); n != 0 || err != nil {
		t.Errorf("without datagrams: read %d with error %v", n, err)
	}
	send(1)
	first := read(1)
	if !l.nextReadAt.Equal(first.Add(udpReadInterval)) {
		t.Errorf("the next read is %v after the first, want %v", l.nextReadAt.Sub(first), udpReadInterval)
	}
	l.nextReadAt = time.Now().Add(20 * time.Millisecond)
	next := l.nextReadAt
	send(3)
	if at := read(3); at.Before(next) {
		t.Errorf("the next datagrams were read %v too early", next.Sub(at))
	}
	l.nextReadAt = time.Time{}
	send(udpBatchSize + 2)
	if at := read(udpBatchSize); l.nextReadAt.After(at) {
		t.Errorf("after a full batch, the next read waits %v, want 0", l.nextReadAt.Sub(at))
	}
	read(2)
}

// If the Go runtime still had the socket, it would wake for each datagram.
func TestGoRuntimeDoesntPollDatagramSocket(t *testing.T) {
	at, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l, err := newUDPBatch(at.(*net.UDPConn))
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := at.ReadFrom(make([]byte, 1)); err == nil {
		t.Error("the Go runtime still reads the socket")
	}
	fd := int(l.(*mmsgBatch).pollFDs[0].Fd)
	if err := l.close(); err != nil {
		t.Fatal(err)
	}
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err == nil {
		t.Error("the socket's descriptor is still open")
	}
}
