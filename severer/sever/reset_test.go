package sever

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// ending says what the severer has done with the only connection of a fixture.
func (s *severFixture) ending() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case len(s.discarded) > 0:
		return "discarded"
	case len(s.closeTimes) > 0:
		return "reset"
	}
	return "open"
}

func TestAResetMakesNothingRunLateAndLosesNoMessage(t *testing.T) {
	readAll := func(s *severFixture) { s.clients[0].ReadQueue = 0 }
	open := func(requests handover.OpenRequests) func(*severFixture) {
		requests.AreKnown = true
		return func(s *severFixture) { s.severer.taker = fakeTaker{open: requests} }
	}
	idle := func(s *severFixture) {
		s.clients[0].ReadQueue, s.clients[0].TCPInfo.TimeSinceLastReceive = 0, time.Hour
	}
	withoutPrivileges := func(s *severFixture) { s.cannotDiscard = true }
	withSetting := func(s *severFixture) { s.runningRequestsAfter = &metav1.Duration{Duration: 20 * time.Second} }
	goOnSending := func(_ int, c *sockets.Socket) {
		c.ReadQueue, c.TCPInfo.TimeSinceLastReceive = c.ReadQueue+10, 0
		c.TCPInfo.BytesReceived += 10
		c.TCPInfo.DataSegmentsReceived++
	}
	staySilent := func(_ int, c *sockets.Socket) { c.TCPInfo.TimeSinceLastReceive += time.Second }
	segments := func(in, out uint32) func(*severFixture) {
		return func(s *severFixture) {
			s.clients[0].TCPInfo.DataSegmentsReceived, s.clients[0].TCPInfo.DataSegmentsSent = in, out
		}
	}
	type changes = []func(*severFixture)
	for _, c := range []struct {
		name                 string
		prepare              changes
		eachSecond           func(int, *sockets.Socket)
		atDeadline, inTheEnd string
	}{
		{"an idle connection", changes{idle}, nil, "reset", "reset"},
		{"an unread request", nil, nil, "discarded", "discarded"},
		{"an unread POST", changes{open(handover.OpenRequests{MayWrite: true})}, nil, "discarded", "discarded"},
		{"an unread request in the accept queue", changes{func(s *severFixture) { s.clients[0].Inode = 0 }}, nil, "discarded", "discarded"},
		{"messages or a pipeline of requests", changes{segments(500, 500)}, goOnSending, "open", "open"},
		{"a full socket", changes{func(s *severFixture) { s.clients[0].ReadQueue = 1 << 17 }}, staySilent, "open", "open"},
		{"the lines of a log", changes{segments(500, 0), func(s *severFixture) { s.clients[0].TCPInfo.BytesAcked = 0 }}, goOnSending, "reset", "reset"},
		{"a WebSocket's message", changes{func(s *severFixture) { s.unread = "\x81\x82maskhi" }}, nil, "reset", "reset"},
		{"a running request", changes{readAll}, nil, "open", "open"},
		{"an upload", changes{segments(500, 1)}, staySilent, "open", "open"},
		{"an upload that has got its answer", changes{idle, segments(500, 1)}, nil, "reset", "reset"},
		{"a running request, and then one more", changes{readAll, segments(500, 500)}, inSecond(3, goOnSending), "open", "open"},
		{"a running GET", changes{readAll, open(handover.OpenRequests{IsRead: true})}, nil, "open", "reset"},
		{"a POST that streams its answer", changes{idle, open(handover.OpenRequests{MayWrite: true, IsRead: true})}, nil, "open", "open"},
		{"a running request with runningRequestsAfter", changes{readAll, withSetting}, nil, "open", "reset"},
		{"an idle connection without privileges", changes{idle, withoutPrivileges}, nil, "reset", "reset"},
		{"an unread request without privileges", changes{withoutPrivileges}, nil, "open", "open"},
		{"the same with runningRequestsAfter", changes{withoutPrivileges, withSetting}, nil, "open", "reset"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newUnansweredFixture(t, 1)
			for _, change := range c.prepare {
				change(s)
			}
			s.renewWatchingOrder(0, 5, c.eachSecond)
			if s.renewWatchingOrder(100, 5, c.eachSecond); s.ending() != c.atDeadline {
				t.Errorf("%s: after the deadline, the connection is %s, want: %s", c.name, s.ending(), c.atDeadline)
			}
			if s.renewWatchingOrder(100, 120, c.eachSecond); s.ending() != c.inTheEnd {
				t.Errorf("%s: after two minutes, the connection is %s, want: %s", c.name, s.ending(), c.inTheEnd)
			}
			said := s.lastCondition()
			if c.inTheEnd == "open" && (said.reason != v1alpha1.ReasonRequestsRunning || !strings.Contains(said.message, "runningRequestsAfter")) {
				t.Errorf("%s: the severer says %+v, want the setting that would reset the connection", c.name, said)
			}
		})
	}
}

