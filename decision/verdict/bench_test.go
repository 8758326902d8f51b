package verdict_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// BenchmarkJudgement judges 1,000 servers and 5,000 nodes. One in a hundred has failed. Together with the
// plan (BenchmarkFailovers), this should take less than 10 ms.
func BenchmarkJudgement(b *testing.B) {
	now := epoch.Add(time.Hour)
	w := verdict.ControllerState{Now: now, WarmedUp: true}
	nodes := newCandidates(5000, 3)
	var servers []verdict.ServerEvidence
	for i := range 1000 {
		e := verdict.ServerEvidence{Name: fmt.Sprint("im/server-", i), Incarnation: "1", Lease: verdict.LeaseLive, SessionsWhenLastHealthy: 2000}
		e.AssignedObservers = verdict.AssignObservers(e.Name, "", nodes[:50], 3)
		for _, o := range e.AssignedObservers {
			result := "ok"
			if i%100 == 0 {
				result = "hung"
			}
			e.Observations = append(e.Observations, verdict.Observation{Observer: o, Result: result, Incarnation: "1", FirstSeenAt: epoch, ObserverHealthy: true, ObserverOnline: true})
		}
		servers = append(servers, e)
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
	prevServers := judgeServers(w, verdict.ServerPolicy{}, servers, nil, verdict.Brake{})
	prevNodes := verdict.JudgeNodes(w, machines, 0, nil, verdict.Brake{})
	b.ReportAllocs()
	for b.Loop() {
		prevServers = judgeServers(w, verdict.ServerPolicy{}, servers, prevServers.Verdicts, prevServers.Brake)
		prevNodes = verdict.JudgeNodes(w, machines, 0, prevNodes.Verdicts, prevNodes.Brake)
	}
}
