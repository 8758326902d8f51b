package hangcause

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// minWait is how long a request must have waited before it counts. minSilence is how long a pod must have sent no
	// answer before it counts as answering nothing.
	minWait, minSilence = 500 * time.Millisecond, time.Second
	// maxRequestAge keeps forgotten connections from moving the start of a hang far back.
	maxRequestAge = 30 * time.Second
	// A hang begins at some time between the last answer and the first unanswered request. If no such answer is known,
	// that span is assumed to be defaultOnsetSpan long. Otherwise it is at most maxOnsetSpan long. onsetSlack is a
	// margin for comparisons with the start of the hang.
	defaultOnsetSpan, maxOnsetSpan, onsetSlack = time.Second, 10 * time.Second, 300 * time.Millisecond
	// reactionTime is how soon a working application reads a request, or passes it on to a dependency.
	reactionTime = 50 * time.Millisecond

	never time.Duration = math.MaxInt64
)

type process = hungprocess.ProcessThreads

// scene is a Look, and what follows from it. All durations are ages: the time from an event to the look.
type scene struct {
	Look
	// subject names what hangs, for the start of a message, such as "The pod".
	subject string
	// holders has the processes that hold each socket, by the socket's inode.
	holders map[uint32][]*process
	// appProcesses are the processes that hold sockets on the pod's ports, or the only hung one.
	appProcesses []*process
	// requests are the incoming connections that wait for an answer.
	requests []sockets.Socket
	// lastAnswerAge is the time since the application last sent data on an incoming connection, or never.
	lastAnswerAge time.Duration
	// The hang began at least minHangAge and at most maxHangAge ago. Both are zero if no request waits.
	minHangAge, maxHangAge time.Duration
}

// newScene interprets a look. before is the previous one, or nil.
func newScene(l Look, before *scene) *scene {
	s := &scene{Look: l, subject: "The pod", holders: l.holdersByInode(), lastAnswerAge: never}
	isAppProcess := map[*process]bool{}
	for _, inode := range l.appInodes() {
		for _, p := range s.holders[inode] {
			if !isAppProcess[p] && (l.HungProcess == 0 || p.ID == l.HungProcess) {
				isAppProcess[p], s.appProcesses = true, append(s.appProcesses, p)
			}
		}
	}
	if l.HungProcess != 0 && len(s.appProcesses) > 0 {
		s.subject = describe(s.appProcesses[0])
	} else if l.isBehindProxy() {
		s.subject = "The server behind the pod's proxy"
	}
	for _, c := range l.Sockets.incoming {
		if l.HungProcess != 0 && s.appProcessOf(c) == nil {
			continue
		}
		if c.TCPInfo.DataSegmentsSent > 0 && (!l.isBehindProxy() || !s.isProbe(c)) { // a proxy may answer probes itself
			s.lastAnswerAge = min(s.lastAnswerAge, c.TCPInfo.TimeSinceLastSend)
		}
		if hasRequest(c) {
			s.requests = append(s.requests, c)
		}
	}
	s.findOnset(before)
	return s
}

func (l Look) isBehindProxy() bool { return len(l.BackendInodes) > 0 && l.HungProcess == 0 }

// appInodes returns the sockets that show which processes serve the clients.
func (l Look) appInodes() (inodes []uint32) {
	if l.isBehindProxy() {
		return l.BackendInodes
	}
	for _, c := range slices.Concat(l.Sockets.listeners, l.Sockets.incoming) {
		inodes = append(inodes, c.Inode)
	}
	return inodes
}

func (l Look) holdersByInode() map[uint32][]*process {
	holders := map[uint32][]*process{}
	for i := range l.Processes {
		for _, inode := range l.Processes[i].SocketInodes {
			holders[inode] = append(holders[inode], &l.Processes[i])
		}
	}
	return holders
}

// appProcessOf returns the process among appProcesses that holds a socket, or nil.
func (s *scene) appProcessOf(c sockets.Socket) *process {
	for _, p := range s.holders[c.Inode] {
		if slices.Contains(s.appProcesses, p) {
			return p
		}
	}
	return nil
}

func describe(p *process) string { return fmt.Sprintf("Process %d (%q)", p.IDInContainer, p.Name) }

// findOnset estimates when the hang began, and sets minHangAge and maxHangAge. It prefers the age of an observer's
// unanswered probe to that of a client's request, because the client's request may be a long poll.
func (s *scene) findOnset(before *scene) {
	if before != nil && before.minHangAge >= minWait && len(s.requests) > 0 {
		// Keep the start from the previous look while the pod answers nothing. Clients give up and ask again, so the
		// requests that wait now may be much younger than the hang.
		if elapsed := s.At.Sub(before.At); s.lastAnswerAge >= before.minHangAge+elapsed-onsetSlack {
			s.minHangAge, s.maxHangAge = before.minHangAge+elapsed, before.maxHangAge+elapsed
			return
		}
	}
	var probeAge, requestAge time.Duration
	for _, c := range s.requests {
		switch age := c.TCPInfo.TimeSinceLastReceive; {
		case age > maxRequestAge:
		case s.isProbe(c):
			probeAge = max(probeAge, age)
		case s.lastAnswerAge < minWait || age-reactionTime <= s.lastAnswerAge:
			requestAge = max(requestAge, age)
		}
	}
	s.minHangAge = probeAge
	if probeAge < minWait {
		s.minHangAge = requestAge
	}
	switch {
	case s.minHangAge == 0:
	case s.lastAnswerAge == never || s.lastAnswerAge < s.minHangAge:
		s.maxHangAge = s.minHangAge + defaultOnsetSpan
	default:
		s.maxHangAge = min(s.lastAnswerAge, s.minHangAge+maxOnsetSpan) + onsetSlack
	}
}

func (s *scene) isProbe(c sockets.Socket) bool {
	return s.Sockets.pod.Observers[c.Remote.Addr().WithZone("")]
}

// silence returns how long requests have waited while the pod answered none.
func (s *scene) silence() time.Duration { return min(s.minHangAge, s.lastAnswerAge) }

// readsRequests reports whether the pod has read all requests since the hang began. If so, its event loop works.
func (s *scene) readsRequests() bool {
	return !s.isBehindProxy() && !slices.ContainsFunc(s.requests, func(c sockets.Socket) bool {
		age := c.TCPInfo.TimeSinceLastReceive
		return hasUnreadData(c) && age > reactionTime && age <= s.maxHangAge
	})
}

// stoppedProcess describes one of the application's processes that is stopped, if any. all is true if all of them are.
func (s *scene) stoppedProcess() (description string, all bool) {
	stopped := 0
	for _, p := range s.appProcesses {
		if hasThread(p, hungprocess.Stopped) {
			description, stopped = describe(p), stopped+1
		}
	}
	return description, stopped > 0 && stopped == len(s.appProcesses)
}

func hasThread(p *process, state hungprocess.ThreadState) bool {
	return slices.ContainsFunc(p.Threads, func(t hungprocess.Thread) bool { return t.State == state })
}

// blocksWithRequest reports whether a process has read a request, and its only thread blocks on a socket.
func (s *scene) blocksWithRequest(p *process) bool {
	return p != nil && len(p.Threads) == 1 && hasThread(p, hungprocess.InSocketCall) &&
		slices.ContainsFunc(s.requests, func(c sockets.Socket) bool { return !hasUnreadData(c) && (s.appProcessOf(c) == p || s.isBehindProxy()) })
}
