package policy

import "time"

const (
	// KernelConfirmationTime is how long the kernel must show a hang before a pod without probes has failed. It
	// takes the place of the agents' wait for an answer.
	KernelConfirmationTime = 1500 * time.Millisecond
	// kernelReportDelay is how long a server has done nothing by the time that its severer reports so.
	kernelReportDelay = 2 * time.Second
	// minCutOffTime is how long the agents must reach only the peers of a pod.
	minCutOffTime = 4 * time.Second
)

// Evidence is what the policy needs to judge one pod.
type Evidence struct {
	Pod
	Kernel Kernel
	Probes Probes
	// HasFailed and WasSilent are from the last judgement.
	HasFailed, WasSilent bool
	// HandsOver is true if the severer can hand the pod's unread requests over.
	HandsOver bool
}

// Kernel is the severer's report on a pod's sockets.
type Kernel struct {
	// IsCurrent is false if the severer is offline, has just started, or was held up.
	IsCurrent bool
	// ShowsHang is true if a current report shows that the server doesn't accept or read.
	ShowsHang bool
	// Since is when the controller first saw the report's current result.
	Since time.Time
	// ShowsBacklog is true if the server answers clients, while probes or new connections wait for their turn.
	ShowsBacklog bool
	// ShowsHungProcess is true if one process of the pod hangs, while another works.
	ShowsHungProcess bool
}

// Probes summarizes the agents' reports on a pod.
type Probes struct {
	// AreOff is true for probe.kernel, and behind a NetworkPolicy that blocks the agents.
	// IncludeProgress is true for a progress probe.
	AreOff, IncludeProgress bool
	// AreUnanswered is true if most agents wait for an answer, or are refused.
	AreUnanswered bool
	// LostSince is since when the agents can't reach a pod that they once reached, while they reach its peers and
	// its node works. Otherwise it is zero.
	LostSince time.Time
	// Round is the time in which each agent probes a healthy pod once.
	Round time.Duration
}

// Failure is a kind of failure that the probes alone can't prove.
type Failure uint8

// With NoFailure, the probes decide.
const (
	NoFailure Failure = iota
	// Silent means that the pod answers no client, while its peers do.
	Silent
	// CutOff means that the agents only reach the pod's peers.
	CutOff
	// NotReading means that a pod without probes leaves requests unread.
	NotReading
)

// Judge returns the failure that the evidence shows. It is proven if the evidence lasts until provenAt. Zero: at once.
func (s *Service) Judge(e *Evidence) (_ Failure, provenAt time.Time) {
	switch {
	case e.Probes.AreOff && e.Kernel.ShowsHang:
		return NotReading, e.Kernel.Since.Add(KernelConfirmationTime)
	case !e.IsMeasured:
	case e.doesSilenceCount() && s.isSilent(e.Pod, e.WasSilent):
		return Silent, time.Time{}
	case !e.Probes.LostSince.IsZero() && s.arePeersReachable(e.Pod):
		// Rare probes need a whole round to show that the peers are still reachable.
		return CutOff, e.Probes.LostSince.Add(minCutOffTime + e.Probes.Round)
	}
	return NoFailure, time.Time{}
}

func (e *Evidence) doesSilenceCount() bool {
	if e.Probes.IncludeProgress || e.Probes.AreUnanswered || e.Kernel.ShowsHungProcess {
		return false // each of these says more than a silence
	}
	return e.WasSilent || e.Kernel.IsCurrent // the server may have been paused together with its severer
}

// ExcusesLateProbes reports whether late probes just wait for their turn among clients that the pod answers. It
// doesn't read e.Probes, so the caller can ask before it counts them.
func (s *Service) ExcusesLateProbes(e *Evidence) bool {
	if !e.IsMeasured { // the severer of an older release reports only the backlog
		return e.Kernel.ShowsBacklog && e.Kernel.IsCurrent
	}
	return e.Kernel.ShowsBacklog && !e.HasFailed && !s.isSlow(e.Pod)
}

// ExcusesLostProbes reports whether the agents can't reach the pod's peers either. A NetworkPolicy can apply to one
// pod before the others, and must not keep that pod out of service.
func (s *Service) ExcusesLostProbes(e *Evidence) bool {
	return e.IsMeasured && !s.arePeersReachable(e.Pod)
}

// HiddenStall dates a stall that the probes don't show. A Silent pod still answers them, and a proxy can answer with
// errors for a hung server. Any other pod that answers hasn't stalled, and keeps its connections.
func (e *Evidence) HiddenStall(now time.Time, isSilent, answersErrors bool) (since time.Time, hasStalled bool) {
	if isSilent {
		return now.Add(-e.Silence), true
	}
	return e.Kernel.stalledSince(), answersErrors && e.IsMeasured && e.Kernel.ShowsHang
}

// stalledSince estimates when a stall began.
func (k Kernel) stalledSince() time.Time { return k.Since.Add(-kernelReportDelay) }
