package server_test

import (
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

func TestAnswerDelayFaultKeepsOrderOfAnswers(t *testing.T) {
	t.Parallel()
	faults := transport.NewFaults()
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) { c.Faults = faults })
	const delay = 400 * time.Millisecond
	faults.SetAnswerDelay(delay)

	from := time.Now()
	c := dialRaw(t, a.addr())
	c.send(connect5Packet("c", "im/phone", "alice", 20))
	c.expectConnack(0)
	if took := time.Since(from); took < delay/2 {
		t.Errorf("CONNACK came after %v", took)
	}
	awaitOnline(t, a, "phone", "c")

	// Five pings at once are answered together after one delay. What is sent in between keeps
	// its order.
	from = time.Now()
	for range 5 {
		sendPing(t, c.conn)
	}
	c.send([]byte("\x82\x07\x00\x01\x00\x00\x01t\x01"))
	eventually(t, "the heartbeats are counted before they are answered", func() bool {
		return a.metricValue("rollcall_server_beats_total", "", "") >= 5
	})
	t.Logf("they were counted after %v", time.Since(from))
	for range 5 {
		if p := c.readPacket(); p.Type != packets.PINGRESP {
			t.Fatalf("%v, want PINGRESP", p.PacketType())
		}
	}
	if p := c.readPacket(); p.Type != packets.SUBACK {
		t.Fatalf("%v, want SUBACK", p.PacketType())
	}
	took := time.Since(from)
	t.Logf("six answers took %v, with a delay of %v", took, delay)
	if took < delay/2 {
		t.Errorf("six answers took %v, want %v", took, delay)
	}
	if worst := a.metricValue("rollcall_server_queue_delay_seconds", "", ""); worst < delay.Seconds()/2 {
		t.Errorf("the queue delay is %v s, want at least %v", worst, delay)
	}
	eventually(t, "the server's record shows the delay", func() bool { return readServerRecord(t, a.store, a.name).QueueDelayMillis >= 256 })

	faults.SetAnswerDelay(0)
	eventually(t, "answers are prompt again", func() bool {
		from := time.Now()
		sendPing(t, c.conn)
		c.readPacket()
		return time.Since(from) < delay
	})
}
