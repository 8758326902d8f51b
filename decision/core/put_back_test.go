package core_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// webCluster has two controllers, and the Service web with four pods. The pod web-N runs on node-(N+2).
type webCluster struct {
	*chain
	t               *testing.T
	first, second   *replica
	replicas        []*replica
	routingWritesBy map[*core.Core]int
	term            int64
}

// replica is a controller. etcdLostAt is zero while it reaches etcd.
type replica struct {
	*core.Core
	etcdLostAt time.Time
}

var divertModes = []v1alpha1.DivertMode{v1alpha1.DivertEndpointSlice, v1alpha1.DivertLabel, v1alpha1.DivertReadinessGate}

func newWebCluster(t *testing.T, divert v1alpha1.DivertMode) *webCluster {
	w := &webCluster{t: t, second: &replica{Core: core.New(fleetConfig, fleetStart)}, routingWritesBy: map[*core.Core]int{}, term: 1}
	f := newFleet(fleetSize{nodes: 9}, func(in core.Input) { share(w.second.Core, fleetStart, in) })
	w.chain, w.first = &chain{f, map[string]wire.Observation{}}, &replica{Core: f.core}
	w.replicas = []*replica{w.first, w.second}
	f.onInput = func(in core.Input) {
		for _, r := range w.replicas {
			if r.Core != f.core {
				share(r.Core, f.now, in)
			}
		}
	}
	f.Intercept = func(e effect.Effect) bool {
		switch e.(type) {
		case effect.SetOutOfService, effect.SetAcceptingLabel, effect.SetReadinessGate:
			w.routingWritesBy[f.core]++
		}
		return false
	}
	fake.On(f.Driver, func(e effect.SetReadinessGate, _ *effect.Result) {
		f.changePod(strings.TrimPrefix(e.Pod, "shop/"), func(p *corev1.Pod) { p.Status.Conditions[0].Status, p.Status.Conditions[1].Status = e.Status, e.Status })
	})
	spec := fleetSpec("web")
	policy := &spec.Servers.Failover
	policy.Divert, policy.OnErrors, policy.OnSlowAnswers, policy.Handover = divert, true, true, v1alpha1.HandoverHTTP
	w.putPresence("shop", "web", spec)
	for i := range 4 {
		w.report(w.createPod("shop", "web", i, fleetNode(i+2)).Name, quickAnswers)
		if divert == v1alpha1.DivertReadinessGate {
			w.changePod(fmt.Sprint("web-", i), func(p *corev1.Pod) {
				p.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}
				p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionTrue})
			})
		}
	}
	w.putService("shop", "web", divert == v1alpha1.DivertLabel)
	w.settle()
	w.runFor(5 * time.Second)
	return w
}

// share gives a controller what its watches would show of another controller's input.
func share(c *core.Core, now time.Time, in core.Input) {
	switch in.(type) {
	case core.EffectDone, core.LeadershipChange:
	default:
		c.Apply(now, in)
	}
}

func (w *webCluster) runFor(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); {
		w.now = w.now.Add(500 * time.Millisecond)
		for pod, o := range w.reports {
			if o.Requests.Failed() > 0 {
				o.Requests.LastFailureMillis = w.now.UnixMilli()
				w.reportKernel(w.pods[pod], o)
			}
		}
		for _, r := range w.replicas {
			w.core = r.Core
			w.execute(r.Decide(w.now, w.now.Sub(cmp.Or(r.etcdLostAt, w.now))))
		}
	}
}

func (w *webCluster) loseEtcd(all ...*replica) {
	for _, r := range all {
		r.etcdLostAt = w.now
		r.Apply(w.now, core.LeadershipChange{})
	}
}

// restoreEtcd lets all controllers reach etcd, and one of them lead.
func (w *webCluster) restoreEtcd(leader *replica) {
	w.first.etcdLostAt, w.second.etcdLostAt = time.Time{}, time.Time{}
	w.term++
	leader.Apply(w.now, core.LeadershipChange{Term: w.term})
}

// wantOut checks which pods are out of service, in any way.
func (w *webCluster) wantOut(when string, want ...string) {
	w.t.Helper()
	var got []string
	for _, name := range w.podNames() {
		p := w.pods[name]
		slice := w.slices[p.Labels["app"]]
		isListed := slice != nil && slices.Contains(cluster.OutOfServicePods(slice, fleetNamespace), p.UID)
		if isListed || p.Labels[v1alpha1.AcceptingLabel] == "false" || v1alpha1.GateOf(p) == corev1.ConditionFalse {
			got = append(got, name)
		}
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("%s, the pods %v are out of service, want %v", when, got, want)
	}
}

