package sever

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// The severer closes a few connections at a time. tick is the shortest time in between, and up
	// to jitter is added.
	tick, jitter = 50 * time.Millisecond, 100 * time.Millisecond
	// listEvery is the shortest time between two lists of connections. After listAnew, a new list
	// replaces the old one even if that has connections left.
	listEvery, listAnew = 100 * time.Millisecond, time.Second
	// If the order asks for a check of the server's progress, each wave has a list of its own. The
	// severer then rests restFactor times as long as the list took. While it closes no waves, it lists
	// the connections every watchEvery.
	restFactor, watchEvery = 2, 200 * time.Millisecond
	// lookAgain is how often the severer checks that the pod is still the right one, and that no
	// Service routes to it. While a Service still does, waitAgain is the time between checks.
	lookAgain, waitAgain = time.Second, 200 * time.Millisecond
	// lookedGood is how long the result of a check stays valid while the API server doesn't answer. An
	// order that isn't renewed stays valid for the same time.
	lookedGood = v1alpha1.SeverOrderGood
	// refusedAgain is the wait after the kernel has refused a request.
	refusedAgain = 10 * time.Second
	// sampleMost limits the connections that are kept between two lists.
	sampleMost = 20000
	// within limits the first check. Later checks are limited by lookAgain, because clients wait
	// for them.
	within = 5 * time.Second
)

// errOver ends a job because its Failover is over. If the severer itself stops, the next one
// continues the job.
var errOver = errors.New("the Failover is over")

// refusal says why no connections may be closed. reason is a reason of the condition Severing.
type refusal struct{ reason, message string }

func (r refusal) Error() string { return r.message }

// saying is the content of the condition Severing.
type saying struct {
	status          metav1.ConditionStatus
	reason, message string
}

// job closes connections for one Failover.
type job struct {
	s    *Severer
	log  *slog.Logger
	uid  types.UID
	stop func()
	wake chan struct{} // has room for one element

	mu    sync.Mutex
	fo    *v1alpha1.Failover
	order *v1alpha1.SeverOrder
	lease lease

	// Only the goroutine of run uses the fields below.

	asked    bool // an order has arrived for this Failover, perhaps before this process started
	pace     pace
	target   target
	lookedAt time.Time // last successful check
	triedAt  time.Time // last attempt to check
	ns       namespace
	found    sample[sockets.Socket]
	strayed  []sockets.Socket // from clients that came back by chance (see stray); not in found
	stray    stray
	listedAt time.Time
	surplus  surplus
	progress progressTracker
	gentle   gentleMove
	hold     time.Time // do nothing before this time
	reporter reporter
}

// newJob starts the job for a Failover. The caller holds s.mu.
func (s *Severer) newJob(fo *v1alpha1.Failover) *job {
	ctx, cancel := context.WithCancelCause(s.ctx)
	j := &job{
		s: s, uid: fo.UID, stop: func() { cancel(errOver) }, wake: make(chan struct{}, 1), fo: fo, asked: s.unfinished(fo),
		log:      s.cfg.Logger.With("failover", fo.Namespace+"/"+fo.Name, "server", fo.Namespace+"/"+fo.Spec.Server),
		reporter: newReporter(s.cluster, s.cfg.Node, fo),
	}
	if d := fo.Status.Severed; d != nil && d.Node == s.cfg.Node {
		j.reporter.now.Severed = *d.DeepCopy()
		j.pace.begun = d.Connections > 0 // an earlier severer has closed the first wave
		j.surplus.fixed = d.Port != 0    // an earlier severer has chosen connections, and this one doesn't know which
	}
	s.metrics.active.Inc()
	s.wg.Go(func() {
		defer s.metrics.active.Dec()
		j.run(ctx)
	})
	return j
}

// follow takes the current state of the Failover.
func (j *job) follow(fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.fo, j.order = fo, order
	if order == nil {
		j.lease.saw(nil, now)
	} else {
		j.lease.saw(&order.RenewedAt, now)
	}
	timing.Wake(j.wake)
}

