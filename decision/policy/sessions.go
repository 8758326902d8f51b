package policy

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// A session is a long-lived connection whose client expects to reconnect: see severer/session. Closing it costs that
// client a second or two, so sessions leave sooner than other connections. Two things must hold for that. The controller
// has found that the pod does worse than its peers, and the severer sees that the sessions themselves suffer.

const (
	// minLagTime is how long the severer must see a lag itself, even if the controller has seen it for longer.
	minLagTime = time.Second
	// LateSessionWait is the wait from which a reconnect is better than staying.
	LateSessionWait = 250 * time.Millisecond
	// farSlowerFactor is how many times as long as on its peers the clients of a slow pod must wait.
	farSlowerFactor = 4
	// A lag is over after maxLagGap without a late message. Answers count toward a lag for as long.
	maxLagGap = 2 * time.Second
	// A lag needs a late message for one session in lateShareDivisor. Fewer aren't worth the reconnects of all others.
	lateShareDivisor = 20
	// The sessions of a Presence move at most maxSessionMoves times within SessionMoveMemory. More would show that
	// the trouble follows the clients, or that all pods have it.
	maxSessionMoves, SessionMoveMemory = 2, 10 * time.Minute
	// Failovers that begin within sameMoveTime for the same reason are one move, as those for the surpluses of several pods are.
	sameMoveTime = 5 * time.Second
	// A sample is one session in sampleDivisor, and at least minSampleSize, because some reconnect to a busy pod.
	sampleDivisor, minSampleSize = 20, 3
	// MaxSamples allows a second sample, because all clients of the first can reconnect to the busy pods.
	MaxSamples = 2
	// SessionSampleTime is how long after its last reset a sample is judged. By then its clients have reconnected, and
	// their handshakes, which every pod answers at once, have left the severers' counts.
	SessionSampleTime = wire.RequestWindow + 2*time.Second
	// minSampleAnswers is how many answers the clients of a sample must have got.
	minSampleAnswers = 5
)

// IsFarSlower reports whether a pod's clients wait for so much longer than its peers' that its sessions should leave.
// Idle peers don't show how long the application's own work takes. Beside them, the pod must have a queue.
func (c WaitComparison) IsFarSlower(own Load) bool {
	if c.ArePeersIdle && !own.IsSaturated {
		return false
	}
	return c.Own >= max(LateSessionWait, farSlowerFactor*c.Peers)
}

// NeedsSample reports whether the move of a few sessions should show that idle peers are far quicker. From outside, a
// queue in the application's memory looks the same as slow work. A sample costs some clients a reconnect, so only a pod
// with waits of a second or more gives one.
func NeedsSample(own wire.AnswerTimes, peers []wire.AnswerTimes) bool {
	isIdle := func(a wire.AnswerTimes) bool { return a.Count < minSampleAnswers }
	return own.Typical >= farSlowerFactor*LateSessionWait && slices.ContainsFunc(peers, isIdle)
}

// SessionSampleSize returns how many sessions of a pod move as a sample.
func SessionSampleSize(clients int32) int32 { return max(minSampleSize, clients/sampleDivisor) }

// SampleResult says what the peers that should have got a sample show.
type SampleResult uint8

// With SampleIsMissing, the peers may be far quicker, but have given too few answers to show it.
const (
	SampleIsMissing SampleResult = iota
	SampleIsAsSlow
	SampleIsFarQuicker
)

// JudgeSample compares the peers that should have got a sample with the pod that it came from.
func JudgeSample(own wire.AnswerTimes, peers []wire.AnswerTimes) SampleResult {
	var sample Traffic
	for _, a := range peers {
		sample.answers, sample.waited = sample.answers+a.Count, sample.waited+a.Total()
	}
	switch {
	case !WaitComparison{Own: own.Typical, Peers: sample.wait()}.IsFarSlower(Load{}):
		return SampleIsAsSlow
	case sample.answers < minSampleAnswers:
		return SampleIsMissing
	}
	return SampleIsFarQuicker
}

// LagTimeOfSlowPod returns what remains of the sessions' deadline once their pod counts as slow.
func LagTimeOfSlowPod(deadline time.Duration) time.Duration {
	return max(minLagTime, deadline-minSlowTime)
}

