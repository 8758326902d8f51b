package server

import (
	"hash/maphash"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/server/advice"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/presences"
)

const (
	// maxTrackedNetworks limits the networks for which the server keeps statistics, over all Presences. It
	// counts further networks together, and advises no interval for them.
	maxTrackedNetworks = 256
	// minOutcomeReportInterval is the shortest time between two reports of one client about which idle
	// periods its connections have survived.
	minOutcomeReportInterval = 10 * time.Second
)

// intervalAdvisor counts which idle periods the connections of clients have survived. From these counts, it
// computes the longest heartbeat interval that can be advised for a network.
type intervalAdvisor struct {
	reportedSilences *prometheus.CounterVec
	seed             maphash.Seed // random, so that clients can't choose IDs with the same hash

	mu             sync.Mutex // guards the fields below
	statsByNetwork map[networkKey]*networkStats
	// advisedIntervals are in milliseconds, by Presence and network. The server's record refers to this map,
	// so a change replaces the whole map.
	advisedIntervals map[string]map[string]int64
}

// networkKey identifies a network, such as "cell", in one Presence ("namespace/name").
type networkKey struct{ presence, network string }

type networkStats struct {
	advice.IdleStats
	advisedInterval time.Duration
}

func newIntervalAdvisor(reg prometheus.Registerer) *intervalAdvisor {
	o := &intervalAdvisor{statsByNetwork: map[networkKey]*networkStats{}, seed: maphash.MakeSeed(), reportedSilences: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_server_reported_silences_total",
		Help: "Silences that clients' connections survived or didn't survive, by Presence and network.",
	}, []string{"presence", "network", "outcome"})}
	if reg != nil {
		reg.MustRegister(o.reportedSilences)
	}
	return o
}

// addReport counts a client's report of the idle periods that its connections did or didn't survive, and
// updates the advised interval.
func (o *intervalAdvisor) addReport(key networkKey, client string, reported []wire.IdleOutcomes) {
	clientHash := maphash.String(o.seed, client)
	o.mu.Lock()
	defer o.mu.Unlock()
	t := o.statsByNetwork[key]
	if t == nil {
		if len(o.statsByNetwork) >= maxTrackedNetworks {
			key = networkKey{presences.NetworkOther, presences.NetworkOther}
		} else {
			t = &networkStats{}
			o.statsByNetwork[key] = t
		}
	}
	answered, lost := o.reportedSilences.WithLabelValues(key.presence, key.network, "answered"), o.reportedSilences.WithLabelValues(key.presence, key.network, "lost")
	for _, r := range reported {
		answered.Add(float64(r.Survived))
		lost.Add(float64(r.Lost))
		if t != nil {
			t.AddReport(clientHash, time.Duration(r.Interval)*time.Millisecond, r.Survived, r.Lost)
		}
	}
	if t == nil {
		return
	}
	if best := t.MaxSafeInterval(t.advisedInterval); best != t.advisedInterval {
		t.advisedInterval = best
		o.rebuildAdvice()
	}
}

// rebuildAdvice replaces advisedIntervals by a new map with the current advice. The caller holds mu.
func (o *intervalAdvisor) rebuildAdvice() {
	o.advisedIntervals = map[string]map[string]int64{}
	for key, t := range o.statsByNetwork {
		if t.advisedInterval == 0 {
			continue
		}
		if o.advisedIntervals[key.presence] == nil {
			o.advisedIntervals[key.presence] = map[string]int64{}
		}
		o.advisedIntervals[key.presence][key.network] = t.advisedInterval.Milliseconds()
	}
}

// currentAdvice returns the advised intervals for the server's record. The caller must not change them.
func (o *intervalAdvisor) currentAdvice() map[string]map[string]int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.advisedIntervals) == 0 {
		return nil
	}
	return o.advisedIntervals
}
