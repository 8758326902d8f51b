package hangcause

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// maxDelayedAck is how long Linux delays an acknowledgement at most, with some slack.
	maxDelayedAck = 250 * time.Millisecond
	// A connection is a one-way stream if the pod has sent more than streamSegmentRatio times as many segments as it
	// has received.
	streamSegmentRatio = 4
	// minSendSpread is how far apart unanswered requests must have been sent to count as piling up. Requests that were
	// sent closer together may be long polls that began at the same time.
	minSendSpread = 20 * time.Millisecond
	// clockSkew is how much the ages of two sockets can be off, because listing them takes time.
	clockSkew = 10 * time.Millisecond
)

// dependencyWaits sums up the pod's connections to one dependency.
type dependencyWaits struct {
	// hasAnswered is true if the dependency has sent data since the hang began.
	hasAnswered bool
	// recent are the connections with an unanswered request that the pod has sent since about the start of the hang.
	// older counts the connections whose unanswered request is older.
	recent []sockets.Socket
	older  int
	// connecting are the attempts to connect that have gone unanswered for a second.
	connecting []sockets.Socket
	// isSuspicious is true if one of the connections may hold the pod up, however old its wait is. Either the pod sent
	// on it right after a client's request that still waits, or a stream on it is backed up.
	isSuspicious bool
}

// findAwaitedDependency returns the dependency that the pod waits for, or the zero address if none is proven. mayWait
// is true if there are signs of such a wait, even without a proof.
//
// An unanswered request to a dependency proves nothing alone, because a long poll, a watch or Redis's BLPOP looks the
// same. So all of this must be true:
//
//   - The pod sent the request at about the start of the hang. Since then, the dependency has sent nothing on any
//     connection.
//   - A process of the application holds the connection. Either the application still reads its clients' requests, or
//     a thread of that process blocks on a socket.
//   - The pod sent the request right after a client's request, or the only thread of the process blocks on a socket, or
//     requests to the dependency pile up.
//
// A dependency may answer on other connections, as a database does while one query waits for a lock. Such a dependency
// counts only if it holds up every probe.
func (s *scene) findAwaitedDependency() (dependency netip.AddrPort, mayWait bool) {
	if s.minHangAge < minWait {
		return dependency, false
	}
	all, most := s.waitsByDependency(), 0
	for _, address := range slices.SortedFunc(maps.Keys(all), netip.AddrPort.Compare) {
		w := all[address]
		waiting := len(w.recent) + len(w.connecting)
		mayWait = mayWait || w.isSuspicious || waiting > 0 && !w.hasAnswered || waiting+w.older > 1
		if waiting > most && (!w.hasAnswered || s.holdsUpProbes(w)) && !s.Sockets.isInPod(address) && s.explainsHang(w) {
			dependency, most = address, waiting
		}
	}
	return dependency, mayWait
}

// stillWaitsFor reports whether a dependency that was the cause still holds the pod up, on the same or on new
// connections.
func (s *scene) stillWaitsFor(dependency netip.AddrPort) bool {
	w := s.waitsByDependency()[dependency]
	if len(s.requests) == 0 || w == nil {
		return false
	}
	waitsSinceStart := func(c sockets.Socket) bool {
		return c.TCPInfo.TimeSinceLastSend >= max(minWait, s.minHangAge-onsetSlack)
	}
	return !w.hasAnswered && len(w.recent)+len(w.connecting)+w.older > 0 || slices.ContainsFunc(w.recent, waitsSinceStart)
}

// holdsUpProbes reports whether several probes wait, and the pod has sent an unanswered request to the dependency right
// after each of them.
func (s *scene) holdsUpProbes(w *dependencyWaits) bool {
	probes := 0
	for _, r := range s.requests {
		if age := r.TCPInfo.TimeSinceLastReceive; !s.isProbe(r) || age < minWait || age > s.maxHangAge {
			continue
		}
		probes++
		if !slices.ContainsFunc(w.recent, func(c sockets.Socket) bool { return wasSentRightAfter(c, r) }) {
			return false
		}
	}
	return probes > 1
}

