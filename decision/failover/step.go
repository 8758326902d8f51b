package failover

import (
	"cmp"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const (
	// MinMoveTimeout is the minimum time that a Failover gives clients to reach another pod. With many clients,
	// the timeout is longer: moveTimeoutFactor times the time that they need at the slowest rate so far.
	//
	// A Failover has two deadlines, and times out at the earlier one. The first is the timeout for all clients,
	// counted from the start of the Failover. The second is the timeout for the remaining clients, counted from the
	// last client's move.
	MinMoveTimeout    = 60 * time.Second
	moveTimeoutFactor = 3
	// failoverRecheckInterval is how often the controller checks a Failover while nothing changes.
	failoverRecheckInterval = time.Second
	// maxWatchDelay is the longest expected time between writing a directive to etcd and seeing it in the
	// watch.
	maxWatchDelay = 2 * time.Second
)

const (
	movingMessage  = "Clients are being moved."
	advisedMessage = "The mode of the Presence is Advise, so Rollcall moved no clients. To have them moved, set servers.failover.mode to Automatic."
	// The next two are for a Failover whose mode differs from that of its Presence.
	onlyAdviceMessage   = "This Failover has the mode Advise, so Rollcall moved no clients."
	notAutomaticMessage = "The mode of the Presence is no longer Automatic."
)

// StepInput holds the inputs for one reconciliation of a pod's Failover.
type StepInput struct {
	Now time.Time
	// CancelReason is why the Failover must not go on: its Presence is gone, a user has paused it, or an
	// older Failover moves the same clients. It is empty if the Failover may go on.
	CancelReason     string
	FailoverMode     v1alpha1.FailoverMode
	IsObservedOnly   bool    // the installation only observes, so FailoverMode is never Automatic
	ClientsPerSecond float64 // the maximum move rate that the Presence allows
	// PodStateProven is true if current reports confirm PodState, and false if the state is only
	// carried over from earlier reports.
	PodState       verdict.State
	PodStateProven bool
	Source         SourcePod
	// HasStoppedAnswering is true if the pod is dead or stalls. Returns is true if the planner puts the pod back in
	// service, and Check says whether it undoes the move.
	HasStoppedAnswering, Returns bool
	Check                        plan.MoveCheck
	// Clients says what the clients of the Presence get now. It is nil if no severer measures that.
	Clients *policy.Experience
	// Directive is the pod's directive in etcd, or nil.
	Directive *record.Directive
	// Plan holds the inputs for adjusting the move rate of a running Failover.
	Plan PlanInput
	// SurplusConnections is only set if the Failover rebalances, by closing the connections that a pod has
	// above its share.
	SurplusConnections RebalanceProgress
	// Stuck is only set if the Failover closes the connections of one hung process.
	Stuck StuckConnections
	// Cause is the cause of the hang, or nil if there is nothing to add to the status.
	Cause *v1alpha1.HangCause
	// Sever determines whether the severer on the pod's node may close the pod's connections.
	Sever SeverInput
	// SevererReport is the severer's latest report from the Failover's status.severed, or nil. It is more
	// recent than ConnectionCounts.OnSourcePod. It is passed separately because the leader works on its own
	// copy of the status, which doesn't contain the severer's writes.
	SevererReport *v1alpha1.Severed
	// Receivers lists the pods that would receive the clients if the Failover started now.
	Receivers ReceiverChoice
}

// PlanInput holds the inputs that package plan last used to decide on moves. If Pods is empty, a running
// Failover keeps its current move rate.
type PlanInput struct {
	Policy          plan.Policy
	Brake           verdict.Brake
	Pods            []plan.PodState
	ActiveFailovers []plan.ActiveFailover
}

// ReceiverChoice lists the pods that receive the clients, and the rate of the move.
type ReceiverChoice struct {
	Targets          []plan.MoveTarget
	ClientsPerSecond float64
	FirstWaveSize    int
	// BlockedReason explains why no pod can receive clients. It is empty if there are Targets.
	BlockedReason string
}

// Progress is the in-memory state that the leader keeps for a Failover between two reconciliations. A new
// leader reconstructs it approximately with RestoreProgress.
type Progress struct {
	// Incarnation is the run of the pod whose clients move.
	Incarnation   string
	ClientsToMove int
	// InitialTakeovers counts the clients that had already left the server instance before the Failover
	// began.
	InitialTakeovers record.TakeoverCounts
	// LastClientMovedAt is when a client last arrived at another server. DirectiveWrittenAt is when the
	// directive was last written to etcd. StartedAt is when the directive was first written, or when this
	// leader took over the Failover.
	LastClientMovedAt  time.Time
	DirectiveWrittenAt time.Time
	StartedAt          time.Time
	// IsHeld is true while the pod stays in its Services in spite of the directive. HoldEndedAt is when that ended.
	IsHeld      bool
	HoldEndedAt time.Time
	// WasOutOfService is true for a user's drain of a pod that another Failover had already taken out of service.
	WasOutOfService bool
	// Pace holds the current move rate and target pods. SlowestMoveRate is the lowest rate used so far, in
	// clients per second, or 0 if no rate was set yet. TotalHeldTime is how long the Failover has been
	// held in total.
	Pace            plan.MovePace
	SlowestMoveRate float64
	TotalHeldTime   time.Duration
	// InitialOfflineSessions is the number of sessions that the server had declared offline when this leader
	// began to run the Failover. It is -1 until the server's record is known. InitialLostClients is the value
	// of status.lost at that time.
	InitialOfflineSessions int
	InitialLostClients     int
	// DisconnectedClients is the number of clients that the server has asked to reconnect. In a rebalance, it
	// is the number of connections closed on all pods together. LastDisconnectAt is when the number last
	// increased.
	DisconnectedClients int
	LastDisconnectAt    time.Time
	// RemainingSessions is the number of client sessions that etcd still lists for the server. The controller
	// only counts them once clients have stopped arriving at other servers. Until then the value is -1.
	RemainingSessions int
	Connections       ConnectionProgress
	// ExpiredOrphans is the number of the server's clients that this leader has marked offline.
	ExpiredOrphans int
}

// Step is the outcome of one step of a Failover: its new status and progress, and the change to its
// directive.
type Step struct {
	Status   v1alpha1.FailoverStatus
	Progress Progress
	// PutDirective is the directive to write to etcd, or nil. OnlyRateOrTargetsChanged is true if it differs
	// from the existing directive only in the move rate or the target pods.
	PutDirective             *record.Directive
	OnlyRateOrTargetsChanged bool
	// DeleteDirective deletes the directive. The pod then accepts clients again.
	DeleteDirective bool
	// NeedsSessionCount is true if no client has arrived at another server for a while. The controller then
	// counts the sessions that remain in etcd.
	NeedsSessionCount bool
	// RequeueAfter is the time after which the Failover must be reconciled again, even if nothing changes.
	// Zero means that no requeue is needed.
	RequeueAfter time.Duration
}

// DrainsPod reports whether a Failover moves all clients, and so takes its pod out of service.
func DrainsPod(fo *v1alpha1.Failover) bool { return fo.Spec.Count == nil }

// mustDeleteDirective reports whether the directive must be deleted when a Failover ends with the given reason. The
// directive stays only after a Failover that moves all clients and wasn't cancelled or undone. It then keeps the
// pod out of service.
func mustDeleteDirective(fo *v1alpha1.Failover, reason string) bool {
	return !DrainsPod(fo) || reason == v1alpha1.ReasonCancelled || reason == v1alpha1.ReasonUndone
}

// IsFinished reports whether a Failover has come to its end.
func IsFinished(fo *v1alpha1.Failover) bool {
	return meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
}

// ProcessingReason returns the reason of a Failover's Processing condition, which kubectl shows in the STATE
// column. It is empty until the Failover has been reconciled once.
func ProcessingReason(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		return c.Reason
	}
	return ""
}

