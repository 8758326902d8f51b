package transport

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate"
)

// The client isn't late if it was the server that made it wait.
func TestHandshakeWaitExtendsConnectTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter := certificate.NewHandshakeLimiter(0)
		h := newHandshakeState(limiter)
		due := h.connectDeadline
		time.AfterFunc(2*ConnectWithin, limiter.Release)
		postponed, err := h.acquireSlot()
		if err != nil || !postponed || !h.connectDeadline.Equal(due.Add(2*ConnectWithin)) {
			t.Errorf("the deadline moved by %v (postponed %t, error %v), want by %v", h.connectDeadline.Sub(due), postponed, err, 2*ConnectWithin)
		}
		late := newHandshakeState(limiter)
		if _, err := late.acquireSlot(); !errors.Is(err, os.ErrDeadlineExceeded) || time.Until(late.slotWaitDeadline) != 0 {
			t.Errorf("a handshake without a turn ended with %v, %v before its deadline", err, time.Until(late.slotWaitDeadline))
		}
	})
}
