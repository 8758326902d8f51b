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

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const ms = time.Millisecond

var testLimits = probe.Limits{MaxAnswerTime: 500 * ms, OverloadWindow: time.Second}

// serveEnv makes this test binary a server that prints its address. A test stops it with a signal.
const serveEnv = "ROLLCALL_TEST_SERVE"

func TestMain(m *testing.M) {
	if os.Getenv(serveEnv) != "" {
		m.Run() // runs serveUntilInputEnds
		return
	}
	_ = flag.Set("test.parallel", "16") // the tests mostly wait, so many can run in parallel
	goleak.VerifyTestMain(m)
}

const waitTimeout = harness.WaitTimeout

// observationRecorder collects what a prober reports.
type observationRecorder struct {
	t       *testing.T
	changed chan struct{}

	mu            sync.Mutex
	latest        wire.Observation
	resultHistory []string
}

func startHeartbeatProber(t *testing.T, address string, change func(*Config)) *observationRecorder {
	t.Helper()
	w := &observationRecorder{t: t, changed: make(chan struct{}, 1)}
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{
		Pod: "ns/server-0", Address: address, Limits: testLimits,
		ClientID:      func(n int) string { return fmt.Sprintf("probe:node-1:%d", n%10) },
		User:          "rollcall-system/nodes",
		Token:         func(context.Context) (string, error) { return "secret", nil },
		OnObservation: w.observe,
		StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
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

func (w *observationRecorder) observe(o wire.Observation) {
	w.mu.Lock()
	if n := len(w.resultHistory); n == 0 || w.resultHistory[n-1] != string(o.Result) {
		w.resultHistory = append(w.resultHistory, string(o.Result))
	}
	w.latest = o
	w.mu.Unlock()
	timing.Wake(w.changed)
}

func (w *observationRecorder) waitFor(what string, want func(wire.Observation) bool) wire.Observation {
	w.t.Helper()
	timeout := time.After(waitTimeout)
	for {
		w.mu.Lock()
		last, all := w.latest, w.resultHistory
		w.mu.Unlock()
		if last.Result != "" && want(last) {
			return last
		}
		select {
		case <-w.changed:
		case <-timeout:
			w.t.Fatalf("waiting for %s: the last observation is %+v, the bands were %v", what, last, all)
		}
	}
}

func (w *observationRecorder) waitForResult(result wire.ProbeResult) wire.Observation {
	w.t.Helper()
	return w.waitFor(string(result), func(o wire.Observation) bool { return o.Result == result })
}

// assertNotTooEarly checks that a result wasn't reported too soon after the fault. The unanswered request may
// be from before the fault, so half of the expected time is enough. TestResultForEachKindOfFailure in package
// probe checks the exact times.
func assertNotTooEarly(t *testing.T, o wire.Observation, faultAt time.Time, expected time.Duration) {
	t.Helper()
	took := o.Since.Sub(faultAt)
	t.Logf("%s after %.2fs: %s", o.Result, took.Seconds(), o.Detail)
	if took < expected/2 {
		t.Errorf("got %s after only %v, want about %v", o.Result, took, expected)
	}
}

// assertResultSequence checks the results in their order. It ignores slow and lossy, because a busy machine may cause
// both.
func (w *observationRecorder) assertResultSequence(want string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.t.Logf("the bands were %s", strings.Join(w.resultHistory, " "))
	got := slices.DeleteFunc(slices.Clone(w.resultHistory), func(b string) bool {
		return b == string(wire.ProbeSlow) || b == string(wire.ProbePacketLoss)
	})
	if got := strings.Join(slices.Compact(got), " "); got != want {
		w.t.Errorf("without slow and lossy the bands were %s, want %s", got, want)
	}
}

func TestProbeOfAServerThatAnswers(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	s.SetQueueDelay(3 * ms)
	w := startHeartbeatProber(t, s.Address, nil)
	o := w.waitFor("vitals", func(o wire.Observation) bool { return o.Result == wire.ProbeOK && o.QueueDelayMicros > 0 })
	if o.QueueDelayMicros != 3000 || o.Incarnation != "ns/server-0.1" || o.Address != s.Address {
		t.Errorf("got observation %+v", o)
	}
	c := s.ConnectPackets()[0]
	if c.ClientID != "probe:node-1:1" || c.UserName != "rollcall-system/nodes" || string(c.Password) != "secret" ||
		len(c.UserProperties) != 1 || c.UserProperties[0] != (mqtt.UserProperty{Name: wire.PropProbeSession, Value: "1"}) {
		t.Errorf("CONNECT %+v", c)
	}
}

func TestProbeOfAServerThatHangs(t *testing.T) {
	t.Parallel()
	for name, rotation := range map[string]time.Duration{
		"is hung": time.Hour,
		"is hung while sessions are re-made all the time": probe.RequestInterval,
	} {
		t.Run(name, func(t *testing.T) {
			s := agenttest.NewServer(t, "ns/server-0")
			w := startHeartbeatProber(t, s.Address, func(c *Config) { c.SessionLifetime = rotation })
			w.waitForResult(wire.ProbeOK)
			fault := time.Now()
			s.Hang()
			assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
			s.Resume()
			w.waitForResult(wire.ProbeOK)
			w.assertResultSequence("ok hung ok")
		})
	}
}

func TestProbeDetectsServerThatHangsFromStart(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	s.Hang()
	fault := time.Now()
	w := startHeartbeatProber(t, s.Address, nil)
	assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
}

func TestProbeOfAServerThatIsSlow(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := startHeartbeatProber(t, s.Address, nil)
	w.waitForResult(wire.ProbeOK)
	fault := time.Now()
	s.SetResponseDelay(800 * ms)
	o := w.waitForResult(wire.ProbeSlow)
	assertNotTooEarly(t, o, fault, testLimits.OverloadWindow)
	w.waitFor("its answer time", func(o wire.Observation) bool { return o.AnswerTimeMicros >= 800_000 && o.AnswerTimeMicros < 8_000_000 })
	s.SetResponseDelay(0)
	w.waitForResult(wire.ProbeOK)
	w.assertResultSequence("ok")
}

func TestProbeOfAServerThatDies(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := startHeartbeatProber(t, s.Address, nil)
	w.waitForResult(wire.ProbeOK)
	s.Kill()
	w.waitForResult(wire.ProbeRefused)
	s.Restart()
	w.waitForResult(wire.ProbeOK)
	w.assertResultSequence("ok refused ok")
}

func TestProbeReconnectsAfterReset(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := startHeartbeatProber(t, s.Address, nil)
	w.waitForResult(wire.ProbeOK)
	s.ResetConnections()
	w.waitFor("another session", func(wire.Observation) bool { return len(s.ConnectPackets()) > 1 && len(s.ClientIDs()) == 1 })
	w.assertResultSequence("ok")
}

func TestRefusedLoginCountsAsAnswer(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	s.RefuseClients(mqtt.NotAuthorized)
	w := startHeartbeatProber(t, s.Address, nil)
	w.waitForResult(wire.ProbeOK)
	w.waitFor("another attempt", func(wire.Observation) bool { return len(s.ConnectPackets()) > 1 })
	fault := time.Now()
	s.Hang()
	assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
}

func TestProbeSessionsAreReplacedRegularly(t *testing.T) {
	t.Parallel()
	s := agenttest.NewServer(t, "ns/server-0")
	w := startHeartbeatProber(t, s.Address, func(c *Config) { c.SessionLifetime = probe.RequestInterval })
	w.waitFor("five sessions", func(wire.Observation) bool { return len(s.ConnectPackets()) >= 5 })
	last := ""
	for i, c := range s.ConnectPackets() {
		if c.ClientID == last || !strings.HasPrefix(c.ClientID, "probe:node-1:") {
			t.Errorf("session %d has the id %s, and the one before %s", i, c.ClientID, last)
		}
		last = c.ClientID
	}
	w.waitFor("at most two sessions at once", func(wire.Observation) bool { return len(s.ClientIDs()) <= 2 })
	w.assertResultSequence("ok")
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
	w := startHeartbeatProber(t, address, nil)
	assertNotTooEarly(t, w.waitForResult(wire.ProbeUnreachable), begun, wire.MinHangTimeout)
}

// serveUntilInputEnds is the process that TestProbeOfAProcessThatIsStopped stops.
func serveUntilInputEnds(t *testing.T) {
	s := agenttest.NewServer(t, "ns/server-0")
	fmt.Println("listening", s.Address)
	_, _ = os.Stdin.Read(make([]byte, 1)) // until the other process ends
}

func TestProbeOfAProcessThatIsStopped(t *testing.T) {
	if os.Getenv(serveEnv) != "" {
		serveUntilInputEnds(t)
		return
	}
	t.Parallel()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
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
	var address, token string
	for token != "listening" {
		if _, err := fmt.Fscan(stdout, &token); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := fmt.Fscan(stdout, &address); err != nil {
		t.Fatal(err)
	}
	w := startHeartbeatProber(t, address, nil)
	w.waitForResult(wire.ProbeOK)
	fault := time.Now()
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
	late := startHeartbeatProber(t, address, nil) // a prober that starts after the fault
	late.waitForResult(wire.ProbeHung)
	if err := cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	w.waitForResult(wire.ProbeOK)
	late.waitForResult(wire.ProbeOK)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	w.waitForResult(wire.ProbeRefused)
}
