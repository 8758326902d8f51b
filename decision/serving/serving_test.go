package serving

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

func gatedPod(name string, status corev1.ConditionStatus) cluster.Pod {
	return cluster.Pod{Name: name, UID: types.UID("uid of " + name), HasReadinessGate: true, ReadinessGateStatus: status, Ready: status == corev1.ConditionTrue}
}

// describeEffects returns effects as text, to compare them with a table.
func describeEffects(all []effect.Effect) []string {
	var lines []string
	for _, e := range all {
		set := e.(effect.SetReadinessGate)
		lines = append(lines, set.Pod+" "+string(set.Status))
	}
	return lines
}

func TestReadinessGatesTakePodsInAndOutOfService(t *testing.T) {
	const yes, no = corev1.ConditionTrue, corev1.ConditionFalse
	modified := func(p cluster.Pod, change func(*cluster.Pod)) cluster.Pod {
		change(&p)
		return p
	}
	web := map[string][]string{"web": {"a", "b", "c"}}
	for _, c := range []struct {
		name                      string
		mode                      v1alpha1.DivertMode
		services                  map[string][]string
		pods                      []cluster.Pod
		out, leaving              []string
		wantChanges, wantRetained []string
	}{
		{"both pods are in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", yes), gatedPod("b", yes)}, nil, nil, nil, nil},
		{"a pod is taken out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", yes), gatedPod("b", yes)}, []string{"a"}, []string{"a"}, []string{"a False"}, nil},
		{"a pod stays out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", no), gatedPod("b", yes)}, []string{"a"}, nil, nil, nil},
		{"a pod is back in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", no), gatedPod("b", yes)}, nil, nil, []string{"a True"}, nil},
		{"a pod stays out of service until its Failover has ended", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", no), gatedPod("b", yes)}, nil, []string{"a"}, nil, nil},
		{"a new pod isn't changed here", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", ""), gatedPod("b", yes)}, nil, nil, nil, nil},
		{"a new pod is taken out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", ""), gatedPod("b", yes)}, []string{"a"}, nil, []string{"a False"}, nil},
		{"a pod without the gate isn't changed", v1alpha1.DivertReadinessGate, web, []cluster.Pod{modified(gatedPod("a", ""), func(p *cluster.Pod) { p.HasReadinessGate = false }), gatedPod("b", yes)}, []string{"a"}, nil, nil, nil},
		{"a pod that is being deleted isn't changed", v1alpha1.DivertReadinessGate, web, []cluster.Pod{modified(gatedPod("a", yes), func(p *cluster.Pod) { p.Terminating = true }), gatedPod("b", yes)}, []string{"a"}, nil, nil, nil},
		{"a pod that is being deleted for hours is taken out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{modified(gatedPod("a", yes), func(p *cluster.Pod) { p.Terminating, p.HasLongGracePeriod = true, true }), gatedPod("b", yes)}, []string{"a"}, nil, []string{"a False"}, nil},
		{"in mode Label, the gate isn't changed", v1alpha1.DivertLabel, nil, []cluster.Pod{gatedPod("a", yes), gatedPod("b", yes)}, []string{"a"}, nil, nil, nil},
		{"after a change to mode Label, the gate is true again", v1alpha1.DivertLabel, nil, []cluster.Pod{gatedPod("a", no), gatedPod("b", yes)}, nil, nil, []string{"a True"}, nil},
		{"after a change to mode None, the gate is true again", v1alpha1.DivertNone, nil, []cluster.Pod{gatedPod("a", no), gatedPod("b", yes)}, nil, nil, []string{"a True"}, nil},
		{"the last pod of a Service stays in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", yes)}, []string{"a"}, nil, nil, []string{"a"}},
		{"the second of two pods stays in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", no), gatedPod("b", yes)}, []string{"a", "b"}, nil, nil, []string{"b"}},
		{"both pods stay in service if both have failed", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", yes), gatedPod("b", yes)}, []string{"a", "b"}, nil, nil, []string{"a", "b"}},
		{"a pod stays in service if the other isn't Ready", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", yes), modified(gatedPod("b", yes), func(p *cluster.Pod) { p.Ready = false })}, []string{"a"}, nil, nil, []string{"a"}},
		{"a pod stays in service if the other is being deleted", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", yes), modified(gatedPod("b", yes), func(p *cluster.Pod) { p.Terminating = true })}, []string{"a"}, nil, nil, []string{"a"}},
		{"a pod stays in service until the other is Ready again", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gatedPod("a", yes), gatedPod("b", no)}, []string{"a"}, nil, []string{"b True"}, []string{"a"}},
		{"a pod stays in service if it is the only one of another Service", v1alpha1.DivertReadinessGate, map[string][]string{"web": {"a", "b"}, "first": {"a"}}, []cluster.Pod{gatedPod("a", yes), gatedPod("b", yes)}, []string{"a"}, nil, nil, []string{"a"}},
		{"a pod is taken out of service if another Service routes only to the other pod", v1alpha1.DivertReadinessGate, map[string][]string{"web": {"a", "b"}, "second": {"b"}}, []cluster.Pod{gatedPod("a", yes), gatedPod("b", yes)}, []string{"a"}, nil, []string{"a False"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			out, leaving := map[string]bool{}, map[string]bool{}
			for _, p := range c.out {
				out[p] = true
			}
			for _, p := range c.leaving {
				leaving[p] = true
			}
			all, wantRetained := syncReadinessGates(cluster.Diversion{DivertMode: c.mode, PodsByService: c.services}, c.pods, out, leaving)
			if d := cmp.Diff(c.wantChanges, describeEffects(all)); d != "" {
				t.Errorf("wrong changes of gates: %s", d)
			}
			if d := cmp.Diff(c.wantRetained, wantRetained); d != "" {
				t.Errorf("wrong pods kept in service: %s", d)
			}
		})
	}
}

