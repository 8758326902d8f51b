package failover

import (
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// MinDeadline is the shortest time that clients get to reach another server. A Failover of
	// many clients gets more: deadlineFactor times what it needs at its slowest rate. The
	// Failover ends when the time for all clients has passed since the beginning, or the time
	// for the remaining clients since the last arrival.
	MinDeadline    = 60 * time.Second
	deadlineFactor = 3
	// quiet is how long nothing must have changed before the controller believes a server that
	// reports no clients. Other servers report new clients at most every 100 ms.
	quiet = time.Second
	// lookAgain is how often the controller checks a Failover while nothing changes.
	lookAgain = time.Second
	// echo is how long the watch may take to show a directive that was written.
	echo = 2 * time.Second
)

const movingMessage = "Clients are being moved."

// Facts are everything that a step depends on, besides the Failover itself.
type Facts struct {
	Now time.Time
	// Forbidden says why the Failover must not go on: its Presence is gone, a person has paused
	// it, or an older Failover moves the same clients. It is empty if it may.
	Forbidden string
	Mode      v1alpha1.FailoverMode
	Rate      float64 // clients per second, from the Presence
	// State is the state of the server. Proven tells whether the current evidence is enough for
	// it.
	State  verdict.State
	Proven bool
	Server evidence.ServerInfo
	// TakenOver counts the clients that other servers have taken over from an incarnation.
	TakenOver func(incarnation string) record.TakeoverCounts
	// Directive is the server's directive in etcd, or nil.
	Directive *record.Directive
	// Plan is what the rate of a Failover in progress depends on.
	Plan Plan
	// Service counts connections. It is nil for heartbeat servers, which count their clients.
	Service *Service
	// Surplus is only set if the Failover closes surplus connections.
	Surplus Surplus
	// Sever is what the severer on the server's node may do.
	Sever Severing
	// Severed is the severer's last report, or nil. It is newer than Service.Left. The status that a
	// step gets is the leader's own copy, which doesn't follow these reports.
	Severed *v1alpha1.Severed
	// NodeSweep is set if the server's node has failed, and the severers of other nodes close its connections.
	NodeSweep NodeSweep
	// Choice contains the servers that receive the clients, if the Failover begins now.
	Choice Choice
}

// Plan is the input of the last plan. If Fleet is empty, the rate stays as it is.
type Plan struct {
	Policy plan.Policy
	Brake  verdict.Brake
	Fleet  []plan.ServerState
	Active []plan.ActiveFailover
}

// Choice contains the servers that receive the clients, and how fast.
type Choice struct {
	Targets   []plan.MoveTarget `snapshot:"Targets"`
	Rate      float64           `snapshot:"Rate"`
	FirstWave int               `snapshot:"FirstWave"`
	// Blocked says why no server can receive clients. It is empty if there are Targets.
	Blocked string `snapshot:"Blocked"`
}

// Memory is what a leader remembers of a Failover between two steps. The next leader rebuilds
// it from the object and from etcd, a little less exactly: see Recall.
type Memory struct {
	// Incarnation is the server process whose clients move. Clients is how many clients should
	// move.
	Incarnation string `snapshot:"Incarnation"`
	Clients     int    `snapshot:"Clients"`
	// Base is how many clients had left that incarnation before the Failover began.
	Base record.TakeoverCounts `snapshot:"Base"`
	// Grown is when a client last arrived elsewhere, and Put when the directive was last
	// written. Began is when it was first written, or when this leader took over.
	Grown time.Time `snapshot:"Grown"`
	Put   time.Time `snapshot:"Put"`
	Began time.Time `snapshot:"Began"`
	// Pace is the last rate and its receivers. Slowest is the lowest rate so far, in clients per
	// second, and 0 before the first. Stood is how long the Failover was paused in total.
	Pace    plan.MovePace `snapshot:"Pace"`
	Slowest float64       `snapshot:"Slowest"`
	Stood   time.Duration `snapshot:"Stood"`
	// Ended is how many sessions the server had declared offline when this leader began, and -1
	// until the server's record shows it. Lost is how many clients had been lost by then.
	Ended int `snapshot:"Ended"`
	Lost  int `snapshot:"Lost"`
	// Told is how many clients the server has told to reconnect, or how many surplus connections
	// the severers of all servers have closed. Acted is when that last grew.
	Told  int       `snapshot:"Told"`
	Acted time.Time `snapshot:"Acted"`
	// Remaining is how many clients etcd still has on the server. It is read when no client
	// arrives any more, and -1 before that.
	Remaining int    `snapshot:"Remaining"`
	Counts    Counts `snapshot:"Counts"`
}

