package client

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/packets"
)

const (
	// maxPacketBytes is the largest packet that the client accepts, in bytes without the fixed header.
	// The client sends this limit in CONNECT and checks it, because paho would otherwise reserve up
	// to 256 MiB for the length in a header.
	maxPacketBytes = 64 << 10
	// readTimeoutAfterWriteError is how long the client keeps reading after a write has failed, because the
	// server may have sent a DISCONNECT with a redirect before it closed the connection.
	readTimeoutAfterWriteError = 100 * time.Millisecond
	// writeTimeoutSteps is the number of timers that make up the write timeout. Each starts when the one
	// before has fired, so a pause of this process uses up only one of them.
	writeTimeoutSteps = 4
)

// validatingConn is the connection that paho uses. It accepts only packets that a heartbeat server can send,
// because paho panics on some others. It also reports each packet, and limits the time of a write.
type validatingConn struct {
	net.Conn
	sync.Locker // locked by paho's ControlPacket.WriteTo, so that packets don't interleave

	reader       *bufio.Reader
	validator    packetValidator
	writeTimeout time.Duration
	onPacket     func(kind byte) // called by the reading goroutine for each packet after the CONNACK; may block
	// isHandlingData is set while Read has data that it hasn't passed to onPacket.
	isHandlingData atomic.Bool

	mu       sync.Mutex
	writeErr error // the first error of a write
}

func newValidatingConn(c net.Conn, writeTimeout time.Duration, onPacket func(byte)) *validatingConn {
	return &validatingConn{
		Conn:         c,
		Locker:       &sync.Mutex{},
		reader:       bufio.NewReaderSize(c, 256),
		writeTimeout: writeTimeout,
		onPacket:     onPacket,
	}
}

// Read reads from the connection, and fails if it receives a packet that isn't allowed. Only one goroutine
// may call it at a time.
func (c *validatingConn) Read(p []byte) (int, error) {
	n, err := c.reader.Read(p)
	c.isHandlingData.Store(true)
	defer func() { c.isHandlingData.Store(c.reader.Buffered() > 0) }()
	for i := range p[:n] {
		kind, done, invalid := c.validator.consumeByte(p[i])
		if invalid != nil {
			return 0, invalid
		}
		if done && kind != packets.CONNACK {
			c.onPacket(kind)
		}
	}
	return n, err
}

// Write fails if it is blocked for the write timeout. After an error, Read fails too, at the latest after
// readTimeoutAfterWriteError.
func (c *validatingConn) Write(p []byte) (int, error) {
	stop := c.startWriteTimeout()
	n, err := c.Conn.Write(p)
	stop()
	if err == nil {
		return n, nil
	}
	c.mu.Lock()
	if c.writeErr == nil {
		c.writeErr = fmt.Errorf("write: %w", err)
	}
	c.mu.Unlock()
	if os.IsTimeout(err) {
		_ = c.Close() // Close the connection, because the server may have received half a packet.
	} else {
		_ = c.SetReadDeadline(time.Now().Add(readTimeoutAfterWriteError))
	}
	return n, err
}

// startWriteTimeout interrupts the current write after the write timeout, unless stop is called first. A
// deadline can't do this: if it passes while this process is paused, it fails a write that would succeed at
// once, and TLS can't repeat a write.
func (c *validatingConn) startWriteTimeout() (stop func()) {
	var (
		mu        sync.Mutex
		timer     *time.Timer
		steps     int
		isStopped bool
	)
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(c.writeTimeout/writeTimeoutSteps, func() {
		mu.Lock()
		defer mu.Unlock()
		if isStopped {
			return
		}
		steps++
		if steps < writeTimeoutSteps {
			timer.Reset(c.writeTimeout / writeTimeoutSteps)
		} else {
			_ = c.SetWriteDeadline(time.Now())
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		isStopped = true
		timer.Stop()
		if steps == writeTimeoutSteps {
			_ = c.SetWriteDeadline(time.Time{}) // The write may have succeeded just in time.
		}
	}
}

// failureCause returns why the connection failed: the error of a write, if there was one before readErr.
func (c *validatingConn) failureCause(readErr error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writeErr != nil {
		return c.writeErr
	}
	return readErr
}

var pingreqPacket = []byte{packets.PINGREQ << 4, 0}

// sendPing sends a PINGREQ. If that fails, Read returns the error.
func (c *validatingConn) sendPing() {
	c.Lock()
	defer c.Unlock()
	_, _ = c.Write(pingreqPacket)
}

// packetValidator checks a stream of bytes for packets that a heartbeat server never sends. The first packet
// must be CONNACK. After that, PUBLISH (QoS 0 and 1), PUBACK, SUBACK, UNSUBACK, PINGRESP and
// DISCONNECT can follow.
type packetValidator struct {
	packetType     byte
	hasReadConnack bool
	parseState     int // part of the packet that comes next: 0 type, 1 to 4 length, 5 content
	remainingBytes int // unread bytes of the packet's content
}

// consumeByte validates the next byte of the stream. If the byte completes a packet, done is true and kind is
// the packet's type.
func (v *packetValidator) consumeByte(b byte) (kind byte, done bool, err error) {
	switch v.parseState {
	case 0:
		if !v.isAllowedHeader(b) {
			return 0, false, fmt.Errorf("%w: a packet begins with 0x%02X", ErrProtocol, b)
		}
		v.packetType, v.parseState, v.remainingBytes = b>>4, 1, 0
		return 0, false, nil
	case 5:
		v.remainingBytes--
	default:
		v.remainingBytes |= int(b&0x7F) << (7 * (v.parseState - 1))
		if b&0x80 != 0 {
			if v.parseState == 4 {
				return 0, false, fmt.Errorf("%w: the length of a packet has more than 4 bytes", ErrProtocol)
			}
			v.parseState++
			return 0, false, nil
		}
		if v.remainingBytes > maxPacketBytes {
			return 0, false, fmt.Errorf("%w: a packet has %d bytes, and the maximum is %d", ErrProtocol, v.remainingBytes, maxPacketBytes)
		}
		if !v.hasReadConnack && v.remainingBytes < 3 {
			return 0, false, fmt.Errorf("%w: the CONNACK is from an older MQTT version", ErrProtocol)
		}
		v.parseState = 5
	}
	if v.remainingBytes > 0 {
		return 0, false, nil
	}
	v.parseState, v.hasReadConnack = 0, true
	return v.packetType, true, nil
}

func (v *packetValidator) isAllowedHeader(b byte) bool {
	if !v.hasReadConnack {
		return b == packets.CONNACK<<4
	}
	switch b >> 4 {
	case packets.PUBLISH:
		return b&0x06 < 0x04
	case packets.PUBACK, packets.SUBACK, packets.UNSUBACK, packets.PINGRESP, packets.DISCONNECT:
		return b&0x0F == 0
	}
	return false
}
