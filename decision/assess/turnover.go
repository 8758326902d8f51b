package assess

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// MinDrainTime is how long a pod must serve after its deletion, so that the severer can drain it.
	MinDrainTime = 3 * time.Second
	// An unready pod is reported once it has kept its clients for unreadyReportDelay. If the severers follow endpoints,
	// followedReportDelay applies. It covers their wait for the next readiness probe, and a count that is 30 s late.
	unreadyReportDelay, followedReportDelay = 15 * time.Second, 45 * time.Second
	// A new pod has maxJoinTime to get ready. Its observers then have firstReportsTime to report that it answers.
	maxJoinTime, firstReportsTime = 5 * time.Minute, 10 * time.Second
)

// Turnover follows the pods that Kubernetes adds to their Services, or takes out of them. Only the status depends on
// it, so a restarted controller may start without it.
type Turnover struct {
	// UnreadyWithClients are the sorted names of the pods that have kept their clients for a while without being ready.
	UnreadyWithClients []string
	// EarlyExit is the last pod that had clients and exited too early for a drain. It is nil once that seems fixed.
	EarlyExit *cluster.Pod

	// unreadySince has the unready pods with clients.
	unreadySince timeByPod
	// deletedAt has the pods that had clients at their deletion, until they exit or MinDrainTime has passed.
	deletedAt timeByPod
	// joinsUntil has the new pods.
	joinsUntil timeByPod
}

// timeByPod is nil while it is empty, which it is in most groups.
type timeByPod map[types.UID]time.Time

func (m *timeByPod) set(pod types.UID, t time.Time) {
	if *m == nil {
		*m = timeByPod{}
	}
	(*m)[pod] = t
}

// AsksToFollow reports whether the Presence has servers.followEndpoints.
func (g *MemberGroup) AsksToFollow() bool {
	spec := g.Presence.Spec.Servers
	return spec != nil && spec.FollowEndpoints != nil && !spec.Probe.Heartbeats()
}

// MayFollow reports whether the severers may act on servers.followEndpoints. The brake doesn't matter, because
// Kubernetes has taken the pod out, and not Rollcall.
func (g *MemberGroup) MayFollow() bool {
	spec := g.Presence.Spec.Servers
	return g.AsksToFollow() && spec.Failover.Mode == v1alpha1.ModeAutomatic && spec.Failover.Sever.Severs() && !g.ControllerState.FailoverPaused
}

// IsJoiningOrLeaving reports whether a pod is new or terminates, and hasn't failed. It is normal that such a pod refuses
// probes or lacks reports. The result is false without servers.followEndpoints.
func (g *MemberGroup) IsJoiningOrLeaving(pod string) bool {
	if !g.AsksToFollow() {
		return false
	}
	p := g.findPod(pod)
	return p != nil && (p.Terminating || !g.Turnover.joinsUntil[p.UID].IsZero()) && !g.Judgement.Verdicts[pod].State.IsFailed()
}

// AwaitsFirstReports reports whether a new pod has just become ready, and its observers haven't reported yet.
func (g *MemberGroup) AwaitsFirstReports() bool {
	return len(g.Turnover.joinsUntil) > 0 && slices.ContainsFunc(g.Pods, func(p cluster.Pod) bool {
		return p.Ready && !p.Terminating && !g.Turnover.joinsUntil[p.UID].IsZero() && g.Judgement.Verdicts[p.Name].State == verdict.Unknown
	})
}

// ReportedBrake is FailoverBrake without the short stop that a rollout causes. Kubernetes deletes an old pod as soon
// as the new one is ready, but that one counts as healthy only after its first reports. The stop shows as soon as a pod
// that stays is in doubt.
func (g *MemberGroup) ReportedBrake(r *Result) verdict.Brake {
	b := g.FailoverBrake(r)
	isOwn := b.Reason == verdict.BrakeTooFewHealthy && b.Message == g.Judgement.Brake.Message
	if !isOwn || !g.AsksToFollow() || b.CauseClearedAt.IsZero() && !g.AwaitsFirstReports() {
		return b
	}
	isInDoubt := func(name string) bool {
		return g.Judgement.Verdicts[name].State != verdict.Alive && !g.IsJoiningOrLeaving(name)
	}
	if slices.ContainsFunc(g.Members, isInDoubt) || r.nodeBrakeForClients().FailoverStopped {
		return b
	}
	return verdict.Brake{}
}

