// Package execute carries out the effects that package core decides on. It calls the API server and etcd, and
// repeats calls that fail. It decides nothing.
package execute

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// Config configures an Executor. Every field is required.
type Config struct {
	Client client.Client
	// APIReader reads from the API server, and not from a cache.
	APIReader    client.Reader
	Store        *store.Store
	Installation v1alpha1.Installation
	Workloads    *kube.WorkloadReader
	Recorder     events.EventRecorder
	Retrier      *retry.Retrier
	Logger       *slog.Logger
	Registerer   prometheus.Registerer
	// Results receives the result of each effect.
	Results ResultSink
}

// ResultSink receives the results of executed effects, and queues them as inputs for package core. Enqueue
// must not block.
type ResultSink interface{ Enqueue(core.Input) }

// Executor runs effects in the background. An effect is an action that package core has decided on, such as a
// write to etcd or to the API server.
type Executor struct {
	cfg              Config
	podReadiness     PodWriter
	endpointSlices   SliceWriter
	nodeTainter      NodeWriter
	metrics          *metrics
	overloadWarnings rate.Sometimes
	// oldCRDErrors does the same for the writes that old CRDs refuse.
	oldCRDErrors   rate.Sometimes
	loggedWarnings sync.Map // keys of the warnings that are logged only once

	wg                    sync.WaitGroup
	mu                    sync.Mutex
	cancelFuncByEffectKey map[string]context.CancelFunc
}

// New returns an Executor.
func New(cfg Config) (*Executor, error) {
	m, err := newMetrics(cfg.Registerer)
	if err != nil {
		return nil, err
	}
	return &Executor{
		cfg: cfg, podReadiness: PodWriter{API: cfg.Client, Live: cfg.APIReader},
		endpointSlices: SliceWriter{API: cfg.Client, Installation: cfg.Installation.Namespace},
		nodeTainter:    NodeWriter{API: cfg.Client, Live: cfg.APIReader, Installation: cfg.Installation.Namespace},
		metrics:        m, cancelFuncByEffectKey: map[string]context.CancelFunc{},
		overloadWarnings: rate.Sometimes{Interval: effect.ExecutionTimeout}, oldCRDErrors: rate.Sometimes{Interval: effect.ExecutionTimeout},
	}, nil
}

// Dispatch starts the effects in start, and cancels the running effects whose keys are in stop. It doesn't
// block. t is nil while this controller isn't the leader.
func (x *Executor) Dispatch(ctx context.Context, t *lead.Term, start []effect.Effect, stop []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, key := range stop {
		if cancel := x.cancelFuncByEffectKey[key]; cancel != nil {
			cancel()
		}
	}
	if t != nil {
		ctx = t.Context
	}
	for _, e := range start {
		if x.tryEmitLogOrEvent(e) {
			continue
		}
		effectCtx, cancel := context.WithTimeout(ctx, effect.ExecutionTimeout)
		x.cancelFuncByEffectKey[e.Key()] = cancel
		x.wg.Go(func() { x.runWithRetries(effectCtx, t, e) })
	}
}

// Wait returns when all started effects have finished.
func (x *Executor) Wait() { x.wg.Wait() }

// runWithRetries tries an effect until it succeeds, until another attempt can't help, or until ctx ends.
func (x *Executor) runWithRetries(ctx context.Context, t *lead.Term, e effect.Effect) {
	result := effect.Result{}
	err := x.cfg.Retrier.Do(ctx, retryMetricLabel(e), func(ctx context.Context) (err error) {
		result, err = x.tryEffect(ctx, t, e)
		return err
	})
	result.Request = effect.Envelope{Effect: e}
	if err != nil {
		result.Error, result.IsForbiddenError, result.IsPermanentError = err.Error(), apierrors.IsForbidden(err), retry.Final(err)
		x.logFailure(e, err)
	}
	x.mu.Lock()
	x.cancelFuncByEffectKey[e.Key()]()
	delete(x.cancelFuncByEffectKey, e.Key())
	x.mu.Unlock()
	x.cfg.Results.Enqueue(core.EffectDone{Result: result})
}

// logFailure logs only one of the changes that fail together because the API server or etcd is too busy.
func (x *Executor) logFailure(e effect.Effect, err error) {
	warn := func() {
		x.cfg.Logger.Warn("A change failed. The controller tries again if it is still needed", "change", e.Key(), "error", err)
	}
	switch {
	case errors.Is(err, context.Canceled):
	case strings.Contains(err.Error(), "field not declared in schema"):
		x.oldCRDErrors.Do(func() {
			x.cfg.Logger.Error("Rollcall's CRDs are older than the controller, so it can't write a status, and Failovers may close no connections. Upgrade the CRDs to the controller's version",
				"change", e.Key(), "error", err)
		})
	case errors.Is(err, context.DeadlineExceeded), apierrors.IsTooManyRequests(err):
		x.overloadWarnings.Do(warn)
	default:
		warn()
	}
}

