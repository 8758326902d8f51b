package server_test

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// rawClient is a client that sends exactly what a test wants.
type rawClient struct {
	t    testing.TB
	conn net.Conn
}

func dialRaw(t testing.TB, addr string, change ...func(*net.Dialer)) *rawClient {
	t.Helper()
	d := &net.Dialer{Timeout: testTimeout}
	for _, f := range change {
		f(d)
	}
	conn, err := d.DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(2 * testTimeout))
	return &rawClient{t, conn}
}

func (r *rawClient) send(b []byte) {
	r.t.Helper()
	if _, err := r.conn.Write(b); err != nil {
		r.t.Fatalf("send: %v", err)
	}
}

// readPacket reads a packet of version 5.
func (r *rawClient) readPacket() *packets.ControlPacket {
	r.t.Helper()
	p, err := packets.ReadPacket(r.conn)
	if err != nil {
		r.t.Fatalf("read: %v", err)
	}
	return p
}

func (r *rawClient) expectConnack(want byte) *packets.Connack {
	r.t.Helper()
	c, ok := r.readPacket().Content.(*packets.Connack)
	if !ok || c.ReasonCode != want {
		r.t.Fatalf("answer %+v, want CONNACK with %#x", c, want)
	}
	return c
}

func (r *rawClient) expectDisconnect() *packets.Disconnect {
	r.t.Helper()
	d, ok := r.readPacket().Content.(*packets.Disconnect)
	if !ok {
		r.t.Fatalf("answer is not DISCONNECT")
	}
	return d
}

// readUntilClosed reads until the server closes the connection, and fails if it is reset.
func (r *rawClient) readUntilClosed() []byte {
	r.t.Helper()
	b, err := io.ReadAll(r.conn)
	if err != nil {
		r.t.Fatalf("the connection wasn't closed by the server: %v", err)
	}
	return b
}

func connect5Packet(client, user, password string, keepAlive uint16) []byte {
	c := packets.NewControlPacket(packets.CONNECT)
	p := c.Content.(*packets.Connect)
	p.ProtocolName, p.ProtocolVersion, p.CleanStart, p.KeepAlive = "MQTT", 5, true, keepAlive
	p.ClientID, p.UsernameFlag, p.Username, p.PasswordFlag, p.Password = client, true, user, true, []byte(password)
	var b bytes.Buffer
	if _, err := c.WriteTo(&b); err != nil {
		panic(err)
	}
	return b.Bytes()
}

// connect311Packet returns a CONNECT of version 3.1.1, or of another version with the same format.
func connect311Packet(level byte, client, user, password string) []byte {
	var body []byte
	add := func(s string) { body = append(append(body, byte(len(s)>>8), byte(len(s))), s...) }
	add("MQTT")
	body = append(body, level, 0xc2, 0, 20)
	add(client)
	add(user)
	add(password)
	return append([]byte{0x10, byte(len(body))}, body...)
}

// Clients of version 3.1.1 don't learn that the server wants a shorter keep-alive. They must
// stay online if they ping as they said.
func TestMQTT311KeepAliveMayExceedMaxInterval(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	for _, c := range []struct {
		name     string
		seconds  byte
		interval int64
	}{{"long", 120, 120_000}, {"none", 0, 60_000}, {"short", 1, 5000}, {"within", 20, 20_000}} {
		t.Run(c.name, func(t *testing.T) {
			r := dialRaw(t, a.addr())
			connect := connect311Packet(4, c.name, "im/phone", "alice")
			connect[11] = c.seconds
			r.send(connect)
			expectBytes(t, r.conn, connack311Packet, c.name)
			awaitOnline(t, a, "phone", c.name)
			if s, _ := readSession(t, a.store, "phone", c.name); s.HeartbeatIntervalMillis != c.interval {
				t.Errorf("the interval is %d ms, want %d", s.HeartbeatIntervalMillis, c.interval)
			}
			beat := "\x00" + string(rune(len(wire.TopicHeartbeat))) + wire.TopicHeartbeat + "\x00\x01" + `{"network":"cell"}`
			r.send(append([]byte{0x32, byte(len(beat))}, beat...))
			expectBytes(t, r.conn, []byte{0x40, 2, 0, 1}, "the answer to a heartbeat with a network")
		})
	}
}
