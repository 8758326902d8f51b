package core_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func (w *restartCluster) editPod(i int, edit func(*corev1.Pod)) {
	w.running[i] = w.running[i].DeepCopy()
	edit(w.running[i])
	slim, _ := cluster.StripUnusedFields(w.running[i])
	w.apply(core.ObjectUpdate{Pod: slim.(*corev1.Pod)})
}

func setUnready(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionFalse }
func setReady(p *corev1.Pod)   { p.Status.Conditions[0].Status = corev1.ConditionTrue }

// terminate begins the deletion of the first pod.
func (w *restartCluster) terminate(graceSeconds int64) {
	w.editPod(0, func(p *corev1.Pod) {
		p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &metav1.Time{Time: w.now}, &graceSeconds
	})
	w.removeEndpoint()
}

// exit ends the process of the first pod, and removes the pod 4 s later.
func (w *restartCluster) exit() {
	w.report(w.running[0], wire.ProbeRefused)
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbePortClosed, Connections: new(0)})
	w.runFor(2 * time.Second)
	w.report(w.running[0], wire.ProbeUnreachable)
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeSocketsUnreadable})
	w.runFor(2 * time.Second)
	w.apply(core.ObjectUpdate{Pod: w.running[0], Deleted: true})
	w.running = w.running[1:]
	w.runFor(time.Second)
}

// addStartingPod adds a pod that doesn't listen yet, and returns its index. It runs on the first node, which has a severer.
func (w *restartCluster) addStartingPod() int {
	i := len(w.running)
	w.running = append(w.running, w.createPod())
	w.editPod(i, func(p *corev1.Pod) { setUnready(p); p.Spec.NodeName = restartNodes[0] })
	w.report(w.running[i], wire.ProbeRefused)
	w.runFor(3 * time.Second)
	return i
}

func (w *restartCluster) wantHealthy(want bool) {
	w.t.Helper()
	if c := meta.FindStatusCondition(w.presence.Status.Conditions, v1alpha1.ConditionHealthy); (c.Status == metav1.ConditionTrue) != want {
		w.t.Fatalf("got %+v, want healthy: %v", c, want)
	}
}

// forbidIncidents fails the test at each effect that would alarm a user or another operator.
func (w *restartCluster) forbidIncidents() {
	w.Intercept = func(e effect.Effect) bool {
		isIncident := false
		switch e := e.(type) {
		case effect.CreateFailover, effect.PutDirective, effect.EvictPod:
			isIncident = true
		case effect.Event:
			isIncident = e.Type == corev1.EventTypeWarning
		case effect.StateChanged:
			isIncident = e.Event != nil
		case effect.WritePresenceStatus:
			isIncident = e.Status.Reason != "" || len(e.Status.Hangs) > 0 || !meta.IsStatusConditionTrue(e.Status.Conditions, v1alpha1.ConditionHealthy)
		}
		if isIncident {
			w.t.Fatalf("got the effect %T %+[1]v", e)
		}
		return false
	}
}

// serveBadly lets the first pod answer slowly for 40 s, and then with errors, while its peers do well.
func (w *restartCluster) serveBadly() {
	for second := 0; second < 60; second += 5 {
		for i, p := range w.running {
			r := wire.RequestCounts{Ended: 200, OthersEnded: 150}
			r.Times.Count, r.Times.Typical = 200, 20*time.Millisecond
			if i == 0 && second < 40 {
				r.Times.Typical, r.Times.Late[0] = 2*time.Second, 200
			} else if i == 0 {
				r.Errors, r.OthersFailed, r.LastFailureMillis = 200, 150, w.now.UnixMilli()
			}
			r.Times.OthersTypical = r.Times.Typical
			w.reportKernel(p, wire.Observation{Requests: r, Waits: wire.ClientWaits{IsMeasured: true}})
		}
		w.runFor(5 * time.Second)
	}
}

func TestARolloutIsNoIncidentAndUsesUpNoLimit(t *testing.T) {
	for pods, grace := range map[int]int64{2: 60, 3: 600} {
		t.Run(fmt.Sprint(pods, " pods"), func(t *testing.T) {
			w := newFollowingCluster(t, pods)
			w.editPresence(func(p *v1alpha1.Presence) {
				p.Spec.Servers.Failover.OnErrors, p.Spec.Servers.Failover.OnSlowAnswers = true, true
			})
			w.forbidIncidents()
			for step := range pods {
				i := w.addStartingPod()
				w.report(w.running[i], wire.ProbeOK)
				w.editPod(i, setReady)
				w.runFor(time.Second)
				w.reportKernel(w.running[i], wire.Observation{})
				w.terminate(grace)
				if w.runFor(5 * time.Second); step == 0 {
					w.serveBadly()
				}
				w.exit()
			}
			w.Intercept = nil
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(2 * time.Second)
			w.wantFailover(v1alpha1.ReasonMoving, "")
		})
	}
}