func (w *webCluster) wantFailovers(pods ...string) {
	w.t.Helper()
	if got := w.failovers(); !slices.Equal(got, pods) {
		w.t.Fatalf("got Failovers of %v, want %v\n%+v", got, pods, w.presences["web"].Status.TroubledPods)
	}
}

func (w *webCluster) hang(pod string) {
	delete(w.reports, pod)
	w.reportPod(w.pods[pod], 3, wire.Observation{Result: wire.ProbeHung})
	w.reportKernel(w.pods[pod], wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10)})
}

// endFailover lets the last clients leave a pod.
func (w *webCluster) endFailover(pod string) {
	w.t.Helper()
	delete(w.reports, pod)
	w.reportKernel(w.pods[pod], wire.Observation{Result: wire.ProbeOK, Connections: new(0)})
	w.runFor(10 * time.Second)
	for _, fo := range w.API.Failovers {
		if fo.Spec.Server == pod && !failover.IsFinished(fo) {
			w.t.Fatalf("the Failover of %s still runs: %+v", pod, fo.Status)
		}
	}
}

func (w *webCluster) powerOff(node string) {
	w.connect(node, false)
	w.connect(wire.KernelObserverName(node), false)
	w.reportNode(node, wire.NodeDead)
	w.apply(core.LeaseUpdate{Node: node, RenewTime: w.now, ReadStartedAt: w.now})
	for _, p := range w.pods {
		if p.Spec.NodeName == node && p.Labels["app"] != "other" {
			w.reportPod(p, 3, wire.Observation{Result: wire.ProbeUnreachable})
		}
	}
}

func (w *webCluster) drain(pod string) *v1alpha1.Failover {
	w.t.Helper()
	fo := w.API.Create(w.now, &v1alpha1.Failover{
		Namespace: "shop", Name: "mine", Spec: v1alpha1.FailoverSpec{Presence: "web", Server: pod, Reason: v1alpha1.FailoverDrain},
	})
	w.apply(core.ObjectUpdate{Failover: fo})
	w.runFor(2 * time.Second)
	w.endFailover(pod)
	return fo
}

// faults take web-0 out of service.
var faults = map[string]func(*webCluster){
	"it hangs":               func(w *webCluster) { w.hang("web-0") },
	"its Failover has ended": func(w *webCluster) { w.hang("web-0"); w.runFor(5 * time.Second); w.endFailover("web-0") },
	"it fails requests":      func(w *webCluster) { w.report("web-0", serverErrors) },
	"it is on trial":         func(w *webCluster) { w.report("web-0", slowAnswers) },
	"its node is dead":       func(w *webCluster) { w.powerOff(fleetNode(2)); w.runFor(90 * time.Second) },
}

func pausedIf(isPaused bool) map[string]string {
	if !isPaused {
		return nil
	}
	return map[string]string{v1alpha1.PausedAnnotation: ""}
}

// pauses begin or end a pause that covers web-0.
var pauses = map[string]func(w *webCluster, isPaused bool){
	"Rollcall": func(w *webCluster, isPaused bool) {
		update := core.FailoverPauseUpdate{Reset: true}
		if isPaused {
			update.Put = map[string]record.FailoverPause{record.PauseKey: {PausedBy: "ann"}}
		}
		w.apply(update)
	},
	"the Presence": func(w *webCluster, isPaused bool) {
		w.changePresence("web", func(p *v1alpha1.Presence) { p.Annotations = pausedIf(isPaused) })
	},
	"the pod": func(w *webCluster, isPaused bool) {
		w.changePod("web-0", func(p *corev1.Pod) { p.Annotations = pausedIf(isPaused) })
	},
	"the node": func(w *webCluster, isPaused bool) {
		w.changeNode(fleetNode(2), func(n *corev1.Node) { n.Annotations = pausedIf(isPaused) })
	},
}

func TestAPausePutsPodsBack(t *testing.T) {
	for _, divert := range divertModes {
		for fault, inject := range faults {
			for scope, setPaused := range pauses {
				t.Run(fmt.Sprint(divert, ", ", fault, ", pause of ", scope), func(t *testing.T) {
					w := newWebCluster(t, divert)
					inject(w)
					w.runFor(12 * time.Second)
					w.wantOut("before the pause", "web-0")
					setPaused(w, true)
					w.runFor(time.Second)
					w.wantOut("in the pause")
					w.runFor(time.Minute)
					w.wantOut("after a minute of the pause")
					for _, fo := range w.API.Failovers {
						if !fo.OfNode() && !failover.IsFinished(fo) {
							t.Errorf("a Failover still runs: %+v", fo.Status)
						}
					}
					setPaused(w, false)
					w.runFor(12 * time.Second)
					w.wantOut("after the pause", "web-0")
				})
			}
		}
	}
}

