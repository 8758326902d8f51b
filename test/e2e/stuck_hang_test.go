package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	// twinWatchDuration is how long the test watches the clients of a twin.
	twinWatchDuration = 20 * time.Second
	// poolMinWait is the time without an answer after which a client of a pool counts as waiting.
	poolMinWait = 2500 * time.Millisecond
	// slowRequestTimeout is more than a request of programs/slow.py takes.
	slowRequestTimeout = 30 * time.Second
	// slowLog is the log of the slow clients. They start when victimFile names the victim.
	slowLog, victimFile = "slow", "victim"
)

// hang is a fault that a protected service and its twin without a Presence get at the same time.
type hang struct {
	workload
	presence string
	// library is the first argument of the programs of the clients. With pooled, the clients share pools.
	library string
	pooled  bool
	// clients ask once a second. slowClients is the number of clients that programs/slow.py has for the library, or 0
	// if it doesn't run.
	clients, slowClients int
	// victimNodes are the indexes of the nodes that may have the victim.
	victimNodes []int
	// signalName makes the victim hang. The default is STOP. With oneProcess, only the process that answers gets it.
	signalName string
	oneProcess bool
	// limit is how soon the clients must be served again.
	limit time.Duration
	// watch, if set, is called several times a second while the victim hangs.
	watch func(victim *corev1.Pod)
}

// hangVictim is the server that hangs in one of the two services.
type hangVictim struct {
	// log is the log of the service's clients. server is the victim's name in its answers: POD or POD/PID.
	log, server string
	pod         *corev1.Pod
	began       time.Time
	// waited are the clients that have waited for it. servedAfter is notObserved while too many of them still wait.
	waited      []int
	servedAfter time.Duration
}

// startHang starts both services and their clients, and waits until the clients get answers.
func (r *stuckRun) startHang(h hang) (twin *testService) {
	r.t.Helper()
	protected, twin := r.deploy("", h.workload), r.deploy("-twin", h.workload)
	r.protect(protected, h.presence)
	r.awaitPods(twin)
	mustSleep(r.t, kubeProxySyncDelay) // Otherwise the last pod could get no clients.
	program, commands := "clients.py", map[string]string{}
	if h.pooled {
		program = "pools.py"
	}
	for _, s := range []*testService{protected, twin} {
		commands[s.Name] = fmt.Sprintf("%s%s %s %s %d", pythonCommand, r.programs.filePath(program), h.library, r.clientAddress(s), h.clients)
	}
	if h.slowClients > 0 {
		commands[slowLog] = fmt.Sprintf(`until [ -s %[1]s ]; do sleep 0.3; done; %s%s %s %s "$(cat %[1]s)"`,
			victimFile, pythonCommand, r.programs.filePath("slow.py"), h.library, r.clientAddress(protected))
	}
	r.startClients(commands)
	r.awaitAnswers(protected.Name, h.clients)
	r.awaitAnswers(twin.Name, h.clients)
	return twin
}

// measureHang makes a server of each service hang. It checks that the protected service's clients are served again
// in time, and that its other clients have no failures.
func (r *stuckRun) measureHang(h hang, twin *testService) *hangVictim {
	r.t.Helper()
	if h.Replicas() > 1 {
		ctx, cancel := context.WithTimeout(r.ctx, stuckStatusTimeout)
		defer cancel()
		r.must(r.protected.waitUntilInService(ctx))
	}
	r.waitForGroup()
	unlock := r.lockFaults(r.t)
	victim, twinVictim := r.busiestServer(r.protected, h.victimNodes), r.busiestServer(twin, nil)
	if h.slowClients > 0 {
		r.must(os.WriteFile(filepath.Join(r.scratchDir, victimFile), []byte(victim.server), 0o644))
		r.awaitSlowAnswers(h, time.Time{})
	}
	for _, v := range []*hangVictim{twinVictim, victim} {
		pid := ""
		if h.oneProcess {
			_, pid, _ = strings.Cut(v.server, "/")
		}
		v.began = r.signal(v.pod, pid, cmp.Or(h.signalName, "STOP"))
	}
	defer time.AfterFunc(harmFaultGap, unlock).Stop()

	watchUntil := func(done func() bool) {
		for ; !done(); mustSleep(r.t, 250*time.Millisecond) {
			if h.watch != nil {
				h.watch(victim.pod)
			}
		}
	}
	watchUntil(func() bool { return time.Since(twinVictim.began) > twinWatchDuration })
	twinVictim.measure(h, r.requests)
	watchUntil(func() bool {
		victim.measure(h, r.requests)
		return victim.servedAfter != notObserved || time.Since(victim.began) > h.limit
	})
	r.result.waited = fmt.Sprint(len(victim.waited))
	r.result.servedAfter, r.result.twinServedAfter = formatServedAfter(victim.servedAfter, max(h.limit, twinWatchDuration)), formatServedAfter(twinVictim.servedAfter, twinWatchDuration)
	r.sayReasons(victim.began)
	if victim.servedAfter > h.limit {
		r.t.Errorf("the %d clients of %s were served again after %s, want at most %s. Failures:\n%s",
			len(victim.waited), victim.server, r.result.servedAfter, formatSeconds(h.limit), formatRequests(r.requests(victim.log).Since(victim.began).Failed()))
	}
	r.expectOthersUnharmed(h, victim)
	return victim
}

