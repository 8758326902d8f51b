package prober

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
)

// byteCountingConn is a TCP connection that counts the bytes written to it, TLS included. The probe compares the
// count with the bytes that the peer has acknowledged.
type byteCountingConn struct {
	net.Conn
	bytesWritten atomic.Uint64
	statsReader  tcpStatsReader
	initialStats probe.TCPStats // TCP counters from before the first write
}

func newByteCountingConn(conn net.Conn) *byteCountingConn {
	c := &byteCountingConn{Conn: conn}
	c.statsReader, c.initialStats = newTCPStatsReader(conn)
	return c
}

// Write adds to the byte count before it writes, so that the peer can never have acknowledged more bytes than
// were counted.
func (c *byteCountingConn) Write(b []byte) (int, error) {
	c.bytesWritten.Add(uint64(len(b)))
	return c.Conn.Write(b)
}

// recordStats records the connection's written bytes and TCP statistics in the Evidence.
func (c *byteCountingConn) recordStats(e *probe.Evidence, id int, now time.Time) {
	e.RecordBytesWritten(id, c.bytesWritten.Load())
	if k, ok := c.statsReader.readStats(); ok {
		e.RecordTCPStats(id, k, now)
	}
}

// closeWrite signals to the pod that no more requests follow. The connection stays open for an answer.
func (c *byteCountingConn) closeWrite() {
	if halfCloser, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		_ = halfCloser.CloseWrite() // A failure means that the connection has ended, which the reading goroutine reports.
	}
}
