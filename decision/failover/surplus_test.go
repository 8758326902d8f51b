package failover

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// surplusFailover returns a Failover that leaves 525 of a pod's 667 connections. The arguments are the
// severer's report.
func surplusFailover(reason string, closed, left int32) *v1alpha1.Failover {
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
	waiting, done := surplusFailover(v1alpha1.ReasonWaiting, 0, 667), surplusFailover(v1alpha1.ReasonNoSurplus, 300, 520)
	for _, c := range []struct {
		name     string
		all      []*v1alpha1.Failover
		creating bool
		want     RebalanceProgress
	}{
		{"all severers have counted", []*v1alpha1.Failover{waiting, waiting}, false, RebalanceProgress{AllSeverersReady: true, HasSurplusConnections: true}},
		{"one severer hasn't counted", []*v1alpha1.Failover{waiting, surplusFailover("", 0, 0)}, false, RebalanceProgress{HasSurplusConnections: true}},
		{"another Failover is being created", []*v1alpha1.Failover{waiting}, true, RebalanceProgress{HasSurplusConnections: true}},
		{"no server has a surplus", []*v1alpha1.Failover{done, done}, false, RebalanceProgress{AllSeverersReady: true, ClosedConnections: 600}},
		{"one server has a surplus", []*v1alpha1.Failover{done, waiting}, false, RebalanceProgress{AllSeverersReady: true, HasSurplusConnections: true, ClosedConnections: 300}},
		{"another kind of Failover doesn't count", []*v1alpha1.Failover{done, {}}, false, RebalanceProgress{AllSeverersReady: true, ClosedConnections: 300}},
	} {
		if got := RebalanceProgressOf(start, c.all, c.creating, nil); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

// With four pods, a random choice gives the new pod a quarter of the clients.
func TestClientsThatComeBackAreNotDisconnectedForever(t *testing.T) {
	for _, c := range []struct {
		name              string
		after             time.Duration
		newPodConnections int
		want              bool
	}{
		{"the new server gets no clients", affinityCheckDelay, 0, true},
		{"the new server gets clients", affinityCheckDelay, 60, false},
		{"the clients had no time to reconnect yet", affinityCheckDelay - 1, 0, false},
	} {
		fo := surplusFailover(v1alpha1.ReasonSevering, 200, 667)
		fo.Spec.Targets = []v1alpha1.FailoverTarget{{Server: "web-4", Weight: 525}}
		fo.Status.Severed.FirstAt = new(metav1.NewMicroTime(start))
		got := RebalanceProgressOf(start.Add(c.after), []*v1alpha1.Failover{fo}, false, map[string]int{"web-1": 667, "web-2": 667, "web-3": 667, "web-4": c.newPodConnections})
		if got.ClientsReturnToSamePod != c.want {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

func TestSurplusConnectionsAreClosedStepByStep(t *testing.T) {
	type surplusStep struct {
		after          time.Duration
		severingReason string
		closed, left   int32
		surplus        RebalanceProgress
		holdReason     string

		rate           int32 // the rate in the order to the severer; -1: there is no order
		moved, pending int32
		outcome        string
		message        string
	}
	const moving = v1alpha1.ReasonMoving
	allSelected, withSurplus := RebalanceProgress{AllSeverersReady: true}, RebalanceProgress{AllSeverersReady: true, HasSurplusConnections: true}
	for name, steps := range map[string][]surplusStep{
		"until no server has a surplus": {
			{rate: 0, pending: 142, outcome: moving},
			{after: time.Second, severingReason: v1alpha1.ReasonWaiting, left: 667, surplus: RebalanceProgress{HasSurplusConnections: true}, rate: 0, pending: 142, outcome: moving},
			{after: time.Second, severingReason: v1alpha1.ReasonWaiting, left: 667, surplus: withSurplus, rate: 16, pending: 142, outcome: moving},
			{after: 10 * time.Second, severingReason: v1alpha1.ReasonSevering, closed: 160, left: 547, surplus: withSurplus, rate: 16, moved: 120, pending: 22, outcome: moving},
			{after: time.Second, severingReason: v1alpha1.ReasonNoSurplus, closed: 500, left: 525, surplus: allSelected, rate: 16, moved: 142, outcome: moving},
			{after: minTimeWithoutSurplus, severingReason: v1alpha1.ReasonNoSurplus, closed: 500, left: 525, surplus: allSelected, rate: -1, moved: 142, outcome: v1alpha1.ReasonMoved,
				message: "closed 500 connections, and the server has 525 left"},
		},
		"a held move closes no connections, and is cancelled in the end": {
			{severingReason: v1alpha1.ReasonSevering, closed: 100, left: 600, surplus: withSurplus, rate: 16, moved: 67, pending: 75, outcome: moving},
			{after: MinMoveTimeout - 1, holdReason: "web-2 is Suspect", severingReason: v1alpha1.ReasonWaiting, closed: 100, left: 600, surplus: withSurplus, rate: 0, moved: 67, pending: 75, outcome: moving},
			{after: 1, holdReason: "web-2 is Suspect", severingReason: v1alpha1.ReasonWaiting, closed: 100, left: 600, surplus: withSurplus, rate: -1, moved: 67, pending: 75, outcome: v1alpha1.ReasonCancelled,
				message: "Paused for 1m0s: web-2 is Suspect."},
		},
		"a severer is missing": {
			{rate: 0, pending: 142, outcome: moving},
			{after: MinMoveTimeout, rate: -1, pending: 142, outcome: v1alpha1.ReasonNotCounted, message: "a severer hasn't reported"},
		},
		"the kernel refuses": {
			{severingReason: v1alpha1.ReasonNotPermitted, left: 667, surplus: withSurplus, rate: 16, pending: 142, outcome: moving},
			{after: MinMoveTimeout, severingReason: v1alpha1.ReasonNotPermitted, left: 667, surplus: withSurplus, rate: -1, pending: 142, outcome: v1alpha1.ReasonTimedOut, message: "in the last 1m0s. Check that the severer"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			begun, progress, input := ignoredFailover()
			fo := surplusFailover("", 0, 0)
			fo.Status = begun.Status
			fo.Namespace, fo.Name = "im", "trim-1"
			input.Directive.Failover, input.PodState, input.PodStateProven, input.ClientsPerSecond = "im/trim-1", verdict.Alive, false, 50
			progress.Pace.Rate, progress.Pace.AdjustedAt = 16, input.Now
			for i, l := range steps {
				input.Now, input.SurplusConnections, progress.Pace.HoldReason = input.Now.Add(l.after), l.surplus, l.holdReason
				input.SurplusConnections.ClosedConnections = int(l.closed)
				input.pod().Connections, input.SevererReport = ConnectionCounts{}, surplusFailover(l.severingReason, l.closed, l.left).Status.Severed
				step := NextStep(fo, progress, input)
				progress, fo.Status = step.Progress, step.Status
				rate := int32(-1)
				if o := step.Status.Sever; o != nil {
					rate = o.ClientsPerSecond
				}
				if rate != l.rate || step.Status.Moved != l.moved || step.Status.Pending != l.pending || ProcessingReason(fo) != l.outcome {
					t.Errorf("step %d: got rate %d, moved %d, pending %d, outcome %s; want %+v", i, rate, step.Status.Moved, step.Status.Pending, ProcessingReason(fo), l)
				}
				if message := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing).Message; !strings.Contains(message, l.message) {
					t.Errorf("step %d: got message %q, want %q", i, message, l.message)
				}
			}
		})
	}
}

func TestASurplusThatStaysSaysWhy(t *testing.T) {
	const idle, blocked = "The server's connections are idle.", "the pod can't reach its peers"
	for _, tt := range []struct{ severerMessage, handoverProblem, want string }{
		{idle, "", "The severer has drained no connection. " + idle},
		{idle, blocked, "The severer has drained no connection. Drains fail: " + blocked + "."},
		{"", "", "The severer has drained no connection. Check that the severer on the server's node runs."},
	} {
		begun, progress, input := ignoredFailover()
		fo := surplusFailover("", 0, 0)
		fo.Namespace, fo.Name, fo.Spec.Reason, fo.Status = "im", "trim-1", v1alpha1.FailoverSurplus, begun.Status
		input.Directive.Failover, input.PodState, input.pod().Connections = "im/trim-1", verdict.Alive, ConnectionCounts{}
		input.Sever.SevererMessage, input.SevererReport = tt.severerMessage, &v1alpha1.Severed{Port: 8080, Remaining: 667, HandoverProblem: tt.handoverProblem}
		progress.LastDisconnectAt = input.Now.Add(-maxDrainGap)

		got := meta.FindStatusCondition(NextStep(fo, progress, input).Status.Conditions, v1alpha1.ConditionProcessing)
		if got.Reason != v1alpha1.ReasonCancelled || got.Message != tt.want {
			t.Errorf("got %s with %q, want Cancelled with %q", got.Reason, got.Message, tt.want)
		}
	}
}

func TestAReliefWaitsForLateSeverersButNotForever(t *testing.T) {
	fo, progress, input := ignoredFailover()
	fo.Spec = surplusFailover("", 0, 0).Spec
	fo.Spec.Reason, input.PodState, input.pod().Connections = v1alpha1.FailoverSurplus, verdict.Alive, ConnectionCounts{}
	var elapsed time.Duration
	for ; !IsFinished(fo) && elapsed < MinMoveTimeout; elapsed += time.Second {
		input.Now = start.Add(elapsed)
		step := NextStep(fo, progress, input)
		fo.Status, progress = step.Status, step.Progress
	}
	if elapsed != 2*maxDrainGap {
		t.Errorf("without a report of the severer, the Failover ends after %v, want %v", elapsed, 2*maxDrainGap)
	}
}

func TestACancelledFailoverCountsAllClientsThatTheSevererHasMoved(t *testing.T) {
	drain, progress, input := ignoredFailover()
	surplus := surplusFailover("", 0, 0)
	surplus.Namespace, surplus.Name, surplus.Status = drain.Namespace, drain.Name, drain.Status
	input.pod().Connections, input.CancelReason = ConnectionCounts{}, "The Presence is paused."
	for name, fo := range map[string]*v1alpha1.Failover{"a surplus": surplus, "all clients": drain} {
		// The second report arrives after the end.
		for _, closed := range []int32{7, 9} {
			input.SevererReport = &v1alpha1.Severed{Port: 8080, Connections: closed, Remaining: 667 - closed}
			fo.Status = NextStep(fo, progress, input).Status
			if ProcessingReason(fo) != v1alpha1.ReasonCancelled || fo.Status.Moved != closed || fo.Status.MovedBy.Severed != closed {
				t.Errorf("%s: got %+v, want Cancelled with %d moved", name, fo.Status, closed)
			}
		}
	}
}