// tryEffect makes one attempt to execute an effect.
func (x *Executor) tryEffect(ctx context.Context, t *lead.Term, e effect.Effect) (r effect.Result, err error) {
	log := x.cfg.Logger
	switch e := e.(type) {
	case effect.RevokeLeadership:
		return r, x.revokeLeadership(ctx, e)
	case effect.WritePresenceStatus:
		return x.applyPresenceStatus(ctx, e)
	case effect.CheckPermission:
		r.Confirmed, err = x.checkPermission(ctx, e)
	case effect.ReadWorkloadSelector:
		return x.readWorkloadSelector(ctx, e)
	case effect.SetAcceptingLabel:
		if err = x.podReadiness.SetLabel(ctx, e.Pod, e.UID, e.Value); err == nil {
			log.Info("Label changed", "server", e.Pod, "accepting", e.Value)
		}
	case effect.SetReadinessGate:
		if err = x.podReadiness.SetGate(ctx, e.Pod, e.UID, e.Status); err == nil {
			log.Info("Readiness gate changed", "server", e.Pod, "accepting", string(e.Status))
		}
	case effect.SetOutOfService:
		if err = x.endpointSlices.SetOutOfService(ctx, e.Slice, e.Pods, e.ForceSliceResync); err == nil {
			log.Info("EndpointSlice changed", "endpointSlice", e.Slice.String(), "outOfService", e.Pods)
		}
	case effect.TestAdmission:
		r.Confirmed, err = x.endpointSlices.TestAdmission(ctx, e.Slice, e.Pod)
	case effect.EvictPod:
		return x.evictPod(ctx, e)
	case effect.TestEviction:
		return x.testEviction(ctx, e)
	case effect.UpdateTaint:
		if r.Confirmed, err = x.nodeTainter.Do(ctx, e.Op, e.Node); r.Confirmed {
			log.Info("Taint changed", "node", e.Node, "deed", string(e.Op), "state", string(e.Verdict.State), "evidence", e.Verdict.Message)
		}
	case effect.SetNodeCondition:
		if err = x.nodeTainter.Mark(ctx, e); err == nil {
			log.Info("Node condition changed", "node", e.Node, "type", v1alpha1.NodeDead, "dead", e.Dead, "evidence", e.Message)
		}
	case effect.CreateFailover:
		return x.createFailover(ctx, e)
	case effect.WriteFailoverStatus:
		return x.applyFailoverStatus(ctx, e)
	case effect.DeleteFailover:
		return r, x.deleteFailover(ctx, e)
	default:
		if t == nil {
			return r, store.ErrNotLeader
		}
		return x.tryEtcdEffect(ctx, t, e)
	}
	return r, err
}

// retryMetricLabel is the label of an effect in the metric rollcall_controller_retries_total.
func retryMetricLabel(e effect.Effect) string {
	switch e := e.(type) {
	case effect.CreateFailover:
		return "createFailover"
	case effect.WriteFailoverStatus:
		return "failoverStatus"
	case effect.DeleteFailover:
		return "pruneFailovers"
	case effect.PutDirective:
		return "putDirective"
	case effect.DeleteDirective:
		return "deleteDirective"
	case effect.CountSessions, effect.ListServerInstances, effect.ExpireOrphans:
		return "countSessions"
	case effect.SetAcceptingLabel:
		return "label"
	case effect.SetReadinessGate:
		return "gate"
	case effect.SetOutOfService, effect.TestAdmission:
		return "endpointSlice"
	case effect.EvictPod:
		return "evict"
	case effect.TestEviction:
		return "mayEvict"
	case effect.WritePresenceStatus:
		return "presenceStatus"
	case effect.UpdateTaint:
		return "taint"
	case effect.SetNodeCondition:
		return "markNode"
	case effect.RevokeLeadership:
		return "unseat"
	case effect.CheckPermission:
		switch {
		case e.Subresource == "eviction":
			return "mayEvict"
		case e.Resource == "pods":
			return "mayGate"
		case e.Subresource != "":
			return "mayMarkNodes"
		}
		return "mayTaint"
	case effect.ReadWorkloadSelector:
		return "readWorkload"
	}
	return "keep"
}
