package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
)

const (
	gthreadFlags = "--worker-class gthread --threads 8 --keep-alive 75"
	// causeClients is the number of clients of each service. They ask once a second.
	causeClients = 12
	// causeTimeout is how long a Failover may have no cause, or the cause Unknown.
	causeTimeout = 15 * time.Second
	// sharedPeerWatch is how long the test checks that Rollcall moves no clients.
	sharedPeerWatch = 10 * time.Second
)

// causeRun is the state of a running plantedFault.
type causeRun struct {
	*stuckRun
	victimNode int
	redis      *testService
	// cause and action are the results.
	cause  v1alpha1.HangCause
	action string
}

// environment returns the variables of programs/hangs.py and hangs.ts, as the start of a shell command.
func (r *causeRun) environment(variables []string) string {
	return fmt.Sprintf("FAULT_DIR=%s PYTHONDONTWRITEBYTECODE=1 %s ", shellQuote(r.scratchDir), strings.Join(variables, " "))
}

func (r *causeRun) nodeServer(variables ...string) string {
	return fmt.Sprintf("%sexec %s %s", r.environment(variables), r.programs.executablePath("node"), r.programs.filePath("hangs.js"))
}

func (r *causeRun) gunicornServer(flags string, variables ...string) string {
	return fmt.Sprintf("%sexec %s --chdir %s --bind 0.0.0.0:8080 --timeout 120 --worker-tmp-dir /dev/shm %s hangs:application",
		r.environment(variables), r.programs.executablePath("gunicorn"), r.programs.filePath(""), flags)
}

// startRedis starts a Redis behind a Service, and returns the Service's address.
func (r *causeRun) startRedis() string {
	r.t.Helper()
	r.redis = r.deploy("-redis", workload{Pods: 1, Program: "exec " + r.programs.executablePath("redis-server") + " --port 8080 --protected-mode no --save ''"})
	r.awaitPods(r.redis)
	mustSleep(r.t, kubeProxySyncDelay)
	return r.clientAddress(r.redis)
}

// start runs a service with its Presence and clients, and waits for the rest of the group. It returns the victim.
func (r *causeRun) start(wl workload) *corev1.Pod {
	r.t.Helper()
	r.protect(r.deploy("", wl), presenceWith(httpProbeSettings, automaticFailoverSettings))
	r.startClients(map[string]string{r.name: fmt.Sprintf("%s%s http %s %d", pythonCommand, r.programs.filePath("clients.py"), r.clientAddress(r.protected), causeClients)})
	r.awaitAnswers(r.name, causeClients)
	r.awaitService()
	r.waitForGroup()
	r.awaitService() // Starting the other cases' pods may have held this one up.
	return r.podOnNode(r.victimNode)
}

func (r *causeRun) awaitService() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, stuckStartTimeout)
	defer cancel()
	r.must(r.protected.waitUntilInService(ctx))
	r.awaitStatus("failover not to be stopped", stuckStatusTimeout, func(s *v1alpha1.PresenceStatus) bool {
		return meta.IsStatusConditionFalse(s.Conditions, v1alpha1.ConditionFrozen)
	})
}

// tellProgram makes the program of a pod misbehave from its next request on. It returns the time.
func (r *causeRun) tellProgram(pod *corev1.Pod, fault string) time.Time {
	r.t.Helper()
	r.must(os.WriteFile(filepath.Join(r.scratchDir, pod.Name), []byte(fault), 0o644))
	r.t.Logf("%s %s in %s on %s", timeOfDay(time.Now()), fault, pod.Name, pod.Spec.NodeName)
	return time.Now()
}

func (r *causeRun) plantInProgram(wl workload, fault string) {
	victim := r.start(wl)
	r.expectFailover(victim, r.tellProgram(victim, fault))
}

func (r *causeRun) plantStop(wl workload) {
	victim := r.start(wl)
	r.expectFailover(victim, r.signal(victim, "", "STOP"))
}

// plantQuota leaves a pod a tenth of the CPU time that its requests need.
func (r *causeRun) plantQuota() {
	victim := r.start(workload{Program: r.gunicornServer("", "WORK_MS=10")})
	r.must(fault.SetCPUQuota(r.ctx, r.faults, victim.Spec.NodeName, mustContainerID(r.t, victim), 10_000))
	r.expectFailover(victim, time.Now())
}

