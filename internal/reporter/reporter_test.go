package reporter

import (
	"context"
	"encoding/json"
	"flag"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "8") // the tests mostly wait, so many can run in parallel
	goleak.VerifyTestMain(m)
}

// waitTimeout limits each wait.
const waitTimeout = time.Minute

const latencyLimit = 500 * time.Millisecond

type reporterFixture struct {
	*Reporter
	t         *testing.T
	collector *report.Collector
	endpoints atomic.Pointer[[]report.ServerEndpoint]
	stop      func()
}

func startReporter(t *testing.T, endpoints []report.ServerEndpoint, servers ...string) *reporterFixture {
	t.Helper()
	f := &reporterFixture{t: t, collector: report.NewCollector()}
	f.endpoints.Store(&endpoints)
	var err error
	f.Reporter, err = New(Config{
		Node: "node-1", Zone: func() string { return "z1" }, BootTime: 7,
		Presence: "rollcall-system/nodes", Servers: servers,
		Collector: f.collector, Endpoints: func() []report.ServerEndpoint { return *f.endpoints.Load() },
		StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	f.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		done <- nil
	}
	t.Cleanup(func() { f.stop() })
	return f
}

// waitForSeparateSessions waits until each server has one session, and all reports are sent.
func (f *reporterFixture) waitForSeparateSessions(a, b *agenttest.Server) {
	f.t.Helper()
	harness.Eventually(f.t, "a session on each server", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, s := range f.sessions {
			s.mu.Lock()
			fresh := s.needsReportResend || !s.serverSearchStartedAt.IsZero()
			s.mu.Unlock()
			if fresh {
				return false
			}
		}
		return len(a.ClientIDs()) == 1 && len(b.ClientIDs()) == 1
	})
}

func endpointOf(s *agenttest.Server) report.ServerEndpoint {
	return report.ServerEndpoint{Server: s.Name, Address: s.Address}
}

func receiveReport(t *testing.T, s *agenttest.Server) (wire.AgentReport, string) {
	t.Helper()
	select {
	case got := <-s.Reports():
		var r wire.AgentReport
		if err := json.Unmarshal(got.Payload, &r); err != nil {
			t.Fatal(err)
		}
		return r, got.ClientID
	case <-time.After(waitTimeout):
		t.Fatalf("%s got no report", s.Name)
		return wire.AgentReport{}, ""
	}
}

// receiveFromEither returns the next report from one of two servers.
func receiveFromEither(t *testing.T, a, b *agenttest.Server) wire.AgentReport {
	t.Helper()
	var got agenttest.Report
	select {
	case got = <-a.Reports():
	case got = <-b.Reports():
	case <-time.After(waitTimeout):
		t.Fatal("there was no report")
	}
	var r wire.AgentReport
	if err := json.Unmarshal(got.Payload, &r); err != nil {
		t.Fatal(err)
	}
	return r
}

func expectNoReports(t *testing.T, servers ...*agenttest.Server) {
	t.Helper()
	for _, s := range servers {
		select {
		case got := <-s.Reports():
			t.Errorf("%s got an unexpected report: %s", s.Name, got.Payload)
		default:
		}
	}
}

func TestReporterSendsFullReportOnlyAfterChanges(t *testing.T) {
	t.Parallel()
	a, b := agenttest.NewServer(t, "ns/a"), agenttest.NewServer(t, "ns/b")
	f := startReporter(t, []report.ServerEndpoint{endpointOf(a), endpointOf(b)}, a.Address, b.Address)
	f.waitForSeparateSessions(a, b)
	if ids := slices.Sorted(slices.Values(append(a.ClientIDs(), b.ClientIDs()...))); !slices.Equal(ids, []string{"node-1:0", "node-1:1"}) {
		t.Errorf("clients %v", ids)
	}
	expectNoReports(t, a, b)

	f.collector.SetObservation("ns/c", latencyLimit, wire.Observation{Result: wire.ProbeHung, AnswerTimeMicros: 5})
	f.collector.SetSuspicion("node-2", wire.Suspicion{State: wire.NodeDead})
	first := receiveFromEither(t, a, b)
	for len(first.NodeSuspicions) == 0 { // on a busy machine, the two changes may be reported separately
		first = receiveFromEither(t, a, b)
	}
	if first.Node != "node-1" || first.Zone != "z1" || first.BootTime != 7 ||
		first.Observations["ns/c"].Result != wire.ProbeHung || first.NodeSuspicions["node-2"].State != wire.NodeDead {
		t.Errorf("report %+v", first)
	}
	harness.Eventually(t, "an acknowledgement", func() bool { return f.lastAckedSeq() == first.Seq })
	f.collector.SetObservation("ns/c", latencyLimit, wire.Observation{Result: wire.ProbeHung, AnswerTimeMicros: 6})
	f.collector.RemovePod("ns/c")
	for {
		r := receiveFromEither(t, a, b)
		if r.Seq <= first.Seq {
			continue // the other session has sent an earlier report too
		}
		if r.Seq != first.Seq+1 || len(r.Observations) != 0 || len(r.NodeSuspicions) != 1 {
			t.Errorf("report %+v", r)
		}
		break
	}
}

