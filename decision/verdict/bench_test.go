package verdict_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// BenchmarkJudgement judges 1,000 pods and 5,000 nodes. One in a hundred has failed. Together with the
// plan (BenchmarkFailovers), this should take less than 10 ms.
func BenchmarkJudgement(b *testing.B) {
	now := epoch.Add(time.Hour)
	w := verdict.ControllerState{Now: now, WarmedUp: true}
	nodes := newCandidates(5000, 3)
	var pods []verdict.PodEvidence
	for i := range 1000 {
		e := verdict.PodEvidence{Name: fmt.Sprint("im/server-", i), Incarnation: "1", Lease: verdict.LeaseLive, SessionsWhenLastHealthy: 2000}
		e.AssignedObservers = verdict.AssignObservers(e.Name, "", nodes[:50], 3)
		for _, o := range e.AssignedObservers {
			result := "ok"
			if i%100 == 0 {
				result = "hung"
			}
			e.Observations = append(e.Observations, verdict.Observation{Observer: o, Result: result, Incarnation: "1", FirstSeenAt: epoch, ObserverHealthy: true, ObserverOnline: true})
		}
		pods = append(pods, e)
	}
	var machines []verdict.NodeEvidence
	for i, n := range nodes {
		e := verdict.NodeEvidence{Name: n.Name, Zone: n.Zone, Reporters: verdict.AssignObservers(n.Name, n.Name, nodes[:50], 3)}
		dead := i%100 == 0
		e.AgentSessions = []verdict.AgentSession{{Online: !dead, ServerState: verdict.Alive, FirstSeenAt: epoch}, {Online: !dead, ServerState: verdict.Alive, FirstSeenAt: epoch}}
		for _, r := range e.Reporters {
			state := "alive"
			if dead {
				state = "dead"
			}
			e.Reports = append(e.Reports, verdict.NodeReport{Reporter: r, State: state, FirstSeenAt: epoch, ReporterHealthy: true, ReporterOnline: true})
		}
		machines = append(machines, e)
	}
	prevPods := judgeByKind(w, verdict.PodPolicy{}, pods, nil, verdict.Brake{})
	prevNodes := verdict.JudgeNodes(w, machines, 0, nil, verdict.Brake{})
	b.ReportAllocs()
	for b.Loop() {
		prevPods = judgeByKind(w, verdict.PodPolicy{}, pods, prevPods.Verdicts, prevPods.Brake)
		prevNodes = verdict.JudgeNodes(w, machines, 0, prevNodes.Verdicts, prevNodes.Brake)
	}
}