// inSecond returns a change of one connection that acts only in one of its calls.
func inSecond(second int, change func(int, *sockets.Socket)) func(int, *sockets.Socket) {
	return func(i int, c *sockets.Socket) {
		c.TCPInfo.TimeSinceLastReceive += time.Second
		c.TCPInfo.TimeSinceLastSend += time.Second
		if second--; second == 0 {
			change(i, c)
		}
	}
}

func TestARequestThatArrivesAfterTheListingPostponesTheReset(t *testing.T) {
	for name, change := range map[string]func(int, *sockets.Socket){
		"it is unread": func(_ int, c *sockets.Socket) { c.ReadQueue, c.TCPInfo.BytesReceived = 10, c.TCPInfo.BytesReceived+10 },
		"it was read":  func(_ int, c *sockets.Socket) { c.TCPInfo.BytesReceived += 10 },
	} {
		s := newUnansweredFixture(t, 1)
		s.clients[0].ReadQueue, s.clients[0].TCPInfo.TimeSinceLastReceive = 0, time.Hour
		listed, r := s.clients[0], s.severer.newResetter("pod-1", podconns.Pod{}, fakePodSockets{s})
		r.examineOnce(t.Context(), listed)
		s.updateConns(change)
		if err := r.reset(t.Context(), listed); !errors.Is(err, sockets.ErrSocketGone) || s.ending() != "open" {
			t.Errorf("%s: got the error %v, and the connection is %s", name, err, s.ending())
		}
	}
}

func TestMessagesInTheAcceptQueueAreNotDiscardedWithARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 2)
		s.updateConns(func(_ int, c *sockets.Socket) { c.Inode, c.TCPInfo.TimeSinceLastAck = 0, time.Second })
		s.clients[0].State = sockets.CloseWait // its client has sent a message, and closed at once
		if s.renewWatchingOrder(100, 10, nil); s.ending() != "open" {
			t.Errorf("the request is %s, want it open", s.ending())
		}
	})
}

func TestARequestThatASidecarHasPassedOnIsDiscardedBeforeItsClientGetsAReset(t *testing.T) {
	for cannotDiscard, wantOpen := range map[bool]int{false: 0, true: 2} {
		synctest.Test(t, func(t *testing.T) {
			s := newFixtureWithConns(t, "10.1.0.1:1 10.0.0.1:15006", "127.0.0.6:3 10.0.0.1:1883")
			s.redirects = []sockets.ConntrackEntry{{Source: s.clients[0].Remote, Destination: s.clients[1].Local, Backend: s.clients[0].Local}}
			// The client looks idle, because the sidecar has answered a ping of HTTP/2 since its request.
			s.clients[0].ReadQueue, s.clients[0].TCPInfo.TimeSinceLastReceive, s.cannotDiscard = 0, time.Hour, cannotDiscard
			s.renewWatchingOrder(0, 3, nil)
			s.renewWatchingOrder(100, 5, nil)
			if open := s.openPorts(); len(open) != wantOpen {
				t.Errorf("without privileges: %t. The ports %v are open, want %d", cannotDiscard, open, wantOpen)
			}
			if !cannotDiscard && (len(s.discarded) != 1 || s.discarded[0] != netip.MustParseAddrPort("127.0.0.6:3")) {
				t.Errorf("the severer has discarded the input from %v, want that of the sidecar", s.discarded)
			}
		})
	}
}
