// Package hangcause decides why a pod hangs. It compares two or more looks, which are snapshots of the pod's sockets,
// threads and cgroups. It has no clock and does no I/O. A wrong cause misleads users and can stop a failover, so the
// result is Unknown when in doubt.
//
// The first of these that applies is the cause:
//
//   - Idle: all processes that serve the pod's ports are stopped.
//   - MemoryLimit: the pod is at its limit, and loads evicted pages again. A full page cache alone is normal.
//   - Throttled: the CPU limit stops the pod half of the time. If the pod has had much CPU time and still answers
//     nothing, the cause is BurnsCPU, and the message names both.
//   - WaitsForPeer: the pod waits for a dependency, such as a database. See findAwaitedDependency.
//   - BurnsCPU: one thread runs all the time, or the pod uses most of a core and answers nothing.
//   - Idle: requests wait, but the pod answers none, uses no CPU, and shows no sign of waiting for a dependency.
//
// The package sees only TCP. A wait on a Unix socket or for a DNS answer can look like a deadlock.
package hangcause

import (
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
)

// Reason is the kind of a cause. The API's CauseReason has the same values.
type Reason string

// The values of Reason.
const (
	BurnsCPU     Reason = "BurnsCPU"
	Throttled    Reason = "Throttled"
	MemoryLimit  Reason = "MemoryLimit"
	Idle         Reason = "Idle"
	WaitsForPeer Reason = "WaitsForPeer"
	Unknown      Reason = "Unknown"
)

const (
	// minLookInterval is the shortest time over which CPU times and page faults mean something.
	minLookInterval = 300 * time.Millisecond
	// unknownAfter is how long an Investigation tries before it says Unknown.
	unknownAfter = 2 * time.Second
	// causeHoldTime is how long a cause lasts after its signs have gone. Observers need some time to notice a recovery.
	// Without this delay, clients could be moved just when a shared dependency answers again.
	causeHoldTime = 5 * time.Second
)

// Cause is why a pod hangs. The zero value means that there is no result.
type Cause struct {
	Reason  Reason
	Message string
	// Dependency is the peer that the pod waits for. If Reason is empty, the next look still has to confirm the wait.
	Dependency netip.AddrPort
}

func (c Cause) isKnown() bool { return c.Reason != "" && c.Reason != Unknown }

func unknown(why string) Cause {
	return Cause{Reason: Unknown, Message: "The cause is unknown: " + why + "."}
}

// Look is the state of a pod at one moment.
type Look struct {
	At      time.Time
	Sockets *Sockets
	// Processes is empty if they can't be read.
	Processes []hungprocess.ProcessThreads
	// Cgroups has the pod, followed by the containers that serve its port. It is empty if they can't be read.
	Cgroups []cgroup.Usage
	// HungProcess is the ID of the only process that hangs. Zero: the whole pod hangs.
	HungProcess int
	// BackendInodes are the listening sockets of an application that takes no requests from the pod's proxy, if there is
	// one.
	BackendInodes []uint32
}

// Investigation follows one hang of a pod. The zero value is ready to use.
type Investigation struct {
	startedAt time.Time
	previous  *scene
	// cause is the result so far. Its signs were last seen at confirmedAt. candidate is what the last look showed,
	// whether or not that became the result.
	cause, candidate Cause
	confirmedAt      time.Time
}

// Observe adds a look, and returns the cause. The result seldom changes, because each change is written to etcd:
//
//   - A cause replaces another only if two looks in a row show it. WaitsForPeer always needs two looks.
//   - A cause lasts for causeHoldTime after its signs have gone.
//   - The result becomes Unknown only after unknownAfter, and only if no cause was ever found.
func (in *Investigation) Observe(l Look) Cause {
	if in.previous != nil && in.previous.HungProcess != l.HungProcess {
		in.previous = nil
	}
	if in.previous != nil && l.At.Sub(in.previous.At) < minLookInterval {
		return in.cause
	}
	if in.startedAt.IsZero() {
		in.startedAt = l.At
	}
	s := newScene(l, in.previous)
	found := s.findCause(in.previous, in.cause)
	isRepeated := found.Reason == in.candidate.Reason && found.Dependency == in.candidate.Dependency
	in.previous, in.candidate = s, found
	switch {
	case in.cause.isKnown() && found.Reason == in.cause.Reason && found.Dependency == in.cause.Dependency:
		in.confirmedAt = l.At
	case found.isKnown() && (isRepeated || !in.cause.isKnown() && found.Reason != WaitsForPeer):
		in.cause, in.confirmedAt = found, l.At
	case in.cause.isKnown() && l.At.Sub(in.confirmedAt) < causeHoldTime:
	case found.Reason == WaitsForPeer:
		in.cause = Cause{Dependency: found.Dependency}
	case in.cause.Reason == Unknown:
	case found.Reason == Unknown && in.confirmedAt.IsZero() && l.At.Sub(in.startedAt) >= unknownAfter:
		in.cause = found
	default:
		in.cause = Cause{}
	}
	return in.cause
}

// findCause returns what a look shows. before is the previous look, or nil. last is the result so far.
func (s *scene) findCause(before *scene, last Cause) Cause {
	if stopped, all := s.stoppedProcess(); all {
		if s.HungProcess == 0 {
			stopped = s.subject
		} else if len(s.appProcesses) > 1 {
			stopped = "The pod"
		}
		return Cause{Reason: Idle, Message: stopped + " is stopped, by a signal such as SIGSTOP or by a debugger."}
	}
	dependency, mayWait := s.findAwaitedDependency()
	if last.Reason == WaitsForPeer && s.stillWaitsFor(last.Dependency) {
		dependency = last.Dependency
	}
	waits := Cause{Reason: WaitsForPeer, Message: s.subject + " waits for " + dependency.String() + ".", Dependency: dependency}
	if before == nil {
		if dependency.IsValid() {
			return waits
		}
		return Cause{}
	}
	a := s.activitySince(before)
	if c := s.limitCause(a); c.Reason != "" {
		return c
	}
	switch {
	case dependency.IsValid() && a.busiestThread >= minSpinningShare:
		return unknown("the pod burns CPU, and also waits for another server")
	case dependency.IsValid():
		return waits
	case s.burnsCPU(a):
		return s.burningCause(a)
	}
	return s.idleCause(a, mayWait)
}
