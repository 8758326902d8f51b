package sever

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// maxIdleConnWait is how long the severer waits for busy connections to be between two requests. The wait needs a
// limit, because some connections never look idle, such as those of gRPC. Within this time, each busy connection has
// had a request, so the severer can tell the busy connections from the unused ones.
const maxIdleConnWait = 5 * time.Second

// closePriority orders surplus connections. Those with a lower value are closed first.
type closePriority int

// A connection is busy if it has carried data in both directions since the severer first looked at it. Busy connections
// are closed first, because only moving them moves load.
const (
	busyAndIdle     closePriority = iota // between two requests
	busyAndAnswered                      // probably between two requests
	busyWithRequest
	unusedAndAnswered
	unusedWithRequest
)

// fewConnPicker chooses which surplus connections to close on an application that has few. The zero value is
// ready to use.
type fewConnPicker struct {
	firstCheckAt      time.Time
	firstInfoByCookie map[uint64]sockets.TCPInfo
}

// pick looks at the closable connections again, drops those that have ended, and sorts the others so that
// the best one to close is last. It returns how many may be closed now.
func (p *fewConnPicker) pick(ctx context.Context, pod podSockets, closable *[]sockets.Socket, now time.Time) (int, error) {
	if p.firstCheckAt.IsZero() {
		p.firstCheckAt, p.firstInfoByCookie = now, map[uint64]sockets.TCPInfo{}
	}
	var open []sockets.Socket
	ready := 0
	err := pod.Refresh(ctx, *closable, func(s sockets.Socket) {
		if _, known := p.firstInfoByCookie[s.Cookie]; !known && s.TCPInfo != nil {
			p.firstInfoByCookie[s.Cookie] = *s.TCPInfo
		}
		if p.mayClose(s, now) {
			ready++
		}
		open = append(open, s)
	})
	if err != nil {
		return 0, err
	}
	slices.SortStableFunc(open, func(a, b sockets.Socket) int { return cmp.Compare(p.priority(b), p.priority(a)) })
	*closable = open
	return ready, nil
}

// mayClose reports whether a socket from the last pick may be closed now.
func (p *fewConnPicker) mayClose(s sockets.Socket, now time.Time) bool {
	return p.priority(s) == busyAndIdle || now.Sub(p.firstCheckAt) >= maxIdleConnWait
}

// mayDrain is like mayClose, but accepts any busy connection, because a drain needn't wait for the end of a request.
func (p *fewConnPicker) mayDrain(s sockets.Socket, now time.Time) bool {
	return p.priority(s) <= busyWithRequest || now.Sub(p.firstCheckAt) >= maxIdleConnWait
}

func (p *fewConnPicker) priority(s sockets.Socket) closePriority {
	info, first := s.TCPInfo, p.firstInfoByCookie[s.Cookie]
	if info == nil {
		return unusedWithRequest
	}
	isBusy := info.BytesReceived > first.BytesReceived && info.BytesAcked > first.BytesAcked
	switch {
	case isBusy && isConnectionIdle(s):
		return busyAndIdle
	case isBusy && isAnswered(s):
		return busyAndAnswered
	case isBusy:
		return busyWithRequest
	case isAnswered(s):
		return unusedAndAnswered
	}
	return unusedWithRequest
}

// isAnswered reports whether the last data came from the application. Equal times count as answered, because a fast
// application answers within the same tick of the kernel's clock.
func isAnswered(s sockets.Socket) bool {
	info := s.TCPInfo
	return info != nil && s.ReadQueue == 0 && hasSentAll(s) && info.BytesAcked > 0 && info.TimeSinceLastSend <= info.TimeSinceLastReceive
}

// hasSentAll allows one short segment without an acknowledgement. A busy client sends that only with its next request.
func hasSentAll(s sockets.Socket) bool {
	const maxShortSegment = 1200
	return s.WriteQueue == 0 || s.TCPInfo.UnackedSegments == 1 && s.WriteQueue <= maxShortSegment
}

// isConnectionIdle reports whether a connection is between two requests: the last data came from the application,
// and the connection has been quiet since. If both sides sent data within the same tick of the kernel's
// clock, it returns false, because the order is unknown.
func isConnectionIdle(s sockets.Socket) bool {
	return s.TCPInfo != nil && s.ReadQueue == 0 && s.WriteQueue == 0 && s.TCPInfo.BytesAcked > 0 &&
		s.TCPInfo.TimeSinceLastSend >= meter.PromptTime && s.TCPInfo.TimeSinceLastSend < s.TCPInfo.TimeSinceLastReceive
}
