package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/servers"
)

// startTLSServers starts servers with TLS and UDP, and returns the TLS configuration of their clients.
func startTLSServers(t *testing.T, count int) (*servers.Cluster, *tls.Config) {
	t.Helper()
	dir := t.TempDir()
	cert, key, ca := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "ca.crt")
	a := certificatetest.New(t, "test")
	a.Issue("rollcall", cert, key)
	a.WriteCACert(ca)
	files, err := certificate.NewReloader(certificate.Config{CAFile: ca, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return servers.Start(t, servers.Config{Servers: count, Cert: cert, Key: key}), files.ClientConfig("")
}

// trackingDialer counts the connections of a client. It can drop the client's datagrams.
type trackingDialer struct {
	mu                sync.Mutex
	openByNetwork     map[string]int
	datagramsSent     atomic.Int64
	datagramsReceived atomic.Int64
	shouldDrop        func(n int64) bool // whether to drop the n-th datagram; nil: never
	tcpDials          atomic.Int64       // TCP connections, including closed ones
}

type trackedConn struct {
	net.Conn
	dialer  *trackingDialer
	network string
	once    sync.Once
}

func (w *trackingDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.openByNetwork == nil {
		w.openByNetwork = map[string]int{}
	}
	w.openByNetwork[network]++
	if network == "tcp" {
		w.tcpDials.Add(1)
	}
	return &trackedConn{Conn: c, dialer: w, network: network}, nil
}

func (c *trackedConn) Write(b []byte) (int, error) {
	if c.network == "udp" {
		if n := c.dialer.datagramsSent.Add(1); c.dialer.shouldDrop != nil && c.dialer.shouldDrop(n) {
			return len(b), nil
		}
	}
	return c.Conn.Write(b)
}

func (c *trackedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.network == "udp" && err == nil {
		c.dialer.datagramsReceived.Add(1)
	}
	return n, err
}

func (c *trackedConn) Close() error {
	c.once.Do(func() {
		c.dialer.mu.Lock()
		defer c.dialer.mu.Unlock()
		c.dialer.openByNetwork[c.network]--
	})
	return c.Conn.Close()
}

func (w *trackingDialer) openConns(network string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.openByNetwork[network]
}

// waitUntilUDPOnly waits until the client uses only UDP.
func (w *trackingDialer) waitUntilUDPOnly(t *testing.T) {
	t.Helper()
	harness.Eventually(t, "the connection is closed, and datagrams are answered", func() bool {
		return w.openConns("tcp") == 0 && w.openConns("udp") == 1 && w.datagramsReceived.Load() > 0
	})
}

// dialUDPClient connects a client that uses UDP. The channel gets its events.
func dialUDPClient(t *testing.T, config *tls.Config, w *trackingDialer, id string, addresses []string, change ...func(*client.Config)) (*client.Client, <-chan client.Event) {
	t.Helper()
	events := make(chan client.Event, 1000)
	c := client.Config{
		Servers: addresses, Presence: servers.PresenceName, ClientID: id, Interval: time.Second, AckTimeout: 4 * time.Second, MinAckTimeout: 4 * time.Second,
		TLS: config, UDP: true, Dialer: w.dial, OnEvent: func(_ *client.Client, e client.Event) { events <- e },
	}
	for _, f := range change {
		f(&c)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	one, err := client.Dial(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = one.Close() }) // the test may have closed it
	return one, events
}

// waitForEvent waits for an event of a kind, and skips others.
func waitForEvent(t *testing.T, events <-chan client.Event, kind client.Kind) client.Event {
	t.Helper()
	limit := time.NewTimer(time.Minute)
	defer limit.Stop()
	for {
		select {
		case e := <-events:
			if e.Kind == kind {
				return e
			}
		case <-limit.C:
			t.Fatalf("the event %s did not arrive", kind)
		}
	}
}

// waitUntilOffline waits until the store says that a client is offline.
func waitUntilOffline(t *testing.T, s *servers.Cluster, member string) {
	t.Helper()
	harness.Eventually(t, member+" is offline", func() bool {
		got, err := s.Store.ReadSessions(t.Context(), []record.SessionKey{{Namespace: "im", Presence: "android", Client: member}})
		return err == nil && got[0].CurrentSession != nil && got[0].CurrentSession.Offline
	})
}

func TestUDPHeartbeatsReplaceConnection(t *testing.T) {
	t.Parallel()
	s, config := startTLSServers(t, 1)
	var w trackingDialer
	c, events := dialUDPClient(t, config, &w, "c", s.Addresses())
	w.waitUntilUDPOnly(t)
	before := w.datagramsReceived.Load()
	harness.Eventually(t, "four more heartbeats are answered", func() bool { return w.datagramsReceived.Load() >= before+4 })
	s.Recorded(t, "c", s.Servers[0].Name)
	if waitForEvent(t, events, client.Connected); len(events) != 0 {
		t.Errorf("got the unexpected event %+v", <-events)
	}
	if n := w.tcpDials.Load(); n != 1 {
		t.Errorf("%d connections, want 1", n)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	waitUntilOffline(t, s, "c")
	if n := w.openConns("udp"); n != 0 {
		t.Errorf("%d UDP sockets are still open, want none", n)
	}
}

func TestClientKeepsConnectionIfUDPIsBlocked(t *testing.T) {
	t.Parallel()
	s, config := startTLSServers(t, 1)
	w := trackingDialer{shouldDrop: func(int64) bool { return true }}
	c, events := dialUDPClient(t, config, &w, "c", s.Addresses())
	harness.Eventually(t, "the client stops trying UDP", func() bool { return w.datagramsSent.Load() == 3 })
	if err := c.Beat(t.Context(), nil); err != nil {
		t.Error(err)
	}
	if waitForEvent(t, events, client.Connected); len(events) != 0 || w.openConns("tcp") != 1 {
		t.Errorf("got %d more events and %d connections, want none and 1", len(events), w.openConns("tcp"))
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	waitUntilOffline(t, s, "c")
}

func TestClientStaysAfterSingleLostDatagrams(t *testing.T) {
	t.Parallel()
	s, config := startTLSServers(t, 2)
	w := trackingDialer{shouldDrop: func(n int64) bool { return n%4 == 0 }}
	_, events := dialUDPClient(t, config, &w, "c", s.Addresses(), func(c *client.Config) { c.Misses = 4 })
	w.waitUntilUDPOnly(t)
	harness.Eventually(t, "heartbeats are answered after two lost ones", func() bool { return w.datagramsReceived.Load() >= 7 })
	waitForEvent(t, events, client.Connected)
	for len(events) > 0 {
		if e := <-events; e.Kind != client.Late {
			t.Errorf("got the unexpected event %+v", e)
		}
	}
	if n := w.tcpDials.Load(); n != 1 {
		t.Errorf("%d connections, want 1", n)
	}
}

func TestUDPClientLeavesFailedServer(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name string
		do   func(*servers.Server)
	}{
		{"stopped", (*servers.Server).Stop},
		{"killed", (*servers.Server).Kill},
		{"slow", func(s *servers.Server) { s.Delay(time.Minute) }},
	} {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			s, config := startTLSServers(t, 2)
			var w trackingDialer
			_, events := dialUDPClient(t, config, &w, "c", s.Addresses())
			at := waitForEvent(t, events, client.Connected)
			w.waitUntilUDPOnly(t)
			old, other := s.Servers[0], s.Servers[1]
			if at.Server == other.Name {
				old, other = other, old
			}
			s.Recorded(t, "c", old.Name)
			startedAt := time.Now()
			fault.do(old)
			e := waitForEvent(t, events, client.Moved)
			t.Logf("moved after %v", time.Since(startedAt))
			if e.Server != other.Name || e.Previous != old.Name || e.Reason != "broken" {
				t.Errorf("got event %+v, want a move to %s with the reason broken", e, other.Name)
			}
			w.waitUntilUDPOnly(t)
			s.Recorded(t, "c", other.Name)
		})
	}
}

