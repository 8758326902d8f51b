// Package probelists publishes, for each node, the pods that its agent probes. Package pods defines the
// format. The observers come from the core's latest judgement, so the core counts exactly the agents that probe.
//
// Only the leader writes, and only the lists that differ from what the API server has. Without a leader, the
// lists stay as they are, and agents keep probing.
package probelists

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// +kubebuilder:rbac:groups="",resources=configmaps,verbs=list;watch;create;update;delete

const (
	// A round writes at most writesPerRound lists, and is followed by roundDelay. That makes at most
	// 100 writes a second.
	writesPerRound = 10
	roundDelay     = 100 * time.Millisecond
	// roundTimeout limits how long the requests of a round may take.
	roundTimeout = 5 * time.Second
	// urgentHeadStart is how far an urgent change moves ahead in the queue. It is limited, so that a steady
	// stream of urgent changes can't hold back the others for ever.
	urgentHeadStart = 30 * time.Second
	// rewriteDelay is how long a write may take to appear in the watch. After that, it is repeated.
	rewriteDelay = 2 * time.Second
	// warningInterval is the shortest time between two warnings of the same kind.
	warningInterval = time.Minute
)

// Config configures a Publisher. Every field is required.
type Config struct {
	Client kubernetes.Interface
	// Namespace is the namespace of the installation.
	Namespace string
	// Judgement returns the core's latest judgement, or nil before the first one.
	Judgement func() *assess.Result
	// FindPod returns the pod "namespace/name" from a cache that is at least as new as the judgement, or nil.
	FindPod func(ctx context.Context, podName string) *corev1.Pod
	Retrier *retry.Retrier
	Logger  *slog.Logger
}

// Publisher writes the agents' lists.
type Publisher struct {
	cfg  Config
	wake chan struct{} // signals a new judgement, or a change of a stored list
}

// New returns a Publisher. It sends no request before Run.
func New(cfg Config) *Publisher { return &Publisher{cfg: cfg, wake: make(chan struct{}, 1)} }

// Notify tells the Publisher that there is a new judgement. It doesn't block.
func (p *Publisher) Notify() { timing.Wake(p.wake) }

