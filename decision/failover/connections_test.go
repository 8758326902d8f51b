package failover

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// Each case is a Failover of a pod with 100 connections. A countStep contains what the kernels and the
// severer count at that time, and the expected status.
func TestFailoverStatusFollowsConnectionCounts(t *testing.T) {
	type countStep struct {
		after             time.Duration
		onPod, onOthers   int // as the kernels report; a negative onPod means unknown
		closed, remaining int // as the severer reports; a negative remaining means no report
		change            func(*StepInput)
		isHeld            bool

		outcome             string
		moved, pending      int32
		severed, ownTimeout int32
		message             string
	}
	withoutReport := func(l countStep) countStep { l.remaining = -1; return l }
	unreadable := func(f *StepInput) { f.pod().Connections.UnreadableReason = "a sandbox hides them" }
	lossless := func(f *StepInput) { f.SevererReport.HandedOver, f.SevererReport.Drained = 60, 40 }
	unanswered := func(f *StepInput) { lossless(f); f.SevererReport.Unanswered = 7 }
	recovered := func(f *StepInput) { f.PodState, f.PodStateProven = verdict.Alive, false }
	for _, c := range []struct {
		name  string
		looks []countStep
	}{
		{"all connections are closed, and all clients reconnect to other servers", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onPod: 100, onOthers: 205, closed: 20, remaining: 80, outcome: v1alpha1.ReasonMoving, moved: 20, pending: 80, severed: 20},
			{after: time.Second, onPod: 100, onOthers: 290, closed: 100, remaining: 0, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: time.Second, onPod: 0, onOthers: 300, closed: 100, remaining: 0, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: policy.ResetTrackingTime, onPod: 0, onOthers: 300, closed: 100, remaining: 0, outcome: v1alpha1.ReasonMoved, moved: 100, severed: 100,
				message: "The server has no connections left. It had 100: the severer closed 100, and the other servers gained 100."},
		}},
		{"a connection counts once if the count of the remaining ones is older than its handover", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onPod: 100, onOthers: 200, closed: 100, remaining: 100, outcome: v1alpha1.ReasonMoving, moved: 100, pending: 100, severed: 100},
			{after: time.Second, onOthers: 300, closed: 100, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: policy.ResetTrackingTime, onOthers: 300, closed: 100, outcome: v1alpha1.ReasonMoved, moved: 100, severed: 100, message: "It had 100"},
		}},
		{"closed connections count, although the other servers don't show all of them", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onOthers: 230, closed: 100, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: policy.ResetTrackingTime - 1, onOthers: 230, closed: 100, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: 1, onOthers: 230, closed: 100, outcome: v1alpha1.ReasonMoved, moved: 100, severed: 100, message: "the other servers gained 30."},
		}},
		{"some clients reconnect to the same server before its Services have changed", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onOthers: 290, closed: 100, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: minTimeWithoutConnections - 1, onOthers: 290, closed: 100, remaining: 3, outcome: v1alpha1.ReasonMoving, moved: 100, pending: 3, severed: 100},
			{after: 1, onOthers: 293, closed: 103, outcome: v1alpha1.ReasonMoving, moved: 103, severed: 103},
		}},
		{"a client reuses the port of its reset connection, and reaches the hung pod again", []countStep{
			{onOthers: 300, closed: 100, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: 9 * time.Second, onOthers: 300, closed: 100, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: time.Second, onOthers: 300, closed: 101, outcome: v1alpha1.ReasonMoving, moved: 101, severed: 101},
			{after: policy.ResetTrackingTime, onOthers: 300, closed: 101, outcome: v1alpha1.ReasonMoved, moved: 101, severed: 101},
		}},
		{"without a reset, the Failover ends sooner", []countStep{
			{onOthers: 300, closed: 100, change: lossless, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: minTimeWithoutConnections, onOthers: 300, closed: 100, change: lossless, outcome: v1alpha1.ReasonMoved, moved: 100, severed: 100,
				message: "The requests of 60 were handed over, and answered by another pod. The severer drained 40, so their clients send the next requests elsewhere. None was reset."},
		}},
		{"a handover without an answer isn't called answered", []countStep{
			{onOthers: 300, closed: 100, change: unanswered, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: minTimeWithoutConnections, onOthers: 300, closed: 100, change: unanswered, outcome: v1alpha1.ReasonMoved, moved: 100, severed: 100,
				message: "The requests of 60 were handed over to another pod, but 7 of them got no complete answer."},
		}},
		{"resets are counted apart from handovers", []countStep{
			{onOthers: 300, closed: 103, change: lossless, outcome: v1alpha1.ReasonMoving, moved: 103, severed: 103},
			{after: policy.ResetTrackingTime, onOthers: 300, closed: 103, change: lossless, outcome: v1alpha1.ReasonMoved, moved: 103, severed: 103, message: "The severer reset 3."},
		}},
		{"a server that answers again serves the clients that return", []countStep{
			{onOthers: 300, closed: 100, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 100},
			{after: minTimeWithoutConnections, onOthers: 300, closed: 100, change: recovered, outcome: v1alpha1.ReasonMoved, moved: 100, severed: 100},
		}},
		{"many clients connected after the last count", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onPod: 100, onOthers: 200, closed: 20, remaining: 280, outcome: v1alpha1.ReasonMoving, moved: 20, pending: 280, severed: 20},
			{after: 2 * time.Second, onOthers: 500, closed: 300, outcome: v1alpha1.ReasonMoving, moved: 300, severed: 300},
		}},
		{"clients leave on their own", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onPod: 60, onOthers: 240, closed: 10, remaining: 60, outcome: v1alpha1.ReasonMoving, moved: 40, pending: 60, severed: 10, ownTimeout: 30},
		}},
		{"all clients leave on their own, and the other servers don't show them", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onOthers: 200, outcome: v1alpha1.ReasonMoving},
			{after: minTimeWithoutConnections, onOthers: 200, outcome: v1alpha1.ReasonMoved, moved: 100, ownTimeout: 100, message: "the other servers gained 0."},
		}},
		{"late counts of other servers don't count as moved clients", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: time.Second, onPod: 90, onOthers: 250, outcome: v1alpha1.ReasonMoving, pending: 90}),
			{after: time.Second, onPod: 80, onOthers: 255, closed: 10, remaining: 80, outcome: v1alpha1.ReasonMoving, moved: 10, pending: 80, severed: 10},
		}},
		{"new clients of other servers don't count as moved", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: maxInitialConnCountAge, onPod: 97, onOthers: 290, outcome: v1alpha1.ReasonMoving, moved: 3, pending: 97, ownTimeout: 3}),
		}},
		{"the number of moved clients never decreases", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: maxInitialConnCountAge, onPod: 50, onOthers: 250, outcome: v1alpha1.ReasonMoving, moved: 50, pending: 50, ownTimeout: 50}),
			withoutReport(countStep{after: time.Second, onPod: 50, onOthers: 210, outcome: v1alpha1.ReasonMoving, moved: 50, pending: 50, ownTimeout: 50}),
		}},
		{"a server that answers again keeps its other clients", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onPod: 100, onOthers: 230, closed: 30, remaining: 70, change: recovered, outcome: v1alpha1.ReasonRecovered, moved: 30, pending: 70, severed: 30,
				message: "The server answers again and keeps its clients. Connections left: 70."},
		}},
		{"the pod is deleted", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: maxInitialConnCountAge, onPod: -1, onOthers: 300, change: func(f *StepInput) { f.pod().Exists = false }, outcome: v1alpha1.ReasonMoving, moved: 100, ownTimeout: 100}),
			withoutReport(countStep{after: minTimeWithoutConnections, onPod: -1, onOthers: 300, outcome: v1alpha1.ReasonMoved, moved: 100, ownTimeout: 100}),
		}},
		{"another pod with the same name doesn't answer yet", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: maxInitialConnCountAge, onPod: 7, onOthers: 300, change: func(f *StepInput) { f.pod().Incarnation = "later" }, outcome: v1alpha1.ReasonMoving, moved: 100, ownTimeout: 100}),
		}},
		{"the node fails, and with it the severer", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: time.Second, onPod: 100, onOthers: 210, closed: 10, remaining: 90, outcome: v1alpha1.ReasonMoving, moved: 10, pending: 90, severed: 10},
			{after: time.Second, onPod: -1, onOthers: 280, closed: 10, remaining: 90, change: func(f *StepInput) { f.PodState = verdict.Dead }, outcome: v1alpha1.ReasonMoving, moved: 80, pending: 20, severed: 10, ownTimeout: 70},
			{after: time.Second, onPod: -1, onOthers: 310, closed: 10, remaining: 90, outcome: v1alpha1.ReasonMoving, moved: 100, severed: 10, ownTimeout: 90},
			{after: policy.ResetTrackingTime, onPod: -1, onOthers: 310, closed: 10, remaining: 90, outcome: v1alpha1.ReasonMoved, moved: 100, severed: 10, ownTimeout: 90},
		}},
		{"the estimates for a dead server differ", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: maxInitialConnCountAge, onPod: -1, onOthers: 280, change: func(f *StepInput) { f.PodState, f.Sever.NodeFailed = verdict.Dead, true },
				outcome: v1alpha1.ReasonMoving, moved: 80, pending: 20, ownTimeout: 80}),
			withoutReport(countStep{after: MinMoveTimeout, onPod: -1, onOthers: 280, outcome: v1alpha1.ReasonNotCounted, moved: 80, pending: 20, ownTimeout: 80}),
		}},
		{"the severer of a hung server stops reporting for a while", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: maxInitialConnCountAge, onPod: -1, onOthers: 900, outcome: v1alpha1.ReasonMoving, pending: 100}),
		}},
		{"severing is off, and the connections stay", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, change: func(f *StepInput) { f.Sever.Policy.Mode = v1alpha1.SeverOff }, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: MinMoveTimeout - 1, onPod: 99, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 99}),
			withoutReport(countStep{after: MinMoveTimeout - 1, onPod: 99, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 99}),
			withoutReport(countStep{after: 1, onPod: 99, onOthers: 200, outcome: v1alpha1.ReasonTimedOut, pending: 99,
				message: "Connections left: 99. None closed in the last 1m0s. To have them closed, set servers.failover.sever.mode to Paced"}),
		}},
		{"connections that come and go don't extend the deadline", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, change: func(f *StepInput) { f.Sever.Policy.Mode = v1alpha1.SeverOff }, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: time.Second, onPod: 101, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 101}),
			withoutReport(countStep{after: MinMoveTimeout / 2, onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: MinMoveTimeout / 2, onPod: 101, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 101}),
			withoutReport(countStep{after: MinMoveTimeout / 2, onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonTimedOut, pending: 100}),
		}},
		{"the controller couldn't run for a while", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: 2 * time.Second, onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: 2 * MinMoveTimeout, onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: v1alpha1.SeverOrderGood, onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
		}},
		{"Services still route to the server", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, change: func(f *StepInput) { f.Sever.PodOutOfService = false }, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: MinMoveTimeout, onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonTimedOut, pending: 100,
				message: "Connections left: 100. None closed in the last 1m0s: Services still route new connections to the server"}),
		}},
		{"a move that is held because of slow receivers doesn't time out", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			withoutReport(countStep{after: 2 * MinMoveTimeout, onPod: 100, onOthers: 200, isHeld: true, outcome: v1alpha1.ReasonMoving, pending: 100}),
		}},
		{"the severer finds no connections, because it can't see them", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, outcome: v1alpha1.ReasonMoving, pending: 100}),
			{after: minTimeWithoutConnections, onPod: -1, onOthers: 200, change: unreadable, outcome: v1alpha1.ReasonMoving, pending: 100},
			{after: minTimeWithoutConnections, onPod: -1, onOthers: 200, change: unreadable, outcome: v1alpha1.ReasonMoving, pending: 100},
		}},
		{"Rollcall is paused", []countStep{
			withoutReport(countStep{onPod: 100, onOthers: 200, change: func(f *StepInput) { f.CancelReason = "Paused." }, outcome: v1alpha1.ReasonCancelled}),
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			fo, progress, input := ignoredFailover()
			progress.StartedAt = input.Now
			for i, l := range c.looks {
				input.Now = input.Now.Add(l.after)
				input.pod().Connections = ConnectionCounts{OnSourcePod: l.onPod, OnOtherPods: l.onOthers}
				if l.remaining >= 0 {
					input.SevererReport = &v1alpha1.Severed{Port: 8080, Connections: int32(l.closed), Remaining: int32(l.remaining)}
				}
				if l.change != nil {
					l.change(&input)
				}
				if l.isHeld {
					progress.Pace.HoldReason = "a receiver is slow"
				}
				step := stepWithRuling(fo, progress, input)
				progress, fo.Status = step.Progress, step.Status
				if ProcessingReason(fo) != l.outcome || fo.Status.Moved != l.moved || fo.Status.Pending != l.pending || step.NeedsSessionCount ||
					fo.Status.MovedBy != (v1alpha1.MovedBy{Severed: l.severed, OwnTimeout: l.ownTimeout}) {
					t.Fatalf("step %d: got %s, moved %d, pending %d, moved by %+v; want %s, %d, %d", i, ProcessingReason(fo), fo.Status.Moved, fo.Status.Pending, fo.Status.MovedBy, l.outcome, l.moved, l.pending)
				}
				if message := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing).Message; !strings.Contains(message, l.message) {
					t.Errorf("step %d: got message %q, want %q", i, message, l.message)
				}
			}
		})
	}
}

