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
	// harmFor is how long the clients run at least, and harmTail how long they run after the last fault.
	harmFor, harmTail = 2 * time.Minute, 15 * time.Second
	// harmGap is the time between two faults. Pauses at the same time would count as having a common cause.
	harmGap = 2 * time.Second
	// A garbage collection needs collectionCPU of CPU time. With the limit javaCPU, it takes 2 to 3 s.
	collectionCPU, javaCPU = 600 * time.Millisecond, "200m"
)

// harmCase is a program that works well without Rollcall, although it is slow at times.
type harmCase struct {
	// what describes the case for the table.
	what string
	workload
	// clients are flags of `service post`.
	clients string
	faults  []harmFault
	// delay is how long after harmWarmUp the first fault begins at the earliest.
	delay time.Duration
	// noticed is how long a client of the twin must have waited. Otherwise the case has tested nothing.
	noticed time.Duration
}

// harmFault disturbs a service, and returns a description when the fault is over. It may choose the pod victim.
type harmFault func(ctx context.Context, s *served, victim *corev1.Pod) (string, error)

// harmCases returns the cases. home is the clients' node.
func harmCases(p programs, home string) []harmCase {
	const clients = "-kept-alive 15 -fresh 6"
	short, long := eventLoopPause(2*time.Second), eventLoopPause(3800*time.Millisecond)
	return []harmCase{
		{
			what: "Node: the event loop pauses", workload: workload{Name: "node", Program: p.node(0)},
			clients: clients, faults: []harmFault{short, long, long, short}, noticed: 3 * time.Second,
		},
		{
			// These pods stall at random times. On the nodes of the other faults, that would look like a common cause.
			what: "gunicorn: two sync workers, some requests take 3 s", workload: workload{Name: "gunicorn", Program: p.gunicorn(), Node: home},
			clients: "-kept-alive 5 -fresh 5 -slow 8", noticed: 3 * time.Second,
		},
		{
			// A reload closes each kept-alive connection. The backoff keeps clients from reconnecting to a pod that is
			// about to reload, so the number is the same for both services.
			what: "nginx: a reload closes idle connections, then SIGSTOP", workload: workload{Name: "nginx", Program: p.nginx()},
			clients: clients + " -backoff 5s", faults: []harmFault{reload, suspension(2 * time.Second), suspension(3 * time.Second)}, noticed: 2 * time.Second,
		},
		{
			what: "JVM: full garbage collections", workload: workload{Name: "java", Program: p.java(collectionCPU), CPU: javaCPU},
			clients: clients, faults: []harmFault{collection, collection, collection}, noticed: 1500 * time.Millisecond,
		},
		{
			// 30 requests of 40 ms per second are 120 % of one pod. Rollcall needs some time to estimate that.
			what: "Node: two pods at 60 % load, one pauses", workload: workload{Name: "busy", Program: p.node(40 * time.Millisecond), Pods: 2},
			clients: "-kept-alive 30 -fresh 30 -every 2s", faults: []harmFault{eventLoopPause(8 * time.Second)}, delay: 30 * time.Second, noticed: 7 * time.Second,
		},
	}
}

func eventLoopPause(length time.Duration) harmFault {
	return func(ctx context.Context, s *served, victim *corev1.Pod) (string, error) {
		if _, err := s.blockEventLoop(ctx, victim.Name, length); err != nil {
			return "", err
		}
		return seconds(length), pause(ctx, length)
	}
}

func suspension(length time.Duration) harmFault {
	return func(ctx context.Context, s *served, victim *corev1.Pod) (string, error) {
		id, err := containerOf(victim)
		if err != nil {
			return "", err
		}
		return seconds(length), fault.Pause(ctx, s.faults, victim.Spec.NodeName, id, length)
	}
}

func collection(ctx context.Context, s *served, victim *corev1.Pod) (string, error) {
	reported, err := s.stall(ctx, victim.Name, "collect")
	return seconds(reported.length()), err
}

// reload makes all pods of nginx replace their workers.
func reload(ctx context.Context, s *served, _ *corev1.Pod) (string, error) {
	pods, err := s.podsOf(ctx)
	if err != nil {
		return "", err
	}
	return "reload", inParallel(len(pods), func(i int) error {
		id, err := containerOf(&pods[i])
		if err != nil {
			return err
		}
		return fault.Signal(ctx, s.faults, pods[i].Spec.NodeName, id, "HUP")
	})
}

// harmPair is a service that Rollcall watches, and its twin with the same load and the same faults.
type harmPair struct {
	harmCase
	watched, twin *served
	// happened has the descriptions of the watched service's faults.
	happened []string
}

func (h *harmPair) both() []*served { return []*served{h.watched, h.twin} }

