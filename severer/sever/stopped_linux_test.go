package sever

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// silentAppEnv is an environment variable that makes this test binary an application that never answers.
const silentAppEnv = "ROLLCALL_TEST_SERVE"

// waitTimeout limits each wait.
const waitTimeout = time.Minute

func TestMain(m *testing.M) {
	if addresses := os.Getenv(silentAppEnv); addresses != "" {
		runSilentApp()
	}
	namespacetest.Main(m)
}

// runSilentApp accepts connections on two ports until the process is killed.
func runSilentApp() {
	for _, address := range []string{"[::]:1883", "[::]:1884"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				go func() { _, _ = io.Copy(io.Discard, c) }()
			}
		}()
	}
	fmt.Println("ready")
	select {}
}

// startSilentApp starts a process that runs runSilentApp in a network namespace.
func startSilentApp(t *testing.T, ns *os.File) *os.Process {
	t.Helper()
	cmd := exec.Command("/proc/self/exe", "-test.run=^$")
	cmd.Env = append(os.Environ(), silentAppEnv+"=1")
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := sockets.RunInNamespace(ns, cmd.Start); err != nil { // a new process runs in the namespace of the thread that starts it
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		t.Fatalf("the application printed %q (error %v), want ready", line, err)
	}
	return cmd.Process
}

// fixedTargetCluster returns a fixed target, and keeps the last report.
type fixedTargetCluster struct {
	target    severTarget
	mu        sync.Mutex
	severed   v1alpha1.Severed
	condition severCondition
}

func (c *fixedTargetCluster) resolveTarget(context.Context, *v1alpha1.Failover, *v1alpha1.SeverOrder) (severTarget, error) {
	return c.target, nil
}

func (c *fixedTargetCluster) updateStatus(_ context.Context, _ *v1alpha1.Failover, s v1alpha1.Severed, condition severCondition) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.severed, c.condition = s, condition
	return nil
}

func (c *fixedTargetCluster) emitSeveredEvent(*v1alpha1.Failover, int) {}

func (c *fixedTargetCluster) closedCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int(c.severed.Connections)
}

// A pod with 500 clients is stopped, over IPv4 and IPv6. All clients must receive a reset and
// reconnect to another pod. Connections of an observer, to another port and on the loopback
// interface must stay.
func TestClientsOfStoppedPodReconnectElsewhere(t *testing.T) {
	t.Parallel()
	const clients, rate, wave = 500, 200, 25
	stopped := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32", "10.9.0.99/32", "fd00::1/128", "fd00::2/128")
	other := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	dir := t.TempDir()
	namespacetest.BindMount(t, stopped, dir, "cni-stopped")
	namespacetest.BindMount(t, other, dir, "cni-other-network")
	process := startSilentApp(t, stopped)
	startSilentApp(t, other)
	addresses := []netip.Addr{netip.MustParseAddr("10.9.0.1"), netip.MustParseAddr("fd00::1")}

	var elsewhere atomic.Int32
	var all sync.WaitGroup
	for i := range clients {
		from, to := "10.9.0.2", "10.9.0.1:1883"
		if i%2 == 1 {
			from, to = "fd00::2", "[fd00::1]:1883"
		}
		c := namespacetest.Dial(t, stopped, from, to)
		all.Go(func() {
			if err := c.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
				t.Error(err)
				return
			}
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("client %d: got error %v, want a reset", i, err)
				return
			}
			if _, err := namespacetest.TryDial(t, other, "10.9.0.2", "10.9.0.1:1883"); err != nil {
				t.Errorf("client %d: %v", i, err)
				return
			}
			elsewhere.Add(1)
		})
	}
	bystanders := map[string]*net.TCPConn{
		"an observer":              namespacetest.Dial(t, stopped, "10.9.0.99", "10.9.0.1:1883"),
		"a client of another port": namespacetest.Dial(t, stopped, "10.9.0.2", "10.9.0.1:1884"),
		"the loopback interface":   namespacetest.Dial(t, stopped, "127.0.0.1", "127.0.0.1:1883"),
		"the pod with itself":      namespacetest.Dial(t, stopped, "10.9.0.1", "10.9.0.1:1883"),
	}
	if err := process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}

	cluster := &fixedTargetCluster{target: severTarget{Pod: podconns.Pod{Addresses: addresses, Port: 1883, Observers: map[netip.Addr]bool{netip.MustParseAddr("10.9.0.99"): true}}}}
	s, err := newSeverer(Config{Node: "here", Namespace: "rollcall", Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()},
		cluster, func(ctx context.Context, a []netip.Addr) (podSockets, error) { return openPodSockets(ctx, dir, a, nil) })
	if err != nil {
		t.Fatal(err)
	}
	stop := s.enableJobs(t.Context())
	defer stop()
	fixture := &severFixture{t: t, severer: s, failover: &v1alpha1.Failover{}}
	fixture.failover.Namespace, fixture.failover.Name, fixture.failover.UID, fixture.failover.Spec.Server = "im", "fo", "fo-1", "server-2"
	fixture.setProcessing("True")
	fixture.deliverFailover()
	began := time.Now()
	done := make(chan struct{})
	go func() { all.Wait(); close(done) }()
	for renew := time.NewTicker(time.Second); ; {
		fixture.renewOrder(v1alpha1.SeverOrder{ClientsPerSecond: rate, FirstWave: wave})
		select {
		case <-renew.C:
			continue
		case <-done:
		}
		renew.Stop()
		break
	}
	took := time.Since(began)
	t.Logf("%d clients reconnected after %v, at %d a second", elsewhere.Load(), took, rate)
	if n := elsewhere.Load(); n != clients {
		t.Errorf("%d of %d clients reconnected to the other pod", n, clients)
	}
	if minDuration := time.Duration(float64(clients-wave) / rate * float64(time.Second)); took < minDuration-100*time.Millisecond {
		t.Errorf("closing the connections took %v, want at least %v at this rate", took, minDuration)
	}
	deadline := time.After(waitTimeout)
	for tick := time.NewTicker(10 * time.Millisecond); cluster.closedCount() != clients; {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("the severer reports %d closed connections, want all", cluster.closedCount())
		}
	}
	if err := process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	for name, c := range bystanders {
		// If the kernel had sent a reset, one of the writes would fail.
		for range 2 {
			if _, err := c.Write([]byte{1}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := c.SetReadDeadline(time.Now().Add(10 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
