package assess

import (
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// unknownCauseDelay is how long the cause in a Failover's status stays empty while the severer looks for it. After
	// that, the controller sets the cause Unknown. A known cause can still replace Unknown, as long as the Failover
	// runs or is younger than failover.LateCauseWindow.
	unknownCauseDelay = 5 * time.Second
	// maxCauseReasonLength is the API's limit for the reason of a cause.
	maxCauseReasonLength = 64
)

// Hang is what the controller knows about the cause of a pod's present hang.
type Hang struct {
	// Cause is nil while the severer is still looking.
	Cause *v1alpha1.HangCause
	// DependencyAddress is the "ip:port" that the pod waits for, or may wait for. Dependency names the Service or
	// the pod that has this address.
	DependencyAddress string
	Dependency        cluster.Dependency
	// IsDependencyShared is true if the pod waits for the dependency, and the other pods use it too.
	IsDependencyShared bool
	// IsUndecided is true while the failover is delayed for a moment, because the severers may still report that
	// the pod waits for a shared dependency.
	IsUndecided bool
}

// HangCause returns why a pod ("namespace/pod"), or one of its processes, hangs now. It returns nil while the
// cause isn't known. It returns nil again once the severer no longer sees the signs of the cause, so a caller must
// keep the last result that wasn't nil.
func (r *Result) HangCause(pod string) *v1alpha1.HangCause {
	if g := r.GroupOfPod(pod); g != nil {
		return g.Hangs[pod].Cause
	}
	return nil
}

// findHangs adds an entry to g.Hangs for each pod that is Overloaded or has a hung process. Call it after the
// verdicts are reached, and before the moves are planned.
func (g *MemberGroup) findHangs(explain func(pod string) Hang) {
	for name, v := range g.Judgement.Verdicts {
		isOverloaded := v.State == verdict.Overloaded || v.StateWithoutExemption == verdict.Overloaded
		if !isOverloaded && g.Evidence[name].Kernel.Stuck.Process == "" {
			continue
		}
		if g.Hangs == nil {
			g.Hangs = map[string]Hang{}
		}
		g.Hangs[name] = explain(name)
	}
}

// explainHang returns what the severer has found out about a pod that hangs. A troubled callee is a more exact cause.
func (a *podAssessor) explainHang(name string) (h Hang) {
	g, e, v := a.group, a.group.Evidence[name], a.group.Judgement.Verdicts[name]
	h.Cause = unknownCauseIfUninspectable(&e.Kernel)
	if h.Cause == nil {
		h = a.hangFromFindings(name, e.Kernel.Hang)
		g.Judgement.RecheckAt = timing.Earliest(g.Judgement.RecheckAt, g.checkForSharedDependency(a.input.Now, name, &h))
	}
	if cause := a.lastResult.calleeAsCause(name); cause != nil && !verdict.TroubleOf(a.input.Now, &v, &e).HasOwnCause {
		h.Cause = cause
	}
	return h
}

// unknownCauseIfUninspectable returns the cause Unknown if no severer can look for the cause of a pod's hang. The
// message says why. It returns nil if a severer can look.
func unknownCauseIfUninspectable(k *verdict.KernelObservation) *v1alpha1.HangCause {
	switch {
	case !k.ObserverOnline || k.Result == "":
		return unknownCause("no severer reports from the pod's node")
	case k.Result == string(wire.ProbeSocketsUnreadable):
		return unknownCause("the severer can't see the pod's sockets")
	}
	return nil
}

func unknownCause(why string) *v1alpha1.HangCause {
	return &v1alpha1.HangCause{Reason: v1alpha1.CauseUnknown, Message: "The cause is unknown, because " + why + "."}
}

// hangFromFindings converts a severer's report to a Hang. The cause always fits the API's limits: a message that is
// too long is cut, and a cause whose reason is too long is dropped.
func (a *podAssessor) hangFromFindings(pod string, f wire.HangFindings) (h Hang) {
	if address, err := netip.ParseAddrPort(f.AwaitedPeer); err == nil {
		h.DependencyAddress, h.Dependency = f.AwaitedPeer, a.findDependency(pod, address)
	}
	switch message := []rune(f.Message); {
	case f.Reason == "" || len(f.Reason) > maxCauseReasonLength:
	case f.Reason == string(v1alpha1.CauseWaitsForPeer) && h.DependencyAddress != "":
		h.Cause = &v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod waits for " + h.Dependency.Name + ".", Dependency: h.Dependency.Name}
	default:
		h.Cause = &v1alpha1.HangCause{Reason: v1alpha1.CauseReason(f.Reason), Message: string(message[:min(len(message), v1alpha1.MaxCauseMessage)])}
	}
	return h
}

// findDependency returns the Service or the pod that a hung pod waits for. The lookup searches all Services and pods,
// so findDependency reuses the result of the previous call of Evaluate if the address is the same.
func (a *podAssessor) findDependency(pod string, address netip.AddrPort) cluster.Dependency {
	if g := a.lastResult.GroupOfPod(pod); g != nil && g.Hangs[pod].DependencyAddress == address.String() {
		return g.Hangs[pod].Dependency
	}
	return a.input.FindDependency(address, a.group.Presence.Namespace)
}

// NewCause returns the cause that a Failover's status should get now, or nil if the status needs no change.
// recheckAt is when the result may change without a new input.
func (j *Judge) NewCause(r *Result, fo *v1alpha1.Failover) (cause *v1alpha1.HangCause, recheckAt time.Time) {
	stored, now := fo.Status.Cause, r.Controller.Now
	if failover.IsRelief(fo) && stored == nil && now.Sub(j.cfg.Failovers.FirstSeenAt(fo)) < unknownCauseDelay {
		return r.calleeAsCause(fo.Namespace + "/" + fo.Spec.Server), time.Time{}
	}
	if !failover.IsForHang(fo) || stored != nil && stored.Reason != v1alpha1.CauseUnknown ||
		failover.IsFinished(fo) && now.Sub(fo.CreationTimestamp.Time) > failover.LateCauseWindow {
		return nil, time.Time{}
	}
	pod := fo.Namespace + "/" + fo.Spec.Server
	// Use the cause of the present hang only if this Failover was created for that hang. Since then, the pod may
	// have recovered and begun to hang again, or a new pod may have taken its name.
	hasRecovered := !fo.ClosesStuckConnections() && j.lastAliveAt[pod].After(j.cfg.Failovers.FirstSeenAt(fo))
	if !hasRecovered && r.Instance(pod).Incarnation == fo.Spec.Incarnation {
		cause = r.HangCause(pod)
	}
	giveUpAt := j.cfg.Failovers.FirstSeenAt(fo).Add(unknownCauseDelay)
	switch {
	case cause != nil && (stored == nil || cause.Reason != v1alpha1.CauseUnknown):
		return cause, time.Time{}
	case stored != nil:
		return nil, time.Time{}
	case now.Before(giveUpAt):
		return nil, giveUpAt
	}
	return unknownCause("the severer found none while the pod hung"), time.Time{}
}