// Step is what to do next.
type Step struct {
	Status v1alpha1.FailoverStatus `snapshot:"Status"`
	Memory Memory                  `snapshot:"Memory"`
	// Put is a directive to write, or nil. Paced tells that it only changes the rate or the
	// receivers of one that exists.
	Put   *record.Directive `snapshot:"Put"`
	Paced bool              `snapshot:"Paced"`
	// Withdraw deletes the directive. The server then accepts clients again.
	Withdraw bool `snapshot:"Withdraw"`
	// Stalled tells that no client has arrived for a while. The controller then counts the
	// remaining sessions in etcd.
	Stalled bool `snapshot:"Stalled"`
	// After is when to look again, even if nothing changes. Zero means never.
	After time.Duration `snapshot:"After"`
}

// Drains tells whether a Failover moves all clients, and so takes its server out of service.
func Drains(fo *v1alpha1.Failover) bool { return fo.Spec.Count == nil }

// Finished tells whether a Failover has come to its end.
func Finished(fo *v1alpha1.Failover) bool {
	return meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
}

// Outcome is the reason in the column STATE. It is empty before the first step.
func Outcome(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		return c.Reason
	}
	return ""
}

// Begun tells whether a Failover is moving clients.
func Begun(fo *v1alpha1.Failover) bool { return Outcome(fo) == v1alpha1.ReasonMoving }

// automatic tells whether the controller has decided on a Failover, and not a person.
func automatic(fo *v1alpha1.Failover) bool { return fo.Spec.Reason != v1alpha1.FailoverDrain }

// Advance decides the next step of a Failover. It is pure.
func Advance(fo *v1alpha1.Failover, m Memory, f Facts) Step {
	s := Step{Status: *fo.Status.DeepCopy(), Memory: m}
	s.Status.ObservedGeneration = fo.Generation
	s.Status.DetectedAt = fo.Spec.DetectedAt
	if Finished(fo) {
		return s
	}
	if s.Status.DecidedAt == nil {
		s.Status.DecidedAt = new(cluster.APIMicroTime(f.Now))
	}
	switch {
	case Begun(fo):
		return s.move(fo, f)
	case f.directs(fo) && f.Directive.Incarnation == s.Memory.Incarnation:
		return s.adopt(fo, f)
	}
	return s.begin(fo, f)
}

// directs tells whether the server's directive names this Failover. An earlier Failover may have
// had the same name.
func (f Facts) directs(fo *v1alpha1.Failover) bool {
	return f.Directive != nil && f.Directive.Failover == fo.Namespace+"/"+fo.Name
}

// adopt goes on with a directive that the status doesn't mention yet. The leader that wrote it
// ended before it could write the status, or the API server was down.
func (s Step) adopt(fo *v1alpha1.Failover, f Facts) Step {
	s.Memory.Put, s.Memory.Began = f.Now, f.Now
	s.Memory.slow(f.Directive.Rate)
	s.Status.Receivers = int32(len(f.Directive.Targets))
	s.state(fo, f, v1alpha1.ReasonMoving, movingMessage)
	return s.move(fo, f)
}

