package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	pausesNamespace   = "pauses"
	pausesClientFlags = "-kept-alive 60 -fresh 15"
	// hangDuration makes a hang last longer than the test. hangWatchDuration is how long the test watches a
	// hang. A liveness probe needs 31 s to react.
	hangDuration, hangWatchDuration = time.Hour, 45 * time.Second
	// postPauseWatchDuration is how long the test goes on watching after a pause has ended.
	postPauseWatchDuration = 4 * time.Second
	// clientRequestWindow is the time in which each client sends a request.
	clientRequestWindow = 2 * time.Second
	// severRecoveryMargin is how long after sever.after the clients of a hung pod must have answers again.
	severRecoveryMargin = 3 * time.Second
)

// pauseRounds are the faults of one pod, in order. harmless is true if no request may fail with Rollcall.
var pauseRounds = []struct {
	name     string
	length   time.Duration
	harmless bool
}{
	{"pause of 1 s", time.Second, true},
	{"pause of 2 s", 2 * time.Second, true},
	{"pause of 4 s", 4 * time.Second, true},
	{"pause of 8 s", 8 * time.Second, false},
	{"another pause of 8 s", 8 * time.Second, true},
	{"hang", hangDuration, false},
}

// comparedService is a service with one way to handle a pod that doesn't answer, such as Rollcall or HAProxy.
type comparedService struct {
	*testService
	description string
	// frontendService is the Service that the clients use.
	frontendService string
	victimPod       string
	// countedUntil is the end of the last round. Failures between two rounds count for the later one.
	countedUntil time.Time
}

// pauseOutcome is what the clients of a comparedService experienced during one fault.
type pauseOutcome struct {
	failedRequests service.Requests
	// recoveredAfter is the time until 90 % of the victim's clients had answers again, if recovered is true.
	recoveredAfter time.Duration
	recovered      bool
}

func (o pauseOutcome) String() string {
	if !o.recovered {
		return fmt.Sprintf("%d failed, not within %s", len(o.failedRequests), formatSeconds(hangWatchDuration))
	}
	return fmt.Sprintf("%d failed, %s", len(o.failedRequests), formatSeconds(o.recoveredAfter))
}

