package core

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Each list gets one element, because the lists of Contents have no order.
func TestSnapshotKeepsEachKindOfInput(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	c := New(Config{}, now)
	for _, in := range []Input{
		ServerUpdate{Reset: true, Put: map[string]record.Server{"ns/a": {Incarnation: "1"}, "ns/lost": {Incarnation: "2"}}},
		ObservationUpdate{Reset: true, Put: map[record.ObservationKey]record.Observation{
			{Pod: "ns/a", Observer: "node-a"}: {Observation: wire.Observation{Result: wire.ProbeHung}, ObserverBootTime: 7},
		}},
		SuspicionUpdate{Reset: true, Put: map[record.SuspicionKey]record.Suspicion{{Node: "node-b", Reporter: "node-a"}: {ReporterBootTime: 7}}},
		AgentSessionUpdate{Reset: true, Put: map[record.SessionKey]record.Session{{Client: "node-a:0"}: {Server: "ns/a", Offline: true, LastSeen: 5, Since: 9}}},
		DirectiveUpdate{Reset: true, Put: map[string]record.Directive{"ns/a": {Drain: true}}},
		FailoverPauseUpdate{Reset: true, Put: map[string]record.FailoverPause{"pause": {}}},
		FallbackAssignmentUpdate{Reset: true, Put: map[string]record.FallbackProbeAssignment{"ns/a": {}}},
		PendingFailbackUpdate{Reset: true, Put: map[string]record.PendingFailback{"ns/a": {}}},
		FlapPenaltyUpdate{Reset: true, Put: map[string]record.FlapPenalty{"ns/a": {}}},
		ServerUpdate{Deleted: []string{"ns/lost"}},
		LeaseUpdate{evidence.KubeletLease{Node: "node-b", ReadStartedAt: now}},
		ObjectUpdate{Namespace: &corev1.Namespace{
			Name: "ns", Labels: map[string]string{v1alpha1.ModeLabel: "automatic", v1alpha1.FailoverLabel: "false"}}},
		IngressUpdate{Namespace: "ns", Name: "web", Ingress: &affinity.Ingress{IsPrimary: true}},
		IngressAccessChange{IsDenied: true},
		GatewayObjectUpdate{Ref: affinity.Ref{Kind: "HTTPRoute", Name: "web"}, Object: &affinity.Object{}},
		GatewayAccessChange{Kind: "GRPCRoute", IsDenied: true},
		EffectDone{effect.Result{Request: effect.Envelope{Effect: patchNodesPermission}, Confirmed: true}},
		EffectDone{effect.Result{Request: effect.Envelope{Effect: readSelectorOf("web")}, Confirmed: true, SelectorImmutable: true}},
		LeadershipChange{Term: 3},
	} {
		now = now.Add(time.Second)
		c.Apply(now, in)
	}
	var recording bytes.Buffer
	if err := NewRecorder(&recording).WriteHeader(now, c.Snapshot()); err != nil {
		t.Fatal(err)
	}
	r, err := NewRecordingReader(&recording)
	if err != nil {
		t.Fatal(err)
	}
	parts := func(c *Core) []any {
		return []any{c.evidence.Contents(now), c.objects.Contents(), c.objects.NamespaceChoice("ns"), c.permissions, c.workloadSelectors, c.leaderTerm}
	}
	want := parts(c)
	for i, got := range parts(r.Snapshot.NewCore()) {
		if !reflect.DeepEqual(got, want[i]) {
			t.Errorf("got\n%+v, want\n%+v", got, want[i])
		}
	}
}
