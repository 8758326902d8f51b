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
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

func gated(name string, is corev1.ConditionStatus) cluster.Pod {
	return cluster.Pod{Name: name, UID: types.UID("uid of " + name), HasGate: true, GateStatus: is, Ready: is == corev1.ConditionTrue}
}

// words returns effects as text, to compare them with a table.
func words(all []effect.Effect) []string {
	var said []string
	for _, e := range all {
		set := e.(effect.SetReadinessGate)
		said = append(said, set.Server+" "+string(set.Status))
	}
	return said
}

func TestReadinessGatesTakePodsInAndOutOfService(t *testing.T) {
	const yes, no = corev1.ConditionTrue, corev1.ConditionFalse
	but := func(p cluster.Pod, change func(*cluster.Pod)) cluster.Pod {
		change(&p)
		return p
	}
	web := map[string][]string{"web": {"a", "b", "c"}}
	for _, c := range []struct {
		name         string
		mode         v1alpha1.DivertMode
		services     map[string][]string
		pods         []cluster.Pod
		out, leaving []string
		turned, kept []string
	}{
		{"both pods are in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", yes), gated("b", yes)}, nil, nil, nil, nil},
		{"a pod is taken out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", yes), gated("b", yes)}, []string{"a"}, []string{"a"}, []string{"a False"}, nil},
		{"a pod stays out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", no), gated("b", yes)}, []string{"a"}, nil, nil, nil},
		{"a pod is back in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", no), gated("b", yes)}, nil, nil, []string{"a True"}, nil},
		{"a pod stays out of service until its Failover has ended", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", no), gated("b", yes)}, nil, []string{"a"}, nil, nil},
		{"a new pod isn't changed here", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", ""), gated("b", yes)}, nil, nil, nil, nil},
		{"a new pod is taken out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", ""), gated("b", yes)}, []string{"a"}, nil, []string{"a False"}, nil},
		{"a pod without the gate isn't changed", v1alpha1.DivertReadinessGate, web, []cluster.Pod{but(gated("a", ""), func(p *cluster.Pod) { p.HasGate = false }), gated("b", yes)}, []string{"a"}, nil, nil, nil},
		{"a pod that is being deleted isn't changed", v1alpha1.DivertReadinessGate, web, []cluster.Pod{but(gated("a", yes), func(p *cluster.Pod) { p.Terminating = true }), gated("b", yes)}, []string{"a"}, nil, nil, nil},
		{"a pod that is being deleted for hours is taken out of service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{but(gated("a", yes), func(p *cluster.Pod) { p.Terminating, p.HasLongGracePeriod = true, true }), gated("b", yes)}, []string{"a"}, nil, []string{"a False"}, nil},
		{"in mode Label, the gate isn't changed", v1alpha1.DivertLabel, nil, []cluster.Pod{gated("a", yes), gated("b", yes)}, []string{"a"}, nil, nil, nil},
		{"after a change to mode Label, the gate is true again", v1alpha1.DivertLabel, nil, []cluster.Pod{gated("a", no), gated("b", yes)}, nil, nil, []string{"a True"}, nil},
		{"after a change to mode None, the gate is true again", v1alpha1.DivertNone, nil, []cluster.Pod{gated("a", no), gated("b", yes)}, nil, nil, []string{"a True"}, nil},
		{"the last pod of a Service stays in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", yes)}, []string{"a"}, nil, nil, []string{"a"}},
		{"the second of two pods stays in service", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", no), gated("b", yes)}, []string{"a", "b"}, nil, nil, []string{"b"}},
		{"both pods stay in service if both have failed", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", yes), gated("b", yes)}, []string{"a", "b"}, nil, nil, []string{"a", "b"}},
		{"a pod stays in service if the other isn't Ready", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", yes), but(gated("b", yes), func(p *cluster.Pod) { p.Ready = false })}, []string{"a"}, nil, nil, []string{"a"}},
		{"a pod stays in service if the other is being deleted", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", yes), but(gated("b", yes), func(p *cluster.Pod) { p.Terminating = true })}, []string{"a"}, nil, nil, []string{"a"}},
		{"a pod stays in service until the other is Ready again", v1alpha1.DivertReadinessGate, web, []cluster.Pod{gated("a", yes), gated("b", no)}, []string{"a"}, nil, []string{"b True"}, []string{"a"}},
		{"a pod stays in service if it is the only one of another Service", v1alpha1.DivertReadinessGate, map[string][]string{"web": {"a", "b"}, "first": {"a"}}, []cluster.Pod{gated("a", yes), gated("b", yes)}, []string{"a"}, nil, nil, []string{"a"}},
		{"a pod is taken out of service if another Service routes only to the other pod", v1alpha1.DivertReadinessGate, map[string][]string{"web": {"a", "b"}, "second": {"b"}}, []cluster.Pod{gated("a", yes), gated("b", yes)}, []string{"a"}, nil, []string{"a False"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			out, leaving := map[string]bool{}, map[string]bool{}
			for _, p := range c.out {
				out[p] = true
			}
			for _, p := range c.leaving {
				leaving[p] = true
			}
			all, kept := syncReadinessGates(cluster.Diversion{Mode: c.mode, PodsByService: c.services}, c.pods, out, leaving)
			if d := cmp.Diff(c.turned, words(all)); d != "" {
				t.Errorf("wrong changes of gates: %s", d)
			}
			if d := cmp.Diff(c.kept, kept); d != "" {
				t.Errorf("wrong pods kept in service: %s", d)
			}
		})
	}
}

func TestOnlyPodsOutOfServiceMayBeEvicted(t *testing.T) {
	ending := gated("a", corev1.ConditionFalse)
	ending.Terminating = true
	for _, c := range []struct {
		name string
		mode v1alpha1.DivertMode
		pod  cluster.Pod
		may  bool
	}{
		{"a pod out of service by its label", v1alpha1.DivertLabel, gated("a", corev1.ConditionTrue), true},
		{"a heartbeat server", "", cluster.Pod{Name: "a"}, true},
		{"a pod out of service by its readiness gate", v1alpha1.DivertReadinessGate, gated("a", corev1.ConditionFalse), true},
		{"a pod kept in service", v1alpha1.DivertReadinessGate, gated("a", corev1.ConditionTrue), false},
		{"a pod that is being deleted", v1alpha1.DivertReadinessGate, ending, false},
	} {
		if may := (Input{}).canEvict(cluster.Diversion{Mode: c.mode}, c.pod, true); may != c.may {
			t.Errorf("%s: got %v, want %v", c.name, may, c.may)
		}
	}
}

// play simulates pods with the readiness gate. Changes of the gate take effect later.
type play struct {
	services map[string][]string
	pods     []cluster.Pod
	well     []bool // their containers are ready
	out      map[string]bool
	pending  []effect.SetReadinessGate // in progress
}

// decide replaces the changes in progress by those that are wanted now, as the controller does.
func (c *play) decide() {
	all, _ := syncReadinessGates(cluster.Diversion{Mode: v1alpha1.DivertReadinessGate, PodsByService: c.services}, c.pods, c.out, nil)
	var wanted []effect.SetReadinessGate
	for _, e := range all {
		wanted = append(wanted, e.(effect.SetReadinessGate))
	}
	c.pending = wanted
}

// land completes one change. The pod becomes Ready or NotReady, as with a kubelet.
func (c *play) land(w effect.SetReadinessGate) {
	for i := range c.pods {
		if p := &c.pods[i]; p.Name == w.Server {
			p.GateStatus, p.Ready = w.Status, c.well[i] && w.Status == corev1.ConditionTrue
		}
	}
}

// ready is how many endpoints each Service has.
func (c *play) ready() map[string]int {
	n := map[string]int{}
	for name, leads := range c.services {
		for _, p := range c.pods {
			if p.Ready && slices.Contains(leads, p.Name) {
				n[name]++
			}
		}
	}
	return n
}

func TestServicesAlwaysKeepAnEndpoint(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := &play{services: map[string][]string{}, out: map[string]bool{}}
		for i := range rapid.IntRange(1, 5).Draw(t, "pods") {
			p := gated(fmt.Sprint("pod-", i), corev1.ConditionTrue)
			c.pods, c.well = append(c.pods, p), append(c.well, true)
			for _, s := range rapid.SliceOfDistinct(rapid.SampledFrom([]string{"web", "metrics", "blue"}), rapid.ID[string]).Draw(t, "services") {
				c.services[s] = append(c.services[s], p.Name)
			}
		}
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			i := rapid.IntRange(0, len(c.pods)-1).Draw(t, "pod")
			p := &c.pods[i]
			switch rapid.SampledFrom([]string{"out", "in", "crash", "heal", "decide", "land"}).Draw(t, "what") {
			case "out":
				c.out[p.Name] = true
			case "in":
				delete(c.out, p.Name)
			case "crash": // only while no change is in progress: otherwise the crash may leave a Service without endpoints
				if len(c.pending) == 0 {
					c.well[i], p.Ready = false, false
				}
			case "heal":
				c.well[i], p.Ready = true, p.GateStatus == corev1.ConditionTrue
			case "decide":
				c.decide()
			case "land":
				if len(c.pending) == 0 {
					continue
				}
				at := rapid.IntRange(0, len(c.pending)-1).Draw(t, "which")
				w := c.pending[at]
				c.pending = slices.Delete(c.pending, at, at+1)
				before := c.ready()
				c.land(w)
				after := c.ready()
				for s, n := range before {
					if n > 0 && after[s] == 0 {
						t.Fatalf("%s %s leaves Service %s without endpoints", w.Server, w.Status, s)
					}
				}
			}
		}
	})
}