// Without a severer, nothing counts the connections. A drain then ends soon, and its message says
// what is known.
func TestUncountedConnectionsAreReportedAsUnknown(t *testing.T) {
	for _, c := range []struct {
		name        string
		reason      v1alpha1.FailoverReason
		state       verdict.State
		after       time.Duration
		outcome     string
		wantPhrases []string
	}{
		{"a drain waits for a severer", v1alpha1.FailoverDrain, verdict.Alive, firstConnectionCountTimeout - 1, v1alpha1.ReasonMoving, nil},
		{"a drain ends, and its message says how to put the server back in service", v1alpha1.FailoverDrain, verdict.Alive, firstConnectionCountTimeout, v1alpha1.ReasonNotCounted,
			[]string{"gets no new connections", "is unknown", "agent.sever.enabled", "stays out of service", "kubectl delete failover drain-1 -n im"}},
		{"a failover waits for a hung server to recover", v1alpha1.FailoverOverloaded, verdict.Overloaded, MinMoveTimeout - 1, v1alpha1.ReasonMoving, nil},
		{"the hung server has recovered", v1alpha1.FailoverOverloaded, verdict.Alive, firstConnectionCountTimeout, v1alpha1.ReasonRecovered, nil},
		{"the hung server hasn't recovered", v1alpha1.FailoverOverloaded, verdict.Overloaded, MinMoveTimeout, v1alpha1.ReasonNotCounted, []string{"is unknown"}},
		{"the machine is off", v1alpha1.FailoverDead, verdict.Dead, MinMoveTimeout, v1alpha1.ReasonNotCounted, []string{"their own timeout"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			fo, progress, input := ignoredFailover()
			fo.Name, fo.Namespace, fo.Spec.Reason = "drain-1", "im", c.reason
			input.Directive.Failover = "im/drain-1"
			progress.ClientsToMove, progress.StartedAt = 0, input.Now
			input.Now, input.PodState = input.Now.Add(c.after), c.state
			input.pod().Connections = ConnectionCounts{OnSourcePod: -1}
			step := stepWithRuling(fo, progress, input)
			fo.Status = step.Status
			message := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing).Message
			if ProcessingReason(fo) != c.outcome || step.DeleteDirective {
				t.Errorf("got %s, withdrawn %t: %s", ProcessingReason(fo), step.DeleteDirective, message)
			}
			for _, s := range c.wantPhrases {
				if !strings.Contains(message, s) {
					t.Errorf("%q lacks %q", message, s)
				}
			}
		})
	}
}

