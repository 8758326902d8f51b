package probe

import (
	"slices"
	"time"
)

// minInconclusiveDuration is how long the probe result stays inconclusive after the last rejected request, if
// the pod alternately accepts and rejects requests, as a rate limiter does. Without this delay the result
// would flap, and each change is written to etcd.
const minInconclusiveDuration = 30 * time.Second

// InconclusiveError explains why the probe can't judge the pod: the probe can't send its request, or the
// pod rejects the request.
type InconclusiveError struct {
	// Reason describes the problem and names the setting that fixes it. It is shown to users after the name
	// of the pod, so it refers to the pod as "it", as in "it speaks TLS: …".
	Reason string
	// DedupKey is set if the text of Reason varies between requests although the problem is the same. Errors
	// with the same key count as the same problem. If the key is empty, Reason is compared instead.
	DedupKey string
	// PodAnswered is true if the pod itself rejected the request, which shows that it doesn't hang.
	PodAnswered bool
	// ConnClosed is true if the connection was closed without an answer, probably because of the problem that
	// Reason describes. If the pod was silent for a long time before the close, that still counts as a
	// hang.
	ConnClosed bool
}

func (e *InconclusiveError) Error() string { return e.Reason }

// inconclusiveState records why the probe currently can't tell whether the pod is healthy, for example
// because the pod rejects the probe's requests. The zero value means that the probe works normally.
type inconclusiveState struct {
	// inconclusiveReason and inconclusiveDedupKey are copied from an InconclusiveError. The reason is empty
	// while the probe works normally.
	inconclusiveReason, inconclusiveDedupKey string
	// lastInconclusiveAt is the time of the last inconclusive request. inconclusiveClearedAt is when a valid
	// answer last cleared the inconclusive state.
	lastInconclusiveAt, inconclusiveClearedAt time.Time
	// inconclusiveFlapCount counts how often the probe became inconclusive again within
	// minInconclusiveDuration after it had recovered. From a count of two, a valid answer no longer clears
	// the inconclusive state immediately.
	inconclusiveFlapCount int
}

// RecordInconclusive records that the observer couldn't probe the pod. That is no evidence for or against
// the pod.
func (e *Evidence) RecordInconclusive(cause *InconclusiveError, now time.Time) {
	switch {
	case e.inconclusiveReason != "":
	case !e.inconclusiveClearedAt.IsZero() && now.Sub(e.inconclusiveClearedAt) < minInconclusiveDuration:
		e.inconclusiveFlapCount++
	default:
		e.inconclusiveFlapCount = 0
	}
	if e.inconclusiveReason == "" || cause.DedupKey == "" || cause.DedupKey != e.inconclusiveDedupKey {
		e.inconclusiveReason, e.inconclusiveDedupKey = cause.Reason, cause.DedupKey
	}
	e.lastInconclusiveAt = now
}

// RecordRejectedRequest records that the pod answered the oldest request on a connection by refusing it,
// for example with HTTP 401. Such an answer counts against the pod only if it took longer than limit.
func (e *Evidence) RecordRejectedRequest(id int, cause *InconclusiveError, limit time.Duration, now time.Time) {
	if conn := e.connByID(id); conn != nil {
		if i := slices.IndexFunc(conn.pendingRequests, func(req pendingRequest) bool { return req.kind == KindServiceRequest }); i >= 0 {
			e.completeRequest(conn, i, limit, now)
		}
	}
	e.RecordInconclusive(cause, now)
}

// HasAnsweredInTime reports whether the pod has ever answered this probe in time.
func (e *Evidence) HasAnsweredInTime() bool { return !e.lastTimelyAnswerAt.IsZero() }

// maybeClearInconclusive clears the inconclusive state after a valid answer. It keeps the state if the pod
// has recently alternated between accepting and rejecting requests.
func (e *Evidence) maybeClearInconclusive(now time.Time) {
	if e.inconclusiveReason == "" || e.inconclusiveFlapCount > 1 && now.Sub(e.lastInconclusiveAt) < minInconclusiveDuration {
		return
	}
	e.inconclusiveState = inconclusiveState{inconclusiveClearedAt: now, inconclusiveFlapCount: e.inconclusiveFlapCount}
}
