package verdict

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// ClientPolicy has the settings for the verdicts on clients.
type ClientPolicy struct {
	// MissesUntilLate is the number of intervals without a heartbeat after which a client is Late.
	// At least 1.
	MissesUntilLate int `json:"MissesUntilLate"`
	// A client becomes Offline if it sends no heartbeat for MissesUntilOffline × 1.5 heartbeat intervals,
	// plus GracePeriod. MissesUntilOffline is at least 1.
	MissesUntilOffline int           `json:"MissesUntilOffline"`
	GracePeriod        time.Duration `json:"Grace"`
}

// LeaseDuration returns the time without a heartbeat after which a client is Offline.
func (p ClientPolicy) LeaseDuration(interval time.Duration) time.Duration {
	return time.Duration(max(p.MissesUntilOffline, 1))*(interval+interval/2) + p.GracePeriod
}

// ReconnectTimeout returns how long a client may take to connect to another server after its own server has
// failed. It is one interval longer than LeaseDuration, because an ordinary MQTT client only notices the
// failure when its next PINGREQ isn't answered.
func (p ClientPolicy) ReconnectTimeout(interval time.Duration) time.Duration {
	return p.LeaseDuration(interval) + interval
}

// ClientEvidence is everything that is known about one client.
type ClientEvidence struct {
	LastHeartbeatAt time.Time
	// HeartbeatInterval is the interval that the client announced. If it is zero, the client announced none,
	// and missing heartbeats never make the client Late or Offline.
	HeartbeatInterval time.Duration
	// ClosedGracefully is true if the client disconnected on purpose.
	ClosedGracefully bool
	// ServerFailedAt is zero while the client's server works.
	ServerFailedAt time.Time
	// InFailover is true while a Failover moves the clients of this server. FailoverEndedAt is when the last
	// Failover ended. Zero: there was none.
	InFailover      bool
	FailoverEndedAt time.Time
}

// JudgeClient returns the verdict on one client, and when to judge it again if nothing changes before.
// Zero: never. brake is the brake of the Presence that its server belongs to.
//
// While the client's server works, only the client's heartbeats decide. If the server fails, the
// client is Orphaned. It becomes Offline if it doesn't connect to another server within
// ClientPolicy.ReconnectTimeout. This time starts when the server has failed, its Failover has ended and
// failover isn't stopped any more, because the client may not be able to move before.
//
// Verdict.Since is zero for Online.
func JudgeClient(now time.Time, p ClientPolicy, s ClientEvidence, brake Brake) (Verdict, time.Time) {
	switch {
	case s.ClosedGracefully:
		return Verdict{State: Offline, Since: s.LastHeartbeatAt, Reason: ReasonGracefulDisconnect, Message: "It disconnected on purpose"}, time.Time{}
	case !s.ServerFailedAt.IsZero():
		return judgeOrphan(now, p, s, brake)
	case s.HeartbeatInterval <= 0:
		return Verdict{State: Online, Reason: ReasonHeartbeating, Message: "It is connected, and announced no heartbeat interval"}, time.Time{}
	}

	misses := max(p.MissesUntilLate, 1)
	lateAt := s.LastHeartbeatAt.Add(time.Duration(misses) * s.HeartbeatInterval)
	offlineAt := s.LastHeartbeatAt.Add(p.LeaseDuration(s.HeartbeatInterval))
	switch {
	case !now.Before(offlineAt):
		return Verdict{State: Offline, Since: offlineAt, DetectedAt: lateAt, Reason: ReasonLeaseEnded, FailureProven: true,
			Message: fmt.Sprintf("No heartbeat for %v (interval %v)", p.LeaseDuration(s.HeartbeatInterval), s.HeartbeatInterval)}, time.Time{}
	case !now.Before(lateAt):
		return Verdict{State: Late, Since: lateAt, DetectedAt: lateAt, Reason: ReasonHeartbeatMissed,
			Message: fmt.Sprintf("No heartbeat for %v (interval %v)", time.Duration(misses)*s.HeartbeatInterval, s.HeartbeatInterval)}, offlineAt
	}
	return Verdict{State: Online, Reason: ReasonHeartbeating, Message: "Its heartbeats arrive"}, timing.Earliest(lateAt, offlineAt)
}

// judgeOrphan returns the verdict on a client whose server has failed.
func judgeOrphan(now time.Time, p ClientPolicy, s ClientEvidence, brake Brake) (Verdict, time.Time) {
	v := Verdict{State: Orphaned, Since: s.ServerFailedAt, DetectedAt: s.ServerFailedAt, Reason: ReasonServerLost}
	switch {
	case brake.FailoverStopped:
		v.Message = "Its server has failed. No client becomes Offline while failover is stopped: " + brake.Reason
		return v, time.Time{}
	case s.InFailover:
		v.Message = "Its server has failed, and Rollcall is moving the clients"
		return v, time.Time{}
	case s.HeartbeatInterval <= 0:
		v.Message = "Its server has failed. It announced no heartbeat interval, so it never becomes Offline"
		return v, time.Time{}
	}
	offlineAt := timing.Latest(s.ServerFailedAt, s.FailoverEndedAt, brake.ChangedAt).Add(p.ReconnectTimeout(s.HeartbeatInterval))
	if now.Before(offlineAt) {
		v.Message = fmt.Sprintf("Its server has failed. It has %v to connect to another server (interval %v)",
			p.ReconnectTimeout(s.HeartbeatInterval), s.HeartbeatInterval)
		return v, offlineAt
	}
	v.State, v.Since, v.FailureProven = Offline, offlineAt, true
	v.Message = fmt.Sprintf("Its server has failed, and it didn't connect to another one within %v", p.ReconnectTimeout(s.HeartbeatInterval))
	return v, time.Time{}
}