func TestTheRolloutOfOnePodIsNoIncidentWhileReportsAreLate(t *testing.T) {
	w := newFollowingCluster(t, 1)
	w.forbidIncidents()
	w.running = append(w.running, w.createUnreportedPod())
	w.editPod(1, func(p *corev1.Pod) { p.Spec.NodeName = restartNodes[0] }) // only this node has a severer
	w.terminate(30)
	w.runFor(4 * time.Second)
	w.report(w.running[1], wire.ProbeOK)
	w.reportKernel(w.running[1], wire.Observation{})
	w.exit()
	w.runFor(20 * time.Second)

	w.Intercept = nil
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(5 * time.Second)
	w.wantCondition(v1alpha1.ReasonOverloaded, v1alpha1.ConditionFrozen, "no other pod")
}

func TestANewPodWithoutReportsIsAProblemAfterAWhile(t *testing.T) {
	w := newFollowingCluster(t, 1)
	w.running = append(w.running, w.createUnreportedPod())
	w.terminate(30)
	w.runFor(20 * time.Second)
	w.wantHealthy(false)
	if !meta.IsStatusConditionTrue(w.presence.Status.Conditions, v1alpha1.ConditionFrozen) {
		t.Errorf("got %+v, want that failover is stopped", w.presence.Status.Conditions)
	}
}

// serve lets the pods answer many requests for 15 s.
func (w *restartCluster) serve(wait time.Duration, isThirdIdle bool) {
	for i, p := range w.running {
		o := wire.Observation{Waits: wire.ClientWaits{IsMeasured: true}}
		if i != 2 || !isThirdIdle {
			o.Requests = wire.RequestCounts{Ended: 200, Times: wire.AnswerTimes{Count: 200, Typical: wait, OthersTypical: wait}}
		}
		w.reportKernel(p, o)
	}
	w.runFor(15 * time.Second)
}

func TestAnIdleNewestPodIsNoIncidentUnlessClientsWaitLonger(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.editPresence(func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.OnSlowAnswers = true })
	w.forbidIncidents()
	w.serve(300*time.Millisecond, false)
	i := w.addStartingPod()
	w.report(w.running[i], wire.ProbeOK)
	w.editPod(i, setReady)
	w.runFor(time.Second)
	w.reportKernel(w.running[i], wire.Observation{})
	w.terminate(30)
	w.runFor(5 * time.Second)
	w.exit()
	w.serve(300*time.Millisecond, true)
	w.runFor(5 * time.Minute)
	w.Intercept = nil
	w.serve(time.Second, true)
	w.serve(time.Second, true) // each slow pod has a busy peer, so it must stand out for longer
	if w.failover == nil || w.failover.Spec.Reason != v1alpha1.FailoverSurplus {
		t.Errorf("got the Failover %+v, want one for the surplus", w.failover)
	}
}

func TestAPodThatDoesNotStartIsUnhealthy(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.addStartingPod()
	w.wantHealthy(true)
	w.runFor(5 * time.Minute)
	w.wantHealthy(false)

	w = newFollowingCluster(t, 3)
	w.editPod(w.addStartingPod(), func(p *corev1.Pod) { p.Status.ContainerStatuses = []corev1.ContainerStatus{{RestartCount: 1}} })
	w.runFor(time.Second)
	w.wantHealthy(false)
}

func TestReportsOnADeselectedPodAreHarmless(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.forbidIncidents()
	w.editPod(0, func(p *corev1.Pod) { p.Labels["app"] = "former" })
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10), Stuck: hungWorker})
	w.runFor(time.Minute)
	if c := w.presence.Status.Counts; c.Members != 2 || *c.Connections != 20 {
		t.Errorf("got %+v, want 2 pods with 20 connections", c)
	}
	w.reportKernel(w.running[0], wire.Observation{})
	w.editPod(0, func(p *corev1.Pod) { p.Labels["app"] = "app" })
	w.runFor(20 * time.Second)
}

