package cluster

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// These symptoms stand in for those of the API if only the state of a pod is known.
const (
	SymptomOverloaded = v1alpha1.Symptom(verdict.Overloaded)
	SymptomSuspect    = v1alpha1.Symptom(verdict.Suspect)
)

// TroubledPods returns status.troubledPods. Heartbeat servers have none, so it then infers them from status.notAlive,
// and from the Failovers of the Presence's namespace.
func TroubledPods(p *v1alpha1.Presence, failovers []v1alpha1.Failover) []v1alpha1.TroubledPod {
	if len(p.Status.TroubledPods) > 0 || p.Spec.Servers == nil {
		return p.Status.TroubledPods
	}
	var all []v1alpha1.TroubledPod
	for _, m := range p.Status.NotAlive {
		t := v1alpha1.TroubledPod{Name: m.Name, Symptom: symptomOfState(p, m), Since: m.Since, Message: m.Message}
		if t.Symptom == "" {
			continue
		}
		if fo := FailoverOfTrouble(p, &t, failovers); fo != nil && takesPodOutOfService(fo) {
			t.OutOfService, t.Message = true, cmp.Or(t.Message, fo.Spec.Evidence)
		}
		all = append(all, t)
	}
	return all
}

// symptomOfState returns "" for a state that is no trouble, such as that of a pod that starts.
func symptomOfState(p *v1alpha1.Presence, m v1alpha1.MemberStatus) v1alpha1.Symptom {
	switch verdict.State(m.State) {
	case verdict.Dead:
		return v1alpha1.SymptomDead
	case verdict.Overloaded:
		if h := OpenHang(p, m.Name); h != nil && h.Cause != nil && (h.Cause.Reason == v1alpha1.CauseIdle || h.Cause.Reason == v1alpha1.CauseWaitsForPeer) {
			return v1alpha1.SymptomHangs
		}
		return SymptomOverloaded
	case verdict.Suspect:
		if c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy); c != nil && c.Reason == v1alpha1.ReasonSuspect {
			return SymptomSuspect
		}
	}
	return ""
}

// OpenHang returns the hang of a pod that hasn't ended, or nil.
func OpenHang(p *v1alpha1.Presence, pod string) *v1alpha1.Hang {
	for i, h := range slices.Backward(p.Status.Hangs) {
		if h.Server == pod && h.EndedAt == nil {
			return &p.Status.Hangs[i]
		}
	}
	return nil
}

// NamesCallee reports whether a cause blames another troubled pod. A stored cause never changes, so only
// TroubledPod.WaitsFor says whether that still holds.
func NamesCallee(c *v1alpha1.HangCause) bool { return c != nil && c.Callee != (v1alpha1.Callee{}) }

// FailoverOfTrouble returns the newest Failover that concerns the present trouble of a pod, or nil.
func FailoverOfTrouble(p *v1alpha1.Presence, t *v1alpha1.TroubledPod, failovers []v1alpha1.Failover) *v1alpha1.Failover {
	fo := newestFailover(p, t.Name, failovers)
	if fo == nil || t.OutOfService || IsFailoverInProgress(fo) || !t.Since.IsZero() && !fo.CreationTimestamp.Time.Before(t.Since.Truncate(time.Second)) {
		return fo
	}
	return nil
}

func newestFailover(p *v1alpha1.Presence, pod string, failovers []v1alpha1.Failover) *v1alpha1.Failover {
	return NewestFailover(failovers, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace == p.Namespace && fo.Spec.Presence == p.Name && fo.Spec.Server == pod && !OnlyEvensLoad(fo)
	})
}

// NewestFailover returns the newest Failover that matches, or nil.
func NewestFailover(failovers []v1alpha1.Failover, matches func(*v1alpha1.Failover) bool) (newest *v1alpha1.Failover) {
	for i := range failovers {
		if fo := &failovers[i]; matches(fo) && (newest == nil || newest.CreationTimestamp.Before(&fo.CreationTimestamp)) {
			newest = fo
		}
	}
	return newest
}

// OnlyEvensLoad reports whether a Failover moves clients between healthy pods.
func OnlyEvensLoad(fo *v1alpha1.Failover) bool {
	return fo.Spec.Reason == v1alpha1.FailoverReturned || fo.Spec.Reason == v1alpha1.FailoverRebalance
}

func takesPodOutOfService(fo *v1alpha1.Failover) bool {
	hasActed := []string{v1alpha1.ReasonMoving, v1alpha1.ReasonMoved, v1alpha1.ReasonTimedOut}
	return fo.Spec.Count == nil && slices.Contains(hasActed, FailoverState(fo))
}