// begin writes the directive, or ends a Failover that must not begin.
func (s Step) begin(fo *v1alpha1.Failover, f Facts) Step {
	switch {
	case f.Forbidden != "":
		return s.end(fo, f, v1alpha1.ReasonCancelled, f.Forbidden)
	case automatic(fo) && f.Mode == v1alpha1.ModeAdvise:
		return s.end(fo, f, v1alpha1.ReasonAdvised, "The mode of the Presence is Advise, so Rollcall moved no clients. To have them moved, set servers.failover.mode to Automatic.")
	case automatic(fo) && f.Mode == v1alpha1.ModeOff:
		return s.end(fo, f, v1alpha1.ReasonCancelled, "The mode of the Presence is Off, so Rollcall moves no clients.")
	case !f.Server.Known:
		return s.end(fo, f, v1alpha1.ReasonCancelled, "No heartbeat server with this name is registered. Check spec.server and that the server runs.")
	case s.Memory.Incarnation != f.Server.Record.Incarnation && f.State == verdict.Alive:
		return s.end(fo, f, v1alpha1.ReasonCancelled, "The server restarted and answers again.")
	}
	s.Status.Pending = int32(s.Memory.Clients)
	// The server may have recovered while the decision was recorded.
	switch brake := f.Plan.Brake; {
	case faulty(fo) && f.State == verdict.Alive:
		return s.end(fo, f, v1alpha1.ReasonRecovered, "The server answers again and keeps its clients.")
	case f.frozen(fo):
		return s.wait(fo, f, v1alpha1.ReasonPending, "Failover is stopped ("+brake.Reason+"): "+brake.Message)
	case len(f.Choice.Targets) == 0:
		return s.wait(fo, f, v1alpha1.ReasonNoHeadroom, f.Choice.Blocked)
	}
	s.Put = &record.Directive{
		Failover: fo.Namespace + "/" + fo.Name, Incarnation: s.Memory.Incarnation,
		Drain: Drains(fo), Rate: f.Choice.Rate, FirstWaveSize: f.Choice.FirstWave,
	}
	if fo.Spec.Count != nil {
		s.Put.MoveCount = int(*fo.Spec.Count)
	}
	for _, t := range f.Choice.Targets {
		s.Put.Targets = append(s.Put.Targets, record.MoveTarget{Server: t.Server, Address: t.Address, Weight: t.Weight})
	}
	s.Memory.Put, s.Memory.Pace = f.Now, paceOf(s.Put, f.Now)
	s.Memory.slow(s.Put.Rate)
	if s.Memory.Began.IsZero() {
		s.Memory.Began = f.Now
	}
	s.Status.Receivers = int32(len(s.Put.Targets))
	s.state(fo, f, v1alpha1.ReasonMoving, movingMessage)
	return s.count(fo, f)
}

// wait leaves everything as it is until the Failover may begin.
func (s Step) wait(fo *v1alpha1.Failover, f Facts, reason, message string) Step {
	s.state(fo, f, reason, message)
	s.After = lookAgain
	return s
}

// obeyed tells whether the server reports that it follows the directive of the Failover.
func (f Facts) obeyed(fo *v1alpha1.Failover) bool {
	d := f.Server.Record.Drain
	return f.Server.Live && d != nil && d.Failover == fo.Namespace+"/"+fo.Name
}

// frozen tells whether a Failover must wait because failover is stopped. Those that people create go on.
func (f Facts) frozen(fo *v1alpha1.Failover) bool { return automatic(fo) && f.Plan.Brake.Frozen }

// move waits until all clients have reached another server, or can't any more.
func (s Step) move(fo *v1alpha1.Failover, f Facts) Step {
	own := f.directs(fo)
	switch {
	case f.Forbidden != "":
		return s.end(fo, f, v1alpha1.ReasonCancelled, f.Forbidden)
	case automatic(fo) && f.Mode != v1alpha1.ModeAutomatic:
		return s.end(fo, f, v1alpha1.ReasonCancelled, "The mode of the Presence is no longer Automatic.")
	case !Drains(fo) && f.State.IsFailed():
		return s.end(fo, f, v1alpha1.ReasonCancelled, "The server has become "+string(f.State)+". Another Failover moves all its clients.")
	case f.Directive != nil && !own && f.Now.Sub(s.Memory.Put) > echo:
		return s.end(fo, f, v1alpha1.ReasonCancelled, "Failover "+f.Directive.Failover+" has taken over.")
	case !own && f.Now.Sub(s.Memory.Put) > echo:
		// The directive was lost with etcd's data, or never written.
		if len(f.Choice.Targets) > 0 && !f.frozen(fo) {
			return s.begin(fo, f)
		}
	}
	return s.count(fo, f)
}

