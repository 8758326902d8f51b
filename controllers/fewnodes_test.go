package controllers

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// createWebPodsOnNode creates three pods of a service on one node. The agent in the given zone observes them.
func (w *testEnv) createWebPodsOnNode(node, zone string) []*fakeServer {
	w.t.Helper()
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, w.createServicePod(fmt.Sprintf("web-%d", i), node))
	}
	w.reportFromZone(zone, wire.ProbeOK, pods...)
	w.createServiceWithAcceptingLabel()
	w.createWebPresence()
	return pods
}

func TestSingleNodeFailoverNeedsSevererReport(t *testing.T) {
	w := newTestEnvWithZones(t, 0, "a")
	node := w.namespace + "-a"
	pods := w.createWebPodsOnNode(node, "a")
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	w.eventually("all pods are Alive, and the Presence says that a second source is missing", func() bool {
		p := w.getPresence("web")
		return hasCondition(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) &&
			hasCondition(p, v1alpha1.ConditionFewObservers, "True", v1alpha1.ReasonOneSource)
	})
	w.reportFromZone("a", wire.ProbeHung, pods[1])
	w.eventually("a single report makes the pod Suspect, and the message says what to enable", func() bool {
		p := w.getPresence("web")
		return len(p.Status.NotAlive) == 1 && p.Status.NotAlive[0].State == "Suspect" &&
			strings.Contains(p.Status.NotAlive[0].Message, "agent.sever.enabled=true")
	})
	w.consistently("no clients are moved", time.Second, func() bool { return len(w.listFailovers()) == 0 })

	severer := wire.KernelObserver(node)
	w.writeSessions(w.namespace+"/elsewhere", "elsewhere.1", "nodes", severer+":0", severer+":1")
	report := func(seq int64, second wire.ProbeResult) {
		t.Helper()
		r := wire.AgentReport{Node: severer, BootTime: w.agentBootTime, Seq: seq, Observations: map[string]wire.Observation{}}
		for i, s := range pods {
			held := 10
			o := wire.Observation{Result: wire.ProbeOK, Incarnation: string(s.pod.UID), Connections: &held}
			if i == 1 {
				o.Result, o.Detail = second, "the server has sent nothing since a probe arrived 1.5s ago"
			}
			r.Observations[s.name()] = o
		}
		if err := w.store.PutReport(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	report(1, wire.ProbeOK)
	w.eventually("the severer is the second source", func() bool {
		p := w.getPresence("web")
		return hasCondition(p, v1alpha1.ConditionFewObservers, "False", v1alpha1.ReasonEnough) &&
			hasCondition(p, v1alpha1.ConditionKernelAsked, "True", v1alpha1.ReasonKernelAsked)
	})
	report(2, wire.ProbeUnanswered)
	w.eventually("the clients of the pod are moved", func() bool {
		all := w.listFailovers()
		return len(all) == 1 && all[0].Spec.Server == "web-1" && all[0].Status.Sever != nil
	})
}

func TestTwoNodesHaveEnoughObservers(t *testing.T) {
	w := newTestEnvWithZones(t, 0, "a", "b")
	pods := w.createWebPodsOnNode(w.namespace+"-a", "a")
	w.reportFromZone("b", wire.ProbeOK, pods...)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	w.eventually("two agents are enough observers", func() bool {
		p := w.getPresence("web")
		return hasCondition(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) &&
			hasCondition(p, v1alpha1.ConditionFewObservers, "False", v1alpha1.ReasonEnough)
	})
	w.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	w.eventually("the pod is Overloaded without a severer", func() bool { return *w.getPresence("web").Status.Counts.Overloaded == 1 })
}
