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

// Server is a fake heartbeat server that implements the part of MQTT 5 that agents use. Its methods may be
// called at any time.
type Server struct {
	// Name is the name that the server reports, "namespace/pod".
	Name string
	// Address is the "ip:port" on which the server listens. It stays the same after Kill and Restart.
	Address string

	t  testing.TB
	wg sync.WaitGroup

	mu             sync.Mutex
	stateChanged   *sync.Cond
	listener       net.Listener // nil after Kill
	clientIDByConn map[net.Conn]string
	isHung         bool
	isClosed       bool
	tlsConfig      *tls.Config // nil means plain TCP
	responseDelay  time.Duration
	queueDelay     time.Duration
	connackReason  mqtt.ReasonCode
	connectPackets []mqtt.Connect
	reports        chan Report
}

// Report is a report that a client sent.
type Report struct {
	ClientID string
	Payload  []byte
}

// NewServer starts a server that answers at once.
func NewServer(t testing.TB, name string) *Server {
	t.Helper()
	s := &Server{Name: name, t: t, clientIDByConn: map[net.Conn]string{}, reports: make(chan Report, 1024)}
	s.stateChanged = sync.NewCond(&s.mu)
	s.listen("127.0.0.1:0")
	t.Cleanup(func() {
		s.updateState(func() { s.isHung, s.isClosed = false, true })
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
	s.updateState(func() { s.listener = l })
	s.wg.Go(func() { s.acceptLoop(l) })
}

func (s *Server) updateState(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.stateChanged.Broadcast()
}

// Hang stops the server until Resume. Its kernel still accepts connections and acknowledges bytes.
func (s *Server) Hang() { s.updateState(func() { s.isHung = true }) }

// Resume ends Hang. The server then answers what has arrived in the meantime.
func (s *Server) Resume() { s.updateState(func() { s.isHung = false }) }

// EnableTLS makes the server use TLS for new connections.
func (s *Server) EnableTLS(config *tls.Config) { s.updateState(func() { s.tlsConfig = config }) }

// SetResponseDelay delays every answer by d.
func (s *Server) SetResponseDelay(d time.Duration) { s.updateState(func() { s.responseDelay = d }) }

// SetQueueDelay sets the queue delay that the server reports.
func (s *Server) SetQueueDelay(d time.Duration) { s.updateState(func() { s.queueDelay = d }) }

// RefuseClients makes the server refuse new clients with the given reason code. Pass mqtt.Success to accept
// clients again.
func (s *Server) RefuseClients(r mqtt.ReasonCode) { s.updateState(func() { s.connackReason = r }) }

// ResetConnections resets all connections. The server accepts new ones.
func (s *Server) ResetConnections() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.clientIDByConn {
		if tcp, ok := c.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0) // fails only if the connection is already closed
		}
		c.Close()
	}
}

// Kill resets all connections. The server refuses new ones until Restart.
func (s *Server) Kill() {
	s.mu.Lock()
	l := s.listener
	s.listener = nil
	s.mu.Unlock()
	if l != nil {
		l.Close()
	}
	s.ResetConnections()
}

// Restart starts the server again, at the same address.
func (s *Server) Restart() { s.listen(s.Address) }

// ClientIDs returns the IDs of the connected clients.
func (s *Server) ClientIDs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ids []string
	for _, id := range s.clientIDByConn {
		if id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// ConnectPackets returns all CONNECT packets that have arrived.
func (s *Server) ConnectPackets() []mqtt.Connect {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]mqtt.Connect(nil), s.connectPackets...)
}

// Reports returns a channel with the reports that clients have sent.
func (s *Server) Reports() <-chan Report { return s.reports }

// waitWhileHung blocks until the server is resumed, if it hangs. It returns the settings for the next
// response.
func (s *Server) waitWhileHung() (delay, queue time.Duration, refusal mqtt.ReasonCode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.isHung {
		s.stateChanged.Wait()
	}
	return s.responseDelay, s.queueDelay, s.connackReason
}

func (s *Server) acceptLoop(l net.Listener) {
	for {
		s.waitWhileHung()
		c, err := l.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.isClosed || s.listener != l {
			c.Close()
		} else {
			if s.tlsConfig != nil {
				c = tls.Server(c, s.tlsConfig)
			}
			s.clientIDByConn[c] = ""
			s.wg.Go(func() { s.serveConn(c) })
		}
		s.mu.Unlock()
	}
}

type delayedResponse struct {
	sendAt time.Time
	packet []byte
}

// serveConn answers the packets of one connection in their order.
func (s *Server) serveConn(c net.Conn) {
	answers := make(chan delayedResponse, 4096)
	s.wg.Go(func() {
		for a := range answers {
			<-time.After(time.Until(a.sendAt))
			if _, err := c.Write(a.packet); err != nil {
				c.Close() // closing the connection ends the read loop
			}
		}
	})
	defer func() {
		close(answers)
		c.Close()
		s.mu.Lock()
		delete(s.clientIDByConn, c)
		s.mu.Unlock()
	}()
	r := bufio.NewReader(c)
	var client string
	for {
		frame, err := readPacket(r)
		if err != nil {
			return
		}
		delay, queue, refusal := s.waitWhileHung()
		b, shouldClose := s.handlePacket(frame, &client, queue, refusal)
		s.updateState(func() {
			if _, ok := s.clientIDByConn[c]; ok {
				s.clientIDByConn[c] = client
			}
		})
		if b != nil {
			answers <- delayedResponse{time.Now().Add(delay), b}
		}
		if shouldClose {
			return
		}
	}
}

func (s *Server) handlePacket(frame []byte, client *string, queue time.Duration, refusal mqtt.ReasonCode) (b []byte, shouldClose bool) {
	switch mqtt.PacketTypeOf(frame[0]) {
	case mqtt.CONNECT:
		c, err := mqtt.ParseConnect(frame)
		if err != nil {
			s.t.Errorf("CONNECT: %v", err)
			return nil, true
		}
		c.Password = append([]byte(nil), c.Password...)
		s.updateState(func() { s.connectPackets = append(s.connectPackets, c) })
		if refusal == mqtt.Success {
			*client = c.ClientID
		}
		return mqtt.Connack{Version: mqtt.V5, Reason: refusal, UserProperties: []mqtt.UserProperty{
			{Name: wire.PropServer, Value: s.Name},
			{Name: wire.PropIncarnation, Value: s.Name + ".1"},
		}}.Append(nil, 0), false
	case mqtt.PINGREQ:
		return mqtt.PingResp, false
	case mqtt.PUBLISH:
		p, err := mqtt.ParsePublish(frame, mqtt.V5)
		if err != nil {
			s.t.Errorf("PUBLISH: %v", err)
			return nil, true
		}
		if p.Topic == wire.TopicReport {
			s.reports <- Report{*client, append([]byte(nil), p.Payload...)}
		}
		return mqtt.Puback{PacketID: p.PacketID, UserProperties: []mqtt.UserProperty{
			{Name: wire.PropQueueDelay, Value: strconv.FormatInt(queue.Microseconds(), 10)},
		}}.Append(nil, mqtt.V5, 0), false
	}
	return nil, true
}

func readPacket(r *bufio.Reader) ([]byte, error) {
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