// run works until ctx ends. If the Failover is over, it then reports the end.
func (j *job) run(ctx context.Context) {
	var reports sync.WaitGroup
	reports.Go(func() { j.reporter.run(ctx, j.log) })
	for ctx.Err() == nil {
		timer := time.NewTimer(j.step(ctx, time.Now()))
		select {
		case <-ctx.Done():
		case <-j.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
	j.leave()
	reports.Wait()
	j.mu.Lock()
	fo := j.fo
	j.mu.Unlock()
	over := errors.Is(context.Cause(ctx), errOver)
	if n := int(j.reporter.finish(context.WithoutCancel(ctx), j.asked, over, j.log)); n > 0 && over {
		j.log.Info("Finished closing connections", "connections", n)
		j.s.cluster.ended(fo, n)
	}
}

// leave closes the pod's network namespace, so that the namespace can end with the pod.
func (j *job) leave() {
	if j.ns != nil {
		_ = j.ns.Close() // nothing was written
	}
	j.progress = progressTracker{last: j.progress.last}
	j.ns, j.found, j.lookedAt, j.triedAt, j.listedAt = nil, sample[sockets.Socket]{}, time.Time{}, time.Time{}, time.Time{}
}

// step does what is due, and returns when to do the next step.
func (j *job) step(ctx context.Context, now time.Time) time.Duration {
	j.mu.Lock()
	fo, order, good := j.fo, j.order, j.lease.good(now)
	j.mu.Unlock()
	if order == nil || !good {
		if j.asked {
			j.reporter.say(saying{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, "The controller no longer asks for it."})
		}
		j.leave()
		return lookAgain
	}
	if !j.asked {
		j.log.Info("Received an order to close connections", "pod", order.PodUID, "port", order.Port.String(),
			"clientsPerSecond", order.ClientsPerSecond, "firstWave", order.FirstWave)
	}
	j.asked = true
	if wait := j.hold.Sub(now); wait > 0 {
		return wait
	}
	switch looked, err := j.look(ctx, fo, order, now); {
	case err != nil:
		return j.refused(ctx, err, now)
	case looked: // the check may have taken long, so see first whether the order still stands
		return 0
	}
	if fo.Trims() {
		if err := j.trim(ctx, fo, order, now); err != nil {
			return j.refused(ctx, err, now)
		}
		return tick + rand.N(jitter)
	}
	if err := j.list(ctx, order, now); err != nil {
		return j.refused(ctx, err, now)
	}
	rest := restFactor * time.Since(now)
	act, pause := j.end, tick
	if !j.mayCloseAll(order, now) {
		act, pause = j.spare, watchEvery
	}
	if err := act(ctx, order, now); err != nil {
		return j.refused(ctx, err, now)
	}
	if order.After != nil {
		pause = max(pause, rest)
	}
	return pause + rand.N(jitter)
}

// look checks the pod and opens its network namespace, unless the last check is recent. It returns
// true if it has checked.
func (j *job) look(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) (bool, error) {
	if !j.triedAt.IsZero() && now.Sub(j.triedAt) < lookAgain {
		return false, nil
	}
	limit, known := within, !j.lookedAt.IsZero() && now.Sub(j.lookedAt) < lookedGood
	if known {
		limit = lookAgain
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	t, err := j.s.cluster.target(ctx, fo, order)
	j.triedAt = time.Now() // not now, or a slow check would be repeated without a pause
	var r refusal
	switch {
	case err != nil && known && !errors.As(err, &r):
		return true, nil // the last result is still valid
	case err != nil:
		return false, err
	}
	if j.ns != nil && !slices.Equal(t.addresses, j.target.addresses) {
		j.leave() // the pod has a new network namespace
	}
	if j.ns == nil {
		ns, err := j.s.enter(ctx, t.addresses)
		if err != nil {
			return false, err
		}
		j.ns = ns
	}
	j.target, j.lookedAt = t, j.triedAt
	return true, nil
}

// list finds the connections of clients. Unless it must check the server's progress, it does so only
// if the last list is used up or old.
func (j *job) list(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	checks := order.After != nil
	if age := now.Sub(j.listedAt); !checks && !j.listedAt.IsZero() && (age < listEvery || age < listAnew && len(j.found.kept) > 0) {
		return nil
	}
	size := int(order.ClientsPerSecond) + 1
	if !j.pace.begun {
		size += int(order.FirstWave)
	}
	j.found, j.strayed = sample[sockets.Socket]{size: min(size, sampleMost)}, nil
	j.progress.beginScan(now)
	j.gentle.beginScan(order, now)
	spared := 0
	err := j.ns.List(ctx, sockets.Query{LocalPort: j.target.port, WithTCPInfo: checks}, func(s sockets.Socket) error {
		if !j.target.client(s) {
			return nil
		}
		observer := j.target.spared[s.Remote.Addr().WithZone("")]
		reused := j.progress.observe(s, !observer, now)
		switch {
		case observer:
			spared++
		case j.stray.has(s.Remote):
			j.strayed = append(j.strayed, s)
		default:
			j.found.show(s)
			j.gentle.consider(s, reused, now)
		}
		return nil
	})
	if err != nil {
		return err
	}
	j.listedAt = now
	// The message is set only once, because the number of connected observers changes all the time.
	if j.found.seen == 0 && !j.reporter.says(v1alpha1.ReasonNoneLeft) {
		j.reporter.say(saying{metav1.ConditionFalse, v1alpha1.ReasonNoneLeft, noneLeft(j.target.port, spared)})
	}
	return nil
}

// noneLeft returns the message when no clients are left. It mentions connections from the addresses
// of observers: clients with such an address, for example that of a node, stay connected.
func noneLeft(port uint16, spared int) string {
	if spared == 0 {
		return fmt.Sprintf("No clients are connected to port %d.", port)
	}
	return fmt.Sprintf("No clients are connected to port %d. Open connections from addresses of observers: %d.", port, spared)
}

// client reports whether a connection is from outside the pod.
func (t *target) client(s sockets.Socket) bool {
	remote := s.Remote.Addr().WithZone("")
	if s.State != sockets.Established || s.Local.Port() != t.port ||
		remote.IsLoopback() || s.Local.Addr().IsLoopback() || remote == s.Local.Addr().WithZone("") {
		return false
	}
	for _, own := range t.addresses {
		if remote == own {
			return false
		}
	}
	return true
}

// end closes as many connections as the pace allows, and reports how many are left. Some
// connections are very short, such as probes of the kubelet. If one ends by itself, it is no longer
// counted as left. Clients that came back by chance don't count against the pace.
func (j *job) end(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	ended, gone := 0, 0
	for _, s := range j.strayed {
		switch err := j.ns.Destroy(ctx, s); {
		case err == nil:
			ended++
		case !errors.Is(err, sockets.ErrGone):
			return err
		}
	}
	again := ended
	j.strayed = nil
	defer func() {
		j.found.seen -= ended - again + gone
		j.pace.take(ended - again)
		j.account(ended, j.found.seen, now)
	}()
	if len(j.found.kept) == 0 {
		return nil // keep the first wave for when there are clients
	}
	due := j.pace.due(now, float64(order.ClientsPerSecond), int(order.FirstWave))
	more, gone, err := j.destroy(ctx, &j.found.kept, due, now)
	ended += more
	return err
}

// destroy closes up to most of the connections, and removes them from the list. gone is how many had ended
// by themselves.
func (j *job) destroy(ctx context.Context, list *[]sockets.Socket, most int, now time.Time) (ended, gone int, err error) {
	for ended < most && len(*list) > 0 {
		last := len(*list) - 1
		s := (*list)[last]
		*list = (*list)[:last]
		err := j.ns.Destroy(ctx, s)
		switch {
		case err == nil:
			ended++
			j.stray.ended(s.Remote, now)
		case errors.Is(err, sockets.ErrGone):
			gone++
		default:
			return ended, gone, err
		}
	}
	return ended, gone, nil
}

// account is like count. If connections were closed, it also says so in the condition.
func (j *job) account(ended, left int, now time.Time) {
	j.count(ended, left, now)
	if ended > 0 {
		j.reporter.say(saying{metav1.ConditionTrue, v1alpha1.ReasonSevering,
			fmt.Sprintf("Closing client connections to port %d.", j.target.port)})
	}
}

// count reports how many connections were closed now, and how many are left.
func (j *job) count(ended, left int, now time.Time) {
	j.s.metrics.connections.Add(float64(ended))
	at := metav1.NewMicroTime(now)
	j.reporter.count(func(d *v1alpha1.Severed) {
		d.Port, d.Remaining = int32(j.target.port), int32(left)
		if ended == 0 {
			return
		}
		d.Connections += int32(ended)
		d.LastAt = &at
		if d.FirstAt == nil {
			d.FirstAt = &at
		}
	})
}

// refused reports why no connections are closed, and returns when to try again.
func (j *job) refused(ctx context.Context, err error, now time.Time) time.Duration {
	if ctx.Err() != nil {
		return 0
	}
	var r refusal
	wait := lookAgain
	switch {
	case errors.As(err, &r):
		if r.reason == v1alpha1.ReasonNotDiverted {
			wait = waitAgain
		}
	case errors.Is(err, sockets.ErrNoNamespace), errors.Is(err, sockets.ErrAmbiguousNamespace):
		r = refusal{v1alpha1.ReasonNoNamespace, err.Error()}
	case errors.Is(err, sockets.ErrNotPermitted):
		r, wait = refusal{v1alpha1.ReasonNotPermitted, err.Error()}, refusedAgain
	case errors.Is(err, sockets.ErrUnsupported):
		r, wait = refusal{v1alpha1.ReasonNotSupported, err.Error()}, refusedAgain
	default:
		r = refusal{v1alpha1.ReasonSeveringFailed, err.Error()}
	}
	if j.reporter.say(saying{metav1.ConditionFalse, r.reason, r.message}) {
		j.s.metrics.refused(r.reason)
		j.log.Warn("Not closing connections", "reason", r.reason, "error", err)
	}
	j.leave()
	j.hold = now.Add(wait)
	return wait
}
