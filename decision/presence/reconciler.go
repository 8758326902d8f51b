// Package presence computes the status of each Presence, and decides when to write it. A status is written at
// once if a state or a condition changes, or if another program has overwritten it. Changes of counts are
// delayed.
//
// The status includes a log of recent hangs: see hang_log.go.
package presence

import (
	"cmp"
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/nodes"
	"github.com/rollcall-dev/rollcall/decision/serving"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=get;list;watch
// +kubebuilder:rbac:groups=rollcall.dev,resources=presences/status,verbs=get;patch
// +kubebuilder:rbac:groups=events.k8s.io,resources=events,verbs=create;patch

// Input holds the arguments of Reconciler.Decide.
type Input struct {
	Result     *assess.Result
	LeaderTerm int64 // the leadership term; zero while this controller isn't the leader
	Objects    *cluster.ObjectCache
	Nodes      *nodes.Reconciler
	Evictions  *serving.Evictions
	// EvictionPermissionDenied is true if the controller isn't allowed to evict pods.
	EvictionPermissionDenied bool
	// LabelSettings are the settings that a derived Presence gets in the mode Automatic.
	LabelSettings derivation.Template
	// PreStopDelay is the length of the hook that the label gives to eligible pods.
	PreStopDelay time.Duration
	// WouldPutPodsBack is true if this controller has long lacked etcd, and pods are out of service.
	WouldPutPodsBack bool
}

// Reconciler keeps the statuses of Presences up to date. It remembers the statuses that this controller has
// written.
type Reconciler struct {
	writers             map[types.NamespacedName]*statusWriter
	lastResultForEvents *assess.Result // the previous result, which is compared with the current one to find state changes
	// hasReportedOutage is true from the moment this controller reports that etcd is down, until etcd is back.
	hasReportedOutage bool
	leaderTestedAt    time.Time // see claimLeaderTest
}

// statusWriter decides when to write the status of one Presence.
type statusWriter struct {
	lastStatusWrite
	clientCountState
	// inflightStatus is the status that is currently being written, and inflightLeaderTerm is the leadership
	// term in which that write began. overwrittenByManager names the program that has overwritten the
	// previously written status, if any.
	inflightStatus       *v1alpha1.PresenceStatus
	inflightLeaderTerm   int64
	overwrittenByManager string
	hangLog              hangLog
	protection           pendingProtection

	// idleWith are the inputs with which decideWrite last found nothing to write. With the same inputs, there is
	// nothing to write before idleUntil. If idleUntil is zero, that lasts until the inputs change.
	idleWith  statusInputs
	idleUntil time.Time
}

// statusInputs identifies everything that the status of a quiet group depends on.
type statusInputs struct {
	group                    *assess.MemberGroup
	object                   *v1alpha1.Presence
	leaderTerm               int64
	evictionRefusal          string
	evictionPermissionDenied bool
}

// lastStatusWrite describes this controller's last write of a Presence's status.
type lastStatusWrite struct {
	uid        types.UID
	leaderTerm int64 // zero before the first write
	status     v1alpha1.PresenceStatus
	writtenAt  time.Time
	// resourceVersion is the resource version of the object after the write. It is empty if that isn't
	// known.
	resourceVersion string
	repairs         statusRepairBackoff
	// clientsWereMoving is true if clients were moving between servers at the time of the write, so the
	// written counts may be inexact.
	clientsWereMoving bool
	// reportsOutage is true while a standby still has to write into this status that etcd is down.
	reportsOutage bool
}

// Decide returns the statuses to write and the Events to send, and when to decide again.
func (rec *Reconciler) Decide(in Input) (effects []effect.Effect, next time.Time) {
	if rec.writers == nil {
		rec.writers = map[types.NamespacedName]*statusWriter{}
	}
	// A Presence may take the hangs of one that has just been deleted, so forget that one last.
	defer maps.DeleteFunc(rec.writers, func(key types.NamespacedName, _ *statusWriter) bool { return in.Result.Groups[key] == nil })
	mustReportOutage := rec.claimStoreOutageReport(in.Result.Controller.StoreUnavailableFor)
	leaderTest := rec.claimLeaderTest(in)
	for key, group := range in.Result.Groups {
		object := in.Objects.Presence(key)
		if object == nil {
			continue
		}
		writer := rec.writers[key]
		if in.LeaderTerm == 0 {
			if mustReportOutage || object == leaderTest {
				writer = cmp.Or(writer, &statusWriter{})
				writer.reportsOutage, rec.writers[key] = true, writer
			}
			if writer != nil && (writer.leaderTerm != 0 || writer.reportsOutage) {
				effects = append(effects, writer.writeStoreUnavailable(key, object, in.Result.Controller, group)...)
			}
			continue
		}
		if writer == nil {
			writer = &statusWriter{}
			writer.hangLog.inherited, rec.writers[key] = rec.hangsOfPredecessor(object), writer
		}
		write, writeAt := writer.decideWriteIfChanged(in, key, object, group)
		if write {
			effects = append(effects, effect.WritePresenceStatus{Presence: key, UID: object.UID, Status: *writer.inflightStatus, OverwrittenByManager: writer.overwrittenByManager})
		}
		next = timing.Earliest(next, writeAt)
		if rec.lastResultForEvents != nil && rec.lastResultForEvents.Groups[key] != group && in.Result.Controller.WarmedUp {
			effects = append(effects, stateChanges(rec.lastResultForEvents, in.Result, group)...)
		}
	}
	rec.lastResultForEvents = nil
	if in.LeaderTerm != 0 {
		rec.lastResultForEvents = in.Result
	}
	return effects, next
}

// hangsOfPredecessor returns the hangs of the derived Presence that a user's Presence replaces.
func (rec *Reconciler) hangsOfPredecessor(p *v1alpha1.Presence) []v1alpha1.Hang {
	if p.Spec.Servers == nil || p.Spec.Servers.Service == "" {
		return nil
	}
	if w := rec.writers[types.NamespacedName{Namespace: p.Namespace, Name: derivation.PresenceName(p.Spec.Servers.Service)}]; w != nil {
		return w.hangLog.hangs
	}
	return nil
}

// decideWriteIfChanged calls decideWrite, unless the group is quiet and the last call found nothing to write for
// the same inputs.
func (sw *statusWriter) decideWriteIfChanged(in Input, key types.NamespacedName, object *v1alpha1.Presence, group *assess.MemberGroup) (write bool, next time.Time) {
	inputs := statusInputs{group, object, in.LeaderTerm, in.Evictions.Refusal(object.UID), in.EvictionPermissionDenied}
	if sw.idleWith == inputs && (sw.idleUntil.IsZero() || in.Result.Controller.Now.Before(sw.idleUntil)) {
		return false, sw.idleUntil
	}
	write, next = sw.decideWrite(in, key, object, group)
	next = timing.Earliest(next, sw.protection.dueAt)
	sw.idleWith = (statusInputs{})
	if !write && group.IsQuiet() {
		sw.idleWith, sw.idleUntil = inputs, next
	}
	return write, next
}

// decideWrite reports whether to write inflightStatus now. Otherwise it returns when to decide again.
func (sw *statusWriter) decideWrite(in Input, key types.NamespacedName, object *v1alpha1.Presence, group *assess.MemberGroup) (write bool, next time.Time) {
	now, known := in.Result.Controller.Now, sw.uid == object.UID && sw.leaderTerm == in.LeaderTerm
	if !known {
		sw.lastStatusWrite = lastStatusWrite{}
	}
	last := sw.status
	switch {
	case sw.inflightStatus != nil:
		last = *sw.inflightStatus
	case !known:
		last = object.Status
	}
	status := sw.desiredStatus(in, key, last, group)
	status.Hangs = sw.hangLog.update(hangInput{Result: in.Result, Group: group, Presence: object, LeaderTerm: in.LeaderTerm, Conditions: status.Conditions})
	after, unchanged := writeDelay(last, status)
	sw.recordOutdated(now, group, !unchanged)
	if sw.inflightStatus != nil {
		if !unchanged && after == 0 { // a state or a condition has changed
			sw.inflightStatus = &status
		}
		return true, time.Time{}
	}
	if known {
		if sw.clientsWereMoving && group.ClientCounts.RecentlyMoved == 0 {
			// Update the status soon, because clients have stopped moving and the counts are exact again.
			after = min(after, fastStatusWriteInterval)
		}
		wait := after - now.Sub(sw.writtenAt)
		if after > 0 && !sw.statusOutdatedSince.IsZero() {
			wait = max(wait, clientCountDebounce-now.Sub(sw.statusOutdatedSince))
		}
		manager, overwritten := sw.wasOverwritten(object)
		switch backoff := sw.repairs.remainingDelay(now); {
		case !overwritten && unchanged:
			return false, time.Time{}
		case overwritten && storeAwayCondition(object) != nil: // without an answer, that standby would put the pods back
			wait = 0
		case overwritten && backoff <= 0:
			sw.repairs, wait = sw.repairs.afterRepair(now), 0
			sw.overwrittenByManager = manager
		case overwritten && (unchanged || backoff < wait):
			wait = backoff
		}
		if wait > 0 {
			return false, now.Add(wait)
		}
	}
	sw.inflightStatus, sw.inflightLeaderTerm, sw.writtenAt, sw.clientsWereMoving = &status, in.LeaderTerm, now, group.ClientCounts.RecentlyMoved > 0
	return true, time.Time{}
}

// desiredStatus computes the status that a Presence should have now. last is its previous status.
func (sw *statusWriter) desiredStatus(in Input, key types.NamespacedName, last v1alpha1.PresenceStatus, group *assess.MemberGroup) v1alpha1.PresenceStatus {
	status := BuildStatus(last, in.Result, group)
	status.Restarts = group.RecentRestarts
	s := editStatus(&status, group.Presence, in.Result.Controller.Now)
	s.addOutlook(in, group)
	if group.MemberKind == v1alpha1.SubjectNodes && group.RejectReason == "" {
		all, blocked := in.Nodes.EvacuationStatus(in.Result.Controller.Now, key)
		mergeEvacuations(&status, last.Evacuations, all, blocked.Message(), in.Result)
		if blocked.Exists() && meta.IsStatusConditionTrue(status.Conditions, v1alpha1.ConditionReady) {
			status.Reason = blocked.Reason
		}
	}
	if group.MemberKind == v1alpha1.SubjectServers && group.Presence.Spec.Servers.Failover.Restart != nil &&
		in.EvictionPermissionDenied && status.Reason == "" {
		status.Reason = v1alpha1.ReasonMayNotEvict
	}
	if group.MemberKind == v1alpha1.SubjectClients {
		status.Counts = sw.correctCounts(in.Result.Controller.Now, status.Counts, group.ClientCounts.RecentlyMoved)
	}
	s.setHealthyUnknownIfCannotAct(last.Conditions, group.Presence)
	status.Protection = sw.protection.nextProtection(in, group, &last, &status)
	return status
}

// HandleWriteResult applies the result of WritePresenceStatus.
func (rec *Reconciler) HandleWriteResult(request effect.WritePresenceStatus, r effect.Result) {
	writer := rec.writers[request.Presence]
	if writer == nil || writer.inflightStatus == nil {
		return
	}
	if sameStatus(*writer.inflightStatus, request.Status) {
		writer.inflightStatus, writer.overwrittenByManager = nil, ""
	}
	switch {
	case r.Failed():
	case request.Status.Reason == v1alpha1.ReasonStoreAway: // forget this write, so that the next leader writes the whole status
		delete(rec.writers, request.Presence)
	default:
		writer.uid, writer.leaderTerm, writer.status, writer.resourceVersion = request.UID, writer.inflightLeaderTerm, request.Status, r.ResourceVersion
	}
}

// IsOwnWrite reports whether the newest version of a Presence is the one that this controller has written. While a
// write is in progress, it assumes so, because the resulting version isn't known yet.
func (rec *Reconciler) IsOwnWrite(p *v1alpha1.Presence) bool {
	writer := rec.writers[types.NamespacedName{Namespace: p.Namespace, Name: p.Name}]
	return writer != nil && (writer.resourceVersion == p.ResourceVersion || writer.inflightStatus != nil)
}
