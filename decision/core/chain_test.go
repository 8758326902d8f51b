package core_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// chain is a fleet in which the pod web-N in the namespace shop calls the pod api-N.
type chain struct {
	*fleet
	// reports has the severers' reports, by pod.
	reports map[string]wire.Observation
}

func newChain(apiNamespace string, change func(api *v1alpha1.ServersSpec)) *chain {
	c := &chain{newFleet(fleetSize{nodes: 6}, nil), map[string]wire.Observation{}}
	for _, tier := range [][2]string{{"shop", "web"}, {apiNamespace, "api"}} {
		namespace, app := tier[0], tier[1]
		spec := fleetSpec(app)
		spec.Servers.Failover.OnErrors, spec.Servers.Failover.OnSlowAnswers = true, true
		spec.Servers.Failover.Handover = v1alpha1.HandoverHTTP
		if app == "api" && change != nil {
			change(spec.Servers)
		}
		c.putPresence(namespace, app, spec)
		for i := range 3 {
			c.report(c.createPod(namespace, app, i, fleetNode(i)).Name, quickAnswers)
		}
		c.putService(namespace, app, false)
	}
	c.settle()
	return c
}

func answersAfter(wait time.Duration, late int32) wire.RequestCounts {
	times := wire.AnswerTimes{Count: 100, Typical: wait, OthersTypical: wait, Late: [wire.LateLimits]int32{late, late}}
	return wire.RequestCounts{Ended: 100, Times: times}
}

var (
	quickAnswers = answersAfter(5*time.Millisecond, 0)
	slowAnswers  = answersAfter(300*time.Millisecond, 100)
	serverErrors = wire.RequestCounts{Ended: 100, Errors: 100, OthersEnded: 90, OthersFailed: 90, FailsNearlyAll: true}
)

// report sets a pod's counts. A pod of api has one client.
func (c *chain) report(pod string, counts wire.RequestCounts) {
	o := wire.Observation{Result: wire.ProbeOK, Connections: new(10), AreClientsMovable: true, Waits: wire.ClientWaits{IsMeasured: true, HasTraffic: true}}
	if number, isAPI := strings.CutPrefix(pod, "api-"); isAPI {
		counts.HasOneClient, counts.OthersEnded, counts.OthersFailed, counts.Times.OthersTypical = true, 0, 0, 0
		o.Connections, o.Callers = new(1), wire.Callers(c.pods["web-"+number].Status.PodIP)
	}
	o.Requests = counts
	c.reports[pod] = o
	c.reportKernel(c.pods[pod], o)
}

func (c *chain) runFor(d time.Duration) {
	for end := c.now.Add(d); c.now.Before(end); c.decide() {
		c.now = c.now.Add(500 * time.Millisecond)
		for pod, o := range c.reports {
			if o.Requests.Failed() > 0 {
				o.Requests.LastFailureMillis = c.now.UnixMilli()
				c.reportKernel(c.pods[pod], o)
			}
		}
	}
}

func (c *chain) failovers() (pods []string) {
	for _, fo := range c.API.Failovers {
		pods = append(pods, fo.Spec.Server)
	}
	slices.Sort(pods)
	return pods
}

func (c *chain) wantFailovers(t *testing.T, pods ...string) {
	t.Helper()
	if got := c.failovers(); !slices.Equal(got, pods) {
		t.Fatalf("got Failovers of %v, want %v\n%+v\n%+v", got, pods, c.presences["web"].Status.TroubledPods, c.presences["api"].Status.TroubledPods)
	}
}

