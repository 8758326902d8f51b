package sever

import (
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// hungBackend is the history of a pod whose proxy answers all the time.
type hungBackend struct {
	noHistory
	givesGoodAnswers, hasNewAnswers bool
}

func (hungBackend) AnsweredAt(_ types.UID, _ uint16, now time.Time) time.Time { return now }

func (h hungBackend) BackendWait(types.UID, uint16) (workedAt time.Time, isCurrent, isAwaited bool) {
	if h.givesGoodAnswers {
		workedAt = time.Now()
	}
	return workedAt, !h.hasNewAnswers, true
}

func TestOnlyGoodAnswersOfAProxyRestartTheDeadline(t *testing.T) {
	answerWithError := func(_ int, c *sockets.Socket) {
		c.TCPInfo.BytesAcked += 300
		c.TCPInfo.DataSegmentsReceived++
	}
	for name, c := range map[string]struct {
		history    hungBackend
		send       func(int, *sockets.Socket)
		wantClosed int
	}{
		"it sends errors":              {hungBackend{}, answerWithError, 4},
		"it sends static files":        {hungBackend{givesGoodAnswers: true}, answerWithError, 0},
		"its answers may be good ones": {hungBackend{hasNewAnswers: true}, answerWithError, 0},
		"it sends a download":          {hungBackend{}, answerRequest, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newUnansweredFixture(t, 4)
			s.severer.cfg.History = c.history
			s.updateConns(func(_ int, c *sockets.Socket) {
				c.ReadQueue, c.TCPInfo.TimeSinceLastSend, c.TCPInfo.TimeSinceLastReceive = 0, 0, time.Second
			})
			if s.renewWatchingOrder(100, 3, c.send); s.closedCount() > 0 {
				t.Fatalf("%s: %d connections were closed before the deadline", name, s.closedCount())
			}
			if s.renewWatchingOrder(100, 5, c.send); s.closedCount() != c.wantClosed {
				t.Errorf("%s: %d connections were closed, want %d", name, s.closedCount(), c.wantClosed)
			}
		})
	}
}

func TestAllClientsOfAProxyAreDrained(t *testing.T) {
	for name, c := range map[string]struct {
		sinceAnswer, sinceRequest time.Duration
		handovers                 int32
		wantDrained               int
	}{
		"they wait":                           {time.Minute, 20 * time.Second, 100, 4},
		"they wait, and there is no receiver": {time.Minute, 20 * time.Second, 0, 4},
		"they have long been idle":            {time.Minute, time.Minute, 100, 4},
		"they are idle, and have no receiver": {time.Minute, time.Minute, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, d := newDrainFixture(t, 4, handover.HTTP1)
			s.severer.cfg.History = hungBackend{}
			s.updateConns(func(_ int, conn *sockets.Socket) {
				conn.ReadQueue, conn.TCPInfo.TimeSinceLastSend, conn.TCPInfo.TimeSinceLastReceive = 0, c.sinceAnswer, c.sinceRequest
			})
			s.renewDrainOrder(v1alpha1.SeverOrder{Handover: v1alpha1.HandoverOrder{RequestsPerSecond: c.handovers}}, 2)
			if len(d.drained) != c.wantDrained || d.order.ProxiedPorts[1883] != (c.wantDrained > 0) {
				t.Errorf("%s: %v are drained, with the proxied ports %v", name, d.drained, d.order.ProxiedPorts)
			}
		})
	}
}
