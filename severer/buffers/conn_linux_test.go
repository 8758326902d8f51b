package buffers

import (
	"bytes"
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// transfer returns a connection that has read some bytes. Its peer has written them through another Conn.
func transfer(t *testing.T, b *Budget, size int) *Conn {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	near, dialErr := net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr))
	far, acceptErr := listener.AcceptTCP()
	if dialErr != nil || acceptErr != nil {
		t.Fatal(dialErr, acceptErr)
	}
	from, to, data := b.Limit(far, Near), b.Limit(near, Far), bytes.Repeat([]byte("x"), size)
	t.Cleanup(func() { from.Close(); to.Close() })
	go from.Write(data)
	got := make([]byte, size)
	if _, err := io.ReadFull(to, got); err != nil || !bytes.Equal(got, data) {
		t.Fatal("the data hasn't arrived:", err)
	}
	return to
}

func (c *Conn) bufferSize() (size int) {
	c.configure(func(fd int) { size, _ = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF) })
	return size
}

func TestOnlyLargeTransfersUseTheBudget(t *testing.T) {
	limits := 0
	b := NewBudget(Far.cost(), func() { limits++ })
	if c := transfer(t, b, 1000); c.bufferSize() != int(Near.cost()) {
		t.Errorf("a small transfer has a buffer of %d bytes", c.bufferSize())
	}
	first, second := transfer(t, b, 1<<20), transfer(t, b, 1<<20)
	if first.bufferSize() <= second.bufferSize() || limits != 1 {
		t.Errorf("two large transfers have buffers of %d and %d bytes, and %d have met the limit", first.bufferSize(), second.bufferSize(), limits)
	}
	first.Close()
	if transfer(t, b, 1<<20); limits != 1 {
		t.Error("a closed connection has kept its part of the budget")
	}
}