func TestUDPClientMovesOffDrainedServer(t *testing.T) {
	t.Parallel()
	s, config := startTLSServers(t, 2)
	var w trackingDialer
	_, events := dialUDPClient(t, config, &w, "c", s.Addresses()[:1])
	waitForEvent(t, events, client.Connected)
	w.waitUntilUDPOnly(t)
	s.Recorded(t, "c", s.Servers[0].Name)
	leader, err := s.Store.Campaign(t.Context(), "test")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = leader.Resign(context.Background()) }()
	to := s.Servers[1]
	if err := leader.PutDirective(t.Context(), s.Servers[0].Name, record.Directive{
		Failover: "test/drain", LeaderTerm: leader.Term(), Incarnation: servers.Incarnation("server-0"), Drain: true, ClientsPerSecond: 10, FirstWaveSize: 10,
		Targets: []record.MoveTarget{{Server: to.Name, Address: to.Address, Weight: 1}},
	}); err != nil {
		t.Fatal(err)
	}
	if e := waitForEvent(t, events, client.Moved); e.Server != to.Name || e.Reason != "directed" {
		t.Errorf("got event %+v, want a directed move to %s", e, to.Name)
	}
	s.Recorded(t, "c", to.Name)
}

func TestUDPClientReconnectsForAttributesAndWatches(t *testing.T) {
	t.Parallel()
	s, config := startTLSServers(t, 1)
	var w trackingDialer
	c, events := dialUDPClient(t, config, &w, "c", s.Addresses())
	waitForEvent(t, events, client.Connected)
	w.waitUntilUDPOnly(t)
	for i := range 2 {
		if err := c.SetAttributes(t.Context(), map[string]string{"room": fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
		if e := waitForEvent(t, events, client.Connected); e.Reason != client.ReasonNeeded {
			t.Errorf("got event %+v, want ReasonNeeded", e)
		}
		w.waitUntilUDPOnly(t)
	}
	ctx, stop := context.WithCancel(t.Context())
	changes := make(chan client.Change)
	go func() {
		defer close(changes)
		for change, err := range c.Watch(ctx, servers.PresenceName, "") {
			if err != nil {
				t.Error(err)
			}
			changes <- change
		}
	}()
	first := <-changes
	if first.Client == "" { // the client itself isn't in the list yet
		first = <-changes
	}
	if first.Client != "c" || !first.Online {
		t.Errorf("the first change is %+v, want the client itself, online", first)
	}
	if w.openConns("tcp") != 1 {
		t.Error("a client that watches has no TCP connection")
	}
	stop()
	for range changes {
	}
	w.waitUntilUDPOnly(t)
}

func TestUDPClientReconnectsAfterSessionLoss(t *testing.T) {
	t.Parallel()
	s, config := startTLSServers(t, 1)
	var w, another trackingDialer
	_, events := dialUDPClient(t, config, &w, "c", s.Addresses())
	waitForEvent(t, events, client.Connected)
	w.waitUntilUDPOnly(t)
	second, _ := dialUDPClient(t, config, &another, "c", s.Addresses(), func(c *client.Config) { c.UDP = false })
	if err := second.Close(); err != nil { // this ends the session of both clients
		t.Logf("the second was taken over already: %v", err)
	}
	if e := waitForEvent(t, events, client.Connected); !errors.Is(e.Err, client.ErrForgotten) {
		t.Errorf("got event %+v, want ErrForgotten", e)
	}
	w.waitUntilUDPOnly(t)
	s.Recorded(t, "c", s.Servers[0].Name)
}

func TestUDPNeedsTLS(t *testing.T) {
	err := client.Config{Servers: []string{"a:1"}, Presence: "im/android", ClientID: "c", UDP: true}.Validate()
	if err == nil || err.Error() != "UDP: needs TLS, because the server sends the key for datagrams over TLS" {
		t.Errorf("%v", err)
	}
}
