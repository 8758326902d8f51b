package sockets_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// errFirstThread is the result of runFromFirstThread.
var errFirstThread error

func TestMain(m *testing.M) {
	errFirstThread = runFromFirstThread()
	namespacetest.Main(m)
}

// runFromFirstThread calls RunInNamespace while main still runs on the first thread of the process. With one
// processor, RunInNamespace would otherwise continue there.
func runFromFirstThread() error {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	ns, err := sockets.OpenNamespace("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer ns.Close()
	return sockets.RunInNamespace(ns, func() error {
		if unix.Gettid() == unix.Getpid() {
			return errors.New("it is taken to another namespace")
		}
		return nil
	})
}

// waitTimeout limits each wait.
const waitTimeout = 30 * time.Second

func mustOpen(t *testing.T, ns *os.File) *sockets.DiagConn {
	t.Helper()
	c, err := sockets.Open(ns)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func mustList(t *testing.T, c *sockets.DiagConn, q sockets.Query) []sockets.Socket {
	t.Helper()
	var all []sockets.Socket
	err := c.List(t.Context(), q, func(s sockets.Socket) error {
		all = append(all, s)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// mustRefresh returns the connections that still exist.
func mustRefresh(t *testing.T, c *sockets.DiagConn, connections ...sockets.Socket) []sockets.Socket {
	t.Helper()
	var all []sockets.Socket
	if err := c.Refresh(t.Context(), connections, func(s sockets.Socket) { all = append(all, s) }); err != nil {
		t.Fatal(err)
	}
	return all
}

// expectReset waits until a connection is reset.
func expectReset(t *testing.T, c net.Conn) {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the connection %v ended with %v, want a reset", c.LocalAddr(), err)
	}
}

// expectConnected checks that data still arrives at the other end.
func expectConnected(t *testing.T, a, b net.Conn) {
	t.Helper()
	if err := a.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Write([]byte{1}); err != nil {
		t.Errorf("writing on %v: %v", b.LocalAddr(), err)
	}
	if _, err := io.ReadFull(a, make([]byte, 1)); err != nil {
		t.Errorf("reading on %v: %v", a.LocalAddr(), err)
	}
}

func TestConnectionsOfAllKindsAreListedAndEnded(t *testing.T) {
	for _, c := range []struct{ name, network, listen, to, from string }{
		{"IPv4", "tcp4", "10.9.0.1:1883", "10.9.0.1:1883", "10.9.0.2"},
		{"IPv6", "tcp6", "[fd00::1]:1883", "[fd00::1]:1883", "fd00::2"},
		{"an IPv4 client of a socket for both", "tcp", "[::]:1883", "10.9.0.1:1883", "10.9.0.2"},
		{"an IPv6 client of a socket for both", "tcp", "[::]:1883", "[fd00::1]:1883", "fd00::2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			ns := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32", "fd00::1/128", "fd00::2/128")
			l := namespacetest.Listen(t, ns, c.network, c.listen)
			other := namespacetest.Listen(t, ns, c.network, "[::]:1884")
			client := namespacetest.Dial(t, ns, c.from, c.to)
			accepted, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer accepted.Close()
			bystander := namespacetest.Dial(t, ns, c.from, net.JoinHostPort(netip.MustParseAddrPort(c.to).Addr().String(), "1884"))
			served, err := other.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer served.Close()
			if _, err := client.Write([]byte("unread")); err != nil {
				t.Fatal(err)
			}

			conn := mustOpen(t, ns)
			listeners := mustList(t, conn, sockets.Query{LocalPort: 1884, States: []sockets.State{sockets.Listen}})
			namespacetest.Dial(t, ns, c.from, bystander.RemoteAddr().String())
			harness.Eventually(t, "the lookup of a listener to show its queue", func() bool {
				got := mustRefresh(t, conn, listeners...)
				return len(got) == 1 && got[0].AcceptQueue().Length == 1
			})
			var found []sockets.Socket
			harness.Eventually(t, "six bytes to be unread", func() bool {
				found = mustList(t, conn, sockets.Query{LocalPort: 1883, WithTCPInfo: true})
				return len(found) == 1 && found[0].ReadQueue == 6
			})
			s := found[0]
			if s.Remote.String() != client.LocalAddr().String() || s.Local.String() != c.to || s.State != sockets.Established || s.Inode == 0 {
				t.Errorf("got %+v, want the connection of %v", s, client.LocalAddr())
			}
			if s.TCPInfo == nil || s.TCPInfo.BytesReceived != 6 {
				t.Errorf("got counters %+v", s.TCPInfo)
			}
			if got := mustRefresh(t, conn, s); len(got) != 1 || got[0].Remote != s.Remote || got[0].Local != s.Local || got[0].ReadQueue != 6 || got[0].TCPInfo == nil || got[0].TCPInfo.BytesReceived != 6 {
				t.Errorf("looked up alone: got %+v", got)
			}
			if err := conn.Destroy(t.Context(), s); err != nil {
				t.Fatal(err)
			}
			expectReset(t, client)
			if got := mustRefresh(t, conn, s); len(got) > 0 {
				t.Errorf("after it was closed: got %+v", got)
			}
			if err := conn.Destroy(t.Context(), s); !errors.Is(err, sockets.ErrSocketGone) {
				t.Errorf("ending it again: %v", err)
			}
			if left := mustList(t, conn, sockets.Query{LocalPort: 1883}); len(left) > 0 {
				t.Errorf("got remaining connections %+v", left)
			}
			expectConnected(t, bystander, served)
			// The listening socket must still work.
			expectConnected(t, namespacetest.Dial(t, ns, c.from, c.to), mustAccept(t, l))
		})
	}
}

func mustAccept(t *testing.T, l *net.TCPListener) net.Conn {
	t.Helper()
	if err := l.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestConnectionsInAcceptQueueCanBeClosed(t *testing.T) {
	ns := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	namespacetest.Listen(t, ns, "tcp4", "10.9.0.1:1883")
	conn := mustOpen(t, ns)
	listening := func() sockets.AcceptQueue {
		all := mustList(t, conn, sockets.Query{LocalPort: 1883, States: []sockets.State{sockets.Listen}})
		if len(all) != 1 || all[0].State != sockets.Listen {
			t.Fatalf("listening are %+v", all)
		}
		if err := conn.Destroy(t.Context(), all[0]); !errors.Is(err, sockets.ErrNotConnected) {
			t.Fatalf("ending a listening socket: %v", err)
		}
		return all[0].AcceptQueue()
	}
	if q := listening(); q.Length != 0 || q.Limit == 0 {
		t.Errorf("without waiting clients: got queue %+v, want 0 waiting and a limit", q)
	}
	client := namespacetest.Dial(t, ns, "10.9.0.2", "10.9.0.1:1883")
	harness.Eventually(t, "one connection waits", func() bool { return listening().Length == 1 })
	waiting := mustList(t, conn, sockets.Query{LocalPort: 1883})
	if len(waiting) != 1 || waiting[0].Inode != 0 {
		t.Fatalf("got waiting connections %+v", waiting)
	}
	if err := conn.Destroy(t.Context(), waiting[0]); err != nil {
		t.Fatal(err)
	}
	expectReset(t, client)
}

func TestListStopsOnErrorOrCancel(t *testing.T) {
	ns := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	l := namespacetest.Listen(t, ns, "tcp4", "10.9.0.1:1883")
	for range 20 {
		namespacetest.Dial(t, ns, "10.9.0.2", l.Addr().String())
	}
	conn := mustOpen(t, ns)
	harness.Eventually(t, "all to be connected", func() bool { return len(mustList(t, conn, sockets.Query{LocalPort: 1883})) == 20 })
	enough := errors.New("enough")
	seen := 0
	err := conn.List(t.Context(), sockets.Query{LocalPort: 1883}, func(sockets.Socket) error {
		if seen++; seen == 3 {
			return enough
		}
		return nil
	})
	if !errors.Is(err, enough) || seen != 3 {
		t.Errorf("it ended with %v after %d", err, seen)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := conn.List(ctx, sockets.Query{}, func(sockets.Socket) error { return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("listing with a canceled context: got error %v", err)
	}
	if n := len(mustList(t, conn, sockets.Query{LocalPort: 1883})); n != 20 {
		t.Errorf("afterwards there are %d", n)
	}
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
	if err := conn.List(t.Context(), sockets.Query{}, func(sockets.Socket) error { return nil }); !errors.Is(err, os.ErrClosed) {
		t.Errorf("listing in a closed namespace: got error %v", err)
	}
}

func TestANamespaceIsFoundByItsAddresses(t *testing.T) {
	dir := t.TempDir()
	one := namespacetest.New(t, "10.9.0.1/32", "fd00::1/128")
	two := namespacetest.New(t, "10.9.0.2/32")
	namespacetest.BindMount(t, one, dir, "cni-one")
	path := namespacetest.BindMount(t, two, dir, "cni-two")
	if err := os.WriteFile(filepath.Join(dir, "stale"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	find := func(addresses ...string) (*os.File, error) {
		var all []netip.Addr
		for _, a := range addresses {
			all = append(all, netip.MustParseAddr(a))
		}
		ns, err := sockets.FindNamespace(t.Context(), dir, all)
		if err == nil {
			t.Cleanup(func() { _ = ns.Close() })
		}
		return ns, err
	}
	if ns, err := find("10.9.0.2"); err != nil || ns.Name() != path {
		t.Errorf("the second: %v, %v", ns, err)
	}
	if ns, err := find("10.9.0.1", "fd00::1"); err != nil || ns.Name() != filepath.Join(dir, "cni-one") {
		t.Errorf("the first, by both addresses: %v, %v", ns, err)
	}
	for _, addresses := range [][]string{{"10.9.0.3"}, {"10.9.0.1", "10.9.0.2"}, {}} {
		if _, err := find(addresses...); !errors.Is(err, sockets.ErrNoNamespace) {
			t.Errorf("%v: %v", addresses, err)
		}
	}
	namespacetest.BindMount(t, two, dir, "cni-two-again")
	if _, err := find("10.9.0.2"); err != nil {
		t.Errorf("a namespace that is bound twice: %v", err)
	}
	namespacetest.BindMount(t, namespacetest.New(t, "10.9.0.2/32"), dir, "cni-three")
	if _, err := find("10.9.0.2"); !errors.Is(err, sockets.ErrAmbiguousNamespace) {
		t.Errorf("two namespaces with the same address: got error %v", err)
	}
	if _, err := sockets.OpenNamespace(filepath.Join(dir, "stale")); !errors.Is(err, sockets.ErrNoNamespace) {
		t.Errorf("a file that is no namespace: %v", err)
	}
}

// A starting severer calls FindNamespace for each pod of its node.
func BenchmarkFindNamespace(b *testing.B) {
	dir := b.TempDir()
	for i := range 100 {
		namespacetest.BindMount(b, namespacetest.New(b, fmt.Sprintf("10.9.1.%d/32", i)), dir, fmt.Sprintf("cni-%d", i))
	}
	for b.Loop() {
		ns, err := sockets.FindNamespace(b.Context(), dir, []netip.Addr{netip.MustParseAddr("10.9.1.50")})
		if err != nil {
			b.Fatal(err)
		}
		_ = ns.Close()
	}
}

// The first thread of a process never ends, and /proc/self shows its namespace.
func TestFirstThreadKeepsItsNetworkNamespace(t *testing.T) {
	if errors.Is(errFirstThread, sockets.ErrNotPermitted) {
		t.Skip(errFirstThread)
	}
	if errFirstThread != nil {
		t.Error(errFirstThread)
	}
}

func TestFindNamespaceFailsIfAnyIsUnreadable(t *testing.T) {
	dir := t.TempDir()
	namespacetest.BindMount(t, namespacetest.New(t, "10.9.0.1/32"), dir, "cni-one")
	if err := os.Symlink("cni-loop", filepath.Join(dir, "cni-loop")); err != nil { // a link to itself, which even root can't open
		t.Fatal(err)
	}
	ns, err := sockets.FindNamespace(t.Context(), dir, []netip.Addr{netip.MustParseAddr("10.9.0.1")})
	if err == nil {
		_ = ns.Close()
	}
	if !errors.Is(err, unix.ELOOP) {
		t.Errorf("got error %v, want ELOOP", err)
	}
}

func TestFindNamespaceNeverReturnsOwnNamespace(t *testing.T) {
	dir := t.TempDir()
	own, err := sockets.OpenNamespace("/proc/thread-self/ns/net")
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	namespacetest.BindMount(t, own, dir, "own")
	all, err := net.InterfaceAddrs()
	if err != nil || len(all) == 0 {
		t.Skipf("this machine has no address to be found by: %v", err)
	}
	prefix := netip.MustParsePrefix(all[0].String())
	if _, err := sockets.FindNamespace(t.Context(), dir, []netip.Addr{prefix.Addr()}); !errors.Is(err, sockets.ErrNoNamespace) {
		t.Errorf("got error %v, want ErrNoNamespace", err)
	}
}

// openConnections opens n connections to one port.
func openConnections(tb testing.TB, ns *os.File, n int) {
	tb.Helper()
	l := namespacetest.Listen(tb, ns, "tcp4", "10.9.0.1:1883")
	for range n {
		namespacetest.Dial(tb, ns, "10.9.0.2", l.Addr().String())
		c, err := l.Accept()
		if err != nil {
			tb.Fatal(err)
		}
		tb.Cleanup(func() { _ = c.Close() })
	}
}

func TestRefreshKeepsOrderAndOmitsClosedConnections(t *testing.T) {
	ns := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	const n = 100 // more than lookupBatchSize
	openConnections(t, ns, n)
	conn := mustOpen(t, ns)
	all := mustList(t, conn, sockets.Query{LocalPort: 1883})
	if len(all) != n {
		t.Fatalf("listed %d sockets, want %d", len(all), n)
	}
	if n, err := conn.CountInUse(); err != nil || n != 2*len(all)+1 { // both ends of each connection, and the listening socket
		t.Errorf("%d sockets are in use: %v", n, err)
	}
	remotes := func(some []sockets.Socket) (all []string) {
		for _, s := range some {
			all = append(all, s.Remote.String())
		}
		return all
	}
	if got := mustRefresh(t, conn, all...); !slices.Equal(remotes(got), remotes(all)) {
		t.Errorf("listed %v, want %v", remotes(got), remotes(all))
	}
	var left []sockets.Socket
	for i, s := range all {
		if i%3 > 0 {
			left = append(left, s)
		} else if err := conn.Destroy(t.Context(), s); err != nil {
			t.Fatal(err)
		}
	}
	if got := mustRefresh(t, conn, all...); !slices.Equal(remotes(got), remotes(left)) {
		t.Errorf("listed %v, want the open connections, %v", remotes(got), remotes(left))
	}
	if got := mustRefresh(t, conn, sockets.Socket{}); len(got) > 0 {
		t.Errorf("a socket that names none is %v", got)
	}
}

func BenchmarkRefresh(b *testing.B) {
	ns := namespacetest.New(b, "10.9.0.1/32", "10.9.0.2/32")
	openConnections(b, ns, 8)
	conn, err := sockets.Open(ns)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	var all []sockets.Socket
	if err := conn.List(b.Context(), sockets.Query{LocalPort: 1883}, func(s sockets.Socket) error { all = append(all, s); return nil }); err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		n := 0
		if err := conn.Refresh(b.Context(), all, func(sockets.Socket) { n++ }); err != nil || n != len(all) {
			b.Fatalf("%d of %d: %v", n, len(all), err)
		}
	}
}

func BenchmarkList(b *testing.B) {
	ns := namespacetest.New(b, "10.9.0.1/32", "10.9.0.2/32")
	const clients = 1000
	openConnections(b, ns, clients)
	conn, err := sockets.Open(ns)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	b.ReportAllocs()
	for _, listening := range []bool{false, true} {
		q, want := sockets.Query{LocalPort: 1883}, clients
		if listening {
			q, want = sockets.Query{LocalPort: 1883, States: []sockets.State{sockets.Listen}, Families: []sockets.Family{sockets.FamilyIPv4}}, 1
		}
		b.Run(fmt.Sprintf("listening=%v", listening), func(b *testing.B) {
			for b.Loop() {
				n := 0
				err := conn.List(b.Context(), q, func(sockets.Socket) error { n++; return nil })
				if err != nil || n != want {
					b.Fatalf("%d of %d: %v", n, want, err)
				}
			}
		})
	}
}