func TestASwitchOfTheSelectorFailsNoPod(t *testing.T) {
	w := newFollowingCluster(t, 4)
	for i, color := range []string{"blue", "blue", "green", "green"} {
		w.editPod(i, func(p *corev1.Pod) { p.Labels["color"] = color })
	}
	w.forbidIncidents()
	for _, color := range []string{"blue", "green", "blue"} {
		w.editPresence(func(p *v1alpha1.Presence) { p.Spec.Servers.Selector.MatchLabels["color"] = color })
		w.runFor(15 * time.Second)
		w.wantFollows(true)
	}
}

func TestTheStatusNamesAnUnreadyPodThatKeepsItsClients(t *testing.T) {
	const reason, kind = v1alpha1.ReasonUnreadyWithClients, v1alpha1.ConditionHealthy
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	w.editPod(0, setUnready)
	w.editPod(1, setUnready)
	w.reportKernel(w.running[1], wire.Observation{Result: wire.ProbeOK, Connections: new(1)}) // a probe of the kubelet
	starting := w.addStartingPod()
	w.report(w.running[starting], wire.ProbeOK)
	w.reportKernel(w.running[starting], wire.Observation{})
	w.runFor(10 * time.Second)
	w.wantCondition("", kind, "alive")
	w.runFor(10 * time.Second)
	w.wantCondition(reason, kind, ": shop/app-0. Their requests may fail. Open connections: 10. To move these clients, set servers.followEndpoints")
	w.wantHealthy(true)
	w.editPresence(func(p *v1alpha1.Presence) {
		p.Spec.Servers.FollowEndpoints, p.Spec.Servers.Failover.Handover = &v1alpha1.FollowEndpointsPolicy{}, v1alpha1.HandoverHTTP
	})
	w.wantCondition(reason, kind, "Set servers.followEndpoints.closeAfter")
	w.editPresence(func(p *v1alpha1.Presence) { p.Spec.Servers.FollowEndpoints.CloseAfter = &metav1.Duration{} })
	w.wantCondition(reason, kind, "has passed. The Events ClientsStay")
	w.editPod(0, setReady)
	w.runFor(time.Second)
	w.wantCondition("", kind, "alive")
}

func TestBusyConnectionsShowClientsBeforeTheTotalDoes(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	w.editPod(0, setUnready)
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeOK, Connections: new(0), BusyConnections: 5})
	w.runFor(20 * time.Second)
	w.wantCondition(v1alpha1.ReasonUnreadyWithClients, v1alpha1.ConditionHealthy, "Open connections: 5.")
}

func TestTheStatusAsksForAPreStopUntilThatIsFixed(t *testing.T) {
	for name, fix := range map[string]func(*restartCluster){
		"the next pod takes its time": func(w *restartCluster) { w.terminate(30) },
		"all pods have a hook": func(w *restartCluster) {
			for i := range w.running {
				w.editPod(i, func(p *corev1.Pod) {
					p.Spec.Containers = []corev1.Container{{Lifecycle: &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 5}}}}}
				})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFollowingCluster(t, 5)
			w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeOK, Connections: new(0)})
			for _, want := range [][2]string{{"", "move the clients"}, {v1alpha1.ReasonExitsTooEarly, "preStop"}} {
				w.runFor(time.Second)
				w.terminate(30)
				w.runFor(time.Second)
				w.exit()
				w.wantCondition(want[0], v1alpha1.ConditionClientsFollow, want[1])
				w.wantHealthy(true)
			}
			fix(w)
			w.runFor(4 * time.Second)
			w.wantCondition("", v1alpha1.ConditionClientsFollow, "move the clients")
		})
	}
}

func TestTheFixForAnEarlyExitDependsOnRollcallsHook(t *testing.T) {
	for eligibility, want := range map[v1alpha1.PreStopEligibility]string{
		v1alpha1.PreStopEligible:        "Replace the pods once",
		v1alpha1.PreStopAllAtOnce:       "RollingUpdate",
		v1alpha1.PreStopOnlyPod:         "run a second pod",
		v1alpha1.PreStopOwnVolume:       "Unless a pod can be a primary",
		v1alpha1.PreStopUnknownWorkload: "Give the container a preStop hook",
	} {
		t.Run(string(eligibility), func(t *testing.T) {
			w := newFollowingCluster(t, 3)
			w.editPresence(func(p *v1alpha1.Presence) { p.Status.FromService = &v1alpha1.ServiceSettings{PreStop: eligibility} })
			w.terminate(30)
			w.runFor(time.Second)
			w.exit()
			w.wantCondition(v1alpha1.ReasonExitsTooEarly, v1alpha1.ConditionClientsFollow, want)
		})
	}
}

