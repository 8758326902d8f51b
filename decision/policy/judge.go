package policy

import "time"

const (
	// KernelConfirmationTime is how long the kernel must show a hang before a pod without probes has failed. It
	// takes the place of the agents' wait for an answer.
	KernelConfirmationTime = 1500 * time.Millisecond
	// kernelReportDelay is how long a pod has already been stalled when its severer first reports the hang.
	// earlyReportDelay is that time if the pod ignores many requests.
	kernelReportDelay, earlyReportDelay = 2 * time.Second, time.Second
	// peerReportTime is how much later the peers' severers may report a stall that all pods share.
	peerReportTime = 500 * time.Millisecond
	// minCutOffTime is how long the agents must fail to reach a pod, while they reach its peers, until it is CutOff.
	minCutOffTime = 4 * time.Second
)

// Evidence is what the policy needs to judge one pod.
type Evidence struct {
	Pod
	Kernel Kernel
	Probes Probes
	// HasFailed is true if the last judgement found any failure, and WasSilent if that failure was Silent.
	HasFailed, WasSilent bool
	// HandsOver is true if the severer can hand the pod's unread requests over.
	HandsOver bool
}

// Kernel is the severer's report on a pod's sockets.
type Kernel struct {
	// IsCurrent is false if the severer is offline, has just started, or was held up.
	IsCurrent bool
	// ShowsHang is true if a current report shows that the application doesn't accept or read.
	ShowsHang bool
	// Since is when the controller first saw the report's current result.
	Since time.Time
	// IsEarly is true if the severer has reported the hang early, because the pod ignores many requests.
	IsEarly bool
	// ShowsBacklog is true if the pod answers clients, while probes or new connections wait for their turn.
	ShowsBacklog bool
	// ShowsHungProcess is true if one process of the pod hangs, while another works.
	ShowsHungProcess bool
}

// Probes summarizes the agents' reports on a pod.
type Probes struct {
	// AreOff is true if no probe can judge the pod: the Presence has probe.kernel, or a NetworkPolicy blocks the
	// agents. IncludeProgress is true if the agents read from the pod's metrics whether it gets work done.
	AreOff, IncludeProgress bool
	// AreUnanswered is true if most agents wait for an answer, or are refused.
	AreUnanswered bool
	// LostSince is when the agents lost contact with a pod that has answered before. It is zero unless they still reach
	// its peers, and its node works.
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
	// CutOff means that the agents reach the pod's peers, but not the pod.
	CutOff
	// NotReading means that a pod leaves requests unread, and that the probes needn't confirm it. The pod has no
	// probes, has a proxy that answers them, or ignores many requests.
	NotReading
)

// Judge returns the failure that the evidence shows. The failure is proven if the evidence lasts until provenAt. A zero
// provenAt means that it is proven at once.
func (s *Service) Judge(e *Evidence) (_ Failure, provenAt time.Time) {
	switch {
	case s.ignoresManyAlone(e):
		return NotReading, e.Kernel.Since.Add(peerReportTime)
	case e.Probes.AreOff && e.Kernel.ShowsHang:
		return NotReading, e.Kernel.confirmedAt()
	case !e.IsMeasured:
		// The other rules need a severer that measures how long clients wait.
	case e.IsBehindProxy && e.HasFailed && !e.hasOwnRule():
		// Once out of service, the pod stays there until its application reads, whatever its peers do.
		return NotReading, time.Time{}
	case e.IsBehindProxy && e.Kernel.ShowsHang && !e.hasOwnRule() && s.doPeersRead(e.Pod):
		return NotReading, e.Kernel.confirmedAt()
	case e.doesSilenceCount() && s.isSilent(e.Pod, e.WasSilent):
		return Silent, time.Time{}
	case !e.Probes.LostSince.IsZero() && s.arePeersReachable(e.Pod):
		// If the agents probe rarely, their reports on the peers may be old. So wait one more round of probes, which
		// shows whether the peers are still reachable.
		return CutOff, e.Probes.LostSince.Add(minCutOffTime + e.Probes.Round)
	}
	return NoFailure, time.Time{}
}

