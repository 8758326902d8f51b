package load

import (
	"testing"
	"time"
)

func TestRefusedClientsGetIncreasingRetryTimes(t *testing.T) {
	now := time.Unix(1000, 0)
	a := NewConnects(10, 2)
	var waits []time.Duration
	for range 6 {
		wait, ok := a.Admit(now, false)
		if ok != (len(waits) < 2) {
			t.Fatalf("client %d: admitted %v, want only the first two", len(waits), ok)
		}
		waits = append(waits, wait)
	}
	if waits[2] != 100*time.Millisecond || waits[5] != 400*time.Millisecond {
		t.Errorf("waits %v, want 100 ms more for each", waits[2:])
	}
	if _, ok := a.Admit(now.Add(100*time.Millisecond), false); !ok {
		t.Error("a client is refused after there is room again")
	}
	for range 1000 {
		if wait, _ := a.Admit(now, false); wait > maxRetryAfter {
			t.Fatalf("a client must wait %v, want at most %v", wait, maxRetryAfter)
		}
	}
	if _, ok := a.Admit(now, true); !ok {
		t.Error("a probe was refused because of clients")
	}
}

func TestFailedLoginsDontUseConnectRate(t *testing.T) {
	now := time.Unix(1000, 0)
	a := NewConnects(10, 2)
	for _, probe := range []bool{false, true} {
		for range 10 * probeConnectBurst {
			if _, ok := a.Admit(now, probe); !ok {
				t.Fatalf("probe %v: refused after clients with bad credentials", probe)
			}
			a.Refund(probe)
		}
	}
	for range 5 {
		a.Refund(false)
	}
	if a.clientBucket.tokens > a.clientBucket.burst {
		t.Errorf("%v clients may connect at once, want at most %v", a.clientBucket.tokens, a.clientBucket.burst)
	}
}
