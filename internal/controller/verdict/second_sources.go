package verdict

import "fmt"

// Names of the evidence sources that can confirm a failure reported by observers. They appear in
// Verdict.EvidenceSources.
const (
	sourceKernel            = "kernel"
	sourcePressure          = "cgroup"
	sourceMetrics           = "metrics"
	sourceQueueDelay        = "vitals"
	sourceClientTimeouts    = "clients"
	sourceBrokenConnections = "clients' connections"
	sourceLease             = "lease"
	sourceNode              = "node"
)

// describeSource describes the evidence from a source, for a message.
func (j *serverJudge) describeSource(source string, e *ServerEvidence) string {
	switch source {
	case sourceKernel:
		return "its kernel says that " + e.Kernel.Detail
	case sourcePressure:
		return "its pod was " + e.Kernel.PressureDetail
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

// isSignificantClientLoss reports whether so many clients have left a server that this counts as evidence.
func isSignificantClientLoss(clients int, e *ServerEvidence) bool {
	return clients >= max(MinLeavingClients, (e.SessionsWhenLastHealthy*MinLeavingPercent+99)/100)
}