func TestAPodThatHasRecoveredInAPauseStaysAfterIt(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	faults["it fails requests"](w)
	w.runFor(8 * time.Second)
	w.endFailover("web-0")
	w.wantOut("before the pause", "web-0")
	pauses["Rollcall"](w, true)
	w.report("web-0", quickAnswers)
	w.runFor(10 * time.Second)
	pauses["Rollcall"](w, false)
	w.runFor(time.Minute)
	w.wantOut("after the pause")
	w.wantFailovers("web-0")
}

func TestAPauseLeavesOtherPodsOut(t *testing.T) {
	for scope, setPaused := range pauses {
		t.Run("a user's drain, pause of "+scope, func(t *testing.T) {
			w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
			w.drain("web-0")
			setPaused(w, true)
			w.runFor(time.Minute)
			w.wantOut("in the pause", "web-0")
		})
	}
	for _, scope := range []string{"the pod", "the node"} {
		t.Run("a peer, pause of "+scope, func(t *testing.T) {
			w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
			w.hang("web-1")
			w.runFor(5 * time.Second)
			pauses[scope](w, true)
			w.runFor(10 * time.Second)
			w.wantOut("in the pause", "web-1")
		})
	}
}

// The agents of all nodes need the heartbeat servers, so the pause of one node doesn't cover them.
func TestOnlyAPauseOfRollcallPutsAHeartbeatServerBack(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	w.reportPod(w.pods["server-0"], 3, wire.Observation{Result: wire.ProbeHung})
	w.runFor(90 * time.Second)
	w.changeNode(fleetNode(0), func(n *corev1.Node) { n.Annotations = pausedIf(true) })
	w.runFor(time.Second)
	w.wantOut("in a pause of its node", "server-0")
	pauses["Rollcall"](w, true)
	w.runFor(2 * time.Second)
	w.wantOut("in a pause of Rollcall")
}

func TestPodsReturnAfterAMinuteWithoutEtcd(t *testing.T) {
	for _, divert := range divertModes {
		for fault, inject := range faults {
			t.Run(fmt.Sprint(divert, ", ", fault), func(t *testing.T) {
				w := newWebCluster(t, divert)
				mine := w.drain("web-3")
				w.changePresence("web", func(p *v1alpha1.Presence) { p.Generation++; p.Spec.Servers.Failover.MaxServers.StrVal = "75%" })
				inject(w)
				w.runFor(12 * time.Second)
				w.loseEtcd(w.first, w.second)
				w.runFor(58 * time.Second)
				w.wantOut("within a minute", "web-0", "web-3")
				w.runFor(4 * time.Second)
				w.wantOut("after a minute", "web-3")
				w.apply(core.ObjectUpdate{Failover: w.API.Delete(mine.UID), Deleted: true})
				w.runFor(time.Second)
				w.wantOut("after the user's drain was deleted")
				w.restoreEtcd(w.second)
				w.runFor(30 * time.Second)
				w.wantOut("after etcd has returned", "web-0")
			})
		}
	}
}

// etcd still has the directive, and the last reports say that the pod hangs.
func TestAPodThatHasRecoveredWithoutEtcdDoesNotLeaveAgain(t *testing.T) {
	for _, fault := range []string{"it hangs", "its Failover has ended"} {
		t.Run(fault, func(t *testing.T) {
			w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
			faults[fault](w)
			w.runFor(5 * time.Second)
			w.loseEtcd(w.first, w.second)
			w.runFor(2 * time.Minute)
			w.wantOut("without etcd")
			clear(w.routingWritesBy)
			w.restoreEtcd(w.second)
			w.runFor(2 * time.Second)
			w.reportPod(w.pods["web-0"], 3, goodAnswer)
			w.report("web-0", quickAnswers)
			w.runFor(time.Minute)
			if len(w.routingWritesBy) > 0 {
				t.Errorf("the pod has left again: %v", w.routingWritesBy)
			}
		})
	}
}

// The node's Failover still exists, and the last reports say that the node is dead.
func TestThePodsOfANodeThatHasRecoveredWithoutEtcdDoNotLeaveAgain(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	faults["its node is dead"](w)
	w.loseEtcd(w.first, w.second)
	w.runFor(2 * time.Minute)
	w.wantOut("without etcd")
	clear(w.routingWritesBy)
	w.restoreEtcd(w.second)
	w.runFor(2 * time.Second)
	w.connect(fleetNode(2), true)
	w.connect(wire.KernelObserverName(fleetNode(2)), true)
	w.reportNode(fleetNode(2), wire.NodeAlive)
	w.reportPod(w.pods["web-0"], 3, goodAnswer)
	w.runFor(time.Minute)
	if len(w.routingWritesBy) > 0 {
		t.Errorf("the pod has left again: %v", w.routingWritesBy)
	}
}

