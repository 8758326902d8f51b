package server

import (
	"hash/maphash"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/presences"
)

const (
	// maxTrackedNetworks limits the number of client networks, across all Presences, for which the server
	// keeps statistics. Additional networks share one metric label and get no advised heartbeat interval.
	maxTrackedNetworks = 256
	// minIdleReportInterval limits how often a client may report how long its connections stayed open while
	// idle.
	minIdleReportInterval = 10 * time.Second
)

// intervalAdvisor collects reports from clients about how long their idle connections stayed open. From these
// reports, it computes the longest safe heartbeat interval for each network.
type intervalAdvisor struct {
	idleOutcomesTotal *prometheus.CounterVec
	seed              maphash.Seed // a random hash seed, so that clients can't choose IDs with colliding hashes

	mu             sync.Mutex // guards the fields below
	statsByNetwork map[networkKey]*networkIdleStats
	// advisedIntervalsMillis holds the advised heartbeat intervals by Presence and then by network. The map
	// is shared with the server's record, so it is replaced and never modified.
	advisedIntervalsMillis map[string]map[string]int64
}

// networkKey identifies a network, such as "cell", in one Presence ("namespace/name").
type networkKey struct{ presence, network string }

type networkIdleStats struct {
	wire.IdleStats
	advisedInterval time.Duration
}

func newIntervalAdvisor(reg prometheus.Registerer) *intervalAdvisor {
	o := &intervalAdvisor{statsByNetwork: map[networkKey]*networkIdleStats{}, seed: maphash.MakeSeed(), idleOutcomesTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_server_reported_silences_total",
		Help: "Silences that clients' connections survived or didn't survive, by Presence and network.",
	}, []string{"presence", "network", "outcome"})}
	if reg != nil {
		reg.MustRegister(o.idleOutcomesTotal)
	}
	return o
}

// addIdleOutcomes adds a client's report of how often its connections survived or broke during idle periods,
// and updates the advised heartbeat interval for the client's network.
func (o *intervalAdvisor) addIdleOutcomes(key networkKey, client string, reported []wire.IdleSurvivalCounts) {
	clientHash := maphash.String(o.seed, client)
	o.mu.Lock()
	defer o.mu.Unlock()
	t := o.statsByNetwork[key]
	if t == nil {
		if len(o.statsByNetwork) >= maxTrackedNetworks {
			key = networkKey{presences.NetworkOther, presences.NetworkOther}
		} else {
			t = &networkIdleStats{}
			o.statsByNetwork[key] = t
		}
	}
	answered, lost := o.idleOutcomesTotal.WithLabelValues(key.presence, key.network, "answered"), o.idleOutcomesTotal.WithLabelValues(key.presence, key.network, "lost")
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
		o.rebuildAdvisedIntervals()
	}
}

// rebuildAdvisedIntervals recomputes advisedIntervalsMillis as a new map. The caller must hold mu.
func (o *intervalAdvisor) rebuildAdvisedIntervals() {
	o.advisedIntervalsMillis = map[string]map[string]int64{}
	for key, t := range o.statsByNetwork {
		if t.advisedInterval == 0 {
			continue
		}
		if o.advisedIntervalsMillis[key.presence] == nil {
			o.advisedIntervalsMillis[key.presence] = map[string]int64{}
		}
		o.advisedIntervalsMillis[key.presence][key.network] = t.advisedInterval.Milliseconds()
	}
}

// advisedIntervals returns the advised heartbeat intervals, in milliseconds, by Presence and network. The
// caller must not modify the result.
func (o *intervalAdvisor) advisedIntervals() map[string]map[string]int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.advisedIntervalsMillis) == 0 {
		return nil
	}
	return o.advisedIntervalsMillis
}