// ProcessingMessage returns the message of that condition, or "".
func ProcessingMessage(fo *v1alpha1.Failover) string {
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		return c.Message
	}
	return ""
}

// IsMovingClients reports whether a Failover is moving clients.
func IsMovingClients(fo *v1alpha1.Failover) bool {
	return ProcessingReason(fo) == v1alpha1.ReasonMoving
}

// isCreatedByController reports whether the controller, and not a user, has created a Failover.
func isCreatedByController(fo *v1alpha1.Failover) bool {
	return fo.Spec.Reason != v1alpha1.FailoverDrain
}

// onlyAdvises reports whether a Failover must end as Advised. The mode of its Presence decides only if it has no
// mode of its own. So advice never moves clients, and a Failover in the mode Automatic never turns into advice.
func onlyAdvises(fo *v1alpha1.Failover, in StepInput) bool {
	return isCreatedByController(fo) && cmp.Or(fo.Spec.Mode, in.FailoverMode) == v1alpha1.ModeAdvise
}

// NextStep computes the new status, progress and directive of a Failover. It has no side effects.
func NextStep(fo *v1alpha1.Failover, progress Progress, in StepInput) Step {
	s := Step{Status: *fo.Status.DeepCopy(), Progress: progress}
	s.Status.ObservedGeneration = fo.Generation
	s.Status.DetectedAt = fo.Spec.DetectedAt
	s.setCause(in.Cause)
	s.completeImpact(fo, in)
	if mustUndo(fo, in) {
		return s.finish(fo, in, v1alpha1.ReasonUndone, "Rollcall has undone the move, because "+in.Check.WhyUndone+". The pod gets clients again.")
	}
	if IsFinished(fo) {
		in.Source.countLastMoves(&s, fo, in)
		return s
	}
	s.recordHandover(in.Sever.Handover)
	if s.Status.DecidedAt == nil {
		s.Status.DecidedAt = new(cluster.APIMicroTime(in.Now))
	}
	switch {
	case fo.ClosesStuckConnections():
		return s.trackStuckConnections(fo, in)
	case fo.Spec.Mode == v1alpha1.ModeAdvise:
		return s.startMove(fo, in) // which ends it
	case IsTrial(fo) && in.HasStoppedAnswering:
		return s.endTrialOfHungPod(fo, in)
	case IsTrial(fo) && in.Returns:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, "The trial is over, and the server keeps its remaining clients.")
	case isForFailedPod(fo) && in.Returns:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, "The server answers again, and its peers need it. It keeps its remaining clients.")
	case IsMovingClients(fo):
		return s.continueMove(fo, in)
	case in.hasDirectiveOf(fo) && in.Directive.Incarnation == s.Progress.Incarnation:
		return s.resumeFromDirective(fo, in)
	}
	return s.startMove(fo, in)
}

