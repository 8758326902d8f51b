package presence

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestProbeAcceptedConditionExplainsRefusedProbe(t *testing.T) {
	const limited, closed = "it answers 429 Too Many Requests: it limits the rate", "it requires a client certificate"
	for _, tt := range []struct {
		name                 string
		refusals, unmeasured map[string]string
		cause                string
	}{
		{"no server refuses the probe", nil, nil, ""},
		{"one server refuses the probe", map[string]string{"im/b": limited}, nil, "1 of 3 servers refuse the probe, so Rollcall only acts if they stop answering at all. im/b: " + limited + "."},
		{"three servers refuse the probe for two reasons", map[string]string{"im/a": limited, "im/b": limited, "im/c": closed}, nil,
			"im/a: " + limited + ". im/c: " + closed + "."},
		{"the metrics of one server don't show its progress", nil, map[string]string{"im/a": "its metrics have no queue"},
			"Rollcall can't tell whether 1 of 3 servers get work done, so only their health check counts. im/a: its metrics have no queue."},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := probeProblems{refusals: tt.refusals, unmeasured: tt.unmeasured, members: 3}.worst()
			if p.Exists() != (tt.cause != "") || !strings.HasSuffix(p.Cause, tt.cause) {
				t.Errorf("got %+v", p)
			}
		})
	}
}

func TestStatusNamesWhyPodsCannotBeProbed(t *testing.T) {
	const command = "kubectl presence network-policy web -n shop"
	now := time.Unix(10_000, 0)
	http, blockedSince := v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, now.Add(-verdict.BlockedAfter)
	metricsRefused := verdict.PodEvidence{Observations: []verdict.Observation{{ObserverOnline: true, Progress: wire.WorkProgress{Detail: "nothing listens on 10.0.0.1:9090 for metrics"}}}}
	for _, tt := range []struct {
		name                    string
		probe                   v1alpha1.ProbeSpec
		evidence                verdict.PodEvidence
		verdict                 verdict.Verdict
		wantReason, wantMessage string
	}{
		{"a blocked probe wins over Suspect", http, verdict.PodEvidence{}, verdict.Verdict{State: verdict.Suspect, BlockedSince: blockedSince}, v1alpha1.ReasonProbeBlocked, command},
		{"only the metrics are blocked", http, verdict.PodEvidence{}, verdict.Verdict{State: verdict.Alive, BlockedSince: blockedSince}, v1alpha1.ReasonProbeBlocked, "1 of 2 running servers"},
		{"a failed server wins over a blocked probe", http, verdict.PodEvidence{}, verdict.Verdict{State: verdict.Overloaded, BlockedSince: blockedSince}, v1alpha1.ReasonOverloaded, command},
		{"it is too early to blame a policy", http, verdict.PodEvidence{}, verdict.Verdict{State: verdict.Suspect, BlockedSince: now}, v1alpha1.ReasonSuspect, "No server refuses"},
		{"refused metrics have two possible causes", http, metricsRefused, verdict.Verdict{State: verdict.Alive}, v1alpha1.ReasonProgressUnknown, command},
		{"a tenant has left out the probe", v1alpha1.ProbeSpec{}, verdict.PodEvidence{LacksProbe: true}, verdict.Verdict{State: verdict.Unknown}, v1alpha1.ReasonProbeRefused, "Set servers.probe"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := &v1alpha1.Presence{
				Namespace: "shop", Name: "web",
				Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Probe: tt.probe, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise}}},
			}
			group := &assess.MemberGroup{
				Presence: p, MemberKind: v1alpha1.SubjectServers,
				Members: []string{"shop/a", "shop/b"}, ControllerState: verdict.ControllerState{Now: now},
				Evidence:  map[string]verdict.PodEvidence{"shop/a": tt.evidence},
				Judgement: verdict.Judgement{Verdicts: map[string]verdict.Verdict{"shop/a": tt.verdict, "shop/b": {State: verdict.Alive}}},
			}
			s := readyStatus()
			s.setProbeCondition(group)
			s.setDivertedCondition(group)
			s.setHealth(group)
			c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionProbeAccepted)
			if got := SummaryReason(p, s.Conditions); got != tt.wantReason || c == nil || !strings.Contains(c.Message, tt.wantMessage) {
				t.Errorf("got the reason %s and %+v, want %s and %q", got, c, tt.wantReason, tt.wantMessage)
			}
		})
	}
}
