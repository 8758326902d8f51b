package agent

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// rareProbeInterval returns probe.interval, or zero if agents always probe quickly.
func rareProbeInterval(p *v1alpha1.Presence) time.Duration {
	if interval := p.Spec.Servers.Probe.Interval; interval != nil {
		return interval.Duration
	}
	return 0
}

// suspicionOf returns prober.Target.Suspicion for a pod of a Presence.
func suspicionOf(p *v1alpha1.Presence, pod string) string {
	if rareProbeInterval(p) == 0 {
		return ""
	}
	for _, m := range p.Status.NotAlive {
		if state := verdict.State(m.State); m.Name == pod && (state == verdict.Suspect || state.IsFailed()) {
			return m.State + " since " + m.Since.UTC().Format(time.RFC3339Nano)
		}
	}
	return ""
}
