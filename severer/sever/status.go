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
	// statusUpdateInterval is the shortest time between two updates of a Failover's status. Failovers that
	// close a healthy pod's surplus connections use the longer surplusStatusUpdateInterval, because every
	// pod may have such a Failover.
	statusUpdateInterval, surplusStatusUpdateInterval = 500 * time.Millisecond, 2 * time.Second
	// statusUpdateTimeout limits one update of a Failover's status.
	statusUpdateTimeout = 5 * time.Second
)

// inProgressConditionReasons are the reasons for the condition Severing=False that only apply while the Failover is in
// progress.
var inProgressConditionReasons = []string{v1alpha1.ReasonNoneLeft, v1alpha1.ReasonWaiting, v1alpha1.ReasonServerProgresses, v1alpha1.ReasonRequestsRunning}

// severStatus is the severer's part of a Failover's status.
type severStatus struct {
	v1alpha1.Severed
	severCondition
}

// statusReporter updates the status of a Failover. It has its own goroutine, so that a slow API server
// doesn't slow down the job.
type statusReporter struct {
	cluster           clusterAPI
	failover          *v1alpha1.Failover
	minUpdateInterval time.Duration
	changed           chan struct{}

	mu            *sync.Mutex
	desiredStatus severStatus
}

func newStatusReporter(c clusterAPI, node string, fo *v1alpha1.Failover) statusReporter {
	interval := statusUpdateInterval
	if fo.Trims() {
		interval = surplusStatusUpdateInterval
	}
	return statusReporter{
		cluster: c, failover: fo, minUpdateInterval: interval, changed: make(chan struct{}, 1), mu: &sync.Mutex{},
		desiredStatus: severStatus{Severed: v1alpha1.Severed{Node: node}},
	}
}

// setCondition sets the condition Severing, and reports whether its reason has changed.
func (r *statusReporter) setCondition(s severCondition) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	isNewReason := r.desiredStatus.reason != s.reason
	if r.desiredStatus.severCondition != s {
		r.desiredStatus.severCondition = s
		r.markChanged()
	}
	return isNewReason
}

// hasReason reports whether the condition currently has this reason.
func (r *statusReporter) hasReason(reason string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.desiredStatus.reason == reason
}

// updateCounts applies a change to the connection counts in the status.
func (r *statusReporter) updateCounts(change func(*v1alpha1.Severed)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	previous := r.desiredStatus.Severed
	change(&r.desiredStatus.Severed)
	if previous != r.desiredStatus.Severed {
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
		if timing.Sleep(ctx, r.minUpdateInterval) != nil {
			return
		}
	}
}

// writeStatus updates the status once. It does nothing if the Failover is gone.
func (r *statusReporter) writeStatus(ctx context.Context) error {
	r.mu.Lock()
	desired := r.desiredStatus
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

// writeFinalStatus writes the Failover's status one last time, if the controller ever ordered connections
// closed. It returns the total number of closed connections. If the Failover isn't over, the next severer
// process continues from this status.
func (r *statusReporter) writeFinalStatus(ctx context.Context, hasReceivedOrder, isFailoverOver bool, log *slog.Logger) int32 {
	r.mu.Lock()
	if isFailoverOver && (r.desiredStatus.reason == "" || r.desiredStatus.status == metav1.ConditionTrue || slices.Contains(inProgressConditionReasons, r.desiredStatus.reason)) {
		r.desiredStatus.severCondition = severCondition{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, "The controller no longer asks for it."}
	}
	n := r.desiredStatus.Connections
	r.mu.Unlock()
	if !hasReceivedOrder {
		return 0
	}
	if err := r.writeStatus(ctx); err != nil {
		log.Warn("Can't update the status of a Failover", "error", err, "connections", n)
	}
	return n
}
