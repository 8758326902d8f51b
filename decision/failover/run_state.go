package failover

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const (
	// statusWriteInterval is the shortest time between two status writes of a Failover if only its client
	// counts have changed. Each write costs the API server tens of milliseconds, and is sent to the severer
	// on every node.
	statusWriteInterval = time.Second
	// rebalanceStatusInterval is the shortest time between two status writes of a Failover that rebalances
	// connections. It is longer than statusWriteInterval, because every pod can have such a Failover at
	// the same time.
	rebalanceStatusInterval = 2 * time.Second
	// directiveWriteTimeout is how long the controller waits for a directive to be written to etcd. After
	// that, it recomputes the Failover's next step.
	directiveWriteTimeout = 5 * time.Second
)

// failoverRunState is the leader's in-memory state of a Failover that it carries out.
type failoverRunState struct {
	leaderTerm int64 // the leadership term in which this state was built; zero before the first reconciliation
	progress   Progress
	sweep      sweepProgress // used instead of progress in the Failover of a node
	// status is the latest computed status. writtenStatus is the status that the API server has stored.
	// inflightStatus is the status that is currently being written, or nil.
	status                 v1alpha1.FailoverStatus
	writtenStatus          v1alpha1.FailoverStatus
	inflightStatus         *v1alpha1.FailoverStatus
	inflightStatusIsUrgent bool      // true if inflightStatus changes more than the client counts
	lastStatusWriteAt      time.Time // when the last write began
	// receivers are the pods that were chosen to receive the clients. It is nil if another leader or a
	// user created the Failover.
	receivers *ReceiverChoice
	// pendingStep is a computed step that takes effect only after its directive has been written to etcd, or
	// deleted there.
	pendingStep      *Step
	stepPendingSince time.Time
}

// Step reconciles a Failover once and returns the resulting effects. next is when to call Step again, even if
// nothing changes.
func (t *Tracker) Step(fo *v1alpha1.Failover, term int64, input StepInput) (effects []effect.Effect, next time.Time) {
	e := t.entries[cluster.KeyOf(fo)]
	run := &e.runState
	if run.leaderTerm != term {
		*run = failoverRunState{
			leaderTerm: term, receivers: run.receivers,
			status: fo.Status, writtenStatus: fo.Status, progress: RestoreProgress(fo, input),
		}
	}
	if run.pendingStep != nil && input.Now.Sub(run.stepPendingSince) < directiveWriteTimeout {
		return run.pendingEffects(fo), run.stepPendingSince.Add(directiveWriteTimeout)
	}
	if run.receivers != nil {
		input.Receivers = *run.receivers
	}
	step := NextStep(withStatus(fo, run.status), run.progress, input)
	if step.PutDirective != nil || step.DeleteDirective {
		run.pendingStep, run.stepPendingSince = &step, input.Now
		return run.pendingEffects(fo), input.Now.Add(directiveWriteTimeout)
	}
	run.commitStep(step)
	if step.RequeueAfter > 0 {
		next = input.Now.Add(step.RequeueAfter)
	}
	if step.NeedsSessionCount {
		effects = append(effects, effect.CountSessions{
			Failover: cluster.KeyOf(fo), Server: podKeyOf(fo), Incarnation: run.progress.Incarnation, LastClientMovedAt: run.progress.LastClientMovedAt,
		})
	}
	write, writeAt := run.statusWriteEffect(fo, input.Now)
	if write != nil {
		effects = append(effects, *write)
	}
	if !writeAt.IsZero() && (next.IsZero() || writeAt.Before(next)) {
		next = writeAt
	}
	return effects, next
}

// pendingEffects returns the effects that are wanted while a step waits for its directive. A new pace must not cancel the
// status write that is in progress. The pace changes every second, so a slow API server would get to store no renewal of the
// severer's order, and the order would expire.
func (run *failoverRunState) pendingEffects(fo *v1alpha1.Failover) []effect.Effect {
	effects := []effect.Effect{run.pendingStep.directiveEffect(fo)}
	if write := run.inflightWrite(fo); write != nil && run.pendingStep.OnlyRateOrTargetsChanged {
		effects = append(effects, *write)
	}
	return effects
}

// withStatus returns a Failover with another status. It shares all other fields with the original.
func withStatus(fo *v1alpha1.Failover, status v1alpha1.FailoverStatus) *v1alpha1.Failover {
	current := *fo
	current.Status = status
	return &current
}

// commitStep saves the status and the progress that a step has computed as the Failover's current state.
func (run *failoverRunState) commitStep(s Step) {
	run.progress, run.status = s.Progress, s.Status
	run.receivers, run.pendingStep = nil, nil // the chosen target pods are now stored in the directive, or are out of date
}