// hasDirectiveOf reports whether the pod's directive names this Failover. An earlier Failover may have
// had the same name.
func (in StepInput) hasDirectiveOf(fo *v1alpha1.Failover) bool {
	return in.Directive != nil && in.Directive.Failover == fo.Namespace+"/"+fo.Name
}

// resumeFromDirective continues a Failover whose directive is already in etcd, although its status doesn't
// show that it has started. This happens if the previous leader stopped before it could write the status, or
// if the API server was down.
func (s Step) resumeFromDirective(fo *v1alpha1.Failover, in StepInput) Step {
	s.Progress.DirectiveWrittenAt, s.Progress.StartedAt = in.Now, in.Now
	s.Progress.trackSlowestRate(in.Directive.ClientsPerSecond)
	s.Status.Receivers = int32(len(in.Directive.Targets))
	s.setState(fo, in, v1alpha1.ReasonMoving, movingMessage)
	return s.continueMove(fo, in)
}

// startMove starts a Failover by writing the directive that tells the pod to send its clients away. If the
// Failover can't start, startMove ends it or lets it wait.
func (s Step) startMove(fo *v1alpha1.Failover, in StepInput) Step {
	switch {
	case in.CancelReason != "":
		return s.finish(fo, in, v1alpha1.ReasonCancelled, in.CancelReason)
	case onlyAdvises(fo, in):
		return s.finish(fo, in, v1alpha1.ReasonAdvised, advisedMessageOf(fo, in))
	case isCreatedByController(fo) && in.FailoverMode == v1alpha1.ModeAdvise:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, notAutomaticMessage)
	case isCreatedByController(fo) && in.FailoverMode == v1alpha1.ModeOff:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, "The mode of the Presence is Off, so Rollcall moves no clients.")
	case !in.Source.instance().Exists:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, "No heartbeat server with this name is registered. Check spec.server and that the server runs.")
	case !s.isSameInstance(in) && in.PodState == verdict.Alive:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, "The server restarted and answers again.")
	}
	s.Status.Pending = int32(s.Progress.ClientsToMove)
	// Check the pod again, because it may have recovered while the Failover object was being created.
	switch brake := in.Plan.Brake; {
	case isForFailedPod(fo) && in.PodState == verdict.Alive:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, "The server answers again and keeps its clients.")
	case in.isBlockedByBrake(fo):
		return s.waitToStart(fo, in, v1alpha1.ReasonPending, StoppedProblem(brake).Message())
	case len(in.Receivers.Targets) == 0:
		return s.waitToStart(fo, in, v1alpha1.ReasonNoHeadroom, in.Receivers.BlockedReason)
	}
	s.PutDirective = &record.Directive{
		Failover: fo.Namespace + "/" + fo.Name, Incarnation: s.Progress.Incarnation,
		Drain: DrainsPod(fo), ClientsPerSecond: in.Receivers.ClientsPerSecond, FirstWaveSize: in.Receivers.FirstWaveSize,
	}
	if fo.Spec.Count != nil {
		s.PutDirective.ClientsToMove = int(*fo.Spec.Count)
	}
	for _, t := range in.Receivers.Targets {
		s.PutDirective.Targets = append(s.PutDirective.Targets, record.MoveTarget{Server: t.Pod, Address: t.Address, Weight: t.Weight})
	}
	s.Progress.DirectiveWrittenAt, s.Progress.Pace = in.Now, paceOf(s.PutDirective, in.Now)
	s.Progress.trackSlowestRate(s.PutDirective.ClientsPerSecond)
	if s.Progress.StartedAt.IsZero() {
		s.Progress.StartedAt = in.Now
		s.Progress.WasOutOfService = !isCreatedByController(fo) && in.Directive != nil && in.Sever.PodOutOfService
	}
	s.Status.Receivers = int32(len(s.PutDirective.Targets))
	s.setState(fo, in, v1alpha1.ReasonMoving, movingMessage)
	return in.Source.trackMove(s, fo, in)
}

