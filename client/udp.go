package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/server/datagram"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// trials is how many heartbeats the client sends over TCP and also as datagrams, to test UDP. If
// it gets no answer to the datagrams, the network drops them, and the client keeps its TCP
// connection.
const trials = 3

// line sends and receives datagrams for a session. Each session starts with a TCP connection. The
// client closes it after the first answer to a datagram, unless something else needs it.
type line struct {
	conn    net.Conn
	now     func() time.Time
	answers *datagram.Client // only for the goroutine that listens

	mu        sync.Mutex
	questions *datagram.Client
	counter   uint32
	sent      []numbered // the latest ones, oldest first
	interval  uint32     // the interval to tell the server, in ms; 0: as in CONNECT
	// told is the latest time of the server's clock, and at is when it arrived.
	told uint64
	at   time.Time

	ended chan struct{} // closed when listen has returned

	// Only the loop uses the fields below.

	tried int
	works bool // the server has answered a datagram
	alone bool // the TCP connection is closed
}

// numbered is a datagram that was sent.
type numbered struct {
	counter  uint32
	at       time.Time
	interval uint32
}

// reply is a server's answer. at and interval are the values of the datagram that it answers. They
// are zero if the client has forgotten that datagram.
type reply struct {
	message  datagram.Message
	at       time.Time
	interval uint32
}

// unreachable is the event that datagrams can't be sent.
type unreachable struct{ err error }

// newLine opens a UDP socket to the address that a CONNACK offers. It returns nil without an
// offer, or if that fails.
func (c *Client) newLine(ctx context.Context, user paho.UserProperties) *line {
	offer, ok := property(user, wire.PropUDP)
	if !c.cfg.UDP || !ok {
		return nil
	}
	at := c.cfg.Clock.Now()
	l, err := func() (*line, error) {
		g, err := datagram.ParseGrant(offer)
		if err != nil {
			return nil, err
		}
		l := &line{now: c.cfg.Clock.Now, told: g.Time, at: at, ended: make(chan struct{})}
		if l.questions, err = datagram.NewClient(g.Session, g.Key); err != nil {
			return nil, err
		}
		if l.answers, err = datagram.NewClient(g.Session, g.Key); err != nil {
			return nil, err
		}
		l.conn, err = c.cfg.Dialer(ctx, "udp", g.Address)
		return l, err
	}()
	if err != nil {
		c.cfg.Logger.Debug("Could not use UDP", "error", err)
		return nil
	}
	return l
}

// ask sends a datagram and returns its number. at is the time of the decision to send it.
func (l *line) ask(k datagram.Kind, at time.Time) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counter++
	l.sent = append(l.sent, numbered{l.counter, at, l.interval})
	if len(l.sent) > 16 {
		l.sent = l.sent[1:]
	}
	var b [datagram.Size]byte
	l.questions.Seal(b[:], datagram.Message{
		Kind: k, Counter: l.counter, Time: l.told + uint64(max(l.now().Sub(l.at), 0).Milliseconds()), Interval: l.interval,
	})
	_, _ = l.conn.Write(b[:]) // if this fails, Read returns the error
	return l.counter
}

// declare changes the interval that the next datagrams tell the server.
func (l *line) declare(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.interval = uint32(d.Milliseconds())
}

// heard records an answer. It also ends the wait for answers to earlier datagrams.
func (l *line) heard(m datagram.Message) (r reply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.message = m
	for len(l.sent) > 0 && l.sent[0].counter <= m.Counter {
		if q := l.sent[0]; q.counter == m.Counter {
			r.at, r.interval = q.at, q.interval
		}
		l.sent = l.sent[1:]
	}
	if m.Kind != datagram.Gone && (m.Time > l.told || m.Kind == datagram.Skewed && !r.at.IsZero()) {
		l.told, l.at = m.Time, l.now()
	}
	return r
}

// listen passes answers to tell, until the line is closed or leave is called.
func (l *line) listen(tell func(any)) {
	defer close(l.ended)
	b := make([]byte, datagram.Size+1)
	for {
		n, err := l.conn.Read(b)
		switch {
		case errors.Is(err, net.ErrClosed), errors.Is(err, os.ErrDeadlineExceeded):
			return
		case err != nil:
			tell(unreachable{fmt.Errorf("datagrams: %w", err)})
			return
		}
		if m, err := l.answers.Open(b[:n]); err == nil {
			tell(l.heard(m))
		} // otherwise it isn't from the server
	}
}

