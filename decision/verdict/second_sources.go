package verdict

import (
	"fmt"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Names of the evidence sources that can confirm a failure reported by observers. They appear in
// Verdict.EvidenceSources.
const (
	sourceKernel            = "kernel"
	sourcePressure          = "cgroup"
	sourceMetrics           = "metrics"
	sourceQueueDelay        = "vitals"
	sourceSessions          = "sessions"
	sourceClientTimeouts    = "clients"
	sourceBrokenConnections = "clients' connections"
	sourceLease             = "lease"
	sourceNode              = "node"
)

func (j *voteJudge) isLeaseGone(e *PodEvidence) bool {
	return e.Lease == LeaseGone && j.controller.areStoreRecordsReliable()
}

// sourceConfirmingAbsence returns the source that shows that a pod is gone, or "".
func (j *voteJudge) sourceConfirmingAbsence(e *PodEvidence) string {
	switch {
	case j.isLeaseGone(e):
		return sourceLease
	case e.NodeState == Dead:
		return sourceNode
	}
	return ""
}

// doesKernelConfirmHang reports whether the kernel shows a hang. That doesn't count while most observers get answers in
// time.
func (j *voteJudge) doesKernelConfirmHang(e *PodEvidence) bool {
	return e.Kernel.showsHang(j.controller.Now) && len(j.ok) < j.quorum()
}

// sourceConfirmingOverload returns the source that confirms late or missing answers, or "".
func (j *voteJudge) sourceConfirmingOverload(e *PodEvidence) string {
	now, k := j.controller.Now, &e.Kernel
	switch {
	case j.doesKernelConfirmHang(e), j.localAgentIsOnlyObserver && k.showsResult(now, wire.ProbeUnanswered):
		return sourceKernel
	case j.localAgentIsOnlyObserver && j.reportsNoProgress() && k.isUsable(now):
		return sourceMetrics
	case !j.mostUnderResourcePressure && k.showsResourcePressure(now) && j.fastAnswerCount(j.policy.MaxAnswerTime) < j.quorum():
		// A throttled pod runs for a moment and then stops for a while. So some observers still
		// get answers in time, but they need longer than usual.
		return sourcePressure
	case j.queueDelay > j.policy.MaxAnswerTime:
		return sourceQueueDelay
	case isSignificantClientLoss(e.TimedOutClients, e):
		return sourceClientTimeouts
	case j.isLeaseGone(e) && len(j.ok) < j.quorum():
		// A lease also expires when a healthy server can't reach etcd. But that server would still answer most
		// observers, and this one doesn't. So its lease counts as a second source.
		return sourceLease
	}
	return ""
}

// suspiciousSources returns the sources that hint at a failure. They make a pod Suspect, but prove nothing.
func (j *voteJudge) suspiciousSources(e *PodEvidence) (sources []string) {
	now := j.controller.Now
	if j.isLeaseGone(e) {
		sources = append(sources, sourceLease)
	}
	// Ignore unread input while most observers get answers. The pod then reads new connections and only
	// neglects old ones, which isn't evidence of a failure.
	readsNewConnections := len(j.ok) >= j.quorum() && j.failureCount() == 0 && e.Kernel.Result == string(wire.ProbeInputUnread)
	if e.Kernel.showsHang(now) && (!readsNewConnections || !j.areAnswersCurrent(e)) {
		sources = append(sources, sourceKernel)
	}
	if e.Kernel.isUsable(now) && e.Kernel.Waits.HaveSessionsChanged() {
		sources = append(sources, sourceSessions)
	}
	if j.failureCount() > 0 && e.Kernel.showsResourcePressure(now) {
		sources = append(sources, sourcePressure)
	}
	if j.queueDelay > j.policy.MaxAnswerTime {
		sources = append(sources, sourceQueueDelay)
	}
	if isSignificantClientLoss(e.TimedOutClients, e) {
		sources = append(sources, sourceClientTimeouts)
	}
	return sources
}

// describeSource describes the evidence from a source, for a message.
func (j *voteJudge) describeSource(source string, e *PodEvidence) string {
	switch source {
	case sourceKernel:
		return "its kernel says that " + e.Kernel.Detail
	case sourcePressure:
		return "its pod was " + e.Kernel.PressureDetail
	case sourceSessions:
		if e.Kernel.Waits.HasBegunToLag {
			return "it has begun to answer its sessions late"
		}
		return "it has stopped sending to its sessions"
	case sourceMetrics:
		return "its own metrics say so"
	case sourceQueueDelay:
		return fmt.Sprintf("its own work queue delays requests by more than %v", j.policy.MaxAnswerTime)
	case sourceClientTimeouts:
		return "clients leave it because its answers are late"
	case sourceBrokenConnections:
		return "clients leave it because their connection broke"
	case sourceLease:
		return "its record in etcd has expired"
	}
	return "its node " + e.Node + " is dead or cut off"
}

// isSignificantClientLoss reports whether so many clients have left a pod that this counts as evidence.
func isSignificantClientLoss(clients int, e *PodEvidence) bool {
	return clients >= max(MinLeavingClients, (e.SessionsWhenLastHealthy*MinLeavingPercent+99)/100)
}
