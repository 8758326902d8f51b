package sever

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

func TestBusyConnectionsBetweenRequestsAreClosedFirst(t *testing.T) {
	const ms = time.Millisecond
	// The connections in the order in which they must be closed. Each began with 100 bytes in each direction.
	conns := []sockets.TCPInfo{
		{BytesReceived: 900, BytesAcked: 900, TimeSinceLastReceive: 400 * ms, TimeSinceLastSend: 300 * ms},
		{BytesReceived: 900, BytesAcked: 900, TimeSinceLastReceive: 50 * ms, TimeSinceLastSend: 50 * ms},
		{BytesReceived: 900, BytesAcked: 800, TimeSinceLastReceive: 50 * ms, TimeSinceLastSend: 300 * ms},
		{BytesReceived: 100, BytesAcked: 100, TimeSinceLastReceive: time.Hour, TimeSinceLastSend: time.Minute},
		{BytesReceived: 900, BytesAcked: 100, TimeSinceLastSend: time.Minute},
	}
	for _, c := range []struct {
		name       string
		count      int32
		after      time.Duration
		wantOpen   []uint64
		wantReason string
	}{
		{"an idle one is closed at once, and the others wait", 4, 2 * time.Second, []uint64{1, 2, 3, 4}, v1alpha1.ReasonWaiting},
		{"one that was just answered is next", 2, 2 * maxIdleConnWait, []uint64{2, 3, 4}, v1alpha1.ReasonNoSurplus},
		{"busy ones go before unused ones", 3, 2 * maxIdleConnWait, []uint64{3, 4}, v1alpha1.ReasonNoSurplus},
		{"an upload stays longest", 4, 2 * maxIdleConnWait, []uint64{4}, v1alpha1.ReasonNoSurplus},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSeverFixture(t, len(conns))
				for i := range conns {
					s.clients[i].Cookie, s.clients[i].TCPInfo = uint64(i), &sockets.TCPInfo{BytesReceived: 100, BytesAcked: 100}
				}
				s.setSurplusLimits(1, c.count)
				s.deliverFailover()
				s.renewOrderFor(0, 0, time.Second)
				s.mu.Lock()
				for i := range conns {
					s.clients[i].TCPInfo = &conns[i]
				}
				s.mu.Unlock()
				s.renewOrderFor(50, 0, c.after)
				reason := s.lastCondition().reason
				s.mu.Lock()
				defer s.mu.Unlock()
				var open []uint64
				for _, conn := range s.clients {
					open = append(open, conn.Cookie)
				}
				if !slices.Equal(open, c.wantOpen) || reason != c.wantReason {
					t.Errorf("%v are open with reason %s, want %v and %s", open, reason, c.wantOpen, c.wantReason)
				}
			})
		})
	}
}

func TestAnAnswerNeedsNoAcknowledgementYet(t *testing.T) {
	for name, c := range map[string]struct {
		queued, inFlight uint32
		want             bool
	}{"the acknowledgement is delayed": {60, 1, true}, "the answer isn't sent": {60, 0, false}, "a download runs": {90000, 1, false}} {
		s := sockets.Socket{WriteQueue: c.queued, TCPInfo: &sockets.TCPInfo{BytesAcked: 900, UnackedSegments: c.inFlight}}
		if got := isAnswered(s); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