// ignoresManyAlone reports whether a pod leaves many requests unread while its peers answer theirs. A handover fails no
// request, so it needn't wait for the probes. After a short stall, it does wait: the pods of that Service may stall often.
func (s *Service) ignoresManyAlone(e *Evidence) bool {
	if !e.Kernel.ShowsHang || !e.Kernel.IsEarly || !e.HandsOver || e.hasOwnRule() || e.IsRemembered {
		return false
	}
	others := s.peers.plus(e.Pod, -1)
	doPeersAnswer := 2*others.answering > others.all && others.waiting == 0
	return e.HasFailed || doPeersAnswer && !e.Kernel.Since.Before(s.shortStallEndedAt.Add(cautionPeriod))
}

// doesSilenceCount reports whether the pod may be judged by its silence: the time in which it has answered no client.
func (e *Evidence) doesSilenceCount() bool {
	// A new silence needs a current report. If the severer was held up, the pod may have stalled with it.
	return !e.hasOwnRule() && (e.WasSilent || e.Kernel.IsCurrent)
}

// hasOwnRule reports whether there is more specific evidence than the waits of the pod's clients.
func (e *Evidence) hasOwnRule() bool {
	return e.Probes.IncludeProgress || e.Probes.AreUnanswered || e.Kernel.ShowsHungProcess
}

// ExcusesLateProbes reports whether probes are late only because they wait for their turn among clients that the pod
// answers. It doesn't read e.Probes, so the caller can ask before it counts the agents' reports.
func (s *Service) ExcusesLateProbes(e *Evidence) bool {
	return e.IsMeasured && e.Kernel.ShowsBacklog && !e.HasFailed && (e.IsJudgedByClients() || !s.hasLongQueue(e.Pod))
}

// IsJudgedByClients reports whether the pod's answers to clients are counted, so that Slowness judges it. A probe that
// gets a late answer then says nothing new. After a failure, it still shows that the pod hasn't recovered.
func (e *Evidence) IsJudgedByClients() bool {
	a := &e.Requests.Times
	hasOneSlowClient := a.Typical >= MinSlowWait && a.OthersTypical == 0
	return a.Count >= minFailedRequests && !hasOneSlowClient && !e.HasFailed
}

// ExcusesLostProbes reports whether the agents can't reach the pod's peers either. The cause is then probably a
// NetworkPolicy, and not the pod. A new NetworkPolicy can apply to one pod before the others, so that this pod is
// detected as CutOff. This check lets the pod return to service once the NetworkPolicy blocks its peers too.
func (s *Service) ExcusesLostProbes(e *Evidence) bool {
	return e.IsMeasured && !s.arePeersReachable(e.Pod)
}

// HiddenStall reports whether a failed pod has stalled although its probes get answers, and since when. There are four
// such cases:
//
//   - The pod isSilent. It answers its probes, but no client.
//   - The pod answersErrors while its kernel shows a hang. The errors can come from a proxy in front of a hung pod.
//   - The application behind the pod's proxy doesn't read. The proxy may answer the probes itself.
//   - The pod ignores many requests, and the agents haven't probed it since.
//
// Any other pod that answers its probes hasn't stalled, and keeps its connections.
func (e *Evidence) HiddenStall(now time.Time, isSilent, answersErrors bool) (since time.Time, hasStalled bool) {
	if isSilent {
		return now.Add(-e.Silence), true
	}
	isHangEnough := e.Kernel.IsEarly || answersErrors && e.IsMeasured
	return e.Kernel.StalledSince(), e.IsBehindProxy || e.Kernel.ShowsHang && isHangEnough
}

// StalledSince estimates when a stall began.
func (k Kernel) StalledSince() time.Time {
	if k.IsEarly {
		return k.Since.Add(-earlyReportDelay)
	}
	return k.Since.Add(-kernelReportDelay)
}

// confirmedAt returns when a hang has lasted long enough to need no probes.
func (k Kernel) confirmedAt() time.Time {
	return k.StalledSince().Add(kernelReportDelay + KernelConfirmationTime)
}
