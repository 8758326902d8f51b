package assess

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// resultWithVerdicts returns a result in which one Presence selects the given pods.
func resultWithVerdicts(verdicts map[string]verdict.Verdict) *Result {
	key := types.NamespacedName{Namespace: "im", Name: "servers"}
	r := &Result{
		Inventory: &cluster.Inventory{PresenceByPod: map[string]string{}},
		Groups:    map[types.NamespacedName]*MemberGroup{key: {Judgement: verdict.Judgement{Verdicts: verdicts}}},
	}
	for name := range verdicts {
		r.Inventory.PresenceByPod[name] = key.String()
	}
	return r
}

func TestServerBehindEtcdGetsNoClients(t *testing.T) {
	j := New(Config{Evidence: evidence.New()}, time.Now())
	for _, tt := range []struct {
		name string
		s    evidence.ServerInfo
		want bool
	}{
		{"a live server", evidence.ServerInfo{HasLiveRecord: true, Record: record.Server{Address: "a:8883"}}, true},
		{"a server that is behind", evidence.ServerInfo{HasLiveRecord: true, Record: record.Server{Address: "a:8883", CatchingUpWithEtcd: true}}, false},
		{"a server that is gone", evidence.ServerInfo{Record: record.Server{Address: "a:8883"}}, false},
	} {
		r := &Result{Servers: map[string]evidence.ServerInfo{"im/a": tt.s}}
		a := heartbeatAssessor{groupSteps{Judge: j, result: r, group: &MemberGroup{}}}
		if got := !a.describeServer(&cluster.Pod{Name: "im/a"}, &verdict.PodEvidence{}).CannotReceive; got != tt.want {
			t.Errorf("%s: it can receive clients: %t, want %t", tt.name, got, tt.want)
		}
	}
}

// If an agent's own report of a failure invalidated its session, the verdict would oscillate: the report
// would be ignored, the pod would become Alive, and the report would be used again.
func TestServerFailsAccordingToOthersThanTheAgent(t *testing.T) {
	for _, c := range []struct {
		name        string
		v           verdict.Verdict
		wantFailing bool
	}{
		{"only the agent says so", verdict.Verdict{State: verdict.Suspect, EvidenceSources: []string{"n1"}}, false},
		{"another agent says so", verdict.Verdict{State: verdict.Suspect, EvidenceSources: []string{"n2"}}, true},
		{"both say so, so the agent works", verdict.Verdict{State: verdict.Dead, EvidenceSources: []string{"n1", "n2"}}, false},
		{"the server answers", verdict.Verdict{State: verdict.Alive}, false},
	} {
		j := &Judge{lastResult: resultWithVerdicts(map[string]verdict.Verdict{"im/a": c.v})}
		if got := j.isPodFailing("im/a", "n1"); got != c.wantFailing {
			t.Errorf("%s: got %v, want %v", c.name, got, c.wantFailing)
		}
	}
	if New(Config{}, time.Now()).isPodFailing("im/a", "n1") {
		t.Error("a server counts as failing before the first judgement")
	}
}
