package sampler

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) { namespacetest.Main(m) }

// waitTimeout limits each wait.
const waitTimeout = time.Minute

// fakeCluster is a Cluster with pods that the test sets.
type fakeCluster struct {
	mu      sync.Mutex
	targets []Target
	changed chan struct{}
}

func (f *fakeCluster) Targets() []Target {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.targets
}
func (f *fakeCluster) Observers() map[netip.Addr]bool {
	return map[netip.Addr]bool{netip.MustParseAddr("10.9.0.99"): true}
}
func (f *fakeCluster) Moving(types.NamespacedName) bool { return false }
func (f *fakeCluster) Doubted(string) bool              { return false }
func (f *fakeCluster) Awaited(string) bool              { return false }
func (f *fakeCluster) Changed() <-chan struct{}         { return f.changed }
func (f *fakeCluster) HangRole(string) HangRole         { return HangRole{} }
func (f *fakeCluster) setTargets(targets ...Target) {
	f.mu.Lock()
	f.targets = targets
	f.mu.Unlock()
	timing.Wake(f.changed)
}

// stallingApp reads from its connections unless it is stalled.
type stallingApp struct {
	mu        sync.Mutex
	changed   *sync.Cond
	isStalled bool
}

func (r *stallingApp) setStalled(isStalled bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isStalled = isStalled
	r.changed.Broadcast()
}

func (r *stallingApp) serve(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			raw, err := c.(*net.TCPConn).SyscallConn()
			if err != nil {
				return
			}
			for b := make([]byte, 64); ; {
				// Wait for data without reading it.
				if err := raw.Read(func(fd uintptr) bool {
					_, _, err := unix.Recvfrom(int(fd), b, unix.MSG_PEEK)
					return !errors.Is(err, unix.EAGAIN)
				}); err != nil {
					return
				}
				r.mu.Lock()
				for r.isStalled {
					r.changed.Wait()
				}
				r.mu.Unlock()
				if _, err := c.Read(b); err != nil {
					return
				}
			}
		}()
	}
}

