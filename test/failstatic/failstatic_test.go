package failstatic

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

var (
	// Rollcall marks a steady client as Offline 12.5 s after its last heartbeat, so a part must be
	// down for longer.
	away = flag.Duration("for", 15*time.Second, "how long each part is down; `make failstatic` sets 5m")
	only = flag.String("rows", "", "run only the rows whose name matches this regular expression")
)

const (
	servers, agents, controllers = 3, 5, 2
	// recoverWithin limits each wait for a recovery. It is long, because the machine may be busy.
	recoverWithin = 3 * time.Minute
	// grace is long, so that no client is marked as Offline because the machine is busy.
	grace = 5 * time.Second
	// cutOff is the server that loses its connection to etcd. victim is the server that is
	// killed, paused and slowed down.
	cutOff, victim = 1, 2
)

// test is an installation with its clients.
type test struct {
	*testing.T
	*installation.Installation
	ctx    context.Context
	way    *storetest.Proxy // between cutOff and etcd
	people *people
}

// row is one part that fails.
type row struct {
	name string
	// away stops the part, and back starts it again.
	away, back func(t *test)
	// during is a condition that must become true while the part is down. Optional.
	during func(t *test) (what string, done func() bool)
	// moves are the servers whose clients may move away and return.
	moves []string
}

var table = []row{
	{
		name: "the controllers",
		away: func(t *test) {
			for i := range controllers {
				t.Kill(installation.ControllerName(i))
			}
		},
		back: func(t *test) {
			for i := range controllers {
				t.must(t.StartController(i))
			}
		},
	},
	{
		name: "etcd",
		away: func(t *test) { t.Etcd.Kill() },
		back: func(t *test) { t.must(t.Etcd.Restart(t.ctx)) },
		during: func(t *test) (string, func() bool) {
			return "servers to count changes that wait for etcd, and the Presence to report that etcd is down", func() bool {
				return t.waiting() > 0 && t.storeAway() && t.saysNothingIsKnown()
			}
		},
	},
	{
		name: "the Kubernetes API",
		away: func(t *test) { t.ControlPlane.APIServer.Kill() },
		back: func(t *test) { t.must(t.ControlPlane.APIServer.Restart(t.ctx)) },
	},
	{
		// Nothing observes that the server is slow, so Rollcall must not move its clients.
		name: "all observers, and a server is slow",
		away: func(t *test) {
			for i := range agents {
				t.must(t.Process(installation.AgentName(i)).Pause())
			}
			t.wait("no server to be reported as alive", func() bool { return t.alive() == 0 })
			t.must(t.SetAnswerDelay(t.ctx, victim, 800*time.Millisecond))
		},
		back: func(t *test) {
			t.must(t.SetAnswerDelay(t.ctx, victim, 0))
			for i := range agents {
				t.must(t.Process(installation.AgentName(i)).Resume())
			}
		},
	},
	{
		name: "etcd, for one server",
		away: func(t *test) { t.way.Disconnect() },
		back: func(t *test) { t.way.Heal() },
	},
	{
		name:  "one heartbeat server",
		away:  func(t *test) { t.Kill(installation.ServerName(victim)) },
		back:  func(t *test) { t.must(t.StartServer(t.ctx, victim)) },
		moves: []string{full(victim)},
	},
	{
		name:  "one heartbeat server, which hangs",
		away:  func(t *test) { t.must(t.Process(installation.ServerName(victim)).Pause()) },
		back:  func(t *test) { t.must(t.Process(installation.ServerName(victim)).Resume()) },
		moves: []string{full(victim)},
	},
}

func full(i int) string { return installation.Namespace + "/" + installation.ServerName(i) }

func TestClientsStayOnlineIfAComponentIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("stops each part of a complete installation for a while")
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	rows := regexp.MustCompile(*only)
	all := start(ctx, t)
	for _, r := range table {
		if rows.MatchString(r.name) && !all.run(r) {
			break
		}
	}
	all.people.noMore()
	if !t.Failed() {
		all.wait("all clients that disconnected to be recorded as offline", all.people.left)
	}
	cancel() // disconnects the other clients
	all.people.group.Wait()
	if t.Failed() {
		t.Logf("Logs:\n%s", all.LogTails())
	}
}

func start(ctx context.Context, t *testing.T) *test {
	binary := harness.Build(t, "cmd/rollcall")
	all := &test{T: t, ctx: ctx}
	var err error
	all.Installation, err = installation.Start(ctx, installation.Config{
		Servers: servers, Agents: agents, Controllers: controllers, Capacity: 1000, Binary: binary,
		Clients: v1alpha1.ClientsSpec{Grace: &metav1.Duration{Duration: grace}},
		EtcdEndpointFor: func(part, endpoint string) string {
			if part != installation.ServerName(cutOff) {
				return endpoint
			}
			if all.way == nil {
				all.way = storetest.NewProxyTo(t, strings.TrimPrefix(endpoint, "http://"))
			}
			return "http://" + all.way.Endpoints()[0]
		},
	})
	t.Cleanup(all.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, all.LogTails())
	}
	all.people = newPeople(ctx, t, all.Installation, max(*away, 30*time.Second))
	all.wait("all clients to be recorded at their server", all.people.present)
	all.people.judge("the start")
	return all
}