// plantThrashing makes each request read all over a file that doesn't fit into the pod's memory.
func (r *causeRun) plantThrashing() {
	const fileSize = 256 << 20
	// The scratch directory may be in memory, from where the kernel can't evict the file.
	file, err := os.CreateTemp(r.programs.dir, "data")
	r.must(err)
	r.t.Cleanup(func() { os.Remove(file.Name()) })
	_, err = io.CopyN(file, rand.Reader, fileSize)
	r.must(errors.Join(err, file.Sync(), file.Close()))
	r.plantInProgram(workload{Program: r.gunicornServer("", "DATA="+shellQuote(file.Name())), Memory: "96Mi"}, "thrash")
}

func (r *causeRun) plantOwnPeer() {
	victim := r.start(workload{Program: r.gunicornServer("", "OWN_REDIS="+r.startRedis())})
	r.tellProgram(victim, "own-peer")
	mustSleep(r.t, time.Second)
	r.expectFailover(victim, r.signal(&r.awaitPods(r.redis)[0], "", "STOP"))
}

// plantSharedPeer checks that all pods stay in service. Without a Failover, the condition Frozen has the cause.
func (r *causeRun) plantSharedPeer() {
	r.start(workload{Program: r.gunicornServer(gthreadFlags, "REDIS="+r.startRedis())})
	began := r.signal(&r.awaitPods(r.redis)[0], "", "STOP")
	var message string
	r.awaitStatus("the reason SharedPeer", causeTimeout, func(s *v1alpha1.PresenceStatus) bool {
		frozen := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen)
		message = frozen.Message
		return frozen.Reason == v1alpha1.ReasonSharedPeer
	})
	r.cause = v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod " + regexp.MustCompile(`waits for \S+:\d+`).FindString(message) + "."}
	r.action = "moved no clients: `SharedPeer` after " + formatSeconds(time.Since(began))
	for ; time.Since(began) < sharedPeerWatch; mustSleep(r.t, 250*time.Millisecond) {
		r.must(r.protected.checkPodsInService(r.ctx))
	}
	if all := r.failoversSince(began); len(all) > 0 {
		r.action = "created a Failover"
		r.t.Errorf("there are %d Failovers, want none", len(all))
	}
}

func (r *causeRun) failoversSince(began time.Time) []v1alpha1.Failover {
	r.t.Helper()
	all, err := r.listFailovers(r.ctx)
	r.must(err)
	return slices.DeleteFunc(all, func(f v1alpha1.Failover) bool {
		return f.Status.DecidedAt == nil || f.Status.DecidedAt.Time.Before(began)
	})
}

// expectFailover waits until the victim is out of service, and notes the cause in its Failover.
func (r *causeRun) expectFailover(victim *corev1.Pod, began time.Time) {
	r.t.Helper()
	var found v1alpha1.Failover
	find := func() error {
		all := r.failoversSince(began)
		i := slices.IndexFunc(all, func(f v1alpha1.Failover) bool { return f.Spec.Server == victim.Name })
		if i < 0 {
			return errors.New("there is no Failover")
		}
		found = all[i]
		return nil
	}
	r.await("a Failover of "+victim.Name, stuckStatusTimeout, find)
	r.await(victim.Name+" to be out of service", stuckStatusTimeout, func() error {
		if r.isInService(victim.Name) {
			return errors.New("it is in service")
		}
		return nil
	})
	r.action = "began to move the clients after " + formatSeconds(found.Status.DecidedAt.Sub(began))
	r.t.Logf("The controller decided %v after the first evidence", found.Status.DecidedAt.Sub(found.Spec.DetectedAt.Time))
	for ; time.Since(found.Status.DecidedAt.Time) < causeTimeout; mustSleep(r.t, 250*time.Millisecond) {
		if r.must(find()); found.Status.Cause != nil {
			if r.cause = *found.Status.Cause; r.cause.Reason != v1alpha1.CauseUnknown {
				return
			}
		}
	}
	if r.cause.Reason == "" {
		r.t.Errorf("the Failover %s has no cause", found.Name)
	}
}
