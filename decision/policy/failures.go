package policy

import "github.com/rollcall-dev/rollcall/internal/wire"

// Timeouts, dropped requests and 5xx answers are certain failures. A rejection is a 4xx, or a gRPC call without a
// message. It may be the right answer, and would then follow its client to the next pod.

const (
	// A request is abandoned if its client leaves before the answer. Abandoned requests don't count against a pod that
	// answers other requests after an equally long wait. One such answer for every lateAnswerShareDivisor abandoned
	// requests is enough. Such waits are then normal for the pod, and these clients were only impatient.
	lateAnswerShareDivisor = 4
	// A pod is full if one request in fullShareDivisor is abandoned, shed, or over a rate limit for all clients.
	fullShareDivisor = 100
)

// IsFull reports whether a pod has no room for more clients. A limit for one client doesn't show that.
func IsFull(r wire.RequestCounts) bool {
	r = withoutLimitedClient(r)
	lost := r.Shed + r.Abandoned
	if r.Rejections.HitMostClients && 2*r.Rejections.RateLimited > r.Rejections.Count {
		lost += r.Rejections.RateLimited
	}
	return lost > 0 && fullShareDivisor*lost >= r.Ended
}

// tallyOf counts both certain failures and rejections as failed.
func tallyOf(r wire.RequestCounts) Tally { return Tally{r.Ended, r.Failed() + r.Rejections.Count} }

func countRejections(r wire.RequestCounts) int { return r.Rejections.Count + r.EmptyCalls() }

func rejectsMostClients(r wire.RequestCounts) bool {
	return r.Rejections.HitMostClients || r.DoMostClientsFail
}

func withoutLimitedClient(r wire.RequestCounts) wire.RequestCounts {
	r.Ended, r.Shed, r.ShedOfOneClient = r.Ended-r.ShedOfOneClient, r.Shed-r.ShedOfOneClient, 0
	return r
}

// withoutRejections counts the rejections as good answers. It assumes that the client with the most failures has had no
// gRPC call without a message, so that these never count against the pod.
func withoutRejections(r wire.RequestCounts) wire.RequestCounts {
	empty := r.EmptyCalls()
	r.FailsNearlyAll = r.FailsNearlyAll && r.Failed()-empty > countRejections(r)
	r.Errors, r.OthersFailed, r.Rejections = r.Errors-empty, max(0, r.OthersFailed-empty), wire.Rejections{}
	return r
}

// withoutErrors counts every answer as a good one.
func withoutErrors(r wire.RequestCounts) wire.RequestCounts {
	r = withoutRejections(r)
	r.FailsNearlyAll = r.FailsNearlyAll && r.Dropped > r.Errors+r.Shed
	r.Errors, r.Shed = 0, 0
	return r
}

// withoutImpatientClients returns the requests of a pod. Abandoned requests don't count if such waits are normal, as
// with long polls that users leave. A pod that has just started has answered no long poll yet, so its peers count too.
func (s *Service) withoutImpatientClients(p *Pod) wire.RequestCounts {
	r := p.Requests
	if lateAnswerShareDivisor*r.AnsweredAsLate >= r.Abandoned || s.usualWait > r.AbandonedAfter || s.doPeersWaitAbout(p, r.AbandonedAfter) {
		r.Abandoned = 0
	}
	return r
}