// directiveEffect returns the effect that writes or deletes the directive.
func (s *Step) directiveEffect(fo *v1alpha1.Failover) effect.Effect {
	if s.DeleteDirective {
		return deleteDirectiveOf(fo)
	}
	d := effect.PutDirective{Pod: podKeyOf(fo), Directive: *s.PutDirective, IsUpdate: s.OnlyRateOrTargetsChanged}
	if fo.Spec.DetectedAt != nil && !s.OnlyRateOrTargetsChanged && !IsRelief(fo) {
		d.FailureDetectedAt = fo.Spec.DetectedAt.Time
	}
	return d
}

func deleteDirectiveOf(fo *v1alpha1.Failover) effect.Effect {
	return effect.DeleteDirective{Pod: podKeyOf(fo), FailoverName: fo.Namespace + "/" + fo.Name, Reason: "the Failover has ended"}
}

// DeleteLateDirective returns the effect that deletes a directive that a finished Failover has left behind. That
// happens if the Failover ends before the etcd watch has delivered its directive. It returns nil if the Failover
// still runs, or if its directive must stay to keep the pod out of service.
func DeleteLateDirective(fo *v1alpha1.Failover) effect.Effect {
	if IsFinished(fo) && mustDeleteDirective(fo, ProcessingReason(fo)) {
		return deleteDirectiveOf(fo)
	}
	return nil
}

// HandleDirectiveResult applies the result of PutDirective or DeleteDirective. The pending step is committed
// only if the effect succeeded.
func (t *Tracker) HandleDirectiveResult(pod, failover string, r effect.Result) {
	namespace, name, _ := strings.Cut(failover, "/")
	e := t.entries[types.NamespacedName{Namespace: namespace, Name: name}]
	if e == nil || e.runState.pendingStep == nil || podKeyOf(e.object) != pod {
		return
	}
	if r.Failed() {
		e.runState.pendingStep = nil
		return
	}
	e.runState.commitStep(*e.runState.pendingStep)
}

// PendingDrains returns, by pod, the directives that take a pod out of service and whose write to etcd
// is still in progress.
func (t *Tracker) PendingDrains() map[string]record.Directive {
	all := map[string]record.Directive{}
	for _, e := range t.entries {
		if s := e.runState.pendingStep; s != nil && s.PutDirective != nil && s.PutDirective.Drain {
			all[podKeyOf(e.object)] = *s.PutDirective
		}
	}
	return all
}

// HandleSessionCountResult stores the result of CountSessions. It discards the result if a client has moved
// since the count was requested.
func (t *Tracker) HandleSessionCountResult(request effect.CountSessions, r effect.Result) {
	e := t.entries[request.Failover]
	if e != nil && !r.Failed() && e.runState.progress.Incarnation == request.Incarnation && e.runState.progress.LastClientMovedAt.Equal(request.LastClientMovedAt) {
		e.runState.progress.RemainingSessions = r.SessionCount
	}
}

// HandleExpireResult counts the clients that ExpireOrphans has marked offline as lost, in the Failovers that
// wait for them. Their server is lost, so it can't report them.
func (t *Tracker) HandleExpireResult(request effect.ExpireOrphans, r effect.Result) {
	if r.SessionCount == 0 {
		return
	}
	for _, e := range t.entries {
		if run := &e.runState; podKeyOf(e.object) == request.Server && run.progress.Incarnation == request.Incarnation {
			run.progress.addExpiredOrphans(r.SessionCount)
			if run.pendingStep != nil {
				run.pendingStep.Progress.addExpiredOrphans(r.SessionCount)
			}
		}
	}
}

// statusWriteEffect returns the effect that writes the status. If the write has to wait, it returns the time
// of the write instead.
func (run *failoverRunState) statusWriteEffect(fo *v1alpha1.Failover, now time.Time) (e *effect.WriteFailoverStatus, writeAt time.Time) {
	if fo.Trims() {
		return run.statusWriteEffectEvery(rebalanceStatusInterval, fo, now)
	}
	return run.statusWriteEffectEvery(statusWriteInterval, fo, now)
}

// statusWriteEffectEvery is statusWriteEffect with the given interval for changes that aren't urgent.
func (run *failoverRunState) statusWriteEffectEvery(interval time.Duration, fo *v1alpha1.Failover, now time.Time) (e *effect.WriteFailoverStatus, writeAt time.Time) {
	previous := run.writtenStatus
	if run.inflightStatus != nil {
		previous = *run.inflightStatus
	}
	same, urgent := compareStatus(previous, run.status)
	switch {
	case same, run.inflightStatus != nil && !urgent:
	case !urgent && now.Sub(run.lastStatusWriteAt) < interval:
		return nil, run.lastStatusWriteAt.Add(interval)
	default:
		status := run.status
		run.inflightStatus, run.inflightStatusIsUrgent, run.lastStatusWriteAt = &status, urgent, now
	}
	return run.inflightWrite(fo), time.Time{}
}

