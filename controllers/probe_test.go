package controllers

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reportProbeNotSent makes the agents of some zones report why they can't probe a pod.
func (env *testEnv) reportProbeNotSent(s *fakeServer, reason string, zones ...string) {
	env.t.Helper()
	for _, zone := range zones {
		node := env.namespace + "-" + zone
		r := env.reportsByNode[node]
		r.Observations = maps.Clone(r.Observations)
		r.Observations[s.name()] = wire.Observation{Result: wire.ProbeMisconfigured, Address: s.record.Address, PodHasAnswered: true, Detail: reason}
		env.reportSeq++
		r.Seq = env.reportSeq
		env.reportsByNode[node] = r
		if err := env.store.PutAgentReport(env.t.Context(), r); err != nil {
			env.t.Fatal(err)
		}
	}
}

func TestPodRefusingProbeIsReportedButNotFailed(t *testing.T) {
	env := newTestEnv(t, 3)
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), "far"))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
	}
	env.createWebPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("every server accepts the probe", func() bool {
		return hasCondition(env.getPresence("web"), v1alpha1.ConditionProbeAccepted, "True", v1alpha1.ReasonProbeAccepted)
	})

	const why = "it answers 429 Too Many Requests: it limits the rate of requests"
	env.reportProbeNotSent(pods[1], why, agentZones...)
	env.eventually("the condition ProbeAccepted names the server and its answer", func() bool {
		p := env.getPresence("web")
		c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionProbeAccepted)
		return c != nil && c.Reason == v1alpha1.ReasonProbeRefused && strings.Contains(c.Message, pods[1].name()+": "+why)
	})
	if counts := env.getPresence("web").Status.Counts; *counts.Overloaded+counts.Dead != 0 {
		t.Errorf("the server counts as failed: %+v", counts)
	}

	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	env.eventually("the server is Overloaded when it stops answering", func() bool { return *env.getPresence("web").Status.Counts.Overloaded == 1 })
}