// farewells is how often leave tries to reach the server.
const farewells = 3

// leave takes the client offline.
func (l *line) leave(within time.Duration) error {
	_ = l.conn.SetReadDeadline(time.Now())
	<-l.ended
	b, first := make([]byte, datagram.Size+1), uint32(0)
	for range farewells {
		said := l.ask(datagram.Leave, l.now())
		first = cmp.Or(first, said)
		_ = l.conn.SetReadDeadline(time.Now().Add(within / farewells))
		for {
			n, err := l.conn.Read(b)
			if err != nil {
				break
			}
			m, err := l.answers.Open(b[:n])
			if err == nil && m.Kind == datagram.Skewed {
				l.heard(m)
				break // repeat it with the server's time
			}
			if err == nil && (m.Kind == datagram.Gone || m.Kind == datagram.OK && m.Counter >= first) {
				return nil
			}
		}
	}
	return fmt.Errorf("datagrams: %w", ErrTimeout)
}

// byDatagram reports whether the session uses only datagrams.
func (s *session) byDatagram() bool { return s.line != nil && s.line.alone }

// beatBy sends a heartbeat as a datagram if that works or must still be tried. It returns false if
// the heartbeat must also go over the TCP connection.
func (l *loop) beatBy(s *session) bool {
	if s.line == nil {
		return false
	}
	if s.line.alone || !s.line.works && s.line.tried < trials {
		s.line.tried++
		s.line.ask(datagram.Beat, l.now)
	}
	return s.line.alone
}

// replied handles an answer to a datagram. It ignores answers that the client doesn't wait for,
// because the network or an attacker can repeat them.
func (l *loop) replied(s *session, r reply) {
	switch k := r.message.Kind; {
	case r.at.IsZero():
		return
	case k == datagram.Gone && s.line.alone:
		l.step(forgotten{})
		return
	case k == datagram.Gone:
		return // the server also ends the connection
	case k == datagram.Skewed: // the clocks differ: send it again with the server's time
		s.line.ask(datagram.Beat, r.at)
		return
	case !s.line.works:
		s.line.works = true
		l.settleBy(s)
	case s.line.alone:
		l.metrics.answer.Observe(l.cfg.Clock.Now().Sub(r.at).Seconds())
		l.step(heard{pong: true, at: r.at})
	}
	if l.current != s || !s.line.alone {
		return
	}
	switch held := r.message.Interval; {
	case r.message.Kind == datagram.Draining:
		l.step(dismissed{refusal: &Refusal{"datagram", packets.DisconnectUseAnotherServer, "clients are moved away from here"}})
	case held < r.interval && r.interval == 1000*uint32(l.core.rhythm.declared): // the server refuses an interval that is this long
		l.step(declined{uint16(held / 1000)})
	}
}

// settleBy closes the TCP connection if the server answers datagrams and nothing else needs the
// connection.
func (l *loop) settleBy(s *session) {
	if s == nil || s.line == nil || !s.line.works || s.line.alone || l.needs.Load() > 0 || l.watches.any() {
		return
	}
	s.line.alone = true
	s.closedOnPurpose.Store(true)
	l.cfg.Logger.Debug("Heartbeats use UDP now", "server", s.server, "address", s.address)
	l.wg.Go(func() { _ = s.conn.Close() }) // without a DISCONNECT, because the session continues
	s.line.declare(time.Duration(l.core.rhythm.declared) * time.Second)
	l.step(heard{}) // the datagram has proved that the server works; answers over TCP won't come any more
}

// hold keeps an open TCP connection until release is called. The loop must not call it.
func (c *Client) hold() (release func()) {
	c.needs.Add(1)
	return func() {
		if c.needs.Add(-1) == 0 && c.cfg.UDP {
			c.say(connectionUnneeded{})
		}
	}
}

// need opens the TCP connection if it is closed, and keeps it until release is called.
func (c *Client) need() (release func()) {
	release = c.hold()
	if c.cfg.UDP {
		c.say(connectionNeeded{})
	}
	return release
}
