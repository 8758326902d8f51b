package controllers

import (
	"maps"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// judgementOfShop has two Presences of pods, each with the given brake.
func judgementOfShop(b verdict.Brake) *assess.Result {
	p := &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic}}}}
	g := &assess.MemberGroup{MemberKind: v1alpha1.SubjectServers, Presence: p, Judgement: verdict.Judgement{Brake: b}}
	return &assess.Result{Groups: map[types.NamespacedName]*assess.MemberGroup{{Namespace: "shop", Name: "web"}: g, {Namespace: "shop", Name: "db.derived"}: g}}
}

func TestOnlyFailuresHaveATimestamp(t *testing.T) {
	for _, tt := range []struct {
		name, presence   string
		reason           v1alpha1.FailoverReason
		state            string
		receivers, moved int32
		want             []string
	}{
		{"a hung pod leaves its Service", "web", "Overloaded", "Moving", 2, 0, []string{"Acted"}},
		{"the clients of a dead pod aren't counted", "db.derived", "Dead", "NotCounted", 2, 0, []string{"Acted"}},
		{"clients stay on a hung pod", "web", "Overloaded", "TimedOut", 2, 0, []string{"Acted", "TimedOut"}},
		{"a pod recovers before any action", "web", "Overloaded", "Recovered", 0, 0, nil},
		{"a hung process still has its connections", "web", "Stuck", "Moving", 0, 0, nil},
		{"a hung process has lost its connections", "web", "Stuck", "Moved", 0, 3, []string{"Acted"}},
		{"a user's Presence advises", "web", "Overloaded", "Advised", 0, 0, []string{"Advised"}},
		{"a derived Presence advises", "db.derived", "Overloaded", "Advised", 0, 0, nil},
		{"Rollcall advises on a node", "nodes", "Dead", "Advised", 0, 0, nil},
		{"connections to a node are closed", "nodes", "Dead", "Moved", 0, 3, []string{"Acted"}},
		{"a drain succeeds", "web", "Drain", "Moved", 2, 3, nil},
		{"a drain times out", "web", "Drain", "TimedOut", 2, 3, []string{"TimedOut"}},
		{"a slow pod gives clients away", "web", "Surplus", "Moved", 2, 3, nil},
		{"a slow pod would go on trial", "web", "Slow", "Advised", 0, 0, nil},
		{"a new pod doesn't get its share", "web", "Returned", "TimedOut", 1, 0, nil},
		{"the move of a failed pod is undone", "web", "Overloaded", "Undone", 2, 3, []string{"Undone"}},
		{"the trial of a slow pod is undone", "db.derived", "Slow", "Undone", 2, 3, []string{"Undone"}},
		{"the move of a surplus is undone", "web", "Surplus", "Undone", 2, 3, []string{"Undone"}},
		{"the Presence is gone", "gone", "Overloaded", "Moved", 2, 3, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := judgementOfShop(verdict.Brake{})
			for _, second := range []int64{100, 300, 200} {
				fo := &v1alpha1.Failover{
					Namespace: "shop",
					Spec:      v1alpha1.FailoverSpec{Presence: tt.presence, Reason: tt.reason},
					Status: v1alpha1.FailoverStatus{
						Receivers: tt.receivers, Moved: tt.moved, DecidedAt: new(metav1.NewMicroTime(time.Unix(second, 0))),
						Conditions: []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Reason: tt.state}},
					},
				}
				if tt.state != v1alpha1.ReasonMoving {
					fo.Status.CompletedAt = fo.Status.DecidedAt
				}
				if tt.presence == "nodes" {
					fo.Spec.Scope, r.NodeFailovers = v1alpha1.ScopeNode, append(r.NodeFailovers, fo)
				} else {
					r.Failovers = append(r.Failovers, fo)
				}
			}
			want := map[resultLabels]time.Time{}
			for _, result := range tt.want {
				want[resultLabels{"shop", tt.presence, result}] = time.Unix(300, 0)
			}
			if got := lastFailoverTimes(r); !maps.EqualFunc(got, want, time.Time.Equal) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

func TestATestThatClearsThePodRaisesNoAlert(t *testing.T) {
	r := judgementOfShop(verdict.Brake{})
	r.Failovers = []*v1alpha1.Failover{{
		Namespace: "shop",
		Spec:      v1alpha1.FailoverSpec{Presence: "web", Reason: v1alpha1.FailoverSlow},
		Status: v1alpha1.FailoverStatus{
			CompletedAt: new(metav1.NewMicroTime(time.Unix(100, 0))), Impact: &v1alpha1.FailoverImpact{TroubleFollowed: true},
			Conditions: []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Reason: v1alpha1.ReasonUndone}},
		},
	}}
	if got := lastFailoverTimes(r); len(got) > 0 {
		t.Errorf("got %v", got)
	}
}

