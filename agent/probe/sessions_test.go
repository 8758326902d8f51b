package probe

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// fakeTransport is a SessionTransport whose dials always succeed. It counts requests, and records how
// connections were closed.
type fakeTransport struct {
	*SessionManager
	requestCount   int
	sentDisconnect map[int]bool // by ID of the closed connection
}

func newFakeTransport(now time.Time) *fakeTransport {
	a := &fakeTransport{sentDisconnect: map[int]bool{}}
	a.SessionManager = &SessionManager{Evidence: NewEvidence(now), Limits: testLimits, Transport: a, SessionLifetime: SessionLifetime, RandFloat: func() float64 { return 0.5 }}
	a.Start(now, now)
	return a
}

func (a *fakeTransport) Dial(id int, now time.Time) {
	a.HandleDial(id, now, now, now, DialConnected, TCPStats{})
}
func (a *fakeTransport) SendRequest(int, RequestKind, uint16, time.Time) { a.requestCount++ }
func (a *fakeTransport) SampleTCPStats(int, time.Time)                   {}
func (a *fakeTransport) Close(id int, sendDisconnect bool)               { a.sentDisconnect[id] = sendDisconnect }
func (a *fakeTransport) tick(now time.Time, after time.Duration) {
	a.nextRequestAt = now.Add(after)
	a.Tick(a.nextRequestAt, time.Time{})
}

// If two small packets are in flight, the kernel retransmits one before the delayed acknowledgement arrives.
func TestNextPingWaitsForAcknowledgement(t *testing.T) {
	for name, c := range map[string]struct {
		answered bool
		after    time.Duration
		want     int
	}{
		"no second question right after the first": {false, 5 * ms, 0},
		"a question right after an answer":         {true, 5 * ms, 1},
		"a second question if the first one hangs": {false, RequestInterval, 1},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Unix(1000, 0)
			a := newFakeTransport(now)
			a.Tick(now, time.Time{})                    // connects
			a.HandleAnswer(1, KindConnect, 0, now, now) // and sends a request at once
			if c.answered {
				a.HandleAnswer(1, KindPing, 0, now, now)
			}
			before := a.requestCount
			a.tick(now, c.after)
			if got := a.requestCount - before; got != c.want {
				t.Errorf("got %d questions, want %d", got, c.want)
			}
		})
	}
}

// Writing to a connection whose TLS handshake hangs would block the prober.
func TestDisconnectIsSentOnlyOnAcceptedSessions(t *testing.T) {
	for name, c := range map[string]struct{ accepted bool }{
		"accepted":         {true},
		"not accepted yet": {false},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Unix(1000, 0)
			a := newFakeTransport(now)
			a.Tick(now, time.Time{}) // connects
			if c.accepted {
				a.HandleAnswer(1, KindConnect, 0, now, now)
			}
			a.Evidence.RecordBytesWritten(1, 100) // the server's kernel acknowledges none of these bytes
			now = now.Add(TCPAckTimeout)
			a.Tick(now, time.Time{}) // connects again
			a.HandleAnswer(2, KindConnect, 0, now, now)
			a.HandleAnswer(2, KindPing, 0, now, now)
			if sendDisconnect, closed := a.sentDisconnect[1]; !closed || sendDisconnect != c.accepted {
				t.Errorf("closed: %v, with a goodbye: %v, want %v", closed, sendDisconnect, c.accepted)
			}
		})
	}
}

func TestUnusedServerGetsFewerRequestsOnlyWhileItAnswers(t *testing.T) {
	now := time.Unix(1000, 0)
	a := newFakeTransport(now)
	a.Tick(now, time.Time{})
	a.HandleAnswer(1, KindConnect, 0, now, now)
	a.HandleAnswer(1, KindPing, 0, now, now)
	next := func(want time.Duration) {
		t.Helper()
		a.Rest(now.Add(ms))
		if got := a.NextWakeup().Sub(now); got != want {
			t.Fatalf("the next request follows after %v, want %v", got, want)
		}
		now = now.Add(want)
		a.Tick(now, time.Time{})
	}
	for packetID := range uint16(3) {
		next(UnusedServerInterval)
		if _, ok := a.HandleAnswer(1, KindHeartbeat, packetID+1, now, now); !ok {
			t.Fatal("the request after a rest was no heartbeat")
		}
	}
	next(UnusedServerInterval) // this one gets no answer
	hungAt := now.Add(unusedHangTimeout)
	next(RequestInterval)
	for at, want := range map[time.Time]wire.ProbeResult{hungAt.Add(-ms): wire.ProbeOK, hungAt: wire.ProbeHung} {
		if got := a.Evidence.Judge(testLimits, Judgement{Result: wire.ProbeOK}, at).Result; got != want {
			t.Errorf("%v before the timeout, the server is %s, want %s", hungAt.Sub(at), got, want)
		}
	}
}
