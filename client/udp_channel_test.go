package client

import (
	"net"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// The client's clock stood still for a minute. The client sends the heartbeat again, once,
// with the server's time.
func TestDatagramIsResentWithServerTimeAfterClockStop(t *testing.T) {
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	conn, err := net.Dial("udp", socket.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	sessionID := wire.DatagramSession{TableSlot: 65, ConnectSeq: 7}
	server, err := wire.NewServerCipher([wire.DatagramKeySize]byte{1})
	if err != nil {
		t.Fatal(err)
	}
	codec, err := wire.NewClientCipher(sessionID, server.SessionKey(sessionID))
	if err != nil {
		t.Fatal(err)
	}
	now := time.Unix(1000, 0)
	l := &udpChannel{conn: conn, now: func() time.Time { return now }, sendCipher: codec, serverTimeMillis: 5000, serverTimeReceivedAt: now}
	readDatagram := func() wire.Datagram {
		t.Helper()
		if err := socket.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, wire.DatagramSize)
		if _, _, err := socket.ReadFrom(b); err != nil {
			t.Fatal(err)
		}
		m, err := server.Open(b)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	now = now.Add(time.Second)
	decided := now
	l.send(wire.DatagramHeartbeat, decided)
	if m := readDatagram(); m.RequestCounter != 1 || m.ServerTimeMillis != 6000 {
		t.Fatalf("the first datagram is %+v, want counter 1 and time 6000", m)
	}
	now = now.Add(100 * time.Millisecond)
	skewed := wire.Datagram{Kind: wire.DatagramClockSkew, Session: sessionID, RequestCounter: 1, ServerTimeMillis: 66_000}
	r := l.recordReply(skewed)
	new(eventLoop).handleDatagramReply(&session{udp: l}, r)
	now = now.Add(time.Hour)
	new(eventLoop).handleDatagramReply(&session{udp: l}, l.recordReply(skewed)) // the network has repeated the answer
	if m := readDatagram(); m.RequestCounter != 2 || m.ServerTimeMillis != 66_000 || !r.requestSentAt.Equal(decided) {
		t.Errorf("the repeated datagram is %+v, decided at %v; want counter 2, time 66000, decided at %v", m, r.requestSentAt, decided)
	}
	l.send(wire.DatagramHeartbeat, now)
	if m := readDatagram(); m.RequestCounter != 3 || m.ServerTimeMillis != 66_000+uint64(time.Hour.Milliseconds()) {
		t.Errorf("the next datagram is %+v, want counter 3, and a time one hour later", m)
	}
	if r := l.recordReply(wire.Datagram{Kind: wire.DatagramOK, RequestCounter: 2, ServerTimeMillis: 66_100}); !r.requestSentAt.Equal(decided) {
		t.Errorf("the repeated heartbeat has the time %v, want the time of the first attempt", r.requestSentAt)
	}
}