func TestOneFaultAlertsOneOwner(t *testing.T) {
	const now = 10_000
	failover := func(presence, state string, at int64) *v1alpha1.Failover {
		decidedAt := new(metav1.NewMicroTime(time.Unix(at, 0)))
		return &v1alpha1.Failover{
			Namespace: "shop", CreationTimestamp: metav1.Unix(at, 0),
			Spec: v1alpha1.FailoverSpec{Presence: presence, Reason: v1alpha1.FailoverOverloaded},
			Status: v1alpha1.FailoverStatus{
				DecidedAt: decidedAt, CompletedAt: decidedAt, Conditions: []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Reason: state}},
			},
		}
	}
	for _, tt := range []struct {
		name            string
		callee          *v1alpha1.Failover
		isCallerAlerted bool
	}{
		{"the callee's clients have stayed", failover("db.derived", "TimedOut", now-60), false},
		{"Rollcall only watches the callee", failover("db.derived", "Advised", now-60), true},
		{"the callee's alert has ended", failover("db.derived", "TimedOut", now-3600), true},
	} {
		r, caller := judgementOfShop(verdict.Brake{}), failover("web", "Moved", now)
		caller.Status.Receivers, caller.Status.Cause = 2, &v1alpha1.HangCause{Callee: v1alpha1.Callee{Namespace: "shop", Presence: "db.derived"}}
		r.Failovers = []*v1alpha1.Failover{tt.callee, caller}
		if _, got := lastFailoverTimes(r)[resultLabels{"shop", "web", resultActed}]; got != tt.isCallerAlerted {
			t.Errorf("%s: the caller's owner gets an alert: %t", tt.name, got)
		}
	}
}

func TestAMoveCountsAsActedOnceItsImpactIsKnown(t *testing.T) {
	startedAt := metav1.NewTime(time.Unix(100, 0))
	unmeasured, measured := &v1alpha1.FailoverImpact{StartedAt: startedAt}, &v1alpha1.FailoverImpact{After: &v1alpha1.ClientExperience{}}
	for _, tt := range []struct {
		name   string
		reason v1alpha1.FailoverReason
		impact *v1alpha1.FailoverImpact
		age    time.Duration
		want   bool
	}{
		{"the move may still be undone", "Overloaded", unmeasured, 15 * time.Second, false},
		{"the move is measured, and stays", "Overloaded", measured, 20 * time.Second, true},
		{"the measurement never arrives", "Overloaded", unmeasured, maxImpactDelay, true},
		{"no severer watches the pod", "Overloaded", nil, 0, true},
		{"the move of a dead pod is never undone", "Dead", unmeasured, 0, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := judgementOfShop(verdict.Brake{})
			r.Controller.Now = startedAt.Add(tt.age)
			r.Failovers = []*v1alpha1.Failover{{
				Namespace: "shop",
				Spec:      v1alpha1.FailoverSpec{Presence: "web", Reason: tt.reason},
				Status:    v1alpha1.FailoverStatus{Moved: 3, FirstMovedAt: &metav1.MicroTime{Time: startedAt.Time}, Impact: tt.impact},
			}}
			if _, got := lastFailoverTimes(r)[resultLabels{"shop", "web", resultActed}]; got != tt.want {
				t.Errorf("got %t, want %t", got, tt.want)
			}
		})
	}
}

func TestAStopNamesOnlyThePresenceThatCausesIt(t *testing.T) {
	stopped := func(reason, message string) verdict.Brake {
		return verdict.Brake{FailoverStopped: true, Reason: reason, Message: message}
	}
	for _, tt := range []struct {
		name           string
		servers, nodes verdict.Brake
		want           []stopLabels
	}{
		{name: "nothing is stopped"},
		{name: "etcd is down", servers: stopped("StoreAway", "etcd"), nodes: stopped("StoreAway", "etcd"), want: []stopLabels{{reason: "StoreAway"}}},
		{name: "too many nodes have failed", nodes: stopped("TooManyLost", "nodes"), want: []stopLabels{{reason: "TooManyLost"}}},
		{name: "too many servers have failed", servers: stopped("TooManyLost", "servers"), want: []stopLabels{
			{"shop", "web", "Automatic", "TooManyLost"}, {"shop", "db.derived", "Automatic", "TooManyLost"},
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := judgementOfShop(tt.servers)
			r.NodeJudgement.Brake = tt.nodes
			if got := failoverStops(r); len(got) != len(tt.want) || slices.ContainsFunc(tt.want, func(l stopLabels) bool { return !got[l] }) {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}
