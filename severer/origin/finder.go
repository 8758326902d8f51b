package origin

import (
	"context"
	"maps"
	"sync"
	"time"
)

const (
	// lookupTimeout limits a lookup. It goes on when Find has stopped waiting.
	lookupTimeout = 5 * time.Second
	// askAgainDelay is how long Find returns a result that may still change, before it asks again.
	askAgainDelay = 2 * time.Second
	// resultLifetime is how long a result is kept after the last question about its Flow.
	resultLifetime = 5 * time.Second
)

// Finder finds the origins of connections, and remembers them while they are asked for. It is safe for concurrent use.
type Finder struct {
	lookUp func(ctx context.Context, flows []Flow, report func(i int, o Origin))

	mu      sync.Mutex
	results map[Flow]*result
	// upkeep is nil while there are no results.
	upkeep *time.Timer
}

// result is the state of one Flow. The Finder's mu guards it.
type result struct {
	Origin
	// lookup is nil unless one runs.
	lookup           *lookup
	foundAt, askedAt time.Time
}

// lookup is the search for several flows.
type lookup struct {
	beganAt time.Time
	done    chan struct{}
}

// NewFinder returns a Finder that asks the nodes of an Inquiry.
func NewFinder(i *Inquiry) *Finder { return &Finder{lookUp: i.run, results: map[Flow]*result{}} }

// Find returns an Origin for each Flow. It waits until each lookup has ended, or has lasted for patience. An Origin is zero
// until its node has answered.
func (f *Finder) Find(ctx context.Context, flows []Flow, patience time.Duration) []Origin {
	for l := range f.beginLookup(ctx, flows) {
		waiting, cancel := context.WithDeadline(ctx, l.beganAt.Add(patience))
		select {
		case <-l.done:
		case <-waiting.Done():
		}
		cancel()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	found := make([]Origin, len(flows))
	for i, flow := range flows {
		if r := f.results[flow]; r != nil {
			found[i] = r.Origin
		}
	}
	return found
}

// beginLookup begins a lookup for the flows that need one. It returns the lookups of the flows without any result.
func (f *Finder) beginLookup(ctx context.Context, flows []Flow) (awaited map[*lookup]bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	l, awaited := &lookup{beganAt: now, done: make(chan struct{})}, map[*lookup]bool{}
	var missing []Flow
	var results []*result
	for _, flow := range flows {
		r := f.results[flow]
		if r == nil {
			r = &result{}
			f.results[flow] = r
		}
		r.askedAt = now
		if r.lookup == nil && !r.isFinal(flow) && now.Sub(r.foundAt) >= askAgainDelay {
			r.lookup, missing, results = l, append(missing, flow), append(results, r)
		}
		if r.lookup != nil && r.foundAt.IsZero() {
			awaited[r.lookup] = true
		}
	}
	if len(missing) > 0 {
		go f.run(context.WithoutCancel(ctx), l, missing, results)
	}
	if f.upkeep == nil && len(f.results) > 0 {
		f.upkeep = time.AfterFunc(resultLifetime, f.forgetUnused)
	}
	return awaited
}

// isFinal is false for a caller that seems to be outside. It may be a new pod, whose status has no address yet.
func (r *result) isFinal(f Flow) bool {
	return r.IsTranslated(f) || r.Destination.IsValid() && r.Caller != Outside
}

func (f *Finder) run(ctx context.Context, l *lookup, flows []Flow, results []*result) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	f.lookUp(ctx, flows, func(i int, o Origin) {
		f.mu.Lock()
		defer f.mu.Unlock()
		r := results[i]
		r.Origin, r.lookup, r.foundAt = o, nil, time.Now()
	})
}

func (f *Finder) forgetUnused() {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.results, func(_ Flow, r *result) bool { return time.Since(r.askedAt) >= resultLifetime })
	if len(f.results) > 0 {
		f.upkeep.Reset(resultLifetime)
	} else {
		f.results, f.upkeep = map[Flow]*result{}, nil // a map never shrinks
	}
}
