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

// reportProbeNotSent makes the agents of some zones report why they can't probe a server.
func (w *testEnv) reportProbeNotSent(s *fakeServer, reason string, zones ...string) {
	w.t.Helper()
	for _, zone := range zones {
		node := w.namespace + "-" + zone
		r := w.reportsByNode[node]
		r.Observations = maps.Clone(r.Observations)
		r.Observations[s.name()] = wire.Observation{Result: wire.ProbeNotSent, Address: s.record.Address, HasAnswered: true, Detail: reason}
		w.reportSeq++
		r.Seq = w.reportSeq
		w.reportsByNode[node] = r
		if err := w.store.PutReport(w.t.Context(), r); err != nil {
			w.t.Fatal(err)
		}
	}
}

func TestServerRefusingProbeIsReportedButNotFailed(t *testing.T) {
	w := newTestEnv(t, 3)
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, w.createServicePod(fmt.Sprintf("web-%d", i), "far"))
		w.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
	}
	w.createWebPresence()
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	w.eventually("every server accepts the probe", func() bool {
		return hasCondition(w.getPresence("web"), v1alpha1.ConditionProbeAccepted, "True", v1alpha1.ReasonProbeAccepted)
	})

	const why = "it answers 429 Too Many Requests: it limits the rate of requests"
	w.reportProbeNotSent(pods[1], why, agentZones...)
	w.eventually("the condition ProbeAccepted names the server and its answer", func() bool {
		p := w.getPresence("web")
		c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionProbeAccepted)
		return c != nil && c.Reason == v1alpha1.ReasonProbeRefused && strings.Contains(c.Message, pods[1].name()+": "+why)
	})
	if counts := w.getPresence("web").Status.Counts; *counts.Overloaded+counts.Dead != 0 {
		t.Errorf("the server counts as failed: %+v", counts)
	}

	w.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	w.eventually("the server is Overloaded when it stops answering", func() bool { return *w.getPresence("web").Status.Counts.Overloaded == 1 })
}
