package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// MinWait is the time from which a client counts as waiting. After MaxWait, it probably expects no answer.
	MinWait, MaxWait = time.Second, 5 * time.Minute
	// StallMemory is how long a stall outlasts its connections. Without them, a hung server looks like an idle
	// one, and only new clients can show which it is.
	StallMemory = time.Minute
	// MinUnreadRequests must wait for a running process. A single connection may have a problem of its own.
	MinUnreadRequests = 2
	// MinUnanswered is how many requests in a row must be unanswered, if the probes show nothing.
	MinUnanswered = 4
	// A silence must last for minSilence, and silenceFactor times as long as those that the Service has recovered from.
	minSilence, silenceFactor = 8 * time.Second, 2
	// A slow pod has a client that has waited for minSlowWait, and slowFactor times the waiting clients of its peers.
	minSlowWait, slowFactor = 2 * time.Second, 4
)

// Pod is what the controller knows about the clients of one pod.
type Pod struct {
	// IsPeer is true if the pod is ready, and hasn't failed. Other pods are compared with it.
	IsPeer bool
	// IsReachable is true if the agents can connect to it.
	IsReachable bool
	// Waiting is the number of clients that have waited for MinWait.
	Waiting int
	// PauseEndedAt is when the pod last began to answer again after it had left in vain, or zero.
	PauseEndedAt time.Time
	wire.ClientWaits
	Requests wire.RequestCounts
}

// Service sums the pods of a Presence up. Add each pod.
type Service struct {
	peers                   peerCounts
	usualSilence, usualWait time.Duration
	pauseEndedAt            time.Time
}

type peerCounts struct {
	all, withoutSilence, answering, reachable, waiting int
	// full counts the peers that have no room for more clients.
	full     int
	requests Tally
}

func (c peerCounts) plus(p Pod, sign int) peerCounts {
	if !p.IsPeer {
		return c
	}
	c.all, c.waiting = c.all+sign, c.waiting+sign*p.Waiting
	c.requests.Ended += sign * p.Requests.Ended
	c.requests.Failed += sign * p.Requests.Failed()
	if IsFull(p.Requests) {
		c.full += sign
	}
	if p.IsMeasured && p.Silence == 0 {
		c.withoutSilence += sign
		if p.HasTraffic {
			c.answering += sign
		}
	}
	if p.IsReachable {
		c.reachable += sign
	}
	return c
}

// Add adds a pod.
func (s *Service) Add(p Pod) {
	s.peers, s.usualSilence = s.peers.plus(p, 1), max(s.usualSilence, p.UsualSilence)
	s.usualWait = max(s.usualWait, p.Requests.UsualWait)
	s.pauseEndedAt = timing.Latest(s.pauseEndedAt, p.PauseEndedAt)
}

// isSilent reports whether a pod answers no client, whatever its probes say. Long polls and a hung dependency look
// the same, but on its peers too. Idle peers show little, so the pod then gets as long as a running request.
// A pod that wasSilent gets no more requests, and stays silent until it answers.
func (s *Service) isSilent(p Pod, wasSilent bool) bool {
	if p.Unanswered < MinUnanswered || p.Silence < max(minSilence, silenceFactor*s.usualSilence) {
		return false
	}
	others := s.peers.plus(p, -1)
	if p.Silence >= DefaultRunningLimit {
		others.answering = others.withoutSilence
	}
	return wasSilent || !p.IsRemembered && 2*others.answering > others.all
}

// isSlow reports whether a pod that answers makes its clients wait much more than its peers do.
func (s *Service) isSlow(p Pod) bool {
	others := s.peers.plus(p, -1)
	return p.Longest >= minSlowWait && p.Waiting*others.all > slowFactor*others.waiting
}

// arePeersReachable reports whether the agents reach most peers of a pod. A NetworkPolicy would block them all.
func (s *Service) arePeersReachable(p Pod) bool {
	others := s.peers.plus(p, -1)
	return 2*others.reachable > others.all
}
