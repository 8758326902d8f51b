package protection

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

const briefHandover, briefHandoverIfNew, briefOthersMove = "HTTP requests move", "HTTP moves, if new", "direct callers stay"

// shortDeadline is the deadline that the manual recommends for clients that reconnect.
const shortDeadline = 4 * time.Second

// inHang returns what the clients of a hung pod get.
func (f *Facts) inHang() outcome {
	switch {
	case f.IsPaused:
		return paused
	case f.isAlone():
		return f.unlessRestarted(outcome{"no other pod", "clients wait for the pod, because their Service has no other", f.secondPod()})
	case f.Obstacle.Exists():
		return notHandled(f.Obstacle)
	case f.DivertProblem.Exists():
		return f.unlessRestarted(notHandled(f.DivertProblem))
	}
	o := f.afterLeavingService()
	if !f.IsProbed || f.ProbeProblem.Exists() {
		o.clause += ". Rollcall notices the hang only once clients wait"
		o.step = mostUseful(o.step, f.betterProbe())
	}
	return o
}

var paused = outcome{"paused", "Rollcall does nothing, because it is paused", resume}

func notHandled(p problem.Problem) outcome {
	return outcome{"not handled", "Rollcall can't move the clients (" + p.Reason + ")", fixOf(p, rankObstacle)}
}

// unlessRestarted returns the outcome for a pod that stays in service.
func (f *Facts) unlessRestarted(o outcome) outcome {
	if restart := f.Settings.Failover.Restart; restart != nil && !f.Obstacle.Exists() {
		after := formatDuration(restart.After.Duration)
		o.brief, o.clause = "restart at "+after, o.clause+". Rollcall restarts the pod after "+after
	}
	return o
}

func (f *Facts) betterProbe() step {
	switch {
	case f.ProbeProblem.Exists():
		return fixOf(f.ProbeProblem, rankMoves)
	case f.Protocol == pods.NotHTTP:
		return step{}
	}
	return addHTTPProbe
}

// secondPod suggests none for a database or a broker, whose second pod would have other data.
func (f *Facts) secondPod() step {
	if f.Protocol == pods.NotHTTP {
		return step{}
	}
	return addSecondPod
}

// afterLeavingService returns what becomes of the open connections of a pod that Rollcall takes out of service.
func (f *Facts) afterLeavingService() outcome {
	const onlyNew = "only new connections go to other pods, because "
	const handsOver = "another pod answers the unread requests of plain HTTP and gRPC"
	deadline := formatDuration(f.deadline())
	switch {
	case !f.Settings.Failover.Sever.Severs():
		return outcome{"open clients wait", onlyNew + "sever.mode is Off", turnOnSever}
	case f.SevererProblem.Exists():
		return outcome{"open clients wait", onlyNew + "open ones can't be closed (" + f.SevererProblem.Reason + ")", fixOf(f.SevererProblem, rankSeverer)}
	case f.HasAffinity:
		return outcome{"wait " + deadline + " (affinity)", "clients stay with the pod for " + deadline + ", because a Service has session affinity", f.shorterDeadline()}
	case f.areOriginsUnknown():
		return outcome{"wait " + deadline + " (origin)", "clients wait for " + deadline + " or more if their node can't tell which Service they came through (OriginsUnknown)", allowAnyPod}
	case f.hasPinnedCallers():
		return f.withPinnedCallers()
	case f.HasSessions && f.Protocol != pods.Mesh:
		return f.withSessions()
	}
	reset := "open ones get a reset after " + deadline + f.forRunningRequests()
	switch l := f.handoverLimit(); {
	case l.because != "":
		return outcome{tagged("reset at "+deadline, l.tag), "new connections go to other pods, and " + reset + ", because " + l.because + f.forSessions(), mostUseful(l.step, f.shorterDeadline())}
	case f.HasOldConnections, f.hasPodsFromBeforeLabel():
		return outcome{briefHandoverIfNew, handsOver + ", but connections that are older than the label or the severer get a reset after " + deadline + " or more", rollOutOnce}
	}
	return outcome{brief: briefHandover, clause: handsOver + ". Others can fail, also those that a proxy in the pod has read" + f.forSessions()}
}

// withSessions returns the outcome for a pod with mostly sessions. A session can't be handed over, so it gets a reset.
func (f *Facts) withSessions() outcome {
	deadline, next := f.deadline(), turnOnMoveSessions
	if f.movesSessions() {
		deadline, next = f.Settings.Failover.Sever.SessionDeadline(), step{}
	}
	after := formatDuration(deadline)
	o := outcome{"sessions end at " + after, "WebSockets and other sessions get a reset after " + after + ", and must reconnect", next}
	if f.handoverLimit().because == "" {
		o.clause += ". Another pod answers the unread requests of plain HTTP and gRPC"
	}
	return o
}

func (f *Facts) movesSessions() bool {
	return f.Settings.Failover.MoveSessions && f.Settings.Failover.HandsOver() && !f.SevererCannotHandOver
}

// withPinnedCallers returns the outcome for a pod that stays in service until its deadline.
func (f *Facts) withPinnedCallers() outcome {
	deadline := formatDuration(f.deadline())
	stays := "callers that pick a pod stay with it, so it stays in service for " + deadline
	if l := f.handoverLimit(); l.because != "" {
		return outcome{"wait " + deadline + " (direct)", stays + ". Its other clients wait too, because " + l.because, mostUseful(allowAnyPod, l.step)}
	}
	return outcome{briefOthersMove, stays + ". For its other clients, another pod answers the unread requests of plain HTTP/1.x", allowAnyPod}
}

// handoverLimit returns why no other pod gets the requests of a hung one.
func (f *Facts) handoverLimit() limit {
	switch l := f.connectionLimit(); {
	case l.because != "":
		return l
	case f.Pods <= policy.HandoverPeers(f.Settings.Failover.HandoverToLastPod):
		return limit{because: "the last pod gets no handover", step: addThirdPod}
	case f.LacksLocalPeer:
		return limit{because: "a traffic policy Local allows no handover to another node", step: useClusterPolicy}
	case f.LacksAlikePeer:
		return limit{because: "a pod with labels or a ServiceAccount of its own may have no receiver", step: addAlikePod}
	}
	return limit{}
}

func (f *Facts) shorterDeadline() step {
	if f.deadline() <= shortDeadline {
		return step{}
	}
	return shortenDeadline
}

func (f *Facts) deadline() time.Duration {
	if after := f.Settings.Failover.Sever.After; after != nil {
		return after.Duration
	}
	return policy.DefaultDeadline
}

// forSessions returns a sentence about failover.moveSessions, or "".
func (f *Facts) forSessions() string {
	if f.movesSessions() {
		return ". Sessions, such as WebSockets, close after " + formatDuration(f.Settings.Failover.Sever.SessionDeadline())
	}
	return ""
}

// forRunningRequests returns the exception to the deadline, or "".
func (f *Facts) forRunningRequests() string {
	switch after := f.Settings.Failover.Sever.RunningRequestsAfter; {
	case after == nil:
		return " (unless a request could still run)"
	case after.Duration > f.deadline():
		return " (" + formatDuration(after.Duration) + " with a running request)"
	}
	return ""
}
