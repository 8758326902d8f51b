package core_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestAnswersOfAnEarlierPodDoNotCountForOneWithItsName(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 3})
	old := w.running[0]
	w.reportFrom(old, wire.Observation{Result: wire.ProbeOK, Incarnation: string(old.UID)}, restartNodes...)
	replacement := old.DeepCopy()
	replacement.UID = "replacement"
	w.apply(core.ObjectUpdate{Pod: replacement})
	w.runFor(time.Second)

	refused := map[record.ObservationKey]record.Observation{}
	for _, node := range restartNodes {
		o := wire.Observation{Result: wire.ProbeRefused, Incarnation: string(replacement.UID)}
		refused[record.ObservationKey{Pod: "shop/app-0", Observer: node}] = record.Observation{Observation: o, Node: node, ObserverBootTime: 1}
	}
	w.apply(core.ObservationUpdate{Put: refused})
	w.runFor(5 * time.Second)
	if v := w.core.Decide(w.now, 0).JudgeResult.PodVerdict("shop/app-0"); v.Reason != verdict.ReasonNeverAnswered || w.failover != nil {
		t.Errorf("got %+v and the Failover %v, want a pod that has never answered", v, w.failover)
	}
}