func TestOnlyPodsOutOfServiceMayBeEvicted(t *testing.T) {
	terminating := gatedPod("a", corev1.ConditionFalse)
	terminating.Terminating = true
	for _, c := range []struct {
		name     string
		mode     v1alpha1.DivertMode
		pod      cluster.Pod
		canEvict bool
	}{
		{"a pod out of service by its label", v1alpha1.DivertLabel, gatedPod("a", corev1.ConditionTrue), true},
		{"a heartbeat server", "", cluster.Pod{Name: "a"}, true},
		{"a pod out of service by its readiness gate", v1alpha1.DivertReadinessGate, gatedPod("a", corev1.ConditionFalse), true},
		{"a pod kept in service", v1alpha1.DivertReadinessGate, gatedPod("a", corev1.ConditionTrue), false},
		{"a pod that is being deleted", v1alpha1.DivertReadinessGate, terminating, false},
	} {
		if canEvict := (Input{}).canEvict(cluster.Diversion{DivertMode: c.mode}, c.pod, true); canEvict != c.canEvict {
			t.Errorf("%s: got %v, want %v", c.name, canEvict, c.canEvict)
		}
	}
}

// gateSimulation simulates pods with the readiness gate. Changes of the gate take effect later.
type gateSimulation struct {
	services        map[string][]string
	pods            []cluster.Pod
	containersReady []bool // by pod: whether its containers are ready
	outOfService    map[string]bool
	pendingChanges  []effect.SetReadinessGate // changes that haven't taken effect yet
}

// decide replaces the changes in progress by those that are wanted now, as the controller does.
func (c *gateSimulation) decide() {
	all, _ := syncReadinessGates(cluster.Diversion{DivertMode: v1alpha1.DivertReadinessGate, PodsByService: c.services}, c.pods, c.outOfService, nil)
	var wanted []effect.SetReadinessGate
	for _, e := range all {
		wanted = append(wanted, e.(effect.SetReadinessGate))
	}
	c.pendingChanges = wanted
}

// applyChange completes one change. The pod becomes Ready or NotReady, as with a kubelet.
func (c *gateSimulation) applyChange(w effect.SetReadinessGate) {
	for i := range c.pods {
		if p := &c.pods[i]; p.Name == w.Pod {
			p.ReadinessGateStatus, p.Ready = w.Status, c.containersReady[i] && w.Status == corev1.ConditionTrue
		}
	}
}

// readyEndpoints is how many endpoints each Service has.
func (c *gateSimulation) readyEndpoints() map[string]int {
	n := map[string]int{}
	for name, routed := range c.services {
		for _, p := range c.pods {
			if p.Ready && slices.Contains(routed, p.Name) {
				n[name]++
			}
		}
	}
	return n
}

func TestServicesAlwaysKeepAnEndpoint(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := &gateSimulation{services: map[string][]string{}, outOfService: map[string]bool{}}
		for i := range rapid.IntRange(1, 5).Draw(t, "pods") {
			p := gatedPod(fmt.Sprint("pod-", i), corev1.ConditionTrue)
			c.pods, c.containersReady = append(c.pods, p), append(c.containersReady, true)
			for _, s := range rapid.SliceOfDistinct(rapid.SampledFrom([]string{"web", "metrics", "blue"}), rapid.ID[string]).Draw(t, "services") {
				c.services[s] = append(c.services[s], p.Name)
			}
		}
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			i := rapid.IntRange(0, len(c.pods)-1).Draw(t, "pod")
			p := &c.pods[i]
			switch rapid.SampledFrom([]string{"out", "in", "crash", "heal", "decide", "land"}).Draw(t, "what") {
			case "out":
				c.outOfService[p.Name] = true
			case "in":
				delete(c.outOfService, p.Name)
			case "crash": // only while no change is in progress: otherwise the crash may leave a Service without endpoints
				if len(c.pendingChanges) == 0 {
					c.containersReady[i], p.Ready = false, false
				}
			case "heal":
				c.containersReady[i], p.Ready = true, p.ReadinessGateStatus == corev1.ConditionTrue
			case "decide":
				c.decide()
			case "land":
				if len(c.pendingChanges) == 0 {
					continue
				}
				at := rapid.IntRange(0, len(c.pendingChanges)-1).Draw(t, "which")
				w := c.pendingChanges[at]
				c.pendingChanges = slices.Delete(c.pendingChanges, at, at+1)
				before := c.readyEndpoints()
				c.applyChange(w)
				after := c.readyEndpoints()
				for s, n := range before {
					if n > 0 && after[s] == 0 {
						t.Fatalf("%s %s leaves Service %s without endpoints", w.Pod, w.Status, s)
					}
				}
			}
		}
	})
}
