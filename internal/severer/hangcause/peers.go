package hangcause

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

const (
	// maxDelayedAck is how long Linux delays an acknowledgement at most, with some slack.
	maxDelayedAck = 250 * time.Millisecond
	// A connection is a one-way stream if the pod has sent streamSegmentRatio times as many segments as it received.
	streamSegmentRatio = 4
	// minSendSpread tells requests that piled up one after the other from long polls that began together.
	minSendSpread = 20 * time.Millisecond
	// clockSkew is how much the ages of two sockets can be off, because listing them takes time.
	clockSkew = 10 * time.Millisecond
)

// peerWaits sums up the connections to one peer.
type peerWaits struct {
	// hasAnswered is true if the peer has sent data since the hang began.
	hasAnswered bool
	// recent are the connections with a request since about the start of the hang. older counts the others that wait.
	recent []sockets.Socket
	older  int
	// connecting are the attempts to connect that have gone unanswered for a second.
	connecting []sockets.Socket
	// isSuspicious is true if the pod may well wait for a connection, whenever its wait began.
	isSuspicious bool
}

// findAwaitedPeer returns the peer that the pod waits for. isDoubtful is true if it may wait for one.
//
// An unanswered request alone proves nothing, because a long poll, a watch or BLPOP looks the same. So all of this
// must be true:
//
//   - The request was sent at about the start of the hang, and the peer has sent nothing since on any connection.
//   - A process of the server holds the connection. It still reads requests, or one of its threads blocks on a socket.
//   - The request followed that of a client at once, or the process can do nothing else, or requests pile up.
//
// A peer that answers on other connections, as a database with a lock does, counts only if it holds up every probe.
func (s *scene) findAwaitedPeer() (peer netip.AddrPort, isDoubtful bool) {
	if s.minHangAge < minWait {
		return peer, false
	}
	all, most := s.waitsByPeer(), 0
	for _, address := range slices.SortedFunc(maps.Keys(all), netip.AddrPort.Compare) {
		w := all[address]
		waiting := len(w.recent) + len(w.connecting)
		isDoubtful = isDoubtful || w.isSuspicious || waiting > 0 && !w.hasAnswered || waiting+w.older > 1
		if waiting > most && (!w.hasAnswered || s.holdsUpProbes(w)) && !s.Sockets.isInPod(address) && s.isProof(w) {
			peer, most = address, waiting
		}
	}
	return peer, isDoubtful
}

// stillWaitsFor reports whether a peer that was the cause still holds the pod up, on the same or on new connections.
func (s *scene) stillWaitsFor(peer netip.AddrPort) bool {
	w := s.waitsByPeer()[peer]
	if len(s.requests) == 0 || w == nil {
		return false
	}
	waitsSinceStart := func(c sockets.Socket) bool {
		return c.TCPInfo.TimeSinceLastSend >= max(minWait, s.minHangAge-onsetSlack)
	}
	return !w.hasAnswered && len(w.recent)+len(w.connecting)+w.older > 0 || slices.ContainsFunc(w.recent, waitsSinceStart)
}

// holdsUpProbes reports whether several probes wait, and an unanswered request to the peer has followed each.
func (s *scene) holdsUpProbes(w *peerWaits) bool {
	probes := 0
	for _, r := range s.requests {
		if age := r.TCPInfo.TimeSinceLastReceive; !s.isProbe(r) || age < minWait || age > s.maxHangAge {
			continue
		}
		probes++
		if !slices.ContainsFunc(w.recent, func(c sockets.Socket) bool { return follows(c, r) }) {
			return false
		}
	}
	return probes > 1
}

func (s *scene) waitsByPeer() map[netip.AddrPort]*peerWaits {
	all := map[netip.AddrPort]*peerWaits{}
	for _, c := range s.Sockets.outgoing {
		if s.HungProcess != 0 && s.serverOf(c) == nil {
			continue
		}
		w := all[c.Remote]
		if w == nil {
			w = &peerWaits{}
			all[c.Remote] = w
		}
		if c.State == sockets.SynSent { // the kernel keeps no times yet
			if c.RetransmitTimeouts > 0 {
				w.connecting = append(w.connecting, c)
			}
			continue
		}
		info := c.TCPInfo
		w.hasAnswered = w.hasAnswered || info.BytesReceived > 0 && info.TimeSinceLastReceive < s.minHangAge-onsetSlack
		switch {
		case !awaitsAnswer(c):
			continue
		case s.isStream(c):
			w.isSuspicious = w.isSuspicious || c.WriteQueue > 0 && info.TimeSinceLastSend >= minWait // a full buffer can block the writer
			continue
		case info.TimeSinceLastSend <= s.maxHangAge:
			w.recent = append(w.recent, c)
		default:
			w.older++
		}
		w.isSuspicious = w.isSuspicious || info.TimeSinceLastSend >= minWait && s.followsRequest(c)
	}
	return all
}