func TestNewPodWithSameNameIsNotSevered(t *testing.T) {
	for incarnation, want := range map[string]bool{"now": true, "later": false} {
		fo, progress, input := ignoredFailover()
		input.pod().Connections = ConnectionCounts{OnSourcePod: 100, OnOtherPods: 200}
		input.pod().Incarnation = incarnation
		if step := stepWithRuling(fo, progress, input); (step.Status.Sever != nil) != want {
			t.Errorf("incarnation %s: got the order %+v for the severer", incarnation, step.Status.Sever)
		}
	}
}

func TestNewLeaderContinuesConnectionCount(t *testing.T) {
	fo, _, input := ignoredFailover()
	fo.Spec.Incarnation, fo.Spec.Clients, fo.Status.Moved = "now", 100, 30
	input.Directive.Incarnation = "now"
	input.pod().Connections = ConnectionCounts{OnSourcePod: 70, OnOtherPods: 230}
	progress := RestoreProgress(fo, input)
	for _, elsewhere := range []int{230, 240} {
		input.pod().Connections.OnOtherPods, input.pod().Connections.OnSourcePod = elsewhere, 300-elsewhere
		step := stepWithRuling(fo, progress, input)
		if progress, fo.Status = step.Progress, step.Status; int(step.Status.Moved) != elsewhere-200 {
			t.Errorf("with %d connections to other servers, %d clients are moved, want the growth since 200", elsewhere, step.Status.Moved)
		}
	}
}
