package prober

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/agent/agenttest"
	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const ms = time.Millisecond

var limits = probe.Limits{AnswerTime: 500 * ms, Window: time.Second}

// serveEnv makes this test binary a server that prints its address. A test stops it with a signal.
const serveEnv = "ROLLCALL_TEST_SERVE"

func TestMain(m *testing.M) {
	if os.Getenv(serveEnv) != "" {
		m.Run() // runs TestServe
		return
	}
	_ = flag.Set("test.parallel", "16") // tests mostly wait
	goleak.VerifyTestMain(m)
}

// patience limits each wait.
const patience = harness.Patience

// watch is a prober with all that it has reported.
type watch struct {
	t    *testing.T
	news chan struct{}

	mu   sync.Mutex
	last wire.Observation
	all  []string
}

func start(t *testing.T, address string, change func(*Config)) *watch {
	t.Helper()
	w := &watch{t: t, news: make(chan struct{}, 1)}
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{
		Server: "ns/server-0", Address: address, Limits: limits,
		ClientID: func(n int) string { return fmt.Sprintf("probe:node-1:%d", n%10) },
		User:     "rollcall-system/nodes",
		Token:    func(context.Context) (string, error) { return "secret", nil },
		Observe:  w.observe,
		Stall:    &pausedetector.Watch{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
	}
	if change != nil {
		change(&cfg)
	}
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	harness.Start(t, p)
	return w
}

func (w *watch) observe(o wire.Observation) {
	w.mu.Lock()
	if n := len(w.all); n == 0 || w.all[n-1] != string(o.Result) {
		w.all = append(w.all, string(o.Result))
	}
	w.last = o
	w.mu.Unlock()
	timing.Wake(w.news)
}

// until waits for an observation.
func (w *watch) until(what string, want func(wire.Observation) bool) wire.Observation {
	w.t.Helper()
	timeout := time.After(patience)
	for {
		w.mu.Lock()
		last, all := w.last, w.all
		w.mu.Unlock()
		if last.Result != "" && want(last) {
			return last
		}
		select {
		case <-w.news:
		case <-timeout:
			w.t.Fatalf("waiting for %s: the last observation is %+v, the bands were %v", what, last, all)
		}
	}
}

func (w *watch) band(b wire.ProbeResult) wire.Observation {
	w.t.Helper()
	return w.until(string(b), func(o wire.Observation) bool { return o.Result == b })
}

// notBefore checks that a band wasn't reported too early. The unanswered question may be from
// before the fault, so half of the time is enough. TestBandForEachKindOfFailure checks the exact
// times.
func notBefore(t *testing.T, o wire.Observation, fault time.Time, least time.Duration) {
	t.Helper()
	took := o.Since.Sub(fault)
	t.Logf("%s after %.2fs: %s", o.Result, took.Seconds(), o.Detail)
	if took < least/2 {
		t.Errorf("got %s after only %v, want about %v", o.Result, took, least)
	}
}

// went checks the bands in their order. It ignores slow and lossy, because a busy machine may cause
// both.
func (w *watch) went(want string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.t.Logf("the bands were %s", strings.Join(w.all, " "))
	got := slices.DeleteFunc(slices.Clone(w.all), func(b string) bool {
		return b == string(wire.ProbeSlow) || b == string(wire.ProbeLossy)
	})
	if got := strings.Join(slices.Compact(got), " "); got != want {
		w.t.Errorf("without slow and lossy the bands were %s, want %s", got, want)
	}
}

func TestProbeOfAServerThatAnswers(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	s.SetQueueDelay(3 * ms)
	w := start(t, s.Address, nil)
	o := w.until("vitals", func(o wire.Observation) bool { return o.Result == wire.ProbeOK && o.QueueDelay > 0 })
	if o.QueueDelay != 3000 || o.Incarnation != "ns/server-0.1" || o.Address != s.Address {
		t.Errorf("got observation %+v", o)
	}
	c := s.ConnectPackets()[0]
	if c.ClientID != "probe:node-1:1" || c.UserName != "rollcall-system/nodes" || string(c.Password) != "secret" ||
		len(c.User) != 1 || c.User[0] != (mqtt.User{Name: wire.PropProbe, Value: "1"}) {
		t.Errorf("CONNECT %+v", c)
	}
}

func TestProbeOfAServerThatHangs(t *testing.T) {
	t.Parallel()
	for name, rotation := range map[string]time.Duration{
		"is hung": time.Hour,
		"is hung while sessions are re-made all the time": probe.Interval,
	} {
		t.Run(name, func(t *testing.T) {
			s := agenttest.NewServer(t, "ns/server-0")
			w := start(t, s.Address, func(c *Config) { c.Rotation = rotation })
			w.band(wire.ProbeOK)
			fault := time.Now()
			s.Hang()
			notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
			s.Resume()
			w.band(wire.ProbeOK)
			w.went("ok hung ok")
		})
	}
}

func TestProbeDetectsServerThatHangsFromStart(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	s.Hang()
	fault := time.Now()
	w := start(t, s.Address, nil)
	notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
}

func TestProbeOfAServerThatIsSlow(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := start(t, s.Address, nil)
	w.band(wire.ProbeOK)
	fault := time.Now()
	s.SetResponseDelay(800 * ms)
	o := w.band(wire.ProbeSlow)
	notBefore(t, o, fault, limits.Window)
	w.until("its answer time", func(o wire.Observation) bool { return o.AnswerMicros >= 800_000 && o.AnswerMicros < 8_000_000 })
	s.SetResponseDelay(0)
	w.band(wire.ProbeOK)
	w.went("ok")
}

func TestProbeOfAServerThatDies(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := start(t, s.Address, nil)
	w.band(wire.ProbeOK)
	s.Kill()
	w.band(wire.ProbeRefused)
	s.Restart()
	w.band(wire.ProbeOK)
	w.went("ok refused ok")
}

func TestProbeReconnectsAfterReset(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := start(t, s.Address, nil)
	w.band(wire.ProbeOK)
	s.ResetConnections()
	w.until("another session", func(wire.Observation) bool { return len(s.ConnectPackets()) > 1 && len(s.ClientIDs()) == 1 })
	w.went("ok")
}

func TestRefusedLoginCountsAsAnswer(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	s.RefuseClients(mqtt.NotAuthorized)
	w := start(t, s.Address, nil)
	w.band(wire.ProbeOK)
	w.until("another attempt", func(wire.Observation) bool { return len(s.ConnectPackets()) > 1 })
	fault := time.Now()
	s.Hang()
	notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
}

func TestProbeSessionsAreReplacedRegularly(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := start(t, s.Address, func(c *Config) { c.Rotation = probe.Interval })
	w.until("five sessions", func(wire.Observation) bool { return len(s.ConnectPackets()) >= 5 })
	last := ""
	for i, c := range s.ConnectPackets() {
		if c.ClientID == last || !strings.HasPrefix(c.ClientID, "probe:node-1:") {
			t.Errorf("session %d has the id %s, and the one before %s", i, c.ClientID, last)
		}
		last = c.ClientID
	}
	w.until("at most two sessions at once", func(wire.Observation) bool { return len(s.ClientIDs()) <= 2 })
	w.went("ok")
}

// A listener with a full queue drops packets, as if its machine were gone.
func TestProbeOfAMachineThatIsSilent(t *testing.T) {
	t.Parallel()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprintf("127.0.0.1:%d", name.(*unix.SockaddrInet4).Port)
	for failed := 0; failed < 2; { // a single failure could come from a slow machine
		c, err := net.DialTimeout("tcp", address, 500*ms)
		if err != nil {
			failed++
			continue
		}
		failed = 0
		defer c.Close()
	}
	begun := time.Now()
	w := start(t, address, nil)
	notBefore(t, w.band(wire.ProbeUnreachable), begun, probe.HungAfter)
}

// TestServe is the server for TestProbeOfAProcessThatIsStopped.
func TestServe(t *testing.T) {
	if os.Getenv(serveEnv) == "" {
		t.Skip("only for TestProbeOfAProcessThatIsStopped")
	}
	s := agenttest.NewServer(t, "ns/server-0")
	fmt.Println("listening", s.Address)
	_, _ = os.Stdin.Read(make([]byte, 1)) // until the other process ends
}

func TestProbeOfAProcessThatIsStopped(t *testing.T) {
	t.Parallel()
	cmd := exec.Command(os.Args[0], "-test.run=^TestServe$", "-test.v")
	cmd.Env = append(os.Environ(), serveEnv+"=1")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		stdin.Close()
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	var address, word string
	for word != "listening" {
		if _, err := fmt.Fscan(stdout, &word); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := fmt.Fscan(stdout, &address); err != nil {
		t.Fatal(err)
	}
	w := start(t, address, nil)
	w.band(wire.ProbeOK)
	fault := time.Now()
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
	late := start(t, address, nil) // a prober that starts after the fault
	late.band(wire.ProbeHung)
	if err := cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	w.band(wire.ProbeOK)
	late.band(wire.ProbeOK)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	w.band(wire.ProbeRefused)
}