// awaitsAnswer reports whether the pod has sent the last data on an outgoing connection, and has read all answers.
func awaitsAnswer(c sockets.Socket) bool {
	info := c.TCPInfo
	switch {
	case c.ReadQueue > 0 || info.DataSegmentsSent == 0:
		return false
	case info.BytesReceived == 0 || info.TimeSinceLastSend < info.TimeSinceLastReceive:
		return true
	}
	// The kernel's clock is too coarse to order a request and an answer that follow each other at once. If the
	// request came last, its acknowledgement is missing, or has arrived a little later.
	ackDelay := info.TimeSinceLastReceive - info.TimeSinceLastAck
	return info.TimeSinceLastSend == info.TimeSinceLastReceive && (c.WriteQueue > 0 || ackDelay > 0 && ackDelay <= maxDelayedAck+info.RTT)
}

// isStream reports whether the peer didn't answer before the hang either, as a receiver of logs or metrics.
func (s *scene) isStream(c sockets.Socket) bool {
	info := c.TCPInfo
	return info.TimeSinceLastReceive > s.maxHangAge && info.DataSegmentsSent > streamSegmentRatio*info.DataSegmentsReceived+1
}

// followsRequest reports whether the pod last sent on a connection just after it got a request that still waits.
func (s *scene) followsRequest(c sockets.Socket) bool {
	return slices.ContainsFunc(s.requests, func(r sockets.Socket) bool { return follows(c, r) })
}

func follows(outgoing, request sockets.Socket) bool {
	delay := request.TCPInfo.TimeSinceLastReceive - outgoing.TCPInfo.TimeSinceLastSend
	return !hasUnreadData(request) && delay >= -clockSkew && delay <= reactionTime
}

// isProof reports whether the waits for a silent peer explain the hang.
func (s *scene) isProof(w *peerWaits) bool {
	readsRequests := s.readsRequests()
	cannotBeCause := func(c sockets.Socket) bool {
		p := s.serverOf(c)
		if p == nil {
			return len(s.Processes) > 0 || !readsRequests
		}
		return hasThread(p, hungprocess.Stopped) || !readsRequests && !hasThread(p, hungprocess.InSocketCall)
	}
	recent, connecting := slices.DeleteFunc(slices.Clone(w.recent), cannotBeCause), slices.DeleteFunc(slices.Clone(w.connecting), cannotBeCause)
	// The kernel repeats an attempt to connect after a second or more, so the count shows roughly when it began.
	connecting = slices.DeleteFunc(connecting, func(c sockets.Socket) bool { return time.Duration(c.RetransmitTimeouts)*time.Second > s.maxHangAge })
	if len(connecting) > 1 || len(connecting) == 1 && s.blocksWithRequest(s.serverOf(connecting[0])) {
		return true
	}
	oldestSend, newestSend := time.Duration(0), never
	for _, c := range recent {
		info := c.TCPInfo
		// On a shared connection, later requests hide the first one. The last answer then shows when the wait began.
		waited := info.TimeSinceLastSend
		if info.BytesReceived > 0 && info.TimeSinceLastReceive <= s.maxHangAge {
			waited = info.TimeSinceLastReceive
		}
		if waited >= max(minWait, s.minHangAge-onsetSlack) && s.followsRequest(c) || info.TimeSinceLastSend >= minWait && s.blocksWithRequest(s.serverOf(c)) {
			return true
		}
		oldestSend, newestSend = max(oldestSend, info.TimeSinceLastSend), min(newestSend, info.TimeSinceLastSend)
	}
	return len(recent) > 1 && oldestSend >= max(minWait, s.minHangAge-defaultOnsetSpan) && oldestSend-newestSend >= minSendSpread
}
