package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/test/e2e/fault"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	harmNamespace = "harm"
	// harmWarmUp is how long the clients run before the first fault.
	harmWarmUp = 35 * time.Second
	// harmMinDuration is how long the clients run at least, and harmCoolDown how long they run after the last fault.
	harmMinDuration, harmCoolDown = 2 * time.Minute, 15 * time.Second
	// harmFaultGap is the time between two faults. Pauses at the same time would count as having a common cause.
	harmFaultGap = 2 * time.Second
	// A garbage collection needs gcCPUTime of CPU time. With the limit javaCPULimit, it takes 2 to 3 s.
	gcCPUTime, javaCPULimit = 600 * time.Millisecond, "200m"
)

// harmCase is a program that works well without Rollcall, although it is slow at times.
type harmCase struct {
	// description is the case's label in the table.
	description string
	workload
	// clientFlags are flags of `service post`.
	clientFlags string
	faults      []harmFault
	// firstFaultDelay is how long after harmWarmUp the first fault begins at the earliest.
	firstFaultDelay time.Duration
	// minBaselineWait is how long a client of the baseline service must have waited. Otherwise the case has
	// tested nothing.
	minBaselineWait time.Duration
}

// harmFault disturbs a service, and returns a description when the fault is over. A fault of a single pod
// uses victim.
type harmFault func(ctx context.Context, s *testService, victim *corev1.Pod) (string, error)

// harmCases returns the cases of TestHarm.
func harmCases(p hostPrograms, clientNode string) []harmCase {
	const clients = "-kept-alive 15 -fresh 6"
	short, long := eventLoopPauseFault(2*time.Second), eventLoopPauseFault(3800*time.Millisecond)
	return []harmCase{
		{
			description: "Node: the event loop pauses", workload: workload{Name: "node", Program: p.nodeJSCommand(0)},
			clientFlags: clients, faults: []harmFault{short, long, long, short}, minBaselineWait: 3 * time.Second,
		},
		{
			// These pods stall at random times. On the nodes of the other faults, that would look like a common cause.
			description: "gunicorn: two sync workers, some requests take 3 s", workload: workload{Name: "gunicorn", Program: p.gunicornCommand(), Node: clientNode},
			clientFlags: "-kept-alive 5 -fresh 5 -slow 8", minBaselineWait: 3 * time.Second,
		},
		{
			// A reload closes each kept-alive connection. The backoff keeps clients from reconnecting to a pod that is
			// about to reload, so the number is the same for both services.
			description: "nginx: a reload closes idle connections, then SIGSTOP", workload: workload{Name: "nginx", Program: p.nginxCommand()},
			clientFlags: clients + " -backoff 5s", faults: []harmFault{nginxReloadFault, suspendFault(2 * time.Second), suspendFault(3 * time.Second)}, minBaselineWait: 2 * time.Second,
		},
		{
			description: "JVM: full garbage collections", workload: workload{Name: "java", Program: p.javaCommand(gcCPUTime), CPU: javaCPULimit},
			clientFlags: clients, faults: []harmFault{fullGCFault, fullGCFault, fullGCFault}, minBaselineWait: 1500 * time.Millisecond,
		},
		{
			// 30 requests of 40 ms per second are 120 % of one pod. Rollcall needs some time to estimate that.
			description: "Node: two pods at 60 % load, one pauses", workload: workload{Name: "busy", Program: p.nodeJSCommand(40 * time.Millisecond), Pods: 2},
			clientFlags: "-kept-alive 30 -fresh 30 -every 2s", faults: []harmFault{eventLoopPauseFault(8 * time.Second)}, firstFaultDelay: 30 * time.Second, minBaselineWait: 7 * time.Second,
		},
	}
}

func eventLoopPauseFault(duration time.Duration) harmFault {
	return func(ctx context.Context, s *testService, victim *corev1.Pod) (string, error) {
		if _, err := s.blockEventLoop(ctx, victim.Name, duration); err != nil {
			return "", err
		}
		return formatSeconds(duration), sleep(ctx, duration)
	}
}

func suspendFault(duration time.Duration) harmFault {
	return func(ctx context.Context, s *testService, victim *corev1.Pod) (string, error) {
		id, err := containerID(victim)
		if err != nil {
			return "", err
		}
		return formatSeconds(duration), fault.Pause(ctx, s.faults, victim.Spec.NodeName, id, duration)
	}
}

func fullGCFault(ctx context.Context, s *testService, victim *corev1.Pod) (string, error) {
	reported, err := s.triggerPause(ctx, victim.Name, "collect")
	return formatSeconds(reported.duration()), err
}

// nginxReloadFault makes all pods of nginx replace their workers.
func nginxReloadFault(ctx context.Context, s *testService, _ *corev1.Pod) (string, error) {
	pods, err := s.listPods(ctx)
	if err != nil {
		return "", err
	}
	return "reload", inParallel(len(pods), func(i int) error {
		id, err := containerID(&pods[i])
		if err != nil {
			return err
		}
		return fault.Signal(ctx, s.faults, pods[i].Spec.NodeName, id, "HUP")
	})
}

// harmPair is a service that Rollcall protects, and an unprotected baseline with the same load and the same
// faults.
type harmPair struct {
	harmCase
	protected, baseline *testService
	// faultDescriptions describe the faults of the protected service.
	faultDescriptions []string
}

func (h *harmPair) services() []*testService { return []*testService{h.protected, h.baseline} }