// SessionMove is a Failover that has closed sessions. BeganAt is zero for the move from an unready pod, which has none.
type SessionMove struct {
	Reason                string
	BeganAt, LastClosedAt time.Time
}

func (m SessionMove) isSameAs(other SessionMove) bool {
	return m.Reason == other.Reason && m.BeganAt.Sub(other.BeganAt).Abs() <= sameMoveTime
}

// MayMoveSessions reports whether a Failover may close sessions, after the other moves of its Presence.
func MayMoveSessions(now time.Time, own SessionMove, others []SessionMove) bool {
	moves := []SessionMove{own}
	for _, other := range others {
		if now.Sub(other.LastClosedAt) < SessionMoveMemory && !slices.ContainsFunc(moves, other.isSameAs) {
			moves = append(moves, other)
		}
	}
	return len(moves) <= maxSessionMoves
}

// SessionAnswers counts the answers that the sessions of a port have got, and those of them that took LateSessionWait.
type SessionAnswers struct{ All, Late uint64 }

// SessionScan is what the severer has measured on the sessions of one port.
type SessionScan struct {
	At time.Time
	// IsBlocked is true if the application has done nothing since it left input unread.
	IsBlocked bool
	// Sessions is their number. Waiting counts those that have waited for LateSessionWait, until the application reads or
	// answers.
	Sessions, Waiting int
	// Answers has the totals.
	Answers SessionAnswers
	// LaggedSince is the Since of another SessionLag that has followed the port for longer, or zero.
	LaggedSince time.Time
}

// SessionLag follows for how long most messages of a port's sessions have been served late. The zero value is ready to use.
type SessionLag struct {
	// recent has the scans of the last maxLagGap, the oldest first.
	recent []SessionScan
	// beganAt and seenAt date the first and the last scan that showed the current lag.
	beganAt, seenAt time.Time
	// answeredAt dates the first scan that showed a late answer in it.
	answeredAt time.Time
}

// Add adds a scan.
func (l *SessionLag) Add(s SessionScan) {
	// The totals begin again if the severer has entered the pod anew.
	isOutdated := func(old SessionScan) bool { return s.At.Sub(old.At) > maxLagGap || old.Answers.All > s.Answers.All }
	l.recent = append(slices.DeleteFunc(l.recent, isOutdated), s)
	if s.At.Sub(l.seenAt) > maxLagGap {
		l.beganAt, l.seenAt, l.answeredAt = time.Time{}, time.Time{}, time.Time{}
	}
	if !s.IsBlocked && !l.areMostLate() {
		return
	}
	l.beganAt, l.seenAt = timing.Earliest(l.beganAt, s.LaggedSince, s.At), s.At
	if l.hasNewLateAnswers() {
		l.answeredAt = timing.Earliest(l.answeredAt, s.At)
	}
}

// Since returns when the current lag began, or zero without one.
func (l *SessionLag) Since() time.Time { return l.beganAt }

// areMostLate reports whether the last scan shows a late message, and most recent ones were late.
func (l *SessionLag) areMostLate() bool {
	first, last := l.recent[0], l.recent[len(l.recent)-1]
	lateAnswers := int(last.Answers.Late - first.Answers.Late)
	late, prompt := lateAnswers+last.Waiting, int(last.Answers.All-first.Answers.All)-lateAnswers
	return (last.Waiting > 0 || l.hasNewLateAnswers()) && late >= max(MinUnreadRequests, last.Sessions/lateShareDivisor) && late > prompt
}

func (l *SessionLag) hasNewLateAnswers() bool {
	return l.recent[len(l.recent)-1].Answers.Late > l.recent[max(0, len(l.recent)-2)].Answers.Late
}

// HasLasted reports whether the last scan has shown a lag that began at least d earlier. The first late answers may be
// the end of a stall, so the lag must also go on after them.
func (l *SessionLag) HasLasted(d time.Duration) bool {
	isCurrent := !l.seenAt.IsZero() && l.seenAt.Equal(l.recent[len(l.recent)-1].At)
	return isCurrent && l.seenAt.Sub(l.beganAt) >= d && l.seenAt.Sub(l.answeredAt) >= minLagTime
}