// This test uses real sockets in a network namespace. An application stops reading and continues, and
// later disappears. The sampler must report all of this to a heartbeat server.
func TestPodThatStopsReadingIsReported(t *testing.T) {
	t.Parallel()
	pod := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32", "10.9.0.99/32")
	dir := t.TempDir()
	namespacetest.BindMount(t, pod, dir, "cni-pod")
	r := &stallingApp{}
	r.changed = sync.NewCond(&r.mu)
	go r.serve(namespacetest.Listen(t, pod, "tcp", "[::]:8080"))
	defer r.setStalled(false)
	var clients []*net.TCPConn
	for range 3 {
		clients = append(clients, namespacetest.Dial(t, pod, "10.9.0.2", "10.9.0.1:8080"))
	}
	observer := namespacetest.Dial(t, pod, "10.9.0.99", "10.9.0.1:8080")
	requestTicker := time.NewTicker(50 * time.Millisecond)
	defer requestTicker.Stop()

	server := agenttest.NewServer(t, "rollcall/server-0")
	target := Target{PodKey: "shop/web-0", UID: "u", Port: 8080, Window: 200 * time.Millisecond, Addresses: []netip.Addr{netip.MustParseAddr("10.9.0.1")}}
	cluster := &fakeCluster{changed: make(chan struct{}, 1)}
	cluster.setTargets(target)
	s, err := New(Config{
		Node: "n1", Cluster: cluster, Namespaces: dir, Presence: "rollcall/nodes", Servers: []string{server.Address},
		Token:  func(context.Context) (string, error) { return "secret", nil },
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	sendRequests := func() {
		for _, c := range append(clients, observer) {
			if _, err := c.Write([]byte("?")); err != nil {
				t.Fatal(err)
			}
		}
	}
	var last wire.AgentReport
	waitUntil := func(what string, ok func(o wire.Observation, known bool) bool) {
		t.Helper()
		for deadline := time.After(waitTimeout); ; {
			select {
			case <-requestTicker.C:
				sendRequests()
			case got := <-server.Reports():
				last = wire.AgentReport{}
				if err := json.Unmarshal(got.Payload, &last); err != nil {
					t.Fatal(err)
				}
				if last.Node != "kernel:n1" || got.ClientID != "kernel:n1:0" && got.ClientID != "kernel:n1:1" {
					t.Fatalf("client %s reports as %s, want kernel:n1", got.ClientID, last.Node)
				}
				if o, known := last.Observations["shop/web-0"]; ok(o, known) {
					return
				}
			case <-deadline:
				t.Fatalf("timed out after %v waiting until %s; the last report is %+v", waitTimeout, what, last)
			}
		}
	}
	waitUntil("the pod is OK with three clients", func(o wire.Observation, _ bool) bool {
		return o.Result == wire.ProbeOK && o.Connections != nil && *o.Connections == 3 && o.Incarnation == "u"
	})
	// The sampler must have seen the application read before it can notice that it stops.
	for seen := testutil.ToFloat64(s.fullScansTotal) + 3; testutil.ToFloat64(s.fullScansTotal) < seen; {
		<-requestTicker.C
		sendRequests()
	}
	r.setStalled(true)
	waitUntil("bytes are unread", func(o wire.Observation, _ bool) bool { return o.Result == wire.ProbeInputUnread && o.Detail != "" })
	r.setStalled(false)
	waitUntil("the pod reads again", func(o wire.Observation, _ bool) bool { return o.Result == wire.ProbeOK })
	elsewhere := target
	elsewhere.Addresses = []netip.Addr{netip.MustParseAddr("10.9.0.77")}
	cluster.setTargets(elsewhere)
	waitUntil("the pod's network namespace isn't found", func(o wire.Observation, _ bool) bool {
		return o.Result == wire.ProbeSocketsUnreadable && o.Connections == nil
	})
	cluster.setTargets()
	waitUntil("the removed target isn't reported", func(_ wire.Observation, known bool) bool { return !known })
}

// The kernel counts the end of a connection as an unread byte.
func TestKernelReportsUnreadConnectionClose(t *testing.T) {
	t.Parallel()
	pod := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	dir := t.TempDir()
	namespacetest.BindMount(t, pod, dir, "cni-pod")
	l := namespacetest.Listen(t, pod, "tcp", "[::]:8080")
	client := namespacetest.Dial(t, pod, "10.9.0.2", "10.9.0.1:8080")
	ns, err := sever.Enter(t.Context(), dir, []netip.Addr{netip.MustParseAddr("10.9.0.1")})
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	waitUntil := func(what string, want meter.Conn) {
		t.Helper()
		var all []meter.Conn
		again := time.NewTicker(20 * time.Millisecond)
		defer again.Stop()
		for end := time.Now().Add(waitTimeout); time.Now().Before(end); <-again.C {
			all = nil
			q := sockets.Query{LocalPort: 8080, States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
			if err := ns.List(t.Context(), q, func(s sockets.Socket) error {
				c := podconns.Counters(s)
				all = append(all, meter.Conn{Read: c.Read, Unread: c.Unread, IsQueued: c.IsQueued, HasCallerLeft: c.HasCallerLeft})
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			if len(all) == 1 && all[0] == want {
				return
			}
		}
		t.Fatalf("%s: got %+v, want %+v", what, all, want)
	}
	if _, err := client.Write([]byte("abc")); err != nil {
		t.Fatal(err)
	}
	waitUntil("the connection waits to be accepted", meter.Conn{Unread: 3, IsQueued: true})
	if err := client.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	waitUntil("the client has closed its side", meter.Conn{Unread: 3, IsQueued: true, HasCallerLeft: true})
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	waitUntil("the connection is accepted", meter.Conn{Unread: 3, HasCallerLeft: true})
	if _, err := io.ReadAll(c); err != nil {
		t.Fatal(err)
	}
	waitUntil("everything was read, up to the end", meter.Conn{Read: 3, HasCallerLeft: true})
}

// BenchmarkNode measures the CPU time for half a minute on a node with 100 healthy pods of 90
// connections each.
func BenchmarkNode(b *testing.B) {
	const pods, connections = 100, 90 // needs nearly 20,000 open files
	dir := b.TempDir()
	var watches []*podWatcher
	for n := range pods {
		pod := namespacetest.New(b, "10.9.0.1/32", "10.9.0.2/32")
		l := namespacetest.Listen(b, pod, "tcp", "[::]:8080")
		for range connections {
			namespacetest.Dial(b, pod, "10.9.0.2", "10.9.0.1:8080")
			c, err := l.Accept()
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() { _ = c.Close() })
		}
		sub := dir + "/" + string(rune('a'+n/26)) + string(rune('a'+n%26))
		if err := os.Mkdir(sub, 0o700); err != nil {
			b.Fatal(err)
		}
		namespacetest.BindMount(b, pod, sub, "cni")
		w := &podWatcher{
			handover: noHandover,
			target:   Target{PodKey: "shop/web", Port: 8080, Window: time.Second, Addresses: []netip.Addr{netip.MustParseAddr("10.9.0.1")}},
			openNamespace: func(ctx context.Context, a []netip.Addr) (podSockets, error) {
				return uncounted(sever.Enter(ctx, sub, a))
			},
			observerAddresses: func() map[netip.Addr]bool { return nil }, isMovingClients: func() bool { return false }, isPodSuspect: func() bool { return false }, doesControllerNeedScans: func() bool { return false }, publish: func(wire.Observation) {},
			log: slog.New(slog.DiscardHandler), onFullScan: func() {}, onWakeup: func(time.Time, time.Time) {},
		}
		defer w.closeNamespace()
		watches = append(watches, w)
	}
	cpu := func() time.Duration {
		var u unix.Rusage
		if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	now := time.Unix(1, 0)
	scan := func() {
		for _, w := range watches {
			if wait := w.runDueScans(b.Context(), now); wait != quickScanInterval || *w.lastReportedObservation.Connections != connections {
				b.Fatalf("the next check is in %v, and the report is %+v", wait, w.lastReportedObservation)
			}
		}
		now = now.Add(quickScanInterval)
	}
	for watches[0].connCountInterval < maxConnCountInterval {
		scan()
	}
	began := cpu()
	for b.Loop() {
		for range maxConnCountInterval / quickScanInterval {
			scan()
		}
	}
	b.ReportMetric(100*float64(cpu()-began)/float64(b.N)/float64(maxConnCountInterval), "%-of-a-core")
}

func uncounted(conn *sockets.DiagConn, err error) (podSockets, error) {
	return podNamespace{DiagConn: conn}, err
}
