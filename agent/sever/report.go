package sever

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// reportEvery is the shortest time between two updates of a Failover's status. surplusEvery is the
	// same for Failovers that close surplus connections: there can be one for each server.
	reportEvery, surplusEvery = 500 * time.Millisecond, 2 * time.Second
	// reportWithin limits one update.
	reportWithin = 5 * time.Second
)

// passing are the reasons of Severing=False that hold only while the Failover lasts.
var passing = []string{v1alpha1.ReasonNoneLeft, v1alpha1.ReasonWaiting, v1alpha1.ReasonServerProgresses}

// state is what the status of a Failover says about severing.
type state struct {
	v1alpha1.Severed
	saying
}

// reporter updates the status of a Failover. It has its own goroutine, so that a slow API server
// doesn't slow down the job.
type reporter struct {
	cluster cluster
	fo      *v1alpha1.Failover
	every   time.Duration // the shortest time between two updates
	dirty   chan struct{} // has room for one element

	mu  *sync.Mutex
	now state
}

func newReporter(c cluster, node string, fo *v1alpha1.Failover) reporter {
	every := reportEvery
	if fo.Trims() {
		every = surplusEvery
	}
	return reporter{
		cluster: c, fo: fo, every: every, dirty: make(chan struct{}, 1), mu: &sync.Mutex{},
		now: state{Severed: v1alpha1.Severed{Node: node}},
	}
}

// say sets the condition. It returns whether the reason is new.
func (r *reporter) say(s saying) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	news := r.now.reason != s.reason
	if r.now.saying != s {
		r.now.saying = s
		r.touch()
	}
	return news
}

// says reports whether the condition currently has this reason.
func (r *reporter) says(reason string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.now.reason == reason
}

// count changes the numbers.
func (r *reporter) count(change func(*v1alpha1.Severed)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.now.Severed
	change(&r.now.Severed)
	if was != r.now.Severed {
		r.touch()
	}
}

func (r *reporter) touch() {
	timing.Wake(r.dirty)
}

// run writes changes until ctx ends.
func (r *reporter) run(ctx context.Context, log *slog.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.dirty:
		}
		if err := r.write(ctx); err != nil && ctx.Err() == nil {
			log.Warn("Can't update the status of a Failover, trying again", "error", err)
			r.touch()
		}
		if timing.Sleep(ctx, r.every) != nil {
			return
		}
	}
}

// write updates the status once. It does nothing if the Failover is gone.
func (r *reporter) write(ctx context.Context) error {
	r.mu.Lock()
	now := r.now
	r.mu.Unlock()
	if now.reason == "" {
		return nil // there is no condition to write yet
	}
	ctx, cancel := context.WithTimeout(ctx, reportWithin)
	defer cancel()
	err := r.cluster.report(ctx, r.fo, now.Severed, now.saying)
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil // deleted, or replaced by another one of this name
	}
	return err
}

// finish writes the last status if severing was ever requested. It returns how many connections
// were closed in total. If the Failover isn't over, the next severer continues from this status.
func (r *reporter) finish(ctx context.Context, asked, over bool, log *slog.Logger) int32 {
	r.mu.Lock()
	if over && (r.now.reason == "" || r.now.status == metav1.ConditionTrue || slices.Contains(passing, r.now.reason)) {
		r.now.saying = saying{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, "The controller no longer asks for it."}
	}
	n := r.now.Connections
	r.mu.Unlock()
	if !asked {
		return 0
	}
	if err := r.write(ctx); err != nil {
		log.Warn("Can't update the status of a Failover", "error", err, "connections", n)
	}
	return n
}