func (t *test) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (t *test) wait(what string, done func() bool) {
	t.Helper()
	if err := t.WaitFor(t.ctx, what, recoverWithin, done); err != nil {
		t.Logf("Logs:\n%s", t.LogTails())
		t.Fatalf("%v\n%s\n%s\n%s", err, strings.Join(t.people.absent(), "\n"), t.seats(),
			t.Kubectl(t.ctx, "get", "presences,failovers", "-A"))
	}
}

// run stops a part, starts it again, and checks what happens to the clients.
func (t *test) run(r row) bool {
	before := t.failovers()
	begin := time.Now()
	r.away(t)
	if r.during != nil {
		t.wait(r.during(t))
	}
	hold := time.NewTimer(*away - time.Since(begin))
	defer hold.Stop()
	select {
	case <-hold.C:
	case <-t.ctx.Done():
	}
	waiting := t.waiting()
	t.Logf("%s: down for %s; %.0f changes wait for etcd", r.name, time.Since(begin).Round(time.Second), waiting)
	r.back(t)
	back := time.Now()
	t.wait("a controller to lead", t.led)
	t.wait("all servers to be alive again", func() bool { return t.HasAliveServers(t.ctx, servers) })
	t.wait("all changes to be written", func() bool { return t.waiting() == 0 })
	t.wait("all clients to be recorded at their server", t.people.present)
	if len(r.moves) > 0 {
		t.wait("the server to get its share of the clients back", func() bool {
			return t.people.on(full(victim)) >= (steadyCount+patientCount)/servers/2 && t.settled()
		})
	} else {
		if now := t.failovers(); now != before {
			t.Errorf("%s: Rollcall created %d Failovers, want none\n%s", r.name, now-before, t.Kubectl(t.ctx, "get", "failovers", "-A"))
		}
	}
	t.people.judge(r.name, r.moves...)
	t.Logf("%s: recovered within %s", r.name, time.Since(back).Round(100*time.Millisecond))
	return !t.Failed()
}

// failovers returns the number of Failovers.
func (t *test) failovers() int {
	t.Helper()
	n, _ := t.count()
	return n
}

// settled reports whether there are Failovers, and all of them have ended.
func (t *test) settled() bool {
	n, ended := t.count()
	return n > 0 && n == ended
}

func (t *test) count() (n, ended int) {
	t.Helper()
	var list v1alpha1.FailoverList
	t.must(t.API.List(t.ctx, &list))
	for _, f := range list.Items {
		n++
		if f.Status.CompletedAt != nil {
			ended++
		}
	}
	return n, ended
}

// alive returns how many servers Rollcall reports as alive, or -1 if the API server is down.
func (t *test) alive() int {
	presence, err := t.ServersPresence(t.ctx)
	if err != nil {
		return -1
	}
	return int(presence.Status.Counts.Alive)
}

// saysNothingIsKnown reports whether the status of the servers names etcd as down.
func (t *test) saysNothingIsKnown() bool {
	presence, err := t.ServersPresence(t.ctx)
	return err == nil && presence.Status.Reason == v1alpha1.ReasonStoreAway
}

// led reports whether a controller is the leader.
func (t *test) led() bool {
	for i := range controllers {
		if n, err := t.ControllerMetric(t.ctx, i, "rollcall_controller_leading"); err == nil && n == 1 {
			return true
		}
	}
	return false
}

// waiting returns the number of clients whose changes the servers still have to write to etcd.
func (t *test) waiting() float64 {
	sum := 0.0
	for i := range servers {
		n, err := t.ServerMetric(t.ctx, i, "rollcall_recorder_waiting")
		if err == nil { // otherwise the server is down
			sum += n
		}
	}
	return sum
}

// seats describes how many sessions each server counts, and how many permanent clients are
// connected to it.
func (t *test) seats() string {
	var b strings.Builder
	for i := range servers {
		n, err := t.ServerMetric(t.ctx, i, `rollcall_server_sessions{kind="client"}`)
		fmt.Fprintf(&b, "%s counts %.0f sessions (error: %v); %d permanent clients are connected to it\n", full(i), n, err, t.people.on(full(i)))
	}
	return b.String()
}

// storeAway reports whether every server has been without etcd for more than 5 s.
func (t *test) storeAway() bool {
	for i := range servers {
		if s, err := t.ServerMetric(t.ctx, i, "rollcall_store_away_seconds"); err != nil || s <= 5 {
			return false
		}
	}
	return true
}