// Run keeps the lists up to date until ctx ends, which must happen when this replica stops being the leader.
func (p *Publisher) Run(ctx context.Context) error {
	stored, err := newStoredLists(p.cfg.Client, p.cfg.Namespace, p.Notify)
	if err != nil {
		return err
	}
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() { stored.watch(ctx) })
	t := &term{
		cfg: p.cfg, stored: stored, pending: map[string]*pendingList{},
		failureWarning: rate.Sometimes{Interval: warningInterval}, sizeWarning: rate.Sometimes{Interval: warningInterval},
	}
	t.wanted = newAssignments(p.cfg.Namespace, func(podName string) *corev1.Pod { return p.cfg.FindPod(ctx, podName) }, t.enqueue)
	for {
		delay := roundDelay
		if r := p.cfg.Judgement(); r != nil && knowsAllAgents(r.Controller) {
			delay = t.runRound(ctx, r)
			if len(t.pending) > 0 || !stored.hasSynced() {
				p.Notify()
			}
		}
		_ = timing.Sleep(ctx, delay) // the next lines check ctx
		select {
		case <-ctx.Done():
		case <-p.wake:
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// knowsAllAgents reports whether a judgement knows all agents. The core learns of them from etcd, so it may miss
// some while it warms up, while etcd is down, and until the servers have written their records again.
func knowsAllAgents(s verdict.ControllerState) bool {
	return s.WarmedUp && s.StoreUnavailableFor < verdict.StoreOutageLimit && !s.Now.Before(s.StoreRecoveredAt.Add(verdict.StoreOutageLimit))
}

// term is the state of a Publisher during one term as the leader. Only the goroutine of Run uses it.
type term struct {
	cfg     Config
	wanted  *assignments
	stored  *storedLists
	pending map[string]*pendingList // the lists that may differ from the stored ones, by name

	failureWarning, sizeWarning rate.Sometimes
}

// pendingList is a list that waits to be written, or to appear in the watch.
type pendingList struct {
	name string
	// queuedAt orders the writes. For an urgent change it is urgentHeadStart earlier.
	queuedAt time.Time
	// data is the encoded list, and empty if the list has no pods. data and digest are valid if isEncoded is true.
	data      string
	digest    digest
	isEncoded bool
	// attempted is the digest of the content that the last write sent. The same content isn't written again before
	// retryAt.
	attempted digest
	retryAt   time.Time
}

// enqueue notes that a list may differ from the stored one.
func (t *term) enqueue(name string, isUrgent bool) {
	at := time.Now()
	if isUrgent {
		at = at.Add(-urgentHeadStart)
	}
	l := t.pending[name]
	if l == nil {
		l = &pendingList{name: name}
		t.pending[name] = l
	}
	l.queuedAt, l.isEncoded = timing.Earliest(l.queuedAt, at), false
}

// runRound applies a judgement, and writes the first lists of the queue. It returns how long to wait.
func (t *term) runRound(ctx context.Context, r *assess.Result) time.Duration {
	if !t.stored.hasSynced() {
		return roundDelay
	}
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	t.wanted.update(r)
	for _, name := range t.stored.takeChanged() {
		t.enqueue(name, t.wanted.lists[name] != nil && t.pending[name] == nil)
	}
	due := t.dueLists(time.Now())
	if len(due) == 0 {
		return roundDelay
	}
	// Read the ConfigMap that owns the lists before each round of writes. The first write needs its UID for the owner
	// reference. If the owner is gone later, Kubernetes deletes the lists too, and Rollcall must not recreate them.
	hasChanged, err := t.stored.refreshOwner(ctx)
	if err != nil {
		t.reportFailure(ctx, err)
		return rewriteDelay
	}
	if hasChanged {
		for _, name := range t.wanted.names() {
			t.enqueue(name, false)
		}
		due = t.dueLists(time.Now())
	}
	if failed := t.write(ctx, due); failed == writesPerRound {
		return rewriteDelay // the API server is probably down, or refuses all writes
	}
	return roundDelay
}

// dueLists removes from the queue the lists that are stored correctly, and returns those to write next.
func (t *term) dueLists(now time.Time) []*pendingList {
	var due []*pendingList
	for name, l := range t.pending {
		if !l.isEncoded {
			t.encode(l)
		}
		switch {
		case l.digest == t.stored.digestOf(name):
			delete(t.pending, name)
		case l.digest != l.attempted || !now.Before(l.retryAt):
			due = append(due, l)
		}
	}
	slices.SortFunc(due, func(a, b *pendingList) int { return a.queuedAt.Compare(b.queuedAt) })
	return due[:min(len(due), writesPerRound)]
}

func (t *term) encode(l *pendingList) {
	l.data, l.digest, l.isEncoded = "", digest{}, true
	targets := t.wanted.list(l.name)
	if len(targets) == 0 {
		return
	}
	var omitted int
	l.data, omitted = pods.EncodeProbeList(targets)
	if omitted > 0 {
		t.sizeWarning.Do(func() {
			t.cfg.Logger.Warn("An agent has too many pods to probe, so some pods lack an observer. Add nodes to its zone", "configMap", l.name, "omitted", omitted)
		})
	}
	l.digest = digestOf(t.stored.configMap(l.name, l.data))
}

// write writes lists in parallel, and returns how many writes have failed.
func (t *term) write(ctx context.Context, lists []*pendingList) (failed int) {
	errs := make([]error, len(lists))
	var writes sync.WaitGroup
	for i, l := range lists {
		writes.Go(func() { errs[i] = t.stored.write(ctx, l.name, l.data) })
	}
	writes.Wait()
	now := time.Now()
	for i, l := range lists {
		l.attempted, l.retryAt = l.digest, now.Add(rewriteDelay)
		if errs[i] == nil {
			l.queuedAt = now // the next change of this list waits behind those of other lists
			continue
		}
		l.queuedAt = l.queuedAt.Add(rewriteDelay) // a list that can't be written mustn't stay ahead of all others
		t.reportFailure(ctx, errs[i])
		failed++
	}
	return failed
}

func (t *term) reportFailure(ctx context.Context, err error) {
	if errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	t.cfg.Retrier.Count("probeList")
	t.failureWarning.Do(func() {
		t.cfg.Logger.Warn("The controller can't tell agents which pods to probe, so new pods aren't probed. It tries again", "error", err)
	})
}