func (r *Reporter) lastAckedSeq() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastAckedReportSeq
}

func TestReportAboutServerGoesThroughAnotherServer(t *testing.T) {
	t.Parallel()
	a, b := agenttest.NewServer(t, "ns/a"), agenttest.NewServer(t, "ns/b")
	f := startReporter(t, []report.ServerEndpoint{endpointOf(a), endpointOf(b)}, a.Address, b.Address)
	f.waitForSeparateSessions(a, b)
	begun := time.Now()
	f.collector.SetObservation("ns/a", latencyLimit, wire.Observation{Result: wire.ProbeSlow})
	if r, _ := receiveReport(t, b); r.Observations["ns/a"].Result != wire.ProbeSlow {
		t.Errorf("report %+v", r)
	}
	harness.Eventually(t, "an acknowledgement", func() bool { return f.lastAckedSeq() == 1 })
	if time.Since(begun) < report.ReportToAffectedServerDelay { // after that delay, the report about a may also be sent through a
		expectNoReports(t, a)
	}
}

func TestReportIsSentWhileOneServerHangs(t *testing.T) {
	t.Parallel()
	a, b := agenttest.NewServer(t, "ns/a"), agenttest.NewServer(t, "ns/b")
	f := startReporter(t, []report.ServerEndpoint{endpointOf(a), endpointOf(b)}, a.Address, b.Address)
	f.waitForSeparateSessions(a, b)
	a.Hang()
	at := time.Now()
	f.collector.SetObservation("ns/a", latencyLimit, wire.Observation{Result: wire.ProbeHung})
	receiveReport(t, b)
	t.Logf("reported after %v", time.Since(at))
	// The session moves to the only other server, and sends its report there again.
	harness.Eventually(t, "both sessions on the server that answers", func() bool { return len(b.ClientIDs()) == 2 })
	if _, client := receiveReport(t, b); client == "" {
		t.Error("no client")
	}
}

func TestFullReportIsSentAgainAfterReconnect(t *testing.T) {
	t.Parallel()
	a := agenttest.NewServer(t, "ns/a")
	f := startReporter(t, []report.ServerEndpoint{endpointOf(a)}, a.Address)
	f.collector.SetSuspicion("node-2", wire.Suspicion{State: wire.NodeAlive})
	receiveReport(t, a) // the other session sends it too, unless the server has acknowledged it already
	harness.Eventually(t, "both sessions are connected", func() bool { return len(a.ClientIDs()) == 2 })
	a.ResetConnections()
	for range 2 {
		if r, _ := receiveReport(t, a); r.Seq != 1 || len(r.NodeSuspicions) != 1 {
			t.Errorf("report %+v", r)
		}
	}
}

// Endpoints have IP addresses, while clients are usually configured with DNS names.
func TestSessionsAvoidServerOnSameNode(t *testing.T) {
	for host, name := range map[string]string{"127.0.0.1": "by IP address", "localhost": "by DNS name"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b, own := agenttest.NewServer(t, "ns/a"), agenttest.NewServer(t, "ns/b"), agenttest.NewServer(t, "ns/own")
			endpoints := []report.ServerEndpoint{endpointOf(a), endpointOf(b), {Server: own.Name, Address: own.Address, IsOnLocalNode: true}}
			var servers []string
			for _, p := range endpoints {
				servers = append(servers, strings.Replace(p.Address, "127.0.0.1", host, 1))
			}
			startReporter(t, endpoints, servers...)
			harness.Eventually(t, "a session on each of the others", func() bool { return len(a.ClientIDs()) == 1 && len(b.ClientIDs()) == 1 })
			if len(own.ConnectPackets()) > 0 {
				t.Error("there was a session on this node's own server")
			}
		})
	}
}

func TestSessionsSpreadWhenSecondServerStarts(t *testing.T) {
	t.Parallel()
	a, b := agenttest.NewServer(t, "ns/a"), agenttest.NewServer(t, "ns/b")
	b.Kill()
	f := startReporter(t, []report.ServerEndpoint{endpointOf(a)}, a.Address, b.Address)
	harness.Eventually(t, "both sessions on the only server", func() bool { return len(a.ClientIDs()) == 2 })
	b.Restart()
	f.endpoints.Store(&[]report.ServerEndpoint{endpointOf(a), endpointOf(b)})
	harness.Eventually(t, "a session on each server", func() bool { return len(a.ClientIDs()) == 1 && len(b.ClientIDs()) == 1 })
}

func TestReporterFindsServersWithoutConfiguredAddress(t *testing.T) {
	t.Parallel()
	a := agenttest.NewServer(t, "ns/a")
	f := startReporter(t, nil)
	f.endpoints.Store(&[]report.ServerEndpoint{endpointOf(a)})
	harness.Eventually(t, "both sessions on the server that is found", func() bool { return len(a.ClientIDs()) == 2 })
	f.stop()
	harness.Eventually(t, "a goodbye", func() bool { return len(a.ClientIDs()) == 0 })
}

func TestNewRefusesInvalidNodeName(t *testing.T) {
	t.Parallel()
	if _, err := New(Config{Node: "node\x001", Registerer: prometheus.NewRegistry()}); err == nil {
		t.Error("a node name with U+0000 was accepted")
	}
}