func TestAControllerThatAloneLosesEtcdLeavesThePodsToTheLeader(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	faults["its Failover has ended"](w)
	for range 9 { // the leader must not take this for a program that keeps overwriting the statuses
		w.loseEtcd(w.second)
		w.runFor(20 * time.Second)
		w.second.etcdLostAt = time.Time{}
		w.runFor(time.Second)
	}
	clear(w.routingWritesBy)
	w.loseEtcd(w.second)
	w.runFor(5 * time.Minute)
	if w.wantOut("while one controller leads", "web-0"); len(w.routingWritesBy) > 0 {
		t.Fatalf("the controllers have changed the EndpointSlice: %v", w.routingWritesBy)
	}

	w.replicas = []*replica{w.second} // the leader ends without a word
	w.runFor(50 * time.Second)
	w.wantOut("within a minute without a leader", "web-0")
	w.runFor(70 * time.Second)
	w.wantOut("after two minutes without a leader")
}

func (w *webCluster) setMode(mode v1alpha1.FailoverMode) {
	w.changePresence("web", func(p *v1alpha1.Presence) { p.Generation++; p.Spec.Servers.Failover.Mode = mode })
}

func TestOnlyTheModeAutomaticKeepsAPodOut(t *testing.T) {
	for _, divert := range divertModes {
		for _, mode := range []v1alpha1.FailoverMode{v1alpha1.ModeAdvise, v1alpha1.ModeOff} {
			for fault, inject := range faults {
				if fault == "its node is dead" {
					continue // see TestANodesFailoverKeepsAPodOutInTheModeAdvise
				}
				t.Run(fmt.Sprint(divert, ", ", mode, ", ", fault), func(t *testing.T) {
					w := newWebCluster(t, divert)
					w.drain("web-3")
					w.changePresence("web", func(p *v1alpha1.Presence) { p.Generation++; p.Spec.Servers.Failover.MaxServers.StrVal = "75%" })
					inject(w)
					w.runFor(12 * time.Second)
					w.wantOut("in the mode Automatic", "web-0", "web-3")
					w.setMode(mode)
					for range 60 {
						w.runFor(time.Second)
						w.wantOut("in the new mode", "web-3")
					}
					w.setMode(v1alpha1.ModeAutomatic)
					w.runFor(12 * time.Second)
					w.wantOut("in the mode Automatic again", "web-0", "web-3")
				})
			}
		}
	}
}

// The Presence of nodes has the mode Automatic, and no label excludes the pod.
func TestANodesFailoverKeepsAPodOutInTheModeAdvise(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	faults["its Failover has ended"](w)
	faults["its node is dead"](w)
	clear(w.routingWritesBy)
	w.setMode(v1alpha1.ModeAdvise)
	w.runFor(2 * time.Minute)
	if w.wantOut("in the mode Advise", "web-0"); len(w.routingWritesBy) > 0 {
		t.Errorf("the controllers have changed the EndpointSlice: %v", w.routingWritesBy)
	}
}

func TestShortOutagesOfEtcdPutNoPodBack(t *testing.T) {
	for name, outages := range map[string]func(w *webCluster){
		"an outage and a slow election": func(w *webCluster) {
			w.loseEtcd(w.first, w.second)
			w.runFor(50 * time.Second)
			w.first.etcdLostAt, w.second.etcdLostAt = time.Time{}, time.Time{}
			w.runFor(15 * time.Second)
		},
		"two outages": func(w *webCluster) {
			w.loseEtcd(w.first, w.second)
			w.runFor(40 * time.Second)
			w.restoreEtcd(w.first)
			w.runFor(time.Second)
			w.loseEtcd(w.first, w.second)
			w.runFor(40 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
			faults["its Failover has ended"](w)
			clear(w.routingWritesBy)
			outages(w)
			w.restoreEtcd(w.second)
			w.runFor(30 * time.Second)
			if w.wantFailovers("web-0"); len(w.routingWritesBy) > 0 {
				t.Errorf("the controllers have changed the EndpointSlice: %v", w.routingWritesBy)
			}
		})
	}
}

func TestTheTimeWithoutALeaderRestartsAfterALeaderThatWasWarmingUp(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	faults["its Failover has ended"](w)
	w.loseEtcd(w.first, w.second)
	w.runFor(40 * time.Second)
	for name := range w.presences {
		w.changePresence(name, func(p *v1alpha1.Presence) {
			meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionReady).Reason = v1alpha1.ReasonWarmingUp
		})
	}
	w.runFor(70 * time.Second)
	w.wantOut("within a minute of the next test for a leader", "web-0")
	w.runFor(10 * time.Second)
	w.wantOut("after that minute")
}
