package probe

import (
	"slices"
	"time"
)

// abstentionHoldTime is how long after the last rejected request the probe keeps abstaining from judging the
// server. A rate limiter accepts some requests and rejects others. Without this wait, the probe result would
// change each time, and each change is written to etcd.
const abstentionHoldTime = 30 * time.Second

// InconclusiveError explains why the probe can't judge the server: the probe can't send its request, or the
// server rejects the request.
type InconclusiveError struct {
	// Reason names the problem and the setting that fixes it. The text continues a sentence about the server,
	// such as "it speaks TLS: …".
	Reason string
	// ReasonKey identifies a reason whose text varies. If ReasonKey is empty, Reason is compared.
	ReasonKey string
	// ServerAnswered is true if the server itself rejected the request, which shows that it doesn't hang.
	ServerAnswered bool
	// ConnClosed is true if the connection ended without an answer, probably for the cause in Reason. A long
	// silence before the close is still evidence of a hang.
	ConnClosed bool
}

func (e *InconclusiveError) Error() string { return e.Reason }

// abstention records why the probe currently doesn't judge the server, for example because the server rejects
// its requests. The zero value means that the probe judges normally.
type abstention struct {
	// abstainReason and abstainReasonKey are copied from the InconclusiveError. The reason is empty while the
	// probe doesn't abstain.
	abstainReason, abstainReasonKey string
	// abstainConfirmedAt is when the reason last occurred. abstainEndedAt is when a good answer last ended an
	// abstention.
	abstainConfirmedAt, abstainEndedAt time.Time
	// abstainRecurrences counts how often a rejection followed a good answer within abstentionHoldTime. From
	// the second time on, the probe expects more rejections, and good answers don't end the abstention at
	// once.
	abstainRecurrences int
}

// RecordInconclusive records that the observer couldn't probe the server. That is no evidence for or against
// the server.
func (e *Evidence) RecordInconclusive(cause *InconclusiveError, now time.Time) {
	switch {
	case e.abstainReason != "":
	case !e.abstainEndedAt.IsZero() && now.Sub(e.abstainEndedAt) < abstentionHoldTime:
		e.abstainRecurrences++
	default:
		e.abstainRecurrences = 0
	}
	if e.abstainReason == "" || cause.ReasonKey == "" || cause.ReasonKey != e.abstainReasonKey {
		e.abstainReason, e.abstainReasonKey = cause.Reason, cause.ReasonKey
	}
	e.abstainConfirmedAt = now
}

// RecordRejection records that the server rejected the oldest request of a connection. The server did answer,
// so the rejection only counts against it if it came late.
func (e *Evidence) RecordRejection(id int, cause *InconclusiveError, limit time.Duration, now time.Time) {
	if conn := e.connByID(id); conn != nil {
		if i := slices.IndexFunc(conn.pending, func(req pendingRequest) bool { return req.kind == KindService }); i >= 0 {
			e.completeRequest(conn, i, limit, now)
		}
	}
	e.RecordInconclusive(cause, now)
}

// HasAnsweredInTime reports whether the server has ever answered this probe in time.
func (e *Evidence) HasAnsweredInTime() bool { return !e.lastTimelyAnswerAt.IsZero() }

// maybeEndAbstention is called for each conclusive answer. It ends the abstention, unless rejections have
// kept recurring recently.
func (e *Evidence) maybeEndAbstention(now time.Time) {
	if e.abstainReason == "" || e.abstainRecurrences > 1 && now.Sub(e.abstainConfirmedAt) < abstentionHoldTime {
		return
	}
	e.abstention = abstention{abstainEndedAt: now, abstainRecurrences: e.abstainRecurrences}
}
