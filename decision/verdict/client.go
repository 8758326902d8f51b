package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// ClientPolicy has the settings for the clients of a failed server. A server that works judges its clients itself.
type ClientPolicy struct {
	// MissesUntilLate is only here because recorded effects contain it.
	MissesUntilLate int `json:"MissesUntilLate"`
	// A client's lease lasts for MissesUntilOffline × 1.5 heartbeat intervals, plus GracePeriod. MissesUntilOffline is
	// at least 1.
	MissesUntilOffline int           `json:"MissesUntilOffline"`
	GracePeriod        time.Duration `json:"Grace"`
}

// Orphan is a client whose server has failed.
type Orphan struct {
	// HeartbeatInterval is the interval that the client announced. Zero: it announced none, and never becomes Offline.
	HeartbeatInterval time.Duration
	ServerFailedAt    time.Time
	// InFailover is true while a Failover moves the clients of this server. FailoverEndedAt is when the last
	// Failover ended. Zero: there was none.
	InFailover      bool
	FailoverEndedAt time.Time
}

// OfflineAt returns when an orphan becomes Offline, unless it connects to another server before. Zero: not as long as
// nothing changes. brake is the brake of the Presence that its server belongs to.
//
// The client's time starts when the server has failed, its Failover has ended and failover isn't stopped any more,
// because the client may not be able to move before. The time is one interval longer than the lease, because an
// ordinary MQTT client only notices the failure when its next PINGREQ isn't answered.
func (p ClientPolicy) OfflineAt(o Orphan, brake Brake) time.Time {
	if o.HeartbeatInterval <= 0 || o.InFailover || brake.FailoverStopped {
		return time.Time{}
	}
	lease := time.Duration(max(p.MissesUntilOffline, 1))*(o.HeartbeatInterval+o.HeartbeatInterval/2) + p.GracePeriod
	return timing.Latest(o.ServerFailedAt, o.FailoverEndedAt, brake.ChangedAt).Add(lease + o.HeartbeatInterval)
}
