package presences

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/server/session"
)

func TestFirstMatchingOverrideSetsIntervalBounds(t *testing.T) {
	duration := func(d time.Duration) metav1.Duration { return metav1.Duration{Duration: d} }
	p := presenceFromSpec(v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{Interval: v1alpha1.IntervalBounds{
		Min: duration(30 * time.Second), Max: duration(10 * time.Minute),
		Overrides: []v1alpha1.IntervalOverride{
			{Network: "cell", Region: "cn", Max: duration(270 * time.Second)},
			{Network: "cell", Min: duration(time.Minute), Max: duration(8 * time.Minute)},
			{Region: "cn", Max: duration(9 * time.Minute)},
			{Network: "satellite", Min: duration(5 * time.Minute)},
		},
	}}})
	for _, c := range []struct {
		name, network, region string
		lo, hi                time.Duration
		counted               string
	}{
		{"no network and no region", "", "", 30 * time.Second, 10 * time.Minute, "unknown"},
		{"an override for the network and the region", "cell", "cn", 30 * time.Second, 270 * time.Second, "cell"},
		{"an override for the network", "cell", "de", time.Minute, 8 * time.Minute, "cell"},
		{"an override for the region", "wifi", "cn", 30 * time.Second, 9 * time.Minute, "wifi"},
		{"a network with its own name", "satellite", "", 5 * time.Minute, 10 * time.Minute, "satellite"},
		{"an unknown network", "pigeon", "", 30 * time.Second, 10 * time.Minute, "other"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := p.At(c.network, c.region)
			if got.MinInterval != c.lo || got.MaxInterval != c.hi || got.Network != c.counted {
				t.Errorf("got intervals from %v to %v, counted as %s; want %v to %v, as %s", got.MinInterval, got.MaxInterval, got.Network, c.lo, c.hi, c.counted)
			}
			if back := got.At("", ""); back != p.At("", "") {
				t.Errorf("after a change back to no network: got %+v, want the first limits", back)
			}
			if got.At(c.network, c.region) != got {
				t.Error("the same network and region twice must change nothing")
			}
		})
	}
}

func TestAnywhereReturnsBoundsValidOnAllNetworks(t *testing.T) {
	p := Presence{MinInterval: time.Second, MaxInterval: time.Hour}
	if got := p.Anywhere(); got.MinInterval != time.Second || got.MaxInterval != time.Hour {
		t.Errorf("without overrides: got intervals from %v to %v, want 1s to 1h", got.MinInterval, got.MaxInterval)
	}
	p.Overrides = &Overrides{Min: 30 * time.Second, Max: 10 * time.Minute, All: []Override{
		{Network: "cell", Max: 4 * time.Minute}, {Region: "cn", Min: time.Minute}, {Network: "wifi", Max: time.Hour},
	}}
	if got := p.Anywhere(); got.MinInterval != time.Minute || got.MaxInterval != 4*time.Minute {
		t.Errorf("got intervals from %v to %v, want the limits valid on all networks and in all regions, 1m to 4m", got.MinInterval, got.MaxInterval)
	}
	p.Overrides.All = append(p.Overrides.All, Override{Region: "far", Min: 5 * time.Minute})
	if got := p.Anywhere(); got.MinInterval != 4*time.Minute || got.MaxInterval != 4*time.Minute {
		t.Errorf("got intervals from %v to %v, want 4m, the longest one allowed everywhere", got.MinInterval, got.MaxInterval)
	}
}

func TestPresenceSetsIntervalAndLease(t *testing.T) {
	spec := v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{
		Interval: v1alpha1.IntervalBounds{
			Min: metav1.Duration{Duration: 30 * time.Second}, Max: metav1.Duration{Duration: 10 * time.Minute},
		},
		MissesUntilLate: 2, MissesUntilOffline: 3,
	}}
	p := presenceFromSpec(spec)
	if p.Kind != Clients || p.Grace != 5*time.Second {
		t.Fatalf("%+v", p)
	}
	for asked, want := range map[time.Duration]time.Duration{
		0: 10 * time.Minute, time.Second: 30 * time.Second, time.Minute: time.Minute, time.Hour: 10 * time.Minute,
	} {
		if got := p.Interval(asked, false); got != want {
			t.Errorf("asked for %v, got %v, want %v", asked, got, want)
		}
	}
	if got, want := p.Lease(time.Minute), (session.Lease{
		Interval: time.Minute, Late: 2*time.Minute + 15*time.Second, Offline: 3*90*time.Second + 5*time.Second,
	}); got != want {
		t.Errorf("lease %+v, want %+v", got, want)
	}
	nodes := presenceFromSpec(v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}})
	if got := nodes.Lease(nodes.Interval(0, false)); nodes.Kind != Nodes || got.Offline != 2*time.Second {
		t.Errorf("a node's lease is %+v, want 2 s", got)
	}
	if none := presenceFromSpec(v1alpha1.PresenceSpec{}); none.Kind != "" {
		t.Errorf("an empty spec: got %+v, want no kind", none)
	}
}
