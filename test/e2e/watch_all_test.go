package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	watchAllNamespace = "stock"
	// Each server has stockClients clients, which ask every stockRequestInterval.
	stockClients, stockRequestInterval = 12, 500 * time.Millisecond
	// reportLimit is how soon a stopped pod must have a Failover.
	reportLimit = 6 * time.Second
	// A healthy pod may get maxProbesPerMinute from Rollcall: 0.2 a second, and one for each observer at the
	// edges of the minute.
	maxProbesPerMinute = 12 + 2
)

// watchAllRun is the state of TestWatchAll.
type watchAllRun struct {
	*stuckRun
	servers  []stockServer
	services map[string]*testService // by the name of the server
}

// TestWatchAll installs Rollcall with controller.watchServices, and writes no Presence. Eight stock servers
// get normal load and rollouts, which must cause no report. Then a pod of each is stopped.
func TestWatchAll(t *testing.T) {
	s := &stuckSuite{testEnv: requireCluster(t)}
	s.requireHostPrograms(t)
	s.createNamespace(t, watchAllNamespace)
	s.installWithTimeline(t, watchAllNamespace, "--set", "controller.watchServices=true")
	defer s.saveTimeline(t, watchAllNamespace, time.Now())
	r := &watchAllRun{stuckRun: s.newStuckRun(t, watchAllNamespace), services: map[string]*testService{}}
	r.namespace, r.servers = watchAllNamespace, stockServers(r.programs, r.scratchDir)
	r.startServers()

	rest := r.measureProbesAtRest()
	normal := r.rollOutRepeatedly(*normalLoadDuration)
	rows := [][]string{{"server", "readiness probe", "evidence", "reported after", "clients that waited", "cause"}}
	for i, server := range r.servers {
		if i > 0 {
			mustSleep(t, harmFaultGap)
		}
		rows = append(rows, r.stopOnePod(server))
	}
	text := markdownTable(rows) + "\n" + normal + " " + rest + "\n"
	publishResults(t, "watch-all", text, text)

	r.expectPluginListsHangs()
	r.expectLabelsSetMode()
	r.expectOwnPresenceWins(r.servers[0])
}

// startServers starts all servers and their clients, and waits until Rollcall watches them.
func (r *watchAllRun) startServers() {
	commands := map[string]string{}
	for _, s := range r.servers {
		r.services[s.name] = r.deployService(r.t, workload{Namespace: r.namespace, Name: s.name, Program: s.command, Probes: s.readiness.yaml})
		r.deployed = append(r.deployed, r.services[s.name])
	}
	for _, s := range r.servers {
		r.awaitPods(r.services[s.name])
		commands[s.name] = fmt.Sprintf("%s%s %s %s %d %g", pythonCommand, r.programs.filePath("clients.py"), s.library, r.clientAddress(r.services[s.name]), stockClients, stockRequestInterval.Seconds())
	}
	mustSleep(r.t, kubeProxySyncDelay)
	r.startClients(commands)
	for _, s := range r.servers {
		r.awaitAnswers(s.name, stockClients)
		r.awaitWatched(s, s.derivedName(), v1alpha1.ModeAdvise)
	}
}

func (r *watchAllRun) presence(name string) (*v1alpha1.Presence, error) {
	var p v1alpha1.Presence
	return &p, r.api.Get(r.ctx, client.ObjectKey{Namespace: r.namespace, Name: name}, &p)
}

// awaitWatched waits until a Presence in the given mode finds all pods of a server Alive.
func (r *watchAllRun) awaitWatched(s stockServer, name string, mode v1alpha1.FailoverMode) {
	r.t.Helper()
	r.await(fmt.Sprintf("%s to watch all pods in mode %s", name, mode), stuckStartTimeout, func() error {
		p, err := r.presence(name)
		if want := int32(r.services[s.name].Replicas()); err == nil && (p.Status.Counts.Members != want || p.Status.Counts.Alive != want || p.Status.Mode != string(mode)) {
			err = fmt.Errorf("it is in mode %s, and counts %+v: %+v", p.Status.Mode, p.Status.Counts, p.Status.NotAlive)
		}
		return err
	})
}

// awaitGone waits until the server has no derived Presence.
func (r *watchAllRun) awaitGone(s stockServer) {
	r.t.Helper()
	r.await(s.derivedName()+" to be deleted", stuckStatusTimeout, func() error {
		_, err := r.presence(s.derivedName())
		if apierrors.IsNotFound(err) {
			return nil
		}
		return errors.Join(err, errors.New("it exists"))
	})
}