func (s *scene) waitsByDependency() map[netip.AddrPort]*dependencyWaits {
	all := map[netip.AddrPort]*dependencyWaits{}
	for _, c := range s.Sockets.outgoing {
		if s.HungProcess != 0 && s.appProcessOf(c) == nil {
			continue
		}
		w := all[c.Remote]
		if w == nil {
			w = &dependencyWaits{}
			all[c.Remote] = w
		}
		// The kernel has no timestamps yet for a connection that is being opened.
		if c.State == sockets.SynSent {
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
			// A stream expects no answer, but a full send buffer can block the thread that writes to it.
			w.isSuspicious = w.isSuspicious || c.WriteQueue > 0 && info.TimeSinceLastSend >= minWait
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
	// If the pod has sent and received within one tick of the kernel's clock, the timestamps don't show the order. The
	// acknowledgement does: if the pod sent last, its data is still unacknowledged, or the acknowledgement arrived
	// shortly after the dependency's last data.
	ackDelay := info.TimeSinceLastReceive - info.TimeSinceLastAck
	return info.TimeSinceLastSend == info.TimeSinceLastReceive && (c.WriteQueue > 0 || ackDelay > 0 && ackDelay <= maxDelayedAck+info.RTT)
}

// isStream reports whether the pod mostly sends on a connection, and has received nothing on it since before the hang.
// The dependency then owes no answer, like a receiver of logs or metrics.
func (s *scene) isStream(c sockets.Socket) bool {
	info := c.TCPInfo
	return info.TimeSinceLastReceive > s.maxHangAge && info.DataSegmentsSent > streamSegmentRatio*info.DataSegmentsReceived+1
}

// followsRequest reports whether the pod last sent on a connection just after it got a request that still waits.
func (s *scene) followsRequest(c sockets.Socket) bool {
	return slices.ContainsFunc(s.requests, func(r sockets.Socket) bool { return wasSentRightAfter(c, r) })
}

// wasSentRightAfter reports whether the pod has read a request, and last sent on an outgoing connection right after
// that request arrived.
func wasSentRightAfter(outgoing, request sockets.Socket) bool {
	delay := request.TCPInfo.TimeSinceLastReceive - outgoing.TCPInfo.TimeSinceLastSend
	return !hasUnreadData(request) && delay >= -clockSkew && delay <= reactionTime
}

// explainsHang reports whether the pod's waits for one dependency explain the hang. It checks the second and third
// condition of findAwaitedDependency.
func (s *scene) explainsHang(w *dependencyWaits) bool {
	readsRequests := s.readsRequests()
	cannotBeCause := func(c sockets.Socket) bool {
		p := s.appProcessOf(c)
		if p == nil {
			return len(s.Processes) > 0 || !readsRequests
		}
		return hasThread(p, hungprocess.Stopped) || !readsRequests && !hasThread(p, hungprocess.InSocketCall)
	}
	recent, connecting := slices.DeleteFunc(slices.Clone(w.recent), cannotBeCause), slices.DeleteFunc(slices.Clone(w.connecting), cannotBeCause)
	// Drop the attempts to connect that began before the hang. The kernel retransmits a SYN after a second or more, so
	// an attempt is at least as many seconds old as it has had timeouts.
	connecting = slices.DeleteFunc(connecting, func(c sockets.Socket) bool { return time.Duration(c.RetransmitTimeouts)*time.Second > s.maxHangAge })
	if len(connecting) > 1 || len(connecting) == 1 && s.blocksWithRequest(s.appProcessOf(connecting[0])) {
		return true
	}
	oldestSend, newestSend := time.Duration(0), never
	for _, c := range recent {
		info := c.TCPInfo
		// If several requests share the connection, the time of the last send belongs to the newest one. The
		// dependency's last answer then shows better when the wait began.
		waited := info.TimeSinceLastSend
		if info.BytesReceived > 0 && info.TimeSinceLastReceive <= s.maxHangAge {
			waited = info.TimeSinceLastReceive
		}
		if waited >= max(minWait, s.minHangAge-onsetSlack) && s.followsRequest(c) || info.TimeSinceLastSend >= minWait && s.blocksWithRequest(s.appProcessOf(c)) {
			return true
		}
		oldestSend, newestSend = max(oldestSend, info.TimeSinceLastSend), min(newestSend, info.TimeSinceLastSend)
	}
	return len(recent) > 1 && oldestSend >= max(minWait, s.minHangAge-defaultOnsetSpan) && oldestSend-newestSend >= minSendSpread
}
