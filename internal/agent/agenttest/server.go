// Package agenttest has a heartbeat server for tests. The server can hang, be slow or refuse
// clients. It uses real connections on the loopback interface, so that the kernel acknowledges
// packets as usual.
package agenttest

import (
	"bufio"
	"crypto/tls"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Server speaks as much MQTT 5 as agents need. Its methods may be called at any time.
type Server struct {
	// Name is the name that the server reports, "namespace/pod".
	Name string
	// Address is where it listens. It stays the same after Kill and Revive.
	Address string

	t  testing.TB
	wg sync.WaitGroup

	mu       sync.Mutex
	changed  *sync.Cond
	listener net.Listener // nil after Kill
	conns    map[net.Conn]string
	hung     bool
	closed   bool
	secure   *tls.Config // nil means plain TCP
	delay    time.Duration
	queue    time.Duration
	refusal  mqtt.Reason
	connects []mqtt.Connect
	reports  chan Report
}

// Report is a report that a client sent.
type Report struct {
	Client  string
	Payload []byte
}

// NewServer starts a server that answers at once.
func NewServer(t testing.TB, name string) *Server {
	t.Helper()
	s := &Server{Name: name, t: t, conns: map[net.Conn]string{}, reports: make(chan Report, 1024)}
	s.changed = sync.NewCond(&s.mu)
	s.listen("127.0.0.1:0")
	t.Cleanup(func() {
		s.set(func() { s.hung, s.closed = false, true })
		s.Kill()
		s.wg.Wait()
	})
	return s
}

func (s *Server) listen(address string) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		s.t.Fatal(err)
	}
	s.Address = l.Addr().String()
	s.set(func() { s.listener = l })
	s.wg.Go(func() { s.accept(l) })
}

func (s *Server) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

// Hang stops the server until Resume. Its kernel still accepts connections and acknowledges bytes.
func (s *Server) Hang() { s.set(func() { s.hung = true }) }

// Resume ends Hang. The server then answers what has arrived in the meantime.
func (s *Server) Resume() { s.set(func() { s.hung = false }) }

// Secure makes the server use TLS for new connections.
func (s *Server) Secure(config *tls.Config) { s.set(func() { s.secure = config }) }

// Slow delays every answer by d.
func (s *Server) Slow(d time.Duration) { s.set(func() { s.delay = d }) }

// Queue sets the queue delay that the server reports.
func (s *Server) Queue(d time.Duration) { s.set(func() { s.queue = d }) }

// Refuse makes the server refuse new clients with a reason. mqtt.Success accepts them again.
func (s *Server) Refuse(r mqtt.Reason) { s.set(func() { s.refusal = r }) }

// Reset resets all connections. The server accepts new ones.
func (s *Server) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if tcp, ok := c.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0) // fails only if the connection is already closed
		}
		c.Close()
	}
}

// Kill resets all connections. The server refuses new ones until Revive.
func (s *Server) Kill() {
	s.mu.Lock()
	l := s.listener
	s.listener = nil
	s.mu.Unlock()
	if l != nil {
		l.Close()
	}
	s.Reset()
}

// Revive starts the server again, at the same address.
func (s *Server) Revive() { s.listen(s.Address) }

// Clients returns the IDs of the connected clients.
func (s *Server) Clients() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ids []string
	for _, id := range s.conns {
		if id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// Connects returns all CONNECT packets that have arrived.
func (s *Server) Connects() []mqtt.Connect {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]mqtt.Connect(nil), s.connects...)
}

// Reports receives each report after it was acknowledged.
func (s *Server) Reports() <-chan Report { return s.reports }

// pass waits until the server doesn't hang. It returns how to answer.
func (s *Server) pass() (delay, queue time.Duration, refusal mqtt.Reason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.hung {
		s.changed.Wait()
	}
	return s.delay, s.queue, s.refusal
}

func (s *Server) accept(l net.Listener) {
	for {
		s.pass()
		c, err := l.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.closed || s.listener != l {
			c.Close()
		} else {
			if s.secure != nil {
				c = tls.Server(c, s.secure)
			}
			s.conns[c] = ""
			s.wg.Go(func() { s.serve(c) })
		}
		s.mu.Unlock()
	}
}

type late struct {
	due time.Time
	b   []byte
}

// serve answers the packets of one connection in their order.
func (s *Server) serve(c net.Conn) {
	answers := make(chan late, 4096)
	s.wg.Go(func() {
		for a := range answers {
			<-time.After(time.Until(a.due))
			if _, err := c.Write(a.b); err != nil {
				c.Close() // this ends the reader
			}
		}
	})
	defer func() {
		close(answers)
		c.Close()
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	}()
	r := bufio.NewReader(c)
	var client string
	for {
		frame, err := read(r)
		if err != nil {
			return
		}
		delay, queue, refusal := s.pass()
		b, goodbye := s.answer(frame, &client, queue, refusal)
		s.set(func() {
			if _, ok := s.conns[c]; ok {
				s.conns[c] = client
			}
		})
		if b != nil {
			answers <- late{time.Now().Add(delay), b}
		}
		if goodbye {
			return
		}
	}
}

func (s *Server) answer(frame []byte, client *string, queue time.Duration, refusal mqtt.Reason) (b []byte, goodbye bool) {
	switch mqtt.TypeOf(frame[0]) {
	case mqtt.CONNECT:
		c, err := mqtt.ParseConnect(frame)
		if err != nil {
			s.t.Errorf("CONNECT: %v", err)
			return nil, true
		}
		c.Password = append([]byte(nil), c.Password...)
		s.set(func() { s.connects = append(s.connects, c) })
		if refusal == mqtt.Success {
			*client = c.ClientID
		}
		return mqtt.Connack{Version: mqtt.V5, Reason: refusal, User: []mqtt.User{
			{Name: wire.PropServer, Value: s.Name},
			{Name: wire.PropIncarnation, Value: s.Name + ".1"},
		}}.Append(nil, 0), false
	case mqtt.PINGREQ:
		return mqtt.Pong, false
	case mqtt.PUBLISH:
		p, err := mqtt.ParsePublish(frame, mqtt.V5)
		if err != nil {
			s.t.Errorf("PUBLISH: %v", err)
			return nil, true
		}
		if p.Topic == wire.TopicReport {
			s.reports <- Report{*client, append([]byte(nil), p.Payload...)}
		}
		return mqtt.Puback{PacketID: p.PacketID, User: []mqtt.User{
			{Name: wire.PropQueueDelay, Value: strconv.FormatInt(queue.Microseconds(), 10)},
		}}.Append(nil, mqtt.V5, 0), false
	}
	return nil, true
}

func read(r *bufio.Reader) ([]byte, error) {
	for n := 2; ; n++ {
		head, err := r.Peek(n)
		if err != nil {
			return nil, err
		}
		if head[n-1]&0x80 != 0 && n < 5 {
			continue
		}
		size := n
		for i, b := range head[1:n] {
			size += int(b&0x7f) << (7 * i)
		}
		frame := make([]byte, size)
		for done := 0; done < size; {
			k, err := r.Read(frame[done:])
			if err != nil {
				return nil, err
			}
			done += k
		}
		return frame, nil
	}
}
