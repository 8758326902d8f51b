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
	// statusUpdateInterval is the shortest time between two updates of a Failover's status. surplusUpdateInterval is the
	// same for Failovers that close surplus connections: there can be one for each server.
	statusUpdateInterval, surplusUpdateInterval = 500 * time.Millisecond, 2 * time.Second
	// statusUpdateTimeout limits one update of a Failover's status.
	statusUpdateTimeout = 5 * time.Second
)

// transientReasons are the reasons for the condition Severing=False that only apply while the Failover is in
// progress.
var transientReasons = []string{v1alpha1.ReasonNoneLeft, v1alpha1.ReasonWaiting, v1alpha1.ReasonServerProgresses}

// severStatus is the severer's part of a Failover's status.
type severStatus struct {
	v1alpha1.Severed
	severCondition
}

// statusReporter updates the status of a Failover. It has its own goroutine, so that a slow API server
// doesn't slow down the job.
type statusReporter struct {
	cluster     clusterAPI
	failover    *v1alpha1.Failover
	minInterval time.Duration // the shortest time between two updates
	changed     chan struct{} // buffered, with capacity 1

	mu      *sync.Mutex
	desired severStatus
}

func newStatusReporter(c clusterAPI, node string, fo *v1alpha1.Failover) statusReporter {
	interval := statusUpdateInterval
	if fo.Trims() {
		interval = surplusUpdateInterval
	}
	return statusReporter{
		cluster: c, failover: fo, minInterval: interval, changed: make(chan struct{}, 1), mu: &sync.Mutex{},
		desired: severStatus{Severed: v1alpha1.Severed{Node: node}},
	}
}

// setCondition sets the condition Severing, and reports whether its reason has changed.
func (r *statusReporter) setCondition(s severCondition) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	isNewReason := r.desired.reason != s.reason
	if r.desired.severCondition != s {
		r.desired.severCondition = s
		r.markChanged()
	}
	return isNewReason
}

// hasReason reports whether the condition currently has this reason.
func (r *statusReporter) hasReason(reason string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.desired.reason == reason
}

// updateCounts applies a change to the connection counts in the status.
func (r *statusReporter) updateCounts(change func(*v1alpha1.Severed)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	previous := r.desired.Severed
	change(&r.desired.Severed)
	if previous != r.desired.Severed {
		r.markChanged()
	}
}

func (r *statusReporter) markChanged() {
	timing.Wake(r.changed)
}

// run writes changes until ctx ends.
func (r *statusReporter) run(ctx context.Context, log *slog.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		}
		if err := r.writeStatus(ctx); err != nil && ctx.Err() == nil {
			log.Warn("Can't update the status of a Failover, trying again", "error", err)
			r.markChanged()
		}
		if timing.Sleep(ctx, r.minInterval) != nil {
			return
		}
	}
}

// writeStatus updates the status once. It does nothing if the Failover is gone.
func (r *statusReporter) writeStatus(ctx context.Context) error {
	r.mu.Lock()
	desired := r.desired
	r.mu.Unlock()
	if desired.reason == "" {
		return nil // there is no condition to write yet
	}
	ctx, cancel := context.WithTimeout(ctx, statusUpdateTimeout)
	defer cancel()
	err := r.cluster.updateStatus(ctx, r.failover, desired.Severed, desired.severCondition)
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil // the Failover was deleted, or replaced by another one of the same name
	}
	return err
}

// writeFinalStatus writes the last status if severing was ever requested. It returns how many connections
// were closed in total. If the Failover isn't over, the next severer continues from this status.
func (r *statusReporter) writeFinalStatus(ctx context.Context, hasReceivedOrder, isFailoverOver bool, log *slog.Logger) int32 {
	r.mu.Lock()
	if isFailoverOver && (r.desired.reason == "" || r.desired.status == metav1.ConditionTrue || slices.Contains(transientReasons, r.desired.reason)) {
		r.desired.severCondition = severCondition{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, "The controller no longer asks for it."}
	}
	n := r.desired.Connections
	r.mu.Unlock()
	if !hasReceivedOrder {
		return 0
	}
	if err := r.writeStatus(ctx); err != nil {
		log.Warn("Can't update the status of a Failover", "error", err, "connections", n)
	}
	return n
}
