package core

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestServerIsLostIfItsProcessIsGone(t *testing.T) {
	const process, later = "uid-1.1", "uid-1.2"
	at := func(minute int) time.Time { return time.Date(2030, 1, 1, 12, minute, 0, 0, time.UTC) }
	noticed, ended, registered, judged := at(1), at(2), at(3), at(4)
	serverInfo := func(incarnation string, live bool) evidence.ServerInfo {
		return evidence.ServerInfo{RecordEverSeen: true, HasLiveRecord: live, LivenessChangedAt: ended, RegisteredAt: registered, Record: record.Server{Incarnation: incarnation}}
	}
	pod := func(uid types.UID, terminating bool) *cluster.Pod {
		return &cluster.Pod{Name: "im/a", UID: uid, Terminating: terminating}
	}
	newVerdict := func(state verdict.State, reason string) verdict.Verdict {
		return verdict.Verdict{State: state, Reason: reason, Since: judged}
	}
	held := verdict.Verdict{State: verdict.Suspect, Reason: verdict.ReasonTerminating, StateWithoutExemption: verdict.Dead, Since: judged}
	unknownServer := evidence.ServerInfo{}
	for _, c := range []struct {
		name             string
		server           evidence.ServerInfo
		pod              *cluster.Pod
		v                verdict.Verdict
		wantLostAt       time.Time
		wantUnregistered bool
	}{
		{"a server with a record isn't lost", serverInfo(process, true), pod("uid-1", false), newVerdict(verdict.Overloaded, verdict.ReasonNotAnswering), time.Time{}, false},
		{"a server without a pod is lost", serverInfo(process, false), nil, newVerdict(verdict.Unknown, ""), ended, false},
		{"a server without a pod and without a known record is lost", unknownServer, nil, newVerdict(verdict.Unknown, ""), noticed, false},
		{"a server is lost if another pod has its name", unknownServer, pod("uid-2", false), newVerdict(verdict.Alive, verdict.ReasonAnswering), noticed, false},
		{"a process is lost if a later one has registered", serverInfo(later, true), pod("uid-1", false), newVerdict(verdict.Alive, verdict.ReasonAnswering), registered, false},
		{"a Dead server without a record is lost", serverInfo(process, false), pod("uid-1", false), newVerdict(verdict.Dead, verdict.ReasonUnreachable), judged, false},
		{"a Dead server is lost while its pod is being deleted", serverInfo(process, false), pod("uid-1", true), held, judged, false},
		{"a Suspect server isn't lost while its pod is being deleted", serverInfo(process, false), pod("uid-1", true), newVerdict(verdict.Suspect, verdict.ReasonInsufficientEvidence), time.Time{}, false},
		{"a server that isn't Ready and has no known record is lost", unknownServer, pod("uid-1", false), newVerdict(verdict.Suspect, verdict.ReasonStarting), noticed, false},
		{"a server that answers and has no known record isn't lost", unknownServer, pod("uid-1", false), newVerdict(verdict.Alive, verdict.ReasonAnswering), time.Time{}, true},
		{"an Unknown server is lost while its pod is being deleted", serverInfo(process, false), pod("uid-1", true), newVerdict(verdict.Unknown, ""), ended, false},
		{"a server that answers isn't lost without a record", serverInfo(process, false), pod("uid-1", false), newVerdict(verdict.Alive, verdict.ReasonAnswering), time.Time{}, true},
		{"a server that answers late isn't lost without a record", serverInfo(process, false), pod("uid-1", false), newVerdict(verdict.Overloaded, verdict.ReasonAnswersLate), time.Time{}, true},
		{"a server that doesn't answer is lost without a record", serverInfo(process, false), pod("uid-1", false), newVerdict(verdict.Overloaded, verdict.ReasonNotAnswering), judged, false},
		{"a server that no Presence selects isn't lost", serverInfo(process, false), pod("uid-1", false), newVerdict(verdict.Unknown, ""), time.Time{}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			wantLostAt, wantUnregistered := instanceLostAt(record.ServerInstance{Server: "im/a", Incarnation: process}, noticed, c.server, c.pod, c.v)
			if !wantLostAt.Equal(c.wantLostAt) || wantUnregistered != c.wantUnregistered {
				t.Errorf("got lost since %v, mute %v; want %v, %v", wantLostAt, wantUnregistered, c.wantLostAt, c.wantUnregistered)
			}
		})
	}
}

