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
	// maxNetworks limits for how many networks the server keeps the clients' reports, over all
	// Presences. It counts further networks together, and advises no interval for them.
	maxNetworks = 256
	// reportEvery is how often a client may report outcomes.
	reportEvery = 10 * time.Second
)

// outcomes counts which silences the connections of clients have survived. From these counts,
// it computes the longest interval that can be advised for a network.
type outcomes struct {
	counter *prometheus.CounterVec
	seed    maphash.Seed // random, so that clients can't choose IDs that count as a single client

	mu  sync.Mutex // guards what follows
	all map[network]*tallied
	// advised are intervals in milliseconds, by Presence and network. The server's record
	// refers to this map, so a change replaces the whole map.
	advised map[string]map[string]int64
}

// network is a kind of network of one Presence, "namespace/name".
type network struct{ presence, kind string }

type tallied struct {
	advice.Tally
	max time.Duration
}

func newOutcomes(reg prometheus.Registerer) *outcomes {
	o := &outcomes{all: map[network]*tallied{}, seed: maphash.MakeSeed(), counter: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_server_reported_silences_total",
		Help: "Silences that clients' connections survived or didn't survive, by Presence and network.",
	}, []string{"presence", "network", "outcome"})}
	if reg != nil {
		reg.MustRegister(o.counter)
	}
	return o
}

// add takes a client's report.
func (o *outcomes) add(at network, client string, reported []wire.IdleOutcomes) {
	who := maphash.String(o.seed, client)
	o.mu.Lock()
	defer o.mu.Unlock()
	t := o.all[at]
	if t == nil {
		if len(o.all) >= maxNetworks {
			at = network{presences.NetworkOther, presences.NetworkOther}
		} else {
			t = &tallied{}
			o.all[at] = t
		}
	}
	answered, lost := o.counter.WithLabelValues(at.presence, at.kind, "answered"), o.counter.WithLabelValues(at.presence, at.kind, "lost")
	for _, r := range reported {
		answered.Add(float64(r.Survived))
		lost.Add(float64(r.Lost))
		if t != nil {
			t.Add(who, time.Duration(r.Interval)*time.Millisecond, r.Survived, r.Lost)
		}
	}
	if t == nil {
		return
	}
	if best := t.Max(t.max); best != t.max {
		t.max = best
		o.advise()
	}
}

// advise computes advised. The caller holds mu.
func (o *outcomes) advise() {
	o.advised = map[string]map[string]int64{}
	for at, t := range o.all {
		if t.max == 0 {
			continue
		}
		if o.advised[at.presence] == nil {
			o.advised[at.presence] = map[string]int64{}
		}
		o.advised[at.presence][at.kind] = t.max.Milliseconds()
	}
}

// says returns the advised intervals for the server's record. The caller must not change them.
func (o *outcomes) says() map[string]map[string]int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.advised) == 0 {
		return nil
	}
	return o.advised
}
