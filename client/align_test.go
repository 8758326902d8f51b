package client

import (
	"testing"
	"time"
)

func TestAlignedHeartbeatsKeepTheirPhase(t *testing.T) {
	const ms = time.Millisecond
	phase := time.Unix(1000, 300e6)
	p := newIntervalPolicy(Config{Interval: time.Second, Jitter: DefaultJitter, AlignTo: phase})
	for sent, want := range map[time.Duration]time.Duration{0: 1000 * ms, 5004 * ms: 6000 * ms, 5999 * ms: 6000 * ms, -1500 * ms: -1000 * ms} {
		if got := p.nextHeartbeatAt(phase.Add(sent), nil).Sub(phase); got != want {
			t.Errorf("after a heartbeat at %v, the next is at %v, want %v", sent, got, want)
		}
	}
}
