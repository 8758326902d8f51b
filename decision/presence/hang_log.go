package presence

import (
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// The hang log is status.hangs of a Presence: which pods hung, for how long, how many clients waited, why, and what
// Rollcall did. No decision depends on it. hung_pod.go collects the evidence, and hang_outcome.go finds the outcome.
//
// A hang begins when a pod is Overloaded, or when connections wait for one of its processes. It ends when
// the pod answers again, restarts or is deleted. The list changes only if the evidence does, so it needs no
// timer.

// maxGapWithinHang is how soon a pod must hang again for the new hang to continue its last entry. If each hang
// got its own entry, a pod that answers now and then would push all other hangs out of the list.
const maxGapWithinHang = verdict.DefaultRecoveryPeriod

// hangLog is the list of hangs of one Presence. It can be newer than status.hangs, because not every change is written
// at once. The zero value is ready to use.
type hangLog struct {
	// hangs is sorted by start time. Statuses refer to the same slice, so clone it before you change it.
	hangs []v1alpha1.Hang
	// inherited begins the list if the status has no hangs.
	inherited []v1alpha1.Hang
	// presenceUID and leaderTerm identify the Presence and the leadership term for which the hangLog has loaded
	// status.hangs. If either changes, the hangLog loads the list again.
	presenceUID types.UID
	leaderTerm  int64
	// runs has, by pod name, the run in which the pod's last hang happened. A hang can only continue within the
	// same run. The run is removed if a restart, the death or the deletion of the pod ends the hang.
	runs map[string]podRun
}

// podRun identifies a pod between two restarts of its containers.
type podRun struct {
	uid      types.UID
	restarts int32
}

// hangInput holds the arguments of hangLog.update.
type hangInput struct {
	Result *assess.Result
	Group  *assess.MemberGroup
	// Presence is the newest version of the object. A new leader continues the list in its status.
	Presence   *v1alpha1.Presence
	LeaderTerm int64
	// Conditions are those that the Presence has now.
	Conditions []metav1.Condition
}

// update returns status.hangs for the present evidence. The caller must not change the result.
func (l *hangLog) update(in hangInput) []v1alpha1.Hang {
	if l.presenceUID != in.Presence.UID || l.leaderTerm != in.LeaderTerm {
		hangs := in.Presence.Status.Hangs
		if len(hangs) == 0 {
			hangs = l.inherited
		}
		*l = hangLog{hangs: hangs, presenceUID: in.Presence.UID, leaderTerm: in.LeaderTerm}
	}
	if c := in.Result.Controller; !c.WarmedUp || c.StoreUnavailableFor >= verdict.StoreOutageLimit {
		return l.hangs // the controller has no current evidence
	}
	hung := hungPods(in)
	if len(hung) == 0 && !slices.ContainsFunc(l.hangs, isHangOpen) {
		return l.hangs
	}
	l.hangs = slices.Clone(l.hangs)
	if l.runs == nil {
		l.runs = map[string]podRun{}
	}
	for i := range l.hangs {
		if isHangOpen(l.hangs[i]) {
			l.endIfOver(in, &l.hangs[i])
		}
	}
	for _, s := range hung {
		if h := l.entryFor(s); h != nil {
			s.addEvidence(h)
		}
	}
	slices.SortStableFunc(l.hangs, func(a, b v1alpha1.Hang) int { return a.StartedAt.Compare(b.StartedAt.Time) })
	maps.DeleteFunc(l.runs, func(pod string, _ podRun) bool { return l.lastHangOf(pod) == nil })
	return l.hangs
}

func isHangOpen(h v1alpha1.Hang) bool { return h.EndedAt == nil }

// lastHangOf returns the last hang of a pod, or nil.
func (l *hangLog) lastHangOf(pod string) *v1alpha1.Hang {
	for i := len(l.hangs) - 1; i >= 0; i-- {
		if l.hangs[i].Server == pod {
			return &l.hangs[i]
		}
	}
	return nil
}

// endIfOver ends an open hang if its pod answers again, has restarted or is gone.
func (l *hangLog) endIfOver(in hangInput, h *v1alpha1.Hang) {
	now := in.Result.Controller.Now
	s, exists := findPod(in, h.Server)
	run, isKnown := l.runs[h.Server]
	// If the run isn't known, an earlier leader began the entry. Assume that the hang belongs to the present run,
	// unless the pod is younger than the hang.
	if exists && !isKnown && s.pod.CreatedUnix <= h.StartedAt.Unix() {
		run = s.run()
		l.runs[h.Server] = run
	}
	switch {
	case !exists || !s.isRunning() || run.uid != s.pod.UID || s.stateWithoutExemption() == verdict.Dead,
		run != s.run() && !s.isProvenOverloaded():
		// The pod is gone, dead or restarted. A restart doesn't end the hang if the pod still doesn't answer,
		// because the container that has restarted is then not the hung one.
		delete(l.runs, h.Server)
		endHang(in, h, now)
	case !s.verdict.RecoveringSince.IsZero():
		endHang(in, h, s.verdict.RecoveringSince)
	case s.stateWithoutExemption() != verdict.Overloaded && s.stuck == nil && s.verdict.Reason != verdict.ReasonNoUsableReports:
		endHang(in, h, now)
	}
}

func endHang(in hangInput, h *v1alpha1.Hang, at time.Time) {
	h.EndedAt = new(cluster.APIMicroTime(timing.Latest(at, h.StartedAt.Time)))
	h.Outcome = finalOutcome(in, h)
}

// entryFor returns the open entry of a pod that hangs. If there is none, it reopens the pod's last entry or
// adds one. The last entry must be of the same run, and have ended less than maxGapWithinHang ago. entryFor returns
// nil instead if the list is full of other open entries, or if no client waits for a hung process.
func (l *hangLog) entryFor(s hungPod) *v1alpha1.Hang {
	last, start := l.lastHangOf(s.podName()), s.hangsSince()
	switch {
	case last != nil && isHangOpen(*last):
		return last
	case s.stuck != nil && s.stuck.Count == 0:
		return nil // no client waits for the process
	case last != nil && l.runs[last.Server] == s.run() && s.now().Sub(last.EndedAt.Time) < maxGapWithinHang:
		last.EndedAt = nil
		return last
	case last != nil && !start.After(last.EndedAt.Time):
		// The verdict still has the start time of the previous hang, which has its own entry.
		start = s.now()
	}
	if len(l.hangs) >= v1alpha1.MaxHangs {
		oldest := slices.IndexFunc(l.hangs, func(h v1alpha1.Hang) bool { return !isHangOpen(h) })
		if oldest < 0 {
			return nil
		}
		l.hangs = slices.Delete(l.hangs, oldest, oldest+1)
	}
	l.runs[s.podName()] = s.run()
	l.hangs = append(l.hangs, v1alpha1.Hang{Server: s.podName(), StartedAt: cluster.APIMicroTime(start)})
	return &l.hangs[len(l.hangs)-1]
}

// hangsNeedWrite reports whether a change of the list must be written at once: a pod has begun to hang, its cause
// has been found, or Rollcall has acted. The end of a hang, an obstacle and the number of clients can wait for
// the next write, which follows at the latest when the pod has recovered.
func hangsNeedWrite(written, current []v1alpha1.Hang) bool {
	for _, h := range current {
		i := slices.IndexFunc(written, func(w v1alpha1.Hang) bool { return w.Server == h.Server && w.StartedAt.Equal(&h.StartedAt) })
		if i < 0 {
			return true
		}
		if w := written[i]; isHangOpen(h) && !isHangOpen(w) || HasKnownCause(h) && !HasKnownCause(w) || h.Outcome != w.Outcome && isAction(h.Outcome) {
			return true
		}
	}
	return false
}

// HasKnownCause reports whether the severer has found out why a pod hung.
func HasKnownCause(h v1alpha1.Hang) bool {
	return h.Cause != nil && h.Cause.Reason != v1alpha1.CauseUnknown
}