// mustRun runs kubectl or the plugin in the namespace of the servers, and returns the output.
func (r *watchAllRun) mustRun(program string, args ...string) string {
	r.t.Helper()
	out, err := r.runCommand(r.ctx, "", program, append(args, "--namespace", r.namespace)...)
	r.must(err)
	return out
}

// measureProbesAtRest counts Rollcall's probes in gunicorn's access log for a minute, and describes the result.
func (r *watchAllRun) measureProbesAtRest() string {
	mustSleep(r.t, time.Minute)
	most := 0
	for _, pod := range r.awaitPods(r.services["gunicorn"]) {
		probes := 0
		for line := range strings.Lines(r.mustRun(r.kubectl, "logs", pod.Name, "--since=1m")) {
			if !strings.Contains(line, `"POST `) && !strings.Contains(line, "kube-probe") && strings.Contains(line, " HTTP/1.") {
				probes++
			}
		}
		if most = max(most, probes); probes == 0 || probes > maxProbesPerMinute {
			r.t.Errorf("%s got %d probes in a minute, want 1 to %d", pod.Name, probes, maxProbesPerMinute)
		}
	}
	return fmt.Sprintf("A healthy gunicorn pod got at most %d probes in a minute.", most)
}

// rollOutRepeatedly restarts one Deployment after the other, and checks that Rollcall reports nothing. It
// describes the result.
func (r *watchAllRun) rollOutRepeatedly(duration time.Duration) string {
	const restBetweenRollouts = 30 * time.Second
	began, rollouts := time.Now(), 0
	for ; time.Since(began) < duration; rollouts++ {
		deployment := "deployment/" + r.servers[rollouts%len(r.servers)].name
		r.t.Logf("%s rolling out %s", timeOfDay(time.Now()), deployment)
		r.mustRun(r.kubectl, "rollout", "restart", deployment)
		r.mustRun(r.kubectl, "rollout", "status", deployment, "--timeout=3m")
		mustSleep(r.t, restBetweenRollouts)
	}
	var failovers v1alpha1.FailoverList
	var presences v1alpha1.PresenceList
	r.must(errors.Join(r.api.List(r.ctx, &failovers), r.api.List(r.ctx, &presences)))
	hangs := 0
	for _, f := range failovers.Items {
		r.t.Errorf("%s false report: %s/%s is %s: %s", timeOfDay(f.CreationTimestamp.Time), f.Namespace, f.Spec.Server, f.Spec.Reason, f.Spec.Evidence)
	}
	for _, p := range presences.Items {
		for _, h := range p.Status.Hangs {
			hangs++
			r.t.Errorf("%s false report: %s lists a hang of %s", timeOfDay(h.StartedAt.Time), p.Name, h.Server)
		}
	}
	return fmt.Sprintf("Before that, %.0f minutes of load and %d rollouts caused %d Failovers and %d entries in `status.hangs`.", time.Since(began).Minutes(), rollouts, len(failovers.Items), hangs)
}

// stopOnePod stops the pod with the most clients until Rollcall has reported it, and returns the server's row.
func (r *watchAllRun) stopOnePod(s stockServer) []string {
	r.awaitWatched(s, s.derivedName(), v1alpha1.ModeAdvise)
	r.awaitAnswers(s.name, stockClients)
	victim := r.busiestServer(r.services[s.name], nil).pod
	before := time.Now()
	r.signal(victim, "", "STOP")
	var reportedAt time.Time
	r.await("a Failover of "+victim.Name, stuckStatusTimeout, func() error {
		changes := r.timeline.changesSince(before)
		i := slices.IndexFunc(changes, func(c rowChange) bool { return c.kind == kindFailover && c.tableRow["From"] == victim.Name })
		if i < 0 {
			return errors.New("there is none")
		}
		reportedAt = changes[i].at
		return nil
	})
	took := reportedAt.Sub(before)
	if took > reportLimit {
		r.t.Errorf("%s was reported after %s, want at most %s", victim.Name, formatSeconds(took), formatSeconds(reportLimit))
	}
	r.awaitHang(s, victim, "its cause and its clients", func(h v1alpha1.Hang) bool { return h.Cause != nil && h.WaitingClients != nil && *h.WaitingClients > 0 })
	r.signal(victim, "", "CONT")
	p, h := r.awaitHang(s, victim, "its end", func(h v1alpha1.Hang) bool { return h.EndedAt != nil })
	if h.Cause.Reason != v1alpha1.CauseIdle && h.Cause.Reason != v1alpha1.CauseUnknown {
		r.t.Errorf("the cause for the stopped pod %s is %+v", victim.Name, *h.Cause)
	}
	if failed := r.requests(s.name).Since(before).Failed(); len(failed) > 0 {
		r.t.Errorf("in mode Advise, %d requests to %s failed:\n%s", len(failed), s.name, formatRequests(failed))
	}
	evidence := "probes, kernel"
	if p.Resolved().Spec.Servers.Probe.Kernel != nil {
		evidence = "kernel"
	}
	return []string{s.program + missedMarker(took > reportLimit), s.readiness.kind, evidence, formatSeconds(took), fmt.Sprint(*h.WaitingClients), "`" + string(h.Cause.Reason) + "`"}
}