// wantDrainOrder creates a user's Failover for the first pod, and checks that the severer gets its order within a second.
func (w *restartCluster) wantDrainOrder() {
	w.t.Helper()
	spec := v1alpha1.FailoverSpec{Presence: "app", Server: w.running[0].Name, Reason: v1alpha1.FailoverDrain}
	w.failover = w.API.Create(w.now, &v1alpha1.Failover{ObjectMeta: shopObject("drain"), Spec: spec})
	w.apply(core.ObjectUpdate{Failover: w.failover})
	w.runFor(time.Second)
	if o := w.failover.Status.Sever; o == nil || !o.Drain.ToAnyPod || o.ClientsPerSecond != 0 || o.Divert != v1alpha1.DivertEndpointSlice {
		w.t.Fatalf("got %+v with the order %+v, want a drain without resets", w.failover.Status, o)
	}
}

func TestADrainOfATerminatingPodSaysWhatItHasMoved(t *testing.T) {
	for drained, state := range map[int32]string{0: v1alpha1.ReasonCancelled, 6: v1alpha1.ReasonCancelled, 10: v1alpha1.ReasonMoved} {
		w := newFollowingCluster(t, 3)
		w.terminate(30)
		w.report(w.running[0], wire.ProbeRefused)
		w.wantDrainOrder()
		w.reportSevered(drained, 0)
		w.runFor(time.Second)
		w.exit()
		w.runFor(5 * time.Second)
		w.wantFailover(state, "")
		if s := w.failover.Status; s.Moved != drained || s.Pending != 10-drained {
			t.Errorf("got %+v, want %d of 10 moved", s, drained)
		}
	}
}

func TestATrialSaysThatItsPodHasExitedWithItsClients(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.editPresence(func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.OnSlowAnswers = true })
	reportWait := func(pod int, wait time.Duration, late int32) {
		r := wire.RequestCounts{Ended: 200, Times: wire.AnswerTimes{Count: 200, Typical: wait, OthersTypical: wait}}
		r.Times.Late[0] = late
		w.reportKernel(w.running[pod], wire.Observation{Requests: r, Waits: wire.ClientWaits{IsMeasured: true}})
	}
	for pod := range w.running {
		reportWait(pod, 20*time.Millisecond, 0)
	}
	w.runFor(10 * time.Second)
	reportWait(0, 2*time.Second, 200)
	w.runFor(8 * time.Second)
	w.wantFailover(v1alpha1.ReasonMoving, "")
	w.terminate(30)
	w.runFor(time.Second)
	w.exit()
	w.runFor(5 * time.Second)
	w.wantFailover(v1alpha1.ReasonCancelled, "The pod exited")
	if f := w.failover; f.Spec.Reason != v1alpha1.FailoverSlow || f.Status.Moved != 0 || f.Status.Pending != 10 {
		t.Errorf("got the reason %s and %+v, want Slow and none of 10 moved", f.Spec.Reason, f.Status)
	}
}

func TestADrainNeedsNoNewLabelOnATerminatingPod(t *testing.T) {
	w := newFollowingCluster(t, 3)
	for i := range w.running {
		w.editPod(i, func(p *corev1.Pod) { p.Labels[v1alpha1.AcceptingLabel] = "true" })
	}
	w.createService("app", map[string]string{"app": "app", v1alpha1.AcceptingLabel: "true"}, w.running)
	w.terminate(30)
	w.wantDrainOrder()
}

func TestADrainOfAnUnreadyPodNeedsNoAnswerToProbes(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.editPod(0, setUnready)
	w.removeEndpoint()
	w.report(w.running[0], wire.ProbeMisconfigured)
	w.wantDrainOrder()
}

func TestTheStatusSaysWhenManyConnectionsCannotBeMoved(t *testing.T) {
	w := newFollowingCluster(t, 3)
	w.forbidIncidents()
	for _, c := range []struct {
		connections, busy, unmovable int
		isReported                   bool
	}{{100, 0, 10, false}, {10, 0, 12, true}, {2, 1, 1, false}, {1, 1, 1, true}, {10, 0, 0, false}} {
		w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbeOK, Connections: &c.connections, BusyConnections: c.busy, UnmovableConnections: c.unmovable})
		w.runFor(2 * time.Second)
		problems := w.presence.Status.Problems
		if slices.ContainsFunc(problems, func(p v1alpha1.Problem) bool { return p.Reason == v1alpha1.ReasonUnmovableConnections }) != c.isReported {
			t.Errorf("%+v: got the problems %+v", c, problems)
		}
	}
}
