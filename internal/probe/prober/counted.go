package prober

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// counted is a TCP connection that counts the bytes written to it, TLS included. The kernel
// says how many of them the other machine has acknowledged.
type counted struct {
	net.Conn
	written atomic.Uint64
	socket  socket
	first   probe.Kernel // what the kernel said before anything was written
}

func count(conn net.Conn) *counted {
	c := &counted{Conn: conn}
	c.socket, c.first = newSocket(conn)
	return c
}

// Write counts before it writes, so that no byte is acknowledged before it is counted.
func (c *counted) Write(b []byte) (int, error) {
	c.written.Add(uint64(len(b)))
	return c.Conn.Write(b)
}

// sample records what was written on the connection, and what the kernel says of it.
func (c *counted) sample(e *probe.Evidence, id int, now time.Time) {
	e.Written(id, c.written.Load())
	if k, ok := c.socket.sample(); ok {
		e.Sampled(id, k, now)
	}
}

// leave tells the server that no more questions follow. The connection stays open for an answer.
func (c *counted) leave() {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // if it fails, the connection has ended, and its reader reports that
	}
}
