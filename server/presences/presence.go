// Package presences holds the rules that a heartbeat server takes from Presence objects: how
// often clients must send heartbeats, and when they count as offline.
package presences

import (
	"time"

	"github.com/rollcall-dev/rollcall/server/session"
)

// Kind is the type of a Presence's members: nodes, servers or clients.
type Kind string

// The kinds of Presences.
const (
	Nodes   Kind = "Nodes"
	Servers Kind = "Servers"
	Clients Kind = "Clients"
)

// An agent's probe chooses its own interval within these bounds.
const minProbeInterval, maxProbeInterval = time.Second, time.Minute

// Presence is what a heartbeat server needs to know of a Presence object. Equal values mean
// equal rules.
type Presence struct {
	Kind Kind
	// MinInterval and MaxInterval limit the time between two heartbeats.
	MinInterval, MaxInterval time.Duration
	// Overrides are other limits for some networks and regions; nil: there are none. The pointer must stay
	// the same as long as the overrides don't change, because Presence values are compared with ==.
	Overrides *Overrides
	// Network is the network that At was called with. It is NetworkUnknown if that was empty, and
	// NetworkOther if Rollcall doesn't know that network.
	Network string
	// MaxSkew is the largest allowed error of a client's clock in signed heartbeats; 0: heartbeats needn't be
	// signed.
	MaxSkew time.Duration
	// Grace is extra time that is added to every lease before a silent client counts as offline.
	Grace time.Duration
	// Retention is how long the record of an offline client is kept; 0: store.DefaultTombstoneRetention.
	Retention time.Duration
	// MissesUntilLate is how many heartbeats may be missing before a client counts as late. A client is
	// offline after a silence of MissesUntilOffline × 1.5 intervals; 0 means 1.
	MissesUntilLate, MissesUntilOffline int
	// Foreign reports whether another installation serves this Presence. Installation is the namespace of
	// that installation; empty: the cluster's default installation.
	Foreign      bool
	Installation string
}

// Interval limits a client's requested interval to the allowed bounds. A request of 0 gets the longest
// interval.
func (p Presence) Interval(requested time.Duration, isProbe bool) time.Duration {
	lowest, highest := p.MinInterval, p.MaxInterval
	if isProbe {
		lowest, highest = minProbeInterval, maxProbeInterval
	}
	if requested == 0 {
		return highest
	}
	return min(max(requested, lowest), highest)
}

// Lease returns how long a client may be silent. A heartbeat is missing when it is a quarter
// of an interval late, because neither clients nor networks are exact.
func (p Presence) Lease(interval time.Duration) session.Lease {
	offline := time.Duration(max(p.MissesUntilOffline, 1))*interval*3/2 + p.Grace
	late := time.Duration(max(p.MissesUntilLate, 1))*interval + interval/4
	return session.Lease{Interval: interval, Late: min(late, offline), Offline: offline}
}