// TestPauses compares Rollcall with HAProxy, a liveness probe and nothing. One of three Node pods pauses several
// times, and then hangs. Each fault happens in all four services at the same time.
func TestPauses(t *testing.T) {
	env := requireCluster(t)
	all := env.setUpComparedServices(t)
	protected, started := all[0], time.Now()
	defer env.saveTimeline(t, pausesNamespace, started)
	rows := [][]string{{"one pod of three", "Rollcall's `sever.after`"}}
	for _, c := range all {
		rows[0] = append(rows[0], c.description)
	}
	for _, round := range pauseRounds {
		if err := protected.waitUntilInService(t.Context()); err != nil {
			t.Fatal(err)
		}
		mustSleep(t, kubeProxySyncDelay)
		p, err := protected.getPresence(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		after := severAfter(p)
		outcomes := make([]pauseOutcome, len(all))
		if err := inParallel(len(all), func(i int) (err error) {
			outcomes[i], err = all[i].pauseVictim(t, round.length)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		cells := []string{round.name, formatSeconds(after)}
		for _, o := range outcomes {
			cells = append(cells, o.String())
		}
		rows = append(rows, cells)
		t.Log(strings.Join(cells, " | "))

		o := outcomes[0]
		if round.harmless && len(o.failedRequests) > 0 {
			t.Errorf("%s: %d failures with Rollcall, want none. status.sever.after was %s\n%s", round.name, len(o.failedRequests), after, formatRequests(o.failedRequests))
		}
		if !o.recovered || round.length == hangDuration && o.recoveredAfter > after+severRecoveryMargin {
			t.Errorf("%s: the result with Rollcall is %q, want answers within %s", round.name, o, formatSeconds(after+severRecoveryMargin))
		}
		if round.length == hangDuration && (after < 9*time.Second || after > 12*time.Second) {
			t.Errorf("status.sever.after is %s after pauses of 8 s, want about 10s", after)
		}
	}
	text := markdownTable(rows) + "\nEach cell has the number of failures, and the time until 90 % of the pod's clients had answers again. " +
		"A failure is a POST that ended with an error or had no answer for 20 s, or an idle connection that ended. " +
		"HAProxy checks every second, with `fall 2` and `shutdown-sessions`. The liveness probe has Kubernetes' defaults, and the pods' grace period is 1 s.\n"
	publishResults(t, "pauses", text, text)
}

// severAfter returns how long Rollcall waits before it closes connections. It is 0 if the status has no
// value.
func severAfter(p *v1alpha1.Presence) time.Duration {
	if p.Status.Sever == nil {
		return 0
	}
	return p.Status.Sever.After.Duration
}

// setUpComparedServices installs Rollcall, and starts the four services with their clients. Rollcall watches the first.
func (env *testEnv) setUpComparedServices(t *testing.T) []*comparedService {
	t.Helper()
	p := env.requireHostPrograms(t)
	env.createNamespace(t, pausesNamespace)
	deploy := func(name, what, probes string) *comparedService {
		return &comparedService{testService: env.deployService(t, workload{Namespace: pausesNamespace, Name: name, Program: p.nodeJSCommand(0), Probes: probes}), description: what, frontendService: name}
	}
	protected, proxied := deploy("watched", "Rollcall", listeningStartupProbe), deploy("proxied", "HAProxy", listeningStartupProbe)
	all := []*comparedService{
		protected, proxied,
		deploy("liveness", "liveness probe", listeningStartupProbe+"\n          livenessProbe: {httpGet: {path: /, port: app}}"),
		deploy("plain", "nothing", listeningStartupProbe),
	}
	env.installWithTimeline(t, pausesNamespace)
	for _, c := range all {
		c.waitForPodsReady(t)
		victims, err := c.victimCandidates(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		c.victimPod = victims[0].Name
	}
	protected.createPresenceFromPage(t, filepath.Join(env.repoRoot, "README.md"))
	pods, err := proxied.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	proxy := env.deployService(t, workload{Namespace: pausesNamespace, Name: "haproxy", Pods: 1, Node: env.clientNode(t), Program: p.haproxyCommand("haproxy.cfg", pods), Probes: listeningStartupProbe})
	proxy.waitForPodsReady(t)
	proxied.frontendService = proxy.Name
	if err := protected.waitUntilHealthy(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		c.startPostClients(t, c.frontendService, strings.Fields(pausesClientFlags)...)
	}
	for _, c := range all {
		c.waitForFirstAnswer(t)
	}
	return all
}

// pauseVictim stops the event loop of the victim, and returns when the effects are over.
func (c *comparedService) pauseVictim(t *testing.T, duration time.Duration) (pauseOutcome, error) {
	ctx := t.Context()
	// The last fault may have moved the victim's clients. With new connections, it gets its share again.
	if err := c.sendControlCommand(ctx, c.clientsPodName(), "reconnect"); err != nil {
		return pauseOutcome{}, err
	}
	if err := sleep(ctx, clientRequestWindow); err != nil {
		return pauseOutcome{}, err
	}
	fault, err := c.blockEventLoop(ctx, c.victimPod, duration)
	if err != nil {
		return pauseOutcome{}, err
	}
	if err := sleep(ctx, min(duration+postPauseWatchDuration, hangWatchDuration)); err != nil {
		return pauseOutcome{}, err
	}
	all, err := c.fetchRequests(ctx, c.countedUntil)
	if err != nil {
		return pauseOutcome{}, err
	}
	for _, r := range all {
		if !r.Waiting {
			c.countedUntil = r.End.Add(time.Nanosecond)
		}
	}
	clientIDs := all.ClientsConnectedTo(c.victimPod, fault.Began)
	if len(clientIDs) == 0 {
		return pauseOutcome{}, fmt.Errorf("%s had no kept-alive connections before its fault at %s. Failures:\n%s", c.victimPod, timeOfDay(fault.Began), formatRequests(all.Failed()))
	}
	o := pauseOutcome{failedRequests: all.Failed()}
	o.recoveredAfter, o.recovered = all.TimeUntilAnswersResume(clientIDs, requiredRecoveredShare, fault.Began)
	t.Logf("%s %s paused with %d kept-alive connections: %s", timeOfDay(fault.Began), c.victimPod, len(clientIDs), o)
	return o, nil
}
