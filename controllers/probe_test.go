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

// abstains makes the agents of some zones report why they can't probe a server.
func (w *world) abstains(s *server, why string, from ...string) {
	w.t.Helper()
	for _, zone := range from {
		node := w.namespace + "-" + zone
		r := w.said[node]
		r.Observations = maps.Clone(r.Observations)
		r.Observations[s.name()] = wire.Observation{Result: wire.ProbeNotSent, Address: s.record.Address, HasAnswered: true, Detail: why}
		w.seq++
		r.Seq = w.seq
		w.said[node] = r
		if err := w.store.PutReport(w.t.Context(), r); err != nil {
			w.t.Fatal(err)
		}
	}
}

func TestServerRefusingProbeIsReportedButNotFailed(t *testing.T) {
	w := newWorld(t, 3)
	var pods []*server
	for i := range 3 {
		pods = append(pods, w.service(fmt.Sprintf("web-%d", i), "far"))
		w.hear(pods[i], wire.ProbeOK, zones...)
	}
	w.watchWeb()
	c, _ := w.controller("one")
	w.ready(c)
	w.eventually("every server accepts the probe", func() bool {
		return says(w.presence("web"), v1alpha1.ConditionProbeAccepted, "True", v1alpha1.ReasonProbeAccepted)
	})

	const why = "it answers 429 Too Many Requests: it limits the rate of requests"
	w.abstains(pods[1], why, zones...)
	w.eventually("the condition ProbeAccepted names the server and its answer", func() bool {
		p := w.presence("web")
		c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionProbeAccepted)
		return c != nil && c.Reason == v1alpha1.ReasonProbeRefused && strings.Contains(c.Message, pods[1].name()+": "+why)
	})
	if counts := w.presence("web").Status.Counts; *counts.Overloaded+counts.Dead != 0 {
		t.Errorf("the server counts as failed: %+v", counts)
	}

	w.hear(pods[1], wire.ProbeHung, "a", "b")
	w.eventually("the server is Overloaded when it stops answering", func() bool { return *w.presence("web").Status.Counts.Overloaded == 1 })
}