// waitToStart sets the state of a Failover that can't start yet, and schedules the next check.
func (s Step) waitToStart(fo *v1alpha1.Failover, in StepInput, reason, message string) Step {
	s.setState(fo, in, reason, message)
	s.RequeueAfter = failoverRecheckInterval
	return s
}

// isBlockedByBrake reports whether a Failover must wait because automatic failover is currently stopped.
// Failovers that users have created never wait for this reason.
func (in StepInput) isBlockedByBrake(fo *v1alpha1.Failover) bool {
	return isCreatedByController(fo) && plan.IsStopped(in.Plan.Brake, fo.Namespace+"/"+fo.Spec.Server, in.Plan.Pods)
}

// continueMove reconciles a Failover that is already moving clients. It cancels the Failover if it must not
// continue, rewrites a lost directive, and otherwise updates the progress.
func (s Step) continueMove(fo *v1alpha1.Failover, in StepInput) Step {
	hasDirective := in.hasDirectiveOf(fo)
	switch {
	case in.CancelReason != "":
		return s.finish(fo, in, v1alpha1.ReasonCancelled, in.CancelReason)
	case isCreatedByController(fo) && in.FailoverMode != v1alpha1.ModeAutomatic:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, notAutomaticMessage)
	case !DrainsPod(fo) && in.PodState.IsFailed():
		return s.finish(fo, in, v1alpha1.ReasonCancelled, "The server has become "+string(in.PodState)+". If its clients can move, another Failover moves them all.")
	case in.Directive != nil && !hasDirective && in.Now.Sub(s.Progress.DirectiveWrittenAt) > maxWatchDelay:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, "Failover "+in.Directive.Failover+" has taken over.")
	case !hasDirective && in.Now.Sub(s.Progress.DirectiveWrittenAt) > maxWatchDelay:
		// The directive was lost with etcd's data, or never written.
		if len(in.Receivers.Targets) > 0 && !in.isBlockedByBrake(fo) {
			return s.startMove(fo, in)
		}
	}
	return in.Source.trackMove(s, fo, in)
}

