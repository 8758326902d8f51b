package client

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
)

// chunkedConn is a connection that returns the given bytes, at most chunkSize at a time.
type chunkedConn struct {
	net.Conn
	data      *bytes.Reader
	chunkSize int
}

func (s *chunkedConn) Read(p []byte) (int, error)      { return s.data.Read(p[:min(len(p), s.chunkSize)]) }
func (s *chunkedConn) Close() error                    { return nil }
func (s *chunkedConn) SetReadDeadline(time.Time) error { return nil }

// Whatever a server sends, paho must not panic or reserve more memory than declared. validatingConn must
// report every packet that paho reads, and pass on none that the packetValidator rejects.
func FuzzConn(f *testing.F) {
	f.Add([]byte{0x20, 3, 0, 0, 0, 0xD0, 0}, 1)
	f.Add([]byte{0x20, 3, 0, 0, 0, 0xE0, 2, 0x9C, 0}, 3)
	f.Add([]byte{0x20, 3, 0, 0, 0, 0x40, 2, 0, 1, 0x30, 4, 0, 1, 'x', 0}, 100)
	f.Add([]byte{0x20, 0xFF, 0xFF, 0xFF, 0x7F}, 2)
	f.Add([]byte("HTTP/1.1 200 OK\r\n"), 7)
	f.Fuzz(func(t *testing.T, data []byte, step int) {
		reported := 0
		c := newValidatingConn(&chunkedConn{data: bytes.NewReader(data), chunkSize: max(step, 1)}, time.Second, func(byte) { reported++ })
		read := 0
		for {
			p, err := packets.ReadPacket(c)
			if err != nil {
				break
			}
			if first := read == 0; first != (p.Type == packets.CONNACK) {
				t.Fatalf("packet %d is %s", read, p.PacketType())
			}
			read++
		}
		// paho may have refused the content of the last packet.
		if read > 0 && reported != read-1 && reported != read {
			t.Fatalf("%d packets after CONNACK were reported, want the %d that were read", reported, read-1)
		}
	})
}

func TestConnReadsPacketsInFragments(t *testing.T) {
	data := []byte{0x20, 3, 0, 0, 0, 0xD0, 0, 0xD0, 0}
	for step := 1; step <= len(data); step++ {
		var reported []byte
		c := newValidatingConn(&chunkedConn{data: bytes.NewReader(data), chunkSize: step}, time.Second, func(k byte) { reported = append(reported, k) })
		if _, err := io.Copy(io.Discard, struct{ io.Reader }{c}); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(reported, []byte{packets.PINGRESP, packets.PINGRESP}) {
			t.Errorf("reading %d bytes at a time: got packet types %v, want two PINGRESP", step, reported)
		}
	}
}
