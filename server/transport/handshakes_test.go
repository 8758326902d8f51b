package transport

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/internal/tls/handshakelimit"
)

// The client isn't late if it was the server that made it wait.
func TestHandshakeWaitExtendsConnectTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := handshakelimit.New(0)
		h := newHandshake(all)
		due := h.due
		time.AfterFunc(2*ConnectWithin, all.Release)
		postponed, err := h.work()
		if err != nil || !postponed || !h.due.Equal(due.Add(2*ConnectWithin)) {
			t.Errorf("the deadline moved by %v (postponed %t, error %v), want by %v", h.due.Sub(due), postponed, err, 2*ConnectWithin)
		}
		late := newHandshake(all)
		if _, err := late.work(); !errors.Is(err, os.ErrDeadlineExceeded) || time.Until(late.giveUp) != 0 {
			t.Errorf("a handshake without a turn ended with %v, %v before its deadline", err, time.Until(late.giveUp))
		}
	})
}
