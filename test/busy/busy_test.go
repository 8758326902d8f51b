package busy

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

var (
	lateFor       = flag.Duration("for", 0, "how long the servers are late; 0: skip the test")
	clientCount   = flag.Int("count", 2000, "number of running clients")
	interval      = flag.Duration("interval", 5*time.Second, "time between two heartbeats of a client")
	binary        = flag.String("rollcall", "", "`file` of the program rollcall; empty: build it")
	clientsBinary = flag.String("clients", "", "`file` of the program test/crowd/cmd/crowd, which runs the clients; empty: build it")
	outputFile    = flag.String("o", "", "`file` for the table, as Markdown")
)

const (
	serverCount = 3
	// dyingCount is how many clients are killed, and how many more freeze, dieAfter the servers became late.
	dyingCount, dieAfter = 20, 2 * time.Second
	maxMoves             = 2
	grace                = 5 * time.Second
	// maxPostponement is what the docs allow on top of the lease. writeMargin is for writing to etcd.
	maxPostponement, writeMargin = time.Minute, 5 * time.Second
	// delayAfterOutage plus 1.5 intervals is how long a server writes no expiry after it has reached etcd again.
	delayAfterOutage = 8 * time.Second
)

func lease() time.Duration { return *interval*3/2 + grace }

// starved leaves a server 2 % of the time, in slices too short to count as a pause of its process. The longer
// stop at the beginning makes clients look for another server.
var starved = schedule{{stopped: 2500 * time.Millisecond, running: 12 * time.Millisecond, times: 1}, {stopped: 600 * time.Millisecond, running: 12 * time.Millisecond, times: 40}}

// paused stops a server again and again, each time for longer than clients wait for an answer.
var paused = schedule{{stopped: 1500 * time.Millisecond, running: 200 * time.Millisecond, times: 1}}

func TestClientsStayOnlineWhileAllServersAreLate(t *testing.T) {
	if *lateFor == 0 {
		t.Skip("takes minutes: run make measure NAME=busy")
	}
	if *binary == "" {
		*binary = harness.Build(t, "cmd/rollcall")
	}
	if *clientsBinary == "" {
		*clientsBinary = harness.Build(t, "test/crowd/cmd/crowd")
	}
	table := []string{
		"| servers | clients | running clients marked offline | seen by a watcher | changes of server | of one client, at most | dead clients offline after |",
		"|---|---|---|---|---|---|---|",
	}
	for _, c := range []struct {
		servers, clients string
		schedule         schedule
		misses           int
	}{
		{"starved", "leave", starved, 1},
		{"starved", "stay", starved, 1000},
		{"paused", "leave", paused, 1},
		{"paused", "stay", paused, 1000},
	} {
		t.Run(c.servers+"-"+c.clients, func(t *testing.T) {
			r := runScenario(t, c.schedule, c.misses)
			table = append(table, fmt.Sprintf("| %s | %s | %d | %d | %d | %d | %.0f s |", c.servers, c.clients, r.offline, r.offlineForWatcher, r.moves, r.mostMoves, r.deadOfflineAfter.Seconds()))
			if r.offline > 0 || r.offlineForWatcher > 0 {
				t.Errorf("%d running clients were marked offline, and a watcher saw %d of them, want none", r.offline, r.offlineForWatcher)
			}
			if r.mostMoves > maxMoves {
				t.Errorf("a client changed its server %d times, want at most %d", r.mostMoves, maxMoves)
			}
			if r.deadStillOnline > 0 {
				t.Errorf("%d dead clients are still online after %v", r.deadStillOnline, r.deadOfflineAfter.Round(time.Second))
			}
		})
	}
	text := strings.Join(table, "\n") + "\n"
	t.Log("\n" + text)
	if *outputFile != "" {
		if err := os.WriteFile(*outputFile, []byte(text), 0o644); err != nil {
			t.Error(err)
		}
	}
}

// runScenario makes the servers late, lets some clients die, and waits until all records have settled. Clients
// leave their server after so many misses.
func runScenario(t *testing.T, s schedule, misses int) result {
	env := startEnv(t)
	env.startCrowd(runningPrefix, *clientCount, misses)
	killed, frozen := env.startCrowd("killed", dyingCount, misses), env.startCrowd("frozen", dyingCount, misses)
	env.waitFor("all clients to be online", func() bool { return env.tracker.areOnline(*clientCount + 2*dyingCount) })

	env.tracker.forgetMoves()
	began := time.Now()
	recovered := env.makeServersLate(s, *lateFor)
	env.waitUntil(began.Add(dieAfter))
	killed.Kill()
	env.must(frozen.Pause())
	diedAt := time.Now()
	<-recovered
	// A server that was too late to reach etcd waits for other servers' records before it writes its own.
	settledAt := time.Now().Add(*interval*3/2 + delayAfterOutage + writeMargin)
	deadline := timing.Latest(settledAt, diedAt.Add(lease()+maxPostponement+writeMargin))
	env.waitUntil(deadline)

	r := env.tracker.result(diedAt)
	t.Logf("%+v", r)
	t.Log("\n" + env.Kubectl(t.Context(), "get", "failovers,events", "--all-namespaces"))
	env.logServerMetrics()
	return r
}

// logServerMetrics logs the sums of the counters that tell why clients were marked offline.
func (e *env) logServerMetrics() {
	for _, name := range []string{
		"rollcall_server_expired_total", "rollcall_recorder_gaps_total", `rollcall_store_leases_lost_total{kind="server"}`,
		`rollcall_recorder_lost_total{why="taken"}`, `rollcall_recorder_lost_total{why="unproven"}`, `rollcall_recorder_writes_total{outcome="failed"}`,
		`rollcall_server_refusals_total{reason="busy"}`, `rollcall_server_refusals_total{reason="timeout"}`, `rollcall_server_refusals_total{reason="tls"}`,
	} {
		sum := 0.0
		for i := range serverCount {
			n, err := e.ServerMetric(e.t.Context(), i, name)
			if err != nil {
				e.t.Logf("%s: %v", installation.ServerName(i), err)
			}
			sum += n
		}
		e.t.Logf("%s %.0f", name, sum)
	}
}
