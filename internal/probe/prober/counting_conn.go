package prober

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// countingConn is a TCP connection that counts the bytes written to it, TLS included. The probe compares the
// count with the bytes that the peer has acknowledged.
type countingConn struct {
	net.Conn
	bytesWritten atomic.Uint64
	statsReader  tcpStatsReader
	initialStats probe.TCPStats // TCP counters from before the first write
}

func newCountingConn(conn net.Conn) *countingConn {
	c := &countingConn{Conn: conn}
	c.statsReader, c.initialStats = newTCPStatsReader(conn)
	return c
}

// Write counts before it writes, so that no byte is acknowledged before it is counted.
func (c *countingConn) Write(b []byte) (int, error) {
	c.bytesWritten.Add(uint64(len(b)))
	return c.Conn.Write(b)
}

// recordStats records the connection's written bytes and TCP statistics in the Evidence.
func (c *countingConn) recordStats(e *probe.Evidence, id int, now time.Time) {
	e.RecordBytesWritten(id, c.bytesWritten.Load())
	if k, ok := c.statsReader.readStats(); ok {
		e.RecordTCPStats(id, k, now)
	}
}

// closeWrite signals to the server that no more requests follow. The connection stays open for an answer.
func (c *countingConn) closeWrite() {
	if halfCloser, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		_ = halfCloser.CloseWrite() // if it fails, the connection has ended, and its reader reports that
	}
}