// inflightWrite returns the effect that writes inflightStatus, or nil if there is none.
func (run *failoverRunState) inflightWrite(fo *v1alpha1.Failover) *effect.WriteFailoverStatus {
	if run.inflightStatus == nil {
		return nil
	}
	return &effect.WriteFailoverStatus{
		Failover: withStatus(fo, *run.inflightStatus).DeepCopy(), IsUrgentChange: run.inflightStatusIsUrgent,
		FailoverAlreadyEnded: meta.IsStatusConditionFalse(run.writtenStatus.Conditions, v1alpha1.ConditionProcessing),
	}
}

// FinalStatusWrites returns the status writes that end a Failover and are still waiting for their result. The
// caller must keep requesting them. The informer can deliver the finished Failover before the result arrives, and
// the controller would then cancel the write as no longer needed. The Event and the metric for the end of the
// Failover would be lost.
func (t *Tracker) FinalStatusWrites(term int64, now time.Time) (writes []effect.Effect) {
	for _, e := range t.entries {
		run := &e.runState
		if run.inflightStatus == nil || run.leaderTerm != term || !IsFinished(e.object) {
			continue
		}
		if write, _ := run.statusWriteEffect(e.object, now); write != nil && IsFinished(write.Failover) {
			writes = append(writes, *write)
		}
	}
	return writes
}

// HandleStatusResult applies the result of WriteFailoverStatus. If the write has ended the Failover, it
// returns the Event that announces the end.
func (t *Tracker) HandleStatusResult(r effect.Result, request effect.WriteFailoverStatus) []effect.Effect {
	e := t.entries[cluster.KeyOf(request.Failover)]
	if e == nil || e.object.UID != request.Failover.UID || e.runState.inflightStatus == nil {
		return nil
	}
	if r.Failed() {
		e.runState.inflightStatus = nil
		return nil
	}
	if isSameStatus(e.runState.inflightStatus, &request.Failover.Status) {
		e.runState.inflightStatus = nil
	}
	before := e.runState.writtenStatus
	e.runState.writtenStatus = request.Failover.Status
	if resourceVersion(r.Failover) > resourceVersion(e.object) {
		updated := *r.Failover
		// The severer writes status.severed and the condition Severing, so keep the latest known values.
		updated.Status.Severed = e.object.Status.Severed
		if c := meta.FindStatusCondition(e.object.Status.Conditions, v1alpha1.ConditionSevering); c != nil {
			updated.Status.Conditions = slices.Clone(updated.Status.Conditions)
			meta.SetStatusCondition(&updated.Status.Conditions, *c)
		}
		e.object, t.owned = &updated, nil
	}
	if IsFinished(r.Failover) && ProcessingReason(r.Failover) != ProcessingReason(&v1alpha1.Failover{Status: before}) {
		return endedEvents(r.Failover)
	}
	return nil
}

// isSameStatus tries reflect.DeepEqual first, because that is several times faster, and most statuses are unchanged.
func isSameStatus(a, b *v1alpha1.FailoverStatus) bool {
	return reflect.DeepEqual(a, b) || equality.Semantic.DeepEqual(a, b)
}

// compareStatus reports whether two statuses are the same, and whether they differ in more than counts.
func compareStatus(old, updated v1alpha1.FailoverStatus) (same, urgent bool) {
	if keepsBatchedOrder(&old, &updated) || isSameStatus(&old, &updated) {
		return true, false
	}
	if (old.FirstMovedAt == nil) != (updated.FirstMovedAt == nil) || (old.Sever == nil) != (updated.Sever == nil) || changesHandover(old, updated) {
		return false, true
	}
	if old.Sever != nil && updated.Sever.ClientsPerSecond < old.Sever.ClientsPerSecond {
		return false, true // write at once, because the pods that receive the clients need the lower rate now
	}
	if old.Sever != nil && old.Sever.ClientsPerSecond == 0 && updated.Sever.ClientsPerSecond > 0 {
		return false, true // write at once, because clients are waiting for their connections to be closed
	}
	if old.Sever != nil && (old.Sever.Interchangeable != updated.Sever.Interchangeable || !slices.Equal(old.Sever.RoutedServices, updated.Sever.RoutedServices)) {
		return false, true // write at once, because the severer may be moving callers that must now stay
	}
	if updated.Node != nil && (old.Node == nil || !equality.Semantic.DeepEqual(old.Node.Sweep, updated.Node.Sweep) || old.Node.ReturnedAt == nil && updated.Node.ReturnedAt != nil) {
		return false, true // write at once, because the severers only close connections when the order in the status changes
	}
	for _, c := range updated.Conditions {
		oldCondition := meta.FindStatusCondition(old.Conditions, c.Type)
		if oldCondition == nil || oldCondition.Status != c.Status || oldCondition.Reason != c.Reason {
			return false, true
		}
	}
	return false, false
}
