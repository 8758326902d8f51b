package storetest

import (
	"io"
	"net"
	"sync"
	"testing"
)

// Proxy forwards one client's connections to a server, so that a test can cut off only this client.
type Proxy struct {
	targetAddress string
	listener      net.Listener
	wg            sync.WaitGroup

	mu             sync.Mutex
	cond           *sync.Cond
	isDisconnected bool
	holdResponses  bool
	conns          map[net.Conn]bool
}

// NewProxy creates another proxy for this etcd server. The proxy is closed when the test ends.
func (s *Server) NewProxy() *Proxy {
	s.t.Helper()
	p := NewProxyTo(s.t, s.clientURL.Host)
	s.proxies = append(s.proxies, p)
	return p
}

// NewProxyTo creates a proxy for any address, host:port. It ends with the test.
func NewProxyTo(t testing.TB, address string) *Proxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatalf("listen: %v", err)
	}
	p := &Proxy{targetAddress: address, listener: l, conns: make(map[net.Conn]bool)}
	p.cond = sync.NewCond(&p.mu)
	p.wg.Go(p.acceptLoop)
	t.Cleanup(func() { p.close(t) })
	return p
}

// Endpoints returns the proxy's address, for the client.
func (p *Proxy) Endpoints() []string { return []string{p.listener.Addr().String()} }

// Disconnect closes all connections, and refuses new ones until Heal is called.
func (p *Proxy) Disconnect() { p.disconnectTemporarily() }

// disconnectTemporarily is like Disconnect, and returns a function that undoes it.
func (p *Proxy) disconnectTemporarily() (undo func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wasDisconnected := p.isDisconnected
	p.isDisconnected = true
	p.cond.Broadcast()
	for c := range p.conns {
		_ = c.Close()
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.isDisconnected = wasDisconnected
	}
}

// HoldResponses makes the proxy forward requests and hold back the responses, until Heal or Disconnect is
// called.
func (p *Proxy) HoldResponses() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.holdResponses = true
}

// Heal undoes Disconnect and HoldResponses. Responses that were held back arrive now.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isDisconnected, p.holdResponses = false, false
	p.cond.Broadcast()
}

func (p *Proxy) close(t testing.TB) {
	if err := p.listener.Close(); err != nil {
		t.Errorf("close proxy: %v", err)
	}
	p.Disconnect()
	p.wg.Wait()
}

func (p *Proxy) acceptLoop() {
	for {
		c, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.wg.Go(func() { p.serve(c) })
	}
}

func (p *Proxy) serve(client net.Conn) {
	if !p.trackConn(client) {
		return
	}
	defer p.closeConn(client)
	server, err := net.Dial("tcp", p.targetAddress)
	if err != nil || !p.trackConn(server) {
		return
	}
	defer p.closeConn(server)
	var both sync.WaitGroup
	pump := func(to io.Writer, from io.Reader) func() {
		return func() {
			_, _ = io.Copy(to, from) // ends when one of the connections is closed
			_ = client.Close()
			_ = server.Close()
		}
	}
	both.Go(pump(server, client))
	both.Go(pump(holdableResponseWriter{p, client}, server))
	both.Wait()
}

// holdableResponseWriter forwards data to the client, and blocks while the proxy holds back responses.
type holdableResponseWriter struct {
	proxy  *Proxy
	client io.Writer
}

func (a holdableResponseWriter) Write(b []byte) (int, error) {
	a.proxy.mu.Lock()
	for a.proxy.holdResponses && !a.proxy.isDisconnected {
		a.proxy.cond.Wait()
	}
	a.proxy.mu.Unlock()
	return a.client.Write(b)
}

// trackConn registers a connection. If the proxy is disconnected, it closes the connection and returns false.
func (p *Proxy) trackConn(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isDisconnected {
		_ = c.Close()
		return false
	}
	p.conns[c] = true
	return true
}

func (p *Proxy) closeConn(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
	_ = c.Close()
}
