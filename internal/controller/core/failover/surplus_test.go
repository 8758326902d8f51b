package failover

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// trimmed returns a Failover that leaves 525 of a server's 667 connections. The arguments are the
// severer's report.
func trimmed(reason string, closed, left int32) *v1alpha1.Failover {
	fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{
		Server: "web-1", Reason: v1alpha1.FailoverRebalance, Incarnation: "now", Clients: 667, Count: new(int32(629)), Keep: new(int32(525)),
	}}
	if reason != "" {
		fo.Status.Severed = &v1alpha1.Severed{Port: 8080, Connections: closed, Remaining: left}
		fo.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionSevering, Reason: reason}}
	}
	return fo
}

func TestRebalancingWaitsForAllSeverers(t *testing.T) {
	waiting, done := trimmed(v1alpha1.ReasonWaiting, 0, 667), trimmed(v1alpha1.ReasonNoSurplus, 300, 520)
	for _, c := range []struct {
		name     string
		all      []*v1alpha1.Failover
		creating bool
		want     Surplus
	}{
		{"all severers have counted", []*v1alpha1.Failover{waiting, waiting}, false, Surplus{Chosen: true, Over: true}},
		{"one severer hasn't counted", []*v1alpha1.Failover{waiting, trimmed("", 0, 0)}, false, Surplus{Over: true}},
		{"another Failover is being created", []*v1alpha1.Failover{waiting}, true, Surplus{Over: true}},
		{"no server has a surplus", []*v1alpha1.Failover{done, done}, false, Surplus{Chosen: true, Closed: 600}},
		{"one server has a surplus", []*v1alpha1.Failover{done, waiting}, false, Surplus{Chosen: true, Over: true, Closed: 300}},
		{"another kind of Failover doesn't count", []*v1alpha1.Failover{done, {}}, false, Surplus{Chosen: true, Closed: 300}},
	} {
		if got := SurplusOf(start, c.all, c.creating, nil); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

// With four servers, a random choice gives the new server a quarter of the clients.
func TestClientsThatComeBackAreNotDisconnectedForever(t *testing.T) {
	for _, c := range []struct {
		name  string
		after time.Duration
		has   int
		want  bool
	}{
		{"the new server gets no clients", vainAfter, 0, true},
		{"the new server gets clients", vainAfter, 60, false},
		{"the clients had no time to reconnect yet", vainAfter - 1, 0, false},
	} {
		fo := trimmed(v1alpha1.ReasonSevering, 200, 667)
		fo.Spec.Targets = []v1alpha1.FailoverTarget{{Server: "web-4", Weight: 525}}
		fo.Status.Severed.FirstAt = new(metav1.NewMicroTime(start))
		got := SurplusOf(start.Add(c.after), []*v1alpha1.Failover{fo}, false, map[string]int{"web-1": 667, "web-2": 667, "web-3": 667, "web-4": c.has})
		if got.Vain != c.want {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

func TestSurplusConnectionsAreClosedStepByStep(t *testing.T) {
	type look struct {
		after        time.Duration
		severing     string
		closed, left int32
		surplus      Surplus
		held         string

		rate           int32 // of the order; -1: there is none
		moved, pending int32
		outcome        string
		message        string
	}
	const moving = v1alpha1.ReasonMoving
	chosen, over := Surplus{Chosen: true}, Surplus{Chosen: true, Over: true}
	for name, looks := range map[string][]look{
		"until no server has a surplus": {
			{rate: 0, pending: 142, outcome: moving},
			{after: time.Second, severing: v1alpha1.ReasonWaiting, left: 667, surplus: Surplus{Over: true}, rate: 0, pending: 142, outcome: moving},
			{after: time.Second, severing: v1alpha1.ReasonWaiting, left: 667, surplus: over, rate: 16, pending: 142, outcome: moving},
			{after: 10 * time.Second, severing: v1alpha1.ReasonSevering, closed: 160, left: 547, surplus: over, rate: 16, moved: 120, pending: 22, outcome: moving},
			{after: time.Second, severing: v1alpha1.ReasonNoSurplus, closed: 500, left: 525, surplus: chosen, rate: 16, moved: 142, outcome: moving},
			{after: evenFor, severing: v1alpha1.ReasonNoSurplus, closed: 500, left: 525, surplus: chosen, rate: -1, moved: 142, outcome: v1alpha1.ReasonMoved,
				message: "closed 500 connections, and the server has 525 left"},
		},
		"a held move closes no connections, and is cancelled in the end": {
			{severing: v1alpha1.ReasonSevering, closed: 100, left: 600, surplus: over, rate: 16, moved: 67, pending: 75, outcome: moving},
			{after: MinDeadline - 1, held: "web-2 is Suspect", severing: v1alpha1.ReasonWaiting, closed: 100, left: 600, surplus: over, rate: 0, moved: 67, pending: 75, outcome: moving},
			{after: 1, held: "web-2 is Suspect", severing: v1alpha1.ReasonWaiting, closed: 100, left: 600, surplus: over, rate: -1, moved: 67, pending: 75, outcome: v1alpha1.ReasonCancelled,
				message: "Paused for 1m0s: web-2 is Suspect."},
		},
		"a severer is missing": {
			{rate: 0, pending: 142, outcome: moving},
			{after: MinDeadline, rate: -1, pending: 142, outcome: v1alpha1.ReasonNotCounted, message: "a severer hasn't reported"},
		},
		"the kernel refuses": {
			{severing: v1alpha1.ReasonNotPermitted, left: 667, surplus: over, rate: 16, pending: 142, outcome: moving},
			{after: MinDeadline, severing: v1alpha1.ReasonNotPermitted, left: 667, surplus: over, rate: -1, pending: 142, outcome: v1alpha1.ReasonTimedOut, message: "The condition Severing says why"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			begun, memory, facts := stuck()
			fo := trimmed("", 0, 0)
			fo.Status = begun.Status
			fo.Namespace, fo.Name = "im", "trim-1"
			facts.Directive.Failover, facts.State, facts.Proven, facts.Rate = "im/trim-1", verdict.Alive, false, 50
			memory.Pace.Rate, memory.Pace.AdjustedAt = 16, facts.Now
			for i, l := range looks {
				facts.Now, facts.Surplus, memory.Pace.PauseReason = facts.Now.Add(l.after), l.surplus, l.held
				facts.Surplus.Closed = int(l.closed)
				facts.Service, facts.Severed = &Service{}, trimmed(l.severing, l.closed, l.left).Status.Severed
				step := Advance(fo, memory, facts)
				memory, fo.Status = step.Memory, step.Status
				rate := int32(-1)
				if o := step.Status.Sever; o != nil {
					rate = o.ClientsPerSecond
				}
				if rate != l.rate || step.Status.Moved != l.moved || step.Status.Pending != l.pending || Outcome(fo) != l.outcome {
					t.Errorf("step %d: got rate %d, moved %d, pending %d, outcome %s; want %+v", i, rate, step.Status.Moved, step.Status.Pending, Outcome(fo), l)
				}
				if said := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing).Message; !strings.Contains(said, l.message) {
					t.Errorf("step %d: got message %q, want %q", i, said, l.message)
				}
			}
		})
	}
}