func TestClientsAreNotDeclaredOfflineWhileNodesAreFrozen(t *testing.T) {
	presence := &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{}}}
	r := &assess.Result{Groups: map[types.NamespacedName]*assess.MemberGroup{{Name: "servers"}: {
		PresenceSelection: cluster.PresenceSelection{MemberKind: v1alpha1.SubjectServers, Presence: presence},
		Judgement:         verdict.Judgement{Verdicts: map[string]verdict.Verdict{"im/a": {}}},
	}}}
	r.NodeJudgement.Brake.FailoverStopped = true
	for _, server := range []string{"im/a", "im/unselected"} {
		if !failoverBrakeOf(r, server).FailoverStopped {
			t.Errorf("clients of %s were set offline", server)
		}
	}
}

func TestClientsOfALostServerAreReadSeldomWhileFailoverIsStopped(t *testing.T) {
	const server, incarnation = "im/a", "uid-1.1"
	start := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	r := &assess.Result{Servers: map[string]evidence.ServerInfo{server: {RecordEverSeen: true, LivenessChangedAt: start, Record: record.Server{Incarnation: incarnation}}}}
	r.NodeJudgement.Brake.FailoverStopped = true
	s := orphansInput{Result: r, LeaderTerm: 1, LookupPod: func(string) *cluster.Pod { return nil }, LastTakeoverAt: func(string) time.Time { return time.Time{} }}
	var k orphansReconciler
	// countExpiries makes decisions for a while, as often as a controller may, and returns the number of
	// ExpireOrphans effects. Each ends at once, and one client is left.
	countExpiries := func(during time.Duration) (n int) {
		for end := r.Controller.Now.Add(during); r.Controller.Now.Before(end); r.Controller.Now = r.Controller.Now.Add(20 * time.Millisecond) {
			effects, _ := k.decide(s)
			for _, e := range effects {
				request, ok := e.(effect.ExpireOrphans)
				if !ok {
					continue
				}
				n++
				offline, _, next := DecideSessionExpiry(r.Controller.Now, request, "rollcall-system", record.SessionKey{Namespace: "im", Presence: "phones", Client: "1"}, time.Hour)
				if offline {
					t.Fatalf("the client is offline at %v", r.Controller.Now)
				}
				k.handleExpireResult(r.Controller.Now, request, effect.Result{NextOrphanCheckAt: next})
			}
		}
		return n
	}
	r.Controller.Now = start
	if n := countExpiries(time.Minute); n != 2 {
		t.Errorf("its clients were read %d times in a minute, want 2", n)
	}
	r.NodeJudgement.Brake = verdict.Brake{ChangedAt: r.Controller.Now}
	if n := countExpiries(2 * time.Second); n != 1 {
		t.Errorf("its clients were read %d times within 2 s after failover has resumed, want 1", n)
	}
}

func TestALateResultExpiresNoClientsOfARecoveredServer(t *testing.T) {
	now, instance := time.Unix(1000, 0), record.ServerInstance{Server: "im/a", Incarnation: "1"}
	state := &instanceState{}
	rec := orphansReconciler{serverInstances: map[record.ServerInstance]*instanceState{instance: state}}
	state.update(now, now, false)
	state.update(now.Add(time.Second), time.Time{}, false)
	request := effect.ExpireOrphans{Server: instance.Server, Incarnation: instance.Incarnation}
	if rec.handleExpireResult(now.Add(time.Second), request, effect.Result{NextOrphanCheckAt: now.Add(time.Minute)}); !state.nextCheckAt.IsZero() {
		t.Errorf("the server's clients are checked again at %v", state.nextCheckAt)
	}
}