// count reads from the other servers' records how many clients have arrived. It ends the
// Failover when all have.
func (s Step) count(fo *v1alpha1.Failover, f Facts) Step {
	switch {
	case f.Service != nil && fo.Trims():
		return s.trim(fo, f)
	case f.Service != nil:
		return s.connections(fo, f)
	}
	grown := f.TakenOver(s.Memory.Incarnation).Since(s.Memory.Base)
	moved := max(grown.Total(), int(s.Status.Moved)) // a server whose record was lost may count less
	if moved > int(s.Status.Moved) {
		if s.Status.Moved == 0 {
			s.Status.FirstMovedAt = new(cluster.APIMicroTime(f.Now))
		}
		s.Memory.Grown, s.Memory.Remaining = f.Now, -1
	}
	if grown.Total() == moved {
		s.Status.MovedBy = movedBy(grown, f.Severed)
	}
	s.Status.Moved = int32(moved)
	s.Memory.baseline(f)
	open := max(0, s.Memory.Clients-moved)
	s.Status.Lost = int32(min(open, s.lost(fo, f)))
	pending := open - int(s.Status.Lost)
	if r := s.Memory.Remaining; r >= 0 && r < pending {
		// Some clients have left the server, but no other server has counted them. For example,
		// agents end their session before they connect elsewhere.
		pending = r
	}
	s.Status.Pending = int32(pending)

	idle := f.Now.Sub(timing.Latest(s.Memory.Grown, s.Memory.Put, f.Server.WrittenAt))
	own := f.Server.Live && f.Server.Record.Incarnation == s.Memory.Incarnation
	told := own && f.obeyed(fo) && f.Server.Record.Drain.Done
	switch {
	case pending == 0:
		return s.end(fo, f, v1alpha1.ReasonMoved, fmt.Sprintf("The server has no clients left. Moved: %d. Offline: %d.", moved, s.Status.Lost))
	case Drains(fo) && own && f.Server.Record.TotalSessions() == 0 && idle >= quiet:
		s.Status.Pending = 0
		return s.end(fo, f, v1alpha1.ReasonMoved, "The server has no clients left.")
	case !Drains(fo) && told && idle >= quiet:
		s.Status.Pending = 0
		return s.end(fo, f, v1alpha1.ReasonMoved, "The server has sent away as many clients as it could.")
	case faulty(fo) && f.State == verdict.Alive && f.Server.Record.Incarnation != s.Memory.Incarnation:
		return s.end(fo, f, v1alpha1.ReasonRecovered, fmt.Sprintf("The server restarted and answers again. Clients that haven't reconnected to any server: %d.", pending))
	case faulty(fo) && f.State == verdict.Alive:
		return s.end(fo, f, v1alpha1.ReasonRecovered, fmt.Sprintf("The server answers again and keeps its clients. Clients left: %d.", pending))
	}
	rate := f.Rate
	if s.Memory.Slowest > 0 {
		rate = min(rate, s.Memory.Slowest)
	}
	// Clients that ended together with their server never arrive.
	deadline := timing.Earliest(s.Memory.Began.Add(Deadline(s.Memory.Clients, rate)), timing.Latest(s.Memory.Began, s.Memory.Grown).Add(Deadline(pending, rate))).Add(s.Memory.Stood)
	if !f.Now.Before(deadline) {
		return s.end(fo, f, v1alpha1.ReasonTimedOut, fmt.Sprintf("Clients that haven't reached another server in time: %d.", pending))
	}
	s.Stalled = s.Memory.Remaining < 0 && f.Now.Sub(timing.Latest(s.Memory.Grown, s.Memory.Put)) >= 3*quiet
	s.After = min(lookAgain, deadline.Sub(f.Now))
	return s.pace(fo, f).sever(fo, f)
}