// addExpiredOrphans records that the controller has marked n clients offline, and has the remaining sessions
// counted again.
func (p *Progress) addExpiredOrphans(n int) {
	p.ExpiredOrphans, p.RemainingSessions = p.ExpiredOrphans+n, -1
}

func (p *Progress) trackSlowestRate(rate float64) {
	if rate > 0 && (p.SlowestMoveRate == 0 || rate < p.SlowestMoveRate) {
		p.SlowestMoveRate = rate
	}
}

// finish ends a Failover with the given reason. If the Failover has moved all clients, the pod stays out
// of service until package plan puts it back. If the Failover moved only some clients, or was cancelled, the
// pod accepts clients again at once.
func (s Step) finish(fo *v1alpha1.Failover, in StepInput, reason, message string) Step {
	if fo.Spec.Reason == v1alpha1.FailoverDrain && DrainsPod(fo) && reason != v1alpha1.ReasonCancelled {
		message += fmt.Sprintf(" The server stays out of service. To put it back: kubectl delete failover %s -n %s", fo.Name, fo.Namespace)
	}
	if d := in.SevererReport; d != nil && d.HandedOver > 0 {
		message += fmt.Sprintf(" Requests handed over to other pods: %d.", d.HandedOver)
	}
	in.Source.countLastMoves(&s, fo, in)
	s.setState(fo, in, reason, message)
	s.Status.CompletedAt = new(cluster.APIMicroTime(in.Now))
	s.Status.Sever = nil
	// The undo of a finished Failover is forgotten with its directive. So the status is written first, and
	// DeleteLateDirective follows.
	s.DeleteDirective = in.hasDirectiveOf(fo) && mustDeleteDirective(fo, reason) && !IsFinished(fo)
	s.RequeueAfter = 0
	return s
}

func (s *Step) setState(fo *v1alpha1.Failover, in StepInput, reason, message string) {
	if reason == v1alpha1.ReasonMoving && !IsMovingClients(fo) {
		s.beginImpact(in)
	}
	setStateConditions(&s.Status, fo.Generation, in.Now, reason, message)
}

// setStateConditions sets the conditions Processing and Succeeded, which both follow from the reason.
func setStateConditions(status *v1alpha1.FailoverStatus, generation int64, now time.Time, reason, message string) {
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

// isForFailedPod reports whether the reason of a Failover is that its pod has failed.
func isForFailedPod(fo *v1alpha1.Failover) bool {
	return fo.Spec.Reason == v1alpha1.FailoverOverloaded || fo.Spec.Reason == v1alpha1.FailoverDead
}

// MoveTimeout returns the timeout for moving the given number of clients at the given rate, in clients per
// second.
func MoveTimeout(clients int, rate float64) time.Duration {
	if rate <= 0 {
		return MinMoveTimeout
	}
	return max(MinMoveTimeout, time.Duration(moveTimeoutFactor*float64(clients)/rate*float64(time.Second)))
}

// podKeyOf returns the pod of a Failover as "namespace/pod".
func podKeyOf(fo *v1alpha1.Failover) string { return fo.Namespace + "/" + fo.Spec.Server }
