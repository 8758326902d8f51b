package policy

import "time"

const (
	// firstLookWait is how long a failover waits, at most, for the severer's first look at the hung pod. A look is one
	// reading of the pod's sockets, threads and cgroups. The severer starts to look when the pod becomes Suspect, so
	// its report often arrives before the verdict.
	firstLookWait = 400 * time.Millisecond
	// dependencyCheckWait is how long a failover waits, at most, if the first look shows that the pod may wait for a
	// dependency. In that time, the severer has to confirm the dependency, and the severers of other pods have to list
	// their dependencies.
	dependencyCheckWait = 2 * time.Second
	// enoughOtherPods is how many other pods the severers must inspect to tell whether a dependency is shared. In a
	// large Presence, severers look only at a few pods.
	enoughOtherPods = 4
	// loneWaitLimit is how long a pod keeps its clients if it waits for a shared dependency while all other pods
	// answer. After that time, the cause is probably the pod's own connection to the dependency. Only a failover or a
	// restart helps then.
	loneWaitLimit = time.Minute
)

// Dependency is what the severers know about something that a hung pod waits for, such as a database. If the other pods
// use it too, the pod keeps its clients, because they would hang on the other pods as well. The API reports that with
// the reason SharedPeer.
type Dependency struct {
	// HasLooked is true once the severer has looked at the pod. IsUnconfirmed is true while it checks a dependency.
	HasLooked, IsUnconfirmed bool
	// These count the other pods, once the dependency is confirmed. Severers can look at Inspectable pods, and have
	// looked at Inspected pods. Users is how many of the inspected pods use the dependency.
	Inspectable, Inspected, Users int
	// OverloadedSince is zero unless the pod is Overloaded. HangsAlone is true if no other pod is Overloaded.
	OverloadedSince time.Time
	HangsAlone      bool
}

// Hold says whether the clients of a hung pod must stay.
type Hold uint8

// Only NoHold lets the clients move.
const (
	NoHold Hold = iota
	// HoldUndecided means that the severers may yet report a shared dependency.
	HoldUndecided
	// HoldShared means that at least half of the inspected pods use the dependency.
	HoldShared
)

// Hold decides whether the pod's clients must stay. until is when the hold ends by itself, or zero.
func (d Dependency) Hold(now time.Time) (_ Hold, until time.Time) {
	hold, limit := HoldUndecided, dependencyCheckWait
	switch isShared := d.Users > 0 && 2*d.Users >= d.Inspected; {
	case !d.HasLooked:
		limit = firstLookWait
	case isShared && (d.OverloadedSince.IsZero() || !d.HangsAlone):
		return HoldShared, time.Time{}
	case isShared:
		hold, limit = HoldShared, loneWaitLimit
	case !d.IsUnconfirmed && d.Inspected >= min(d.Inspectable, enoughOtherPods):
		return NoHold, time.Time{}
	}
	until = d.OverloadedSince.Add(limit)
	if !d.OverloadedSince.IsZero() && now.Before(until) {
		return hold, until
	}
	return NoHold, time.Time{}
}