// movedBy tells why clients have moved. Those that don't use the SDK give no reason: either the severer closed
// their connection, or they noticed the failure themselves. Clients arrive sooner than the severer's next report,
// so the connections that it was about to close count, too.
func movedBy(t record.TakeoverCounts, by *v1alpha1.Severed) v1alpha1.MovedBy {
	severed := 0
	if by != nil {
		severed = min(t.Severed, int(by.Connections+by.Remaining))
	}
	return v1alpha1.MovedBy{Directive: int32(t.Directed), OwnTimeout: int32(t.ClientInitiated() + t.Severed - severed), Severed: int32(severed)}
}

// lost is how many clients the server has declared offline since the Failover began. If the
// Failover moves only some clients, that isn't known: only the server knows which ones.
func (s Step) lost(fo *v1alpha1.Failover, f Facts) int {
	if !Drains(fo) || f.Server.Record.Incarnation != s.Memory.Incarnation {
		return int(s.Status.Lost)
	}
	return s.Memory.Lost + max(0, f.Server.Record.EndedSessions-s.Memory.Ended)
}

// slow remembers the lowest rate.
func (m *Memory) slow(rate float64) {
	if rate > 0 && (m.Slowest == 0 || rate < m.Slowest) {
		m.Slowest = rate
	}
}

// end finishes a Failover. A server that was taken out of service stays out until package plan
// readmits it. A server that only gave away some clients accepts clients at once, and so does one
// whose Failover is cancelled.
func (s Step) end(fo *v1alpha1.Failover, f Facts, reason, message string) Step {
	if fo.Spec.Reason == v1alpha1.FailoverDrain && Drains(fo) && reason != v1alpha1.ReasonCancelled {
		message += fmt.Sprintf(" The server stays out of service. To put it back: kubectl delete failover %s -n %s", fo.Name, fo.Namespace)
	}
	s.state(fo, f, reason, message)
	s.Status.CompletedAt = new(cluster.APIMicroTime(f.Now))
	s.Status.Sever = nil
	s.Withdraw = f.directs(fo) && (!Drains(fo) || reason == v1alpha1.ReasonCancelled)
	s.After = 0
	return s
}

func (s *Step) state(fo *v1alpha1.Failover, f Facts, reason, message string) {
	setState(&s.Status, fo.Generation, f.Now, reason, message)
}

// setState sets the conditions Processing and Succeeded, which both follow from the reason.
func setState(status *v1alpha1.FailoverStatus, generation int64, now time.Time, reason, message string) {
	processing, succeeded := metav1.ConditionFalse, metav1.ConditionFalse
	switch reason {
	case v1alpha1.ReasonPending, v1alpha1.ReasonNoHeadroom, v1alpha1.ReasonMoving:
		processing, succeeded = metav1.ConditionTrue, metav1.ConditionUnknown
	case v1alpha1.ReasonMoved, v1alpha1.ReasonRecovered:
		succeeded = metav1.ConditionTrue
	}
	condition := metav1.Condition{Reason: reason, Message: message, ObservedGeneration: generation, LastTransitionTime: cluster.APITime(now)}
	condition.Type, condition.Status = v1alpha1.ConditionProcessing, processing
	meta.SetStatusCondition(&status.Conditions, condition)
	condition.Type, condition.Status = v1alpha1.ConditionSucceeded, succeeded
	meta.SetStatusCondition(&status.Conditions, condition)
}

// faulty tells whether the reason of a Failover is that its server has failed.
func faulty(fo *v1alpha1.Failover) bool {
	return fo.Spec.Reason == v1alpha1.FailoverOverloaded || fo.Spec.Reason == v1alpha1.FailoverDead
}

// Deadline is how long a number of clients may take at a rate, in clients per second.
func Deadline(clients int, rate float64) time.Duration {
	if rate <= 0 {
		return MinDeadline
	}
	return max(MinDeadline, time.Duration(deadlineFactor*float64(clients)/rate*float64(time.Second)))
}

// serverOf names the server of a Failover, "namespace/pod".
func serverOf(fo *v1alpha1.Failover) string { return fo.Namespace + "/" + fo.Spec.Server }