// trackTurnover sets the group's Turnover. all is the evidence in the order of Pods.
func (a *podAssessor) trackTurnover(all []verdict.PodEvidence) {
	g := a.group
	last := cmp.Or(a.lastResult.Groups[g.Key()], g) // in a new group, no pod counts as new
	for i := range all {
		g.trackUnreadyPod(last, &g.Pods[i], &all[i])
		if g.AsksToFollow() {
			g.trackNewPod(last, &g.Pods[i], &all[i])
		}
	}
	if g.AsksToFollow() && g.HandsOver() {
		g.trackExits(last)
	}
}

// hasClients ignores a few quiet connections, which may be those of the kubelet's probes or of Prometheus. The
// severer reports busy connections sooner than a small change of the total.
func hasClients(k verdict.KernelObservation) bool {
	return k.ObserverOnline && (max(k.Connections, k.BusyConnections) > policy.MaxMonitoringConnections || k.Connections > 0 && k.BusyConnections > 0)
}

// isDueElseRecheck reports whether a time has come. If it hasn't, it asks for another judgement at that time.
func (g *MemberGroup) isDueElseRecheck(at time.Time) bool {
	if g.ControllerState.Now.Before(at) {
		g.Judgement.RecheckAt = timing.Earliest(g.Judgement.RecheckAt, at)
		return false
	}
	return true
}

func (g *MemberGroup) trackUnreadyPod(last *MemberGroup, p *cluster.Pod, e *verdict.PodEvidence) {
	// If Rollcall has taken the pod out of service, its Failover reports the clients.
	if p.Ready || e.Starting || e.Terminating || e.IsOutOfService || !e.IsBehindService || !hasClients(e.Kernel) {
		return
	}
	since, delay := timing.Earliest(last.Turnover.unreadySince[p.UID], g.ControllerState.Now), unreadyReportDelay
	if g.MayFollow() {
		delay = followedReportDelay
	}
	g.Turnover.unreadySince.set(p.UID, since)
	if slices.Contains(last.Turnover.UnreadyWithClients, p.Name) || g.isDueElseRecheck(since.Add(delay)) {
		g.Turnover.UnreadyWithClients = append(g.Turnover.UnreadyWithClients, p.Name)
	}
}

func (g *MemberGroup) trackNewPod(last *MemberGroup, p *cluster.Pod, e *verdict.PodEvidence) {
	now, until := g.ControllerState.Now, last.Turnover.joinsUntil[p.UID]
	if before := last.findPod(p.Name); before == nil || before.UID != p.UID {
		until = now.Add(maxJoinTime)
	}
	if hasCrashed := e.Starting && p.Restarts > 0; until.IsZero() || hasCrashed {
		return
	}
	if !e.Starting {
		until = timing.Earliest(until, now.Add(firstReportsTime))
	}
	if !g.isDueElseRecheck(until) {
		g.Turnover.joinsUntil.set(p.UID, until)
	}
}

// trackExits sets EarlyExit. It uses the controller's clock, because a pod's timestamps come from other clocks, and have
// only whole seconds.
func (g *MemberGroup) trackExits(last *MemberGroup) {
	now, t := g.ControllerState.Now, &g.Turnover
	t.EarlyExit = last.Turnover.EarlyExit
	for i := range last.Pods {
		before := &last.Pods[i]
		p, deletedAt := g.findPod(before.Name), last.Turnover.deletedAt[before.UID]
		isGone := p == nil || p.UID != before.UID
		if !isGone && p.Terminating && !before.Terminating && before.Ready && hasClients(last.Evidence[p.Name].Kernel) {
			deletedAt = now
		}
		switch {
		case deletedAt.IsZero():
		case g.isDueElseRecheck(deletedAt.Add(MinDrainTime)):
			t.EarlyExit = nil
		case isGone || g.Evidence[p.Name].Kernel.ShowsPortClosed(now):
			t.EarlyExit = new(*before)
		default:
			t.deletedAt.set(p.UID, deletedAt)
		}
	}
	if t.EarlyExit != nil && !slices.ContainsFunc(g.Pods, func(p cluster.Pod) bool { return wouldExitLike(&p, t.EarlyExit) }) {
		t.EarlyExit = nil
	}
}

// wouldExitLike reports whether a pod would probably exit as early as another has. The rollout that adds a preStop hook
// still ends pods without one, so only the remaining pods show the fix. A hook in another revision may be longer.
func wouldExitLike(p, exited *cluster.Pod) bool {
	return !p.Terminating && (!p.HasPreStop || exited.HasPreStop && p.TemplateRevision == exited.TemplateRevision)
}
