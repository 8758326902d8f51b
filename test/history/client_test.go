package history

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"time"
)

const responseTimeout = 400 * time.Millisecond

// roamingClient is a client that moves from server to server. It leaves each in a random way, and often
// sends a last packet to the server that it has left.
type roamingClient struct {
	cluster *testCluster
	name    string
	rand    *rand.Rand
	conn    *recordedConn
	// previousConn is the connection to the previous server, if it is still open.
	previousConn *recordedConn
}

// recordedConn is a connection, with the packets that the server hasn't answered yet.
type recordedConn struct {
	net.Conn
	recorder *historyRecorder
	serverID int
	pending  []*recordedHeartbeat
}

var errRefused = errors.New("the server refused")

// run moves the client from server to server until roamCtx ends. Then the client stays on a responding server
// until stayCtx ends.
func (m *roamingClient) run(roamCtx, stayCtx context.Context) {
	for roamCtx.Err() == nil {
		m.runSession(roamCtx, 1+m.rand.IntN(12))
	}
	for stayCtx.Err() == nil {
		m.runSession(stayCtx, 1<<30)
	}
	m.closeConn(&m.conn)
	m.closeConn(&m.previousConn)
}

// runSession connects the client to a server for a number of heartbeats.
func (m *roamingClient) runSession(ctx context.Context, heartbeats int) {
	m.sleepRandom(ctx)
	c, err := m.dial(m.cluster.randomInstance(m.rand))
	if err != nil {
		return
	}
	m.conn = c
	if m.previousConn != nil {
		if m.rand.IntN(2) == 0 {
			_ = m.previousConn.send(m.name, pingPacket) // a last packet to the old server
		}
		m.closeConn(&m.previousConn)
	}
	for range heartbeats {
		m.sleepRandom(ctx)
		if ctx.Err() != nil || c.sendHeartbeat(m.name) != nil {
			break
		}
	}
	switch m.rand.IntN(4) {
	case 0:
		_ = c.send(m.name, []byte{0xe0, 0}) // an MQTT DISCONNECT packet
		m.closeConn(&m.conn)
	case 1:
		_ = c.send(m.name, pingPacket) // a last ping, without waiting for the answer
		m.closeConn(&m.conn)
	case 2:
		m.closeConn(&m.conn)
	default:
		m.previousConn, m.conn = m.conn, nil
	}
}

// sleepRandom waits for a random time of up to 160 ms.
func (m *roamingClient) sleepRandom(ctx context.Context) {
	sleepContext(ctx, time.Duration(10+m.rand.IntN(150))*time.Millisecond)
}

func (m *roamingClient) closeConn(c **recordedConn) {
	if *c != nil {
		(*c).closeAndRecord(true)
		*c = nil
	}
}

func (m *roamingClient) dial(l *serverInstance) (*recordedConn, error) {
	return dialServer(m.cluster.recorder, l, m.name, roamingKeepaliveSeconds)
}

// dialServer connects a client to a server, and waits for the CONNACK.
func dialServer(r *historyRecorder, l *serverInstance, client string, keepaliveSeconds byte) (*recordedConn, error) {
	raw, err := net.DialTimeout("tcp", l.addr, responseTimeout)
	if err != nil {
		return nil, err
	}
	c := &recordedConn{Conn: raw, recorder: r, serverID: l.id}
	if err := errors.Join(c.send(client, connectPacket(client, keepaliveSeconds)), c.readResponse([]byte{0x20, 2, 0, 0})); err != nil {
		c.closeAndRecord(true)
		return nil, err
	}
	return c, nil
}

var pingPacket = []byte{0xc0, 0}

// send sends a packet, and records it.
func (c *recordedConn) send(client string, packet []byte) error {
	c.pending = append(c.pending, c.recorder.recordPacket(client, c.serverID))
	c.SetWriteDeadline(time.Now().Add(responseTimeout))
	_, err := c.Write(packet)
	return err
}

// readResponse reads the answer to the oldest pending packet.
func (c *recordedConn) readResponse(want []byte) error {
	c.SetReadDeadline(time.Now().Add(responseTimeout))
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil {
		var netErr net.Error
		if !errors.As(err, &netErr) || !netErr.Timeout() {
			c.closeAndRecord(false) // the server has closed the connection, and reads nothing more
		}
		return err
	}
	c.recorder.setToNow(&c.pending[0].answeredAt)
	c.pending = c.pending[1:]
	if string(got) != string(want) {
		return errRefused
	}
	return nil
}

// sendHeartbeat sends a heartbeat and waits for the answer.
func (c *recordedConn) sendHeartbeat(client string) error {
	return errors.Join(c.send(client, pingPacket), c.readResponse([]byte{0xd0, 0}))
}

// closeAndRecord closes the connection, and records the time in its pending packets. closedByClient is false
// if the server has closed the connection.
func (c *recordedConn) closeAndRecord(closedByClient bool) {
	c.Close()
	for _, b := range c.pending {
		if closedByClient {
			c.recorder.setToNow(&b.closedAt)
		} else {
			c.recorder.setToNow(&b.answeredAt)
		}
	}
	c.pending = nil
}

const roamingKeepaliveSeconds = 2

// connectPacket returns a CONNECT packet of MQTT 3.1.1.
func connectPacket(client string, keepaliveSeconds byte) []byte {
	appendString := func(b []byte, s string) []byte {
		return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
	}
	b := appendString(nil, "MQTT")
	b = append(b, 4, 0x82, 0, keepaliveSeconds) // the version, the flags for a user name and a clean session, the keepalive
	b = appendString(appendString(b, client), presenceName)
	return append([]byte{0x10, byte(len(b))}, b...)
}

// sleepContext waits for d, or until the context ends.
func sleepContext(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}
