package transport

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate"
)

// A single waiting handshake can outlast a lease, although all others are fast. So servers must count
// HandshakeWait as lateness.
func TestNewerHandshakesStarveOldestAndHandshakeWaitShowsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &Listeners{handshakeLimiter: certificate.NewHandshakeLimiter(0)}
		startHandshake := func() <-chan error {
			result, h := make(chan error, 1), newHandshakeState(l.handshakeLimiter)
			go func() {
				_, err := h.acquireSlot()
				result <- err
			}()
			synctest.Wait()
			return result
		}
		oldest := startHandshake()
		for waited := time.Duration(0); waited < handshakeSlotTimeout; waited += time.Second {
			newer := startHandshake()
			l.handshakeLimiter.Release()
			if err, got := <-newer, l.HandshakeWait(time.Now()); err != nil || got != waited {
				t.Fatalf("a newer handshake got the error %v, and HandshakeWait is %v, want no error and %v", err, got, waited)
			}
			time.Sleep(time.Second)
		}
		if err := <-oldest; !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the oldest handshake ended with %v, want a timeout", err)
		}
	})
}