// TestHarm tests that Rollcall doesn't make a working service worse. Each real program runs twice, and
// Rollcall protects one copy with the README's settings. Its clients must have no more failures than those of
// the other copy, the baseline.
func TestHarm(t *testing.T) {
	env := requireCluster(t)
	p := env.requireHostPrograms(t)
	env.createNamespace(t, harmNamespace)
	var pairs []*harmPair
	for _, c := range harmCases(p, env.clientNode(t)) {
		c.Namespace, c.Probes = harmNamespace, listeningStartupProbe
		baseline := c.workload
		baseline.Name += "-twin"
		pairs = append(pairs, &harmPair{harmCase: c, protected: env.deployService(t, c.workload), baseline: env.deployService(t, baseline)})
	}
	env.installWithTimeline(t, harmNamespace)
	for _, h := range pairs {
		h.protected.waitForPodsReady(t)
		h.baseline.waitForPodsReady(t)
		h.protected.createPresenceFromPage(t, filepath.Join(env.repoRoot, "README.md"))
	}
	for _, h := range pairs {
		if err := h.protected.waitUntilInService(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	started := time.Now()
	for _, h := range pairs {
		for _, s := range h.services() {
			s.startPostClients(t, s.Name, strings.Fields(h.clientFlags)...)
		}
	}
	for _, h := range pairs {
		h.protected.waitForFirstAnswer(t)
		h.baseline.waitForFirstAnswer(t)
	}
	loaded := time.Now()
	mustSleep(t, harmWarmUp)
	var all sync.WaitGroup
	for _, h := range pairs {
		all.Go(func() {
			if err := h.injectFaults(t); err != nil {
				t.Errorf("%s: %v", h.Name, err)
			}
		})
	}
	all.Wait()
	mustSleep(t, max(harmCoolDown, harmMinDuration-time.Since(loaded)))

	rows := [][]string{{"program", "faults", "failures with Rollcall", "without", "longest wait with Rollcall", "without", "Failovers", "reasons in the Presence"}}
	for _, h := range pairs {
		rows = append(rows, h.compareWithBaseline(t, started))
	}
	text := markdownTable(rows) + "\nA failure is a POST without an answer, or an idle connection that ended. Clients don't repeat requests.\n"
	publishResults(t, "harm", text, text)
	env.saveTimeline(t, harmNamespace, started)
}

// injectFaults makes each fault in both services at the same time. Only one pair has a fault at a time.
func (h *harmPair) injectFaults(t *testing.T) error {
	ctx, both := t.Context(), h.services()
	if err := sleep(ctx, h.firstFaultDelay); err != nil {
		return err
	}
	for round, inject := range h.faults {
		if err := h.protected.waitUntilInService(ctx); err != nil {
			return err
		}
		if err := sleep(ctx, kubeProxySyncDelay); err != nil {
			return err
		}
		unlock := h.protected.lockFaults(t)
		err := inParallel(len(both), func(i int) error {
			victims, err := both[i].victimCandidates(ctx)
			if err != nil {
				return err
			}
			victim, began := &victims[round%len(victims)], time.Now()
			what, err := inject(ctx, both[i], victim)
			t.Logf("%s fault of %s on %s: %s", timeOfDay(began), victim.Name, victim.Spec.NodeName, what)
			if both[i] == h.protected {
				h.faultDescriptions = append(h.faultDescriptions, what)
			}
			return err
		})
		if err == nil {
			err = sleep(ctx, harmFaultGap)
		}
		unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// compareWithBaseline checks the requests of both services, and returns the row of the table.
func (h *harmPair) compareWithBaseline(t *testing.T, started time.Time) []string {
	t.Helper()
	var logs []service.Requests
	for _, s := range h.services() {
		all, err := s.fetchRequests(t.Context(), time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, all)
	}
	protected, baseline := logs[0], logs[1]
	if len(protected.Failed()) > len(baseline.Failed()) {
		t.Errorf("%s had %d failures with Rollcall, and %d without. Its faults: %q\nwith Rollcall:\n%swithout:\n%s",
			h.Name, len(protected.Failed()), len(baseline.Failed()), h.faultDescriptions, formatRequests(protected.Failed()), formatRequests(baseline.Failed()))
	}
	if baseline.LongestWait() < h.minBaselineWait {
		t.Errorf("the faults of %s were too mild to test anything: no client of the twin waited longer than %s, want %s", h.Name, formatSeconds(baseline.LongestWait()), h.minBaselineWait)
	}
	moves, reasons := h.failoversAndReasons(started)
	share := func(all service.Requests) string {
		return fmt.Sprintf("%d of %d", len(all.Failed()), len(all.Failed())+len(all.Answered()))
	}
	return []string{
		h.description, joinOrDash(h.faultDescriptions), share(protected), share(baseline), formatSeconds(protected.LongestWait()), formatSeconds(baseline.LongestWait()), fmt.Sprint(len(moves)), joinOrDash(reasons),
	}
}

// failoversAndReasons returns the names of the protected service's Failovers, and the reasons that its
// Presence has shown.
func (h *harmPair) failoversAndReasons(from time.Time) (moves, reasons []string) {
	for _, c := range h.protected.timeline.changesSince(from) {
		switch {
		case c.kind == kindFailover && strings.HasPrefix(c.name, h.Name+"-"):
			moves = append(moves, c.name)
		case c.kind == kindPresence && c.name == h.Name && c.tableRow["Reason"] != "":
			reasons = append(reasons, c.tableRow["Reason"])
		}
	}
	slices.Sort(moves)
	slices.Sort(reasons)
	return slices.Compact(moves), slices.Compact(reasons)
}

func joinOrDash(items []string) string {
	if len(items) == 0 {
		return "-"
	}
	return strings.Join(items, ", ")
}