func TestOnlyTheCalleeLeaves(t *testing.T) {
	for symptom, counts := range map[v1alpha1.Symptom]wire.RequestCounts{v1alpha1.SymptomSlow: slowAnswers, v1alpha1.SymptomRequestsFail: serverErrors} {
		for _, first := range []string{"web-0", "api-0"} {
			t.Run(fmt.Sprint(symptom, ", first reported for ", first), func(t *testing.T) {
				c := newChain("shop", nil)
				c.report(first, counts)
				c.runFor(time.Second)
				c.report("web-0", counts)
				c.report("api-0", counts)
				c.runFor(12 * time.Second)
				c.wantFailovers(t, "api-0")

				web, api := c.presences["web"].Status, c.presences["api"].Status
				if p := api.TroubledPods; len(p) != 1 || p[0].Symptom != symptom || !p[0].OutOfService || p[0].WaitsFor != nil {
					t.Errorf("api has the troubled pods %+v", p)
				}
				callee := v1alpha1.Callee{Namespace: "shop", Presence: "api", Service: "api", Pod: "api-0"}
				if p := web.TroubledPods; len(p) != 1 || p[0].WaitsFor == nil || *p[0].WaitsFor != callee {
					t.Errorf("web has the troubled pods %+v", p)
				}
				if healthy := meta.FindStatusCondition(web.Conditions, v1alpha1.ConditionHealthy); healthy.Reason != v1alpha1.ReasonWaitsForCallee {
					t.Errorf("web has the condition %+v", healthy)
				}

				c.report("api-0", wire.RequestCounts{})
				c.runFor(wire.RequestWindow)
				c.report("web-0", quickAnswers)
				c.runFor(20 * time.Second)
				if c.wantFailovers(t, "api-0"); len(c.presences["web"].Status.TroubledPods) > 0 {
					t.Errorf("after the move, web has the troubled pods %+v", c.presences["web"].Status.TroubledPods)
				}
			})
		}
	}
}

func TestATierThatSlowsDownAsAWholeIsNamedAndStays(t *testing.T) {
	c := newChain("shop", nil)
	for pod := range c.reports {
		c.report(pod, slowAnswers)
	}
	c.runFor(2 * time.Minute)
	c.wantFailovers(t)
	web, api := c.presences["web"].Status.TroubledPods, c.presences["api"].Status.TroubledPods
	if len(api) != 3 || api[0].WaitsFor != nil || !strings.Contains(api[0].Message, "used to wait 5 ms") || len(web) != 3 || web[0].WaitsFor == nil {
		t.Errorf("got the troubled pods %+v and %+v", api, web)
	}
	c.runFor(30 * time.Minute)
	if got := c.presences["api"].Status.TroubledPods; len(got) > 0 {
		t.Errorf("the new waits never become usual: %+v", got)
	}
}

func TestTheCallerOfAPodThatHasJustDiedStays(t *testing.T) {
	c := newChain("shop", nil)
	c.reportPod(c.pods["api-0"], 3, wire.Observation{Result: wire.ProbeRefused})
	c.reportKernel(c.pods["api-0"], wire.Observation{Result: wire.ProbePortClosed, Callers: c.reports["api-0"].Callers})
	c.runFor(time.Second)
	c.report("web-0", serverErrors)
	c.runFor(10 * time.Second)
	c.wantFailovers(t, "api-0")
}

func TestACallerLeavesIfItsCalleeCannot(t *testing.T) {
	for namespace, want := range map[string]string{"shop": "the pod api-0 of the Service api", "billing": "the Service api in namespace billing"} {
		t.Run(namespace, func(t *testing.T) {
			c := newChain(namespace, func(api *v1alpha1.ServersSpec) { api.Failover.Mode = v1alpha1.ModeOff })
			c.report("web-0", slowAnswers)
			c.report("api-0", slowAnswers)
			c.runFor(12 * time.Second)
			c.wantFailovers(t, "web-0")
			for _, fo := range c.API.Failovers {
				if cause := fo.Status.Cause; cause == nil || cause.Message != "The pod waits for "+want+"." {
					t.Errorf("got the cause %+v, want %s", cause, want)
				}
			}
			told, _ := json.Marshal([]any{c.presences["web"], c.API.Failovers})
			if namespace != "shop" && strings.Contains(string(told), "api-0") {
				t.Errorf("the callers' namespace has the callee's name: %s", told)
			}
		})
	}
}