// busiestServer returns the server with the most clients on the given nodes. Without nodes, it can be on any.
func (r *stuckRun) busiestServer(s *testService, nodes []int) *hangVictim {
	r.t.Helper()
	pods := slices.DeleteFunc(r.awaitPods(s), func(p corev1.Pod) bool {
		return len(nodes) > 0 && !slices.ContainsFunc(nodes, func(i int) bool { return r.nodeName(i) == p.Spec.NodeName })
	})
	victim, most, counts := &hangVictim{log: s.Name}, 0, clientsByServer(r.requests(s.Name))
	for server, count := range counts {
		pod, _, _ := strings.Cut(server, "/")
		if i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name == pod }); i >= 0 && count > most {
			victim.server, victim.pod, most = server, &pods[i], count
		}
	}
	if most == 0 {
		r.t.Fatalf("no server of %s on the nodes %v has clients: %v", s.Name, nodes, counts)
	}
	return victim
}

// measure reads the log of the victim's clients. It takes the time first, because reading can take seconds.
func (v *hangVictim) measure(h hang, readLog func(name string) service.Requests) {
	now := time.Now()
	all := readLog(v.log)
	var served bool
	if h.pooled {
		v.waited, v.servedAfter, served = all.PoolWaits(v.began, now, poolMinWait, requiredRecoveredShare)
	} else {
		v.waited = all.ClientsConnectedTo(v.server, v.began)
		v.servedAfter, served = all.ExcludePod(v.server).TimeUntilAnswersResume(v.waited, requiredRecoveredShare, v.began)
	}
	if !served {
		v.servedAfter = notObserved
	}
}

func formatServedAfter(after, watched time.Duration) string {
	if after == notObserved {
		return fmt.Sprintf("> %.0f s", watched.Seconds())
	}
	return formatSeconds(after)
}

// awaitSlowAnswers waits until each slow client has had an answer since the given time, or has failed.
func (r *stuckRun) awaitSlowAnswers(h hang, since time.Time) {
	r.t.Helper()
	r.await("the answers of the slow clients", slowRequestTimeout, func() error {
		all, ended := r.requests(slowLog), map[int]bool{}
		for _, request := range slices.Concat(all.Since(since), all.Failed()) {
			ended[request.Client] = true
		}
		if len(ended) < h.slowClients {
			return fmt.Errorf("%d of %d have one:\n%s", len(ended), h.slowClients, formatRequests(all))
		}
		return nil
	})
}

// expectOthersUnharmed checks the clients that didn't wait for the victim, including the slow ones.
func (r *stuckRun) expectOthersUnharmed(h hang, v *hangVictim) {
	r.t.Helper()
	if h.slowClients > 0 && v.servedAfter != notObserved {
		r.awaitSlowAnswers(h, v.began.Add(v.servedAfter))
	}
	others := slices.DeleteFunc(r.requests(v.log).Since(v.began), func(request service.Request) bool { return slices.Contains(v.waited, request.Client) })
	slow := r.requests(slowLog)
	failed := len(others.Failed()) + len(slow.Failed())
	if total := len(others) + len(slow.Since(v.began)); total > 0 {
		r.result.othersFailed = fmt.Sprintf("%d of %d", failed, total)
	}
	if failed > 0 {
		r.t.Errorf("%d requests of other clients failed:\n%sOf the slow clients (in the order of programs/slow.py):\n%s", failed, formatRequests(others.Failed()), formatRequests(slow.Failed()))
	}
}

// expectMoved waits until the victim's Failovers have ended, and checks that they ended as Moved. They must count
// at least minMoved clients. It returns them.
func (r *stuckRun) expectMoved(v *hangVictim, minMoved int) (all []v1alpha1.Failover) {
	r.t.Helper()
	r.await("the Failover of "+v.pod.Name+" to end", stuckStatusTimeout, func() (err error) {
		if all, err = r.listFailovers(r.ctx); err != nil {
			return err
		}
		if all = slices.DeleteFunc(all, func(f v1alpha1.Failover) bool { return f.Spec.Server != v.pod.Name }); len(all) == 0 {
			return errors.New("there is none")
		}
		if slices.ContainsFunc(all, func(f v1alpha1.Failover) bool { return f.Status.CompletedAt == nil }) {
			return errors.New("it is in progress")
		}
		return nil
	})
	moved := 0
	for _, f := range all {
		state := ""
		if c := meta.FindStatusCondition(f.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
			state = c.Reason
		}
		r.say("Failover `%s`: `%s` %d", f.Spec.Reason, state, f.Status.Moved)
		if moved += int(f.Status.Moved); state != v1alpha1.ReasonMoved {
			r.t.Errorf("the Failover %s ended as %q, want Moved", f.Name, state)
		}
	}
	if moved < minMoved {
		r.t.Errorf("status.moved is %d, want at least %d", moved, minMoved)
	}
	return all
}
