package failstatic

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"slices"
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
	// Rollcall marks a frequent client as Offline 12.5 s after its last heartbeat, so a component must be
	// down for longer.
	downtime  = flag.Duration("for", 15*time.Second, "how long each part is down; `make failstatic` sets 5m")
	rowFilter = flag.String("rows", "", "run only the rows whose name matches this regular expression")
)

const (
	serverCount, agentCount, controllerCount = 3, 5, 2
	// recoveryTimeout limits each wait for a recovery. It is long, because the machine may be busy.
	recoveryTimeout = 3 * time.Minute
	// clientGrace is long, so that no client is marked as Offline because the machine is busy.
	clientGrace = 5 * time.Second
	// partitionedServer is the index of the server that loses its connection to etcd. faultyServer is the
	// index of the server that is killed, paused and slowed down.
	partitionedServer, faultyServer = 1, 2
)

// testEnv is an installation with its clients.
type testEnv struct {
	*testing.T
	*installation.Installation
	ctx       context.Context
	etcdProxy *storetest.Proxy // between partitionedServer and etcd
	clients   *clientTracker
}

// failureCase is the failure of one component.
type failureCase struct {
	name string
	// inject stops the component, and repair starts it again.
	inject, repair func(t *testEnv)
	// whileDown returns a condition that must become true while the component is down. Optional.
	whileDown func(t *testEnv) (what string, done func() bool)
	// movableServers are the servers whose clients may move away and return.
	movableServers []string
}

var failureCases = []failureCase{
	{
		name: "the controllers",
		inject: func(t *testEnv) {
			for i := range controllerCount {
				t.Kill(installation.ControllerName(i))
			}
		},
		repair: func(t *testEnv) {
			for i := range controllerCount {
				t.must(t.StartController(i))
			}
		},
	},
	{
		name:   "etcd",
		inject: func(t *testEnv) { t.Etcd.Kill() },
		repair: func(t *testEnv) { t.must(t.Etcd.Restart(t.ctx)) },
		whileDown: func(t *testEnv) (string, func() bool) {
			return "servers to count changes that wait for etcd, and the Presence to report that etcd is down", func() bool {
				return t.pendingWrites() > 0 && t.haveServersLostEtcd() && t.isEtcdReportedDown()
			}
		},
	},
	{
		name:   "the Kubernetes API",
		inject: func(t *testEnv) { t.ControlPlane.APIServer.Kill() },
		repair: func(t *testEnv) { t.must(t.ControlPlane.APIServer.Restart(t.ctx)) },
	},
	{
		// Nothing observes that the server is slow, so Rollcall must not move its clients.
		name: "all observers, and a server is slow",
		inject: func(t *testEnv) {
			for i := range agentCount {
				t.must(t.Process(installation.AgentName(i)).Pause())
			}
			t.waitFor("no server to be reported as alive", func() bool { return t.aliveServerCount() == 0 })
			t.must(t.SetAnswerDelay(t.ctx, faultyServer, 800*time.Millisecond))
		},
		repair: func(t *testEnv) {
			t.must(t.SetAnswerDelay(t.ctx, faultyServer, 0))
			for i := range agentCount {
				t.must(t.Process(installation.AgentName(i)).Resume())
			}
		},
	},
	{
		name:   "etcd, for one server",
		inject: func(t *testEnv) { t.etcdProxy.Disconnect() },
		repair: func(t *testEnv) { t.etcdProxy.Heal() },
	},
	{
		name:           "one heartbeat server",
		inject:         func(t *testEnv) { t.Kill(installation.ServerName(faultyServer)) },
		repair:         func(t *testEnv) { t.must(t.StartServer(t.ctx, faultyServer)) },
		movableServers: []string{qualifiedServerName(faultyServer)},
	},
	{
		name:           "one heartbeat server, which hangs",
		inject:         func(t *testEnv) { t.must(t.Process(installation.ServerName(faultyServer)).Pause()) },
		repair:         func(t *testEnv) { t.must(t.Process(installation.ServerName(faultyServer)).Resume()) },
		movableServers: []string{qualifiedServerName(faultyServer)},
	},
}

func qualifiedServerName(i int) string {
	return installation.Namespace + "/" + installation.ServerName(i)
}

func TestClientsStayOnlineIfAComponentIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("stops each part of a complete installation for a while")
	}
	rows := regexp.MustCompile(*rowFilter)
	cases := slices.DeleteFunc(slices.Clone(failureCases), func(r failureCase) bool { return !rows.MatchString(r.name) })
	if len(cases) == 0 {
		t.Fatalf("-rows %s matches no row", rows)
	}
	// The cases mostly wait, so two installations share them.
	for half := range slices.Chunk(cases, (len(cases)+1)/2) {
		t.Run("from "+half[0].name, func(t *testing.T) {
			t.Parallel()
			runOnOneInstallation(t, half)
		})
	}
}

func runOnOneInstallation(t *testing.T, cases []failureCase) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	env := startTestEnv(ctx, t)
	for _, r := range cases {
		if !env.runCase(r) {
			break
		}
	}
	env.clients.stopTransient()
	if !t.Failed() {
		env.waitFor("all clients that disconnected to be recorded as offline", env.clients.areTransientOffline)
	}
	cancel() // disconnects the permanent clients
	env.clients.wg.Wait()
	if t.Failed() {
		t.Logf("Logs:\n%s", env.LogTails())
	}
}

