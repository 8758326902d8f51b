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
	// MissesUntilOffline and Grace set when a client is Offline: after MissesUntilOffline times 1.5
	// intervals, plus Grace, without a heartbeat. MissesUntilOffline is at least 1.
	MissesUntilOffline int           `json:"MissesUntilOffline"`
	Grace              time.Duration `json:"Grace"`
}

// Lease returns the time without a heartbeat after which a client is Offline.
func (p ClientPolicy) Lease(interval time.Duration) time.Duration {
	return time.Duration(max(p.MissesUntilOffline, 1))*(interval+interval/2) + p.Grace
}

// Patience returns how long a client may take to connect to another server after its own server has
// failed. It is one interval longer than Lease, because an ordinary MQTT client only notices the
// failure when its next PINGREQ isn't answered.
func (p ClientPolicy) Patience(interval time.Duration) time.Duration {
	return p.Lease(interval) + interval
}

// Session is everything that is known about one client.
type Session struct {
	LastBeat time.Time
	// Interval is the heartbeat interval that the client announced. Zero: none. Then missing
	// heartbeats never make it Late or Offline.
	Interval time.Duration
	// Goodbye is true if the client disconnected on purpose.
	Goodbye bool
	// ServerLost is when its server failed. Zero: the server works.
	ServerLost time.Time
	// Failover is true while a Failover moves the clients of this server. FailoverEnded is when the
	// last Failover ended. Zero: there was none.
	Failover      bool
	FailoverEnded time.Time
}

// Client returns the verdict on one client, and when to judge it again if nothing changes before.
// Zero: never. brake is the brake of the Presence that its server belongs to.
//
// While the client's server works, only the client's heartbeats decide. If the server fails, the
// client is Orphaned. It becomes Offline if it doesn't connect to another server within
// ClientPolicy.Patience. This time starts when the server has failed, its Failover has ended and
// failover isn't stopped any more, because the client may not be able to move before.
//
// Verdict.Since is zero for Online.
func Client(now time.Time, p ClientPolicy, s Session, brake Brake) (Verdict, time.Time) {
	switch {
	case s.Goodbye:
		return Verdict{State: Offline, Since: s.LastBeat, Reason: ReasonGoodbye, Message: "It disconnected on purpose"}, time.Time{}
	case !s.ServerLost.IsZero():
		return orphan(now, p, s, brake)
	case s.Interval <= 0:
		return Verdict{State: Online, Reason: ReasonBeating, Message: "It is connected, and announced no heartbeat interval"}, time.Time{}
	}

	misses := max(p.MissesUntilLate, 1)
	late := s.LastBeat.Add(time.Duration(misses) * s.Interval)
	end := s.LastBeat.Add(p.Lease(s.Interval))
	switch {
	case !now.Before(end):
		return Verdict{State: Offline, Since: end, Detected: late, Reason: ReasonLeaseEnded, Proven: true,
			Message: fmt.Sprintf("No heartbeat for %v (interval %v)", p.Lease(s.Interval), s.Interval)}, time.Time{}
	case !now.Before(late):
		return Verdict{State: Late, Since: late, Detected: late, Reason: ReasonMissed,
			Message: fmt.Sprintf("No heartbeat for %v (interval %v)", time.Duration(misses)*s.Interval, s.Interval)}, end
	}
	return Verdict{State: Online, Reason: ReasonBeating, Message: "Its heartbeats arrive"}, timing.Earliest(late, end)
}

// orphan returns the verdict on a client whose server has failed.
func orphan(now time.Time, p ClientPolicy, s Session, brake Brake) (Verdict, time.Time) {
	v := Verdict{State: Orphaned, Since: s.ServerLost, Detected: s.ServerLost, Reason: ReasonServerLost}
	switch {
	case brake.Frozen:
		v.Message = "Its server has failed. No client becomes Offline while failover is stopped: " + brake.Reason
		return v, time.Time{}
	case s.Failover:
		v.Message = "Its server has failed, and Rollcall is moving the clients"
		return v, time.Time{}
	case s.Interval <= 0:
		v.Message = "Its server has failed. It announced no heartbeat interval, so it never becomes Offline"
		return v, time.Time{}
	}
	end := timing.Latest(s.ServerLost, s.FailoverEnded, brake.Since).Add(p.Patience(s.Interval))
	if now.Before(end) {
		v.Message = fmt.Sprintf("Its server has failed. It has %v to connect to another server (interval %v)", p.Patience(s.Interval), s.Interval)
		return v, end
	}
	v.State, v.Since, v.Proven = Offline, end, true
	v.Message = fmt.Sprintf("Its server has failed, and it didn't connect to another one within %v", p.Patience(s.Interval))
	return v, time.Time{}
}