// awaitHang waits until the server's Presence lists a hang of the pod that matches.
func (r *watchAllRun) awaitHang(s stockServer, pod *corev1.Pod, with string, matches func(v1alpha1.Hang) bool) (p *v1alpha1.Presence, found v1alpha1.Hang) {
	r.t.Helper()
	r.await(fmt.Sprintf("the hang of %s, with %s", pod.Name, with), stuckStatusTimeout, func() (err error) {
		if p, err = r.presence(s.derivedName()); err != nil {
			return err
		}
		if n := len(p.Status.Hangs); n > 0 {
			found = p.Status.Hangs[n-1]
		}
		if found.Server != pod.Name || !matches(found) {
			return fmt.Errorf("the last hang is %+v", found)
		}
		return nil
	})
	return p, found
}

func (r *watchAllRun) expectPluginListsHangs() {
	out := r.mustRun(filepath.Join(r.repoRoot, "bin", "kubectl-presence"), "hangs")
	r.t.Logf("kubectl presence hangs:\n%s\n%s", out, r.mustRun(r.kubectl, "get", "presences"))
	for _, s := range r.servers {
		if !strings.Contains(out, s.name+"-") {
			r.t.Errorf("kubectl presence hangs lists no pod of %s", s.name)
		}
	}
}

// expectLabelsSetMode makes the namespace automatic, and checks that Rollcall then moves clients, with probes
// and without. The label of a Service wins.
func (r *watchAllRun) expectLabelsSetMode() {
	r.mustRun(r.kubectl, "label", "namespace", r.namespace, v1alpha1.ModeLabel+"=Automatic")
	unwatched := r.servers[len(r.servers)-1]
	r.mustRun(r.kubectl, "label", "service", unwatched.name, v1alpha1.ModeLabel+"=Off")
	r.awaitGone(unwatched)
	for _, s := range r.servers {
		if s.name != "node" && s.name != "redis" {
			continue
		}
		r.awaitWatched(s, s.derivedName(), v1alpha1.ModeAutomatic)
		victim := r.busiestServer(r.services[s.name], nil)
		victim.began = r.signal(victim.pod, "", "STOP")
		r.await("the clients of "+victim.pod.Name+" to be served again", stuckStatusTimeout, func() error {
			if victim.measure(hang{}, r.requests); victim.servedAfter == notObserved {
				return fmt.Errorf("the clients %v wait", victim.waited)
			}
			return nil
		})
		r.t.Logf("In mode Automatic, the %d clients of %s were served again after %s", len(victim.waited), victim.pod.Name, formatSeconds(victim.servedAfter))
		r.expectStaysOutOfService(s, victim.pod)
		r.signal(victim.pod, "", "CONT")
		r.awaitPods(r.services[s.name])
	}
}

// expectStaysOutOfService checks that a stopped pod doesn't look recovered when its clients are gone.
func (r *watchAllRun) expectStaysOutOfService(s stockServer, pod *corev1.Pod) {
	for began := time.Now(); time.Since(began) < busyWatchDuration; mustSleep(r.t, 250*time.Millisecond) {
		routed, err := r.services[s.name].routedPods(r.ctx)
		r.must(err)
		if slices.Contains(routed, pod.Name) {
			r.t.Errorf("%s is back in service after %s, although it is stopped", pod.Name, formatSeconds(time.Since(began)))
			return
		}
	}
}

// expectOwnPresenceWins replaces a derived Presence with the shortest hand-written one, and deletes that again.
func (r *watchAllRun) expectOwnPresenceWins(s stockServer) {
	r.must(r.applyManifest(r.ctx, fmt.Sprintf("{apiVersion: rollcall.dev/v1alpha1, kind: Presence, metadata: {name: %[1]s, namespace: %[2]s}, spec: {servers: {service: %[1]s}}}", s.name, r.namespace)))
	r.awaitWatched(s, s.name, v1alpha1.ModeAdvise)
	r.awaitGone(s)
	r.mustRun(r.kubectl, "delete", "presence", s.name)
	r.awaitWatched(s, s.derivedName(), v1alpha1.ModeAutomatic)
}