func startTestEnv(ctx context.Context, t *testing.T) *testEnv {
	binary := harness.Build(t, "cmd/rollcall")
	env := &testEnv{T: t, ctx: ctx}
	var err error
	env.Installation, err = installation.Start(ctx, installation.Config{
		Servers: serverCount, Agents: agentCount, Controllers: controllerCount, MaxSessionsPerServer: 1000, BinaryPath: binary,
		ClientsSpec: v1alpha1.ClientsSpec{Grace: &metav1.Duration{Duration: clientGrace}},
		EtcdEndpointFor: func(part, endpoint string) string {
			if part != installation.ServerName(partitionedServer) {
				return endpoint
			}
			if env.etcdProxy == nil {
				env.etcdProxy = storetest.NewProxyTo(t, strings.TrimPrefix(endpoint, "http://"))
			}
			return "http://" + env.etcdProxy.Endpoints()[0]
		},
	})
	t.Cleanup(env.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, env.LogTails())
	}
	env.clients = newClientTracker(ctx, t, env.Installation, max(*downtime, 30*time.Second))
	env.waitFor("all clients to be recorded at their server", env.clients.areAllRecorded)
	env.clients.checkUndisturbed("the start")
	return env
}

func (t *testEnv) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (t *testEnv) waitFor(what string, done func() bool) {
	t.Helper()
	if err := t.WaitFor(t.ctx, what, recoveryTimeout, done); err != nil {
		t.Logf("Logs:\n%s", t.LogTails())
		t.Fatalf("%v\n%s\n%s\n%s", err, strings.Join(t.clients.describeMismatches(), "\n"), t.describeSessions(),
			t.Kubectl(t.ctx, "get", "presences,failovers", "-A"))
	}
}

// runCase stops a component, starts it again, and checks what happens to the clients.
func (t *testEnv) runCase(r failureCase) bool {
	before := t.failoverCount()
	injectedAt := time.Now()
	r.inject(t)
	if r.whileDown != nil {
		t.waitFor(r.whileDown(t))
	}
	hold := time.NewTimer(*downtime - time.Since(injectedAt))
	defer hold.Stop()
	select {
	case <-hold.C:
	case <-t.ctx.Done():
	}
	waiting := t.pendingWrites()
	t.Logf("%s: down for %s; %.0f changes wait for etcd", r.name, time.Since(injectedAt).Round(time.Second), waiting)
	r.repair(t)
	repairedAt := time.Now()
	t.waitFor("a controller to lead", t.hasLeader)
	t.waitFor("all servers to be alive again", func() bool { return t.HasAliveServers(t.ctx, serverCount) })
	t.waitFor("all changes to be written", func() bool { return t.pendingWrites() == 0 })
	t.waitFor("all clients to be recorded at their server", t.clients.areAllRecorded)
	if len(r.movableServers) > 0 {
		t.waitFor("the server to get its share of the clients back", func() bool {
			return t.clients.clientsOnServer(qualifiedServerName(faultyServer)) >= (frequentClientCount+infrequentClientCount)/serverCount/2 && t.haveFailoversEnded()
		})
	} else {
		if now := t.failoverCount(); now != before {
			t.Errorf("%s: Rollcall created %d Failovers, want none\n%s", r.name, now-before, t.Kubectl(t.ctx, "get", "failovers", "-A"))
		}
	}
	t.clients.checkUndisturbed(r.name, r.movableServers...)
	t.Logf("%s: recovered within %s", r.name, time.Since(repairedAt).Round(100*time.Millisecond))
	return !t.Failed()
}

func (t *testEnv) failoverCount() int {
	t.Helper()
	n, _ := t.countFailovers()
	return n
}

// haveFailoversEnded reports whether there are Failovers, and all of them have ended.
func (t *testEnv) haveFailoversEnded() bool {
	n, ended := t.countFailovers()
	return n > 0 && n == ended
}

func (t *testEnv) countFailovers() (n, ended int) {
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

// aliveServerCount returns how many servers Rollcall reports as alive, or -1 if the API server is down.
func (t *testEnv) aliveServerCount() int {
	presence, err := t.ServersPresence(t.ctx)
	if err != nil {
		return -1
	}
	return int(presence.Status.Counts.Alive)
}

// isEtcdReportedDown reports whether the status of the servers' Presence gives an unavailable etcd as its
// reason.
func (t *testEnv) isEtcdReportedDown() bool {
	presence, err := t.ServersPresence(t.ctx)
	return err == nil && presence.Status.Reason == v1alpha1.ReasonStoreAway
}

func (t *testEnv) hasLeader() bool {
	for i := range controllerCount {
		if n, err := t.ControllerMetric(t.ctx, i, "rollcall_controller_leading"); err == nil && n == 1 {
			return true
		}
	}
	return false
}

// pendingWrites returns the number of clients whose changes the servers still have to write to etcd.
func (t *testEnv) pendingWrites() float64 {
	sum := 0.0
	for i := range serverCount {
		n, err := t.ServerMetric(t.ctx, i, "rollcall_recorder_waiting")
		if err == nil { // an error means that the server is down
			sum += n
		}
	}
	return sum
}

// describeSessions describes how many sessions each server counts, and how many permanent clients are
// connected to it.
func (t *testEnv) describeSessions() string {
	var b strings.Builder
	for i := range serverCount {
		n, err := t.ServerMetric(t.ctx, i, `rollcall_server_sessions{kind="client"}`)
		fmt.Fprintf(&b, "%s counts %.0f sessions (error: %v); %d permanent clients are connected to it\n", qualifiedServerName(i), n, err, t.clients.clientsOnServer(qualifiedServerName(i)))
	}
	return b.String()
}

// haveServersLostEtcd reports whether every server has been without etcd for more than 5 s.
func (t *testEnv) haveServersLostEtcd() bool {
	for i := range serverCount {
		if s, err := t.ServerMetric(t.ctx, i, "rollcall_store_away_seconds"); err != nil || s <= 5 {
			return false
		}
	}
	return true
}