// TestHarm tests that Rollcall doesn't make a working service worse. Real programs run twice, and Rollcall watches
// one of them with the README's settings. Its clients must have no more failures than those of the twin.
func TestHarm(t *testing.T) {
	w := givenCluster(t)
	p := w.needPrograms(t)
	w.space(t, harmNamespace)
	var pairs []*harmPair
	for _, c := range harmCases(p, w.home(t)) {
		c.Namespace, c.Probes = harmNamespace, startsListening
		twin := c.workload
		twin.Name += "-twin"
		pairs = append(pairs, &harmPair{harmCase: c, watched: w.deploy(t, c.workload), twin: w.deploy(t, twin)})
	}
	w.installBeside(t, harmNamespace)
	for _, h := range pairs {
		h.watched.await(t)
		h.twin.await(t)
		h.watched.protectAs(t, filepath.Join(w.root, "README.md"))
	}
	for _, h := range pairs {
		if err := h.watched.inService(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	started := time.Now()
	for _, h := range pairs {
		for _, s := range h.both() {
			s.startPosting(t, s.Name, strings.Fields(h.clients)...)
		}
	}
	for _, h := range pairs {
		h.watched.awaitAnswers(t)
		h.twin.awaitAnswers(t)
	}
	loaded := time.Now()
	wait(t, harmWarmUp)
	var all sync.WaitGroup
	for _, h := range pairs {
		all.Go(func() {
			if err := h.disturb(t); err != nil {
				t.Errorf("%s: %v", h.Name, err)
			}
		})
	}
	all.Wait()
	wait(t, max(harmTail, harmFor-time.Since(loaded)))

	rows := [][]string{{"program", "faults", "failures with Rollcall", "without", "longest wait with Rollcall", "without", "Failovers", "reasons in the Presence"}}
	for _, h := range pairs {
		rows = append(rows, h.compare(t, started))
	}
	text := table(rows) + "\nA failure is a POST without an answer, or an idle connection that ended. Clients don't repeat requests.\n"
	publish(t, "harm", text, text)
	w.keepTimeline(t, harmNamespace, started)
}

// disturb makes each fault in both services at the same time. Only one pair has a fault at a time.
func (h *harmPair) disturb(t *testing.T) error {
	ctx, both := t.Context(), h.both()
	if err := pause(ctx, h.delay); err != nil {
		return err
	}
	for round, do := range h.faults {
		if err := h.watched.inService(ctx); err != nil {
			return err
		}
		if err := pause(ctx, proxiesFollow); err != nil {
			return err
		}
		over := h.watched.turns(t)
		err := inParallel(len(both), func(i int) error {
			victims, err := both[i].victims(ctx)
			if err != nil {
				return err
			}
			victim, began := &victims[round%len(victims)], time.Now()
			what, err := do(ctx, both[i], victim)
			t.Logf("%s fault of %s on %s: %s", timeOfDay(began), victim.Name, victim.Spec.NodeName, what)
			if both[i] == h.watched {
				h.happened = append(h.happened, what)
			}
			return err
		})
		if err == nil {
			err = pause(ctx, harmGap)
		}
		over()
		if err != nil {
			return err
		}
	}
	return nil
}

// compare checks the requests of both services, and returns the row of the table.
func (h *harmPair) compare(t *testing.T, started time.Time) []string {
	t.Helper()
	var logs []service.Requests
	for _, s := range h.both() {
		all, err := s.requests(t.Context(), time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, all)
	}
	watched, twin := logs[0], logs[1]
	if len(watched.Failed()) > len(twin.Failed()) {
		t.Errorf("%s had %d failures with Rollcall, and %d without. Its faults: %q\nwith Rollcall:\n%swithout:\n%s",
			h.Name, len(watched.Failed()), len(twin.Failed()), h.happened, listed(watched.Failed()), listed(twin.Failed()))
	}
	if twin.LongestWait() < h.noticed {
		t.Errorf("the faults of %s were too mild to test anything: no client of the twin waited longer than %s, want %s", h.Name, seconds(twin.LongestWait()), h.noticed)
	}
	moves, reasons := h.reactions(started)
	share := func(all service.Requests) string {
		return fmt.Sprintf("%d of %d", len(all.Failed()), len(all.Failed())+len(all.Answered()))
	}
	return []string{
		h.what, joined(h.happened), share(watched), share(twin), seconds(watched.LongestWait()), seconds(twin.LongestWait()), fmt.Sprint(len(moves)), joined(reasons),
	}
}

// reactions returns the names of the watched service's Failovers, and the reasons that its Presence has shown.
func (h *harmPair) reactions(from time.Time) (moves, reasons []string) {
	for _, c := range h.watched.line.since(from) {
		switch {
		case c.kind == failovers && strings.HasPrefix(c.name, h.Name+"-"):
			moves = append(moves, c.name)
		case c.kind == presences && c.name == h.Name && c.row["Reason"] != "":
			reasons = append(reasons, c.row["Reason"])
		}
	}
	slices.Sort(moves)
	slices.Sort(reasons)
	return slices.Compact(moves), slices.Compact(reasons)
}

func joined(words []string) string {
	if len(words) == 0 {
		return "-"
	}
	return strings.Join(words, ", ")
}
