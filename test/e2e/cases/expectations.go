package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
)

// outcome is what one attempt has measured.
type outcome struct {
	watched, twin sideOutcome
	rivals        []sideOutcome
	observations
	faultAt  time.Time
	isVictim func(name string) bool
	// victim is the first pod with the fault, or empty.
	victim string
	// callees and why are empty without a chain.
	callees map[string][]string
	why     explanations
}

// sideOutcome is what the clients of one side saw.
type sideOutcome struct {
	score
	// groups has the score of each group of clients.
	groups []groupScore
	// restarts counts the containers and pods of web that have ended.
	restarts int
	// lostPods counts only the pods.
	lostPods int
	// terminatedAfter is the time from the start of a rollout until its last old pod was gone.
	terminatedAfter time.Duration
	// drainedPods counts the pods of a rollout that a severer has begun to drain.
	drainedPods int
	// addedHooks has the annotation about Rollcall's preStop hook of each pod before the fault, or "".
	addedHooks []string
	timeline
	tail
	// answerTimes leave out the clients whose requests are meant to take long.
	answerTimes answerTimes
	// mostMoves is the highest number of times that a client with one connection has changed its server.
	mostMoves int
	// clientsByServer is where the clients were at the end.
	clientsByServer map[string]int
	// visits are by pod, and cover the clients that are countable.
	visits map[string]visit
}

type groupScore struct {
	clients
	score
	// mostMoves is the highest number of times that one of these clients has had its answer from another server.
	mostMoves int
}

// expectation is a claim about an outcome.
type expectation struct {
	name  string
	check func(*outcome) error
}

// unless returns an error if a claim is false.
func unless(isTrue bool, format string, args ...any) error {
	if isTrue {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// waitTolerance is how much longer than in the twin the longest wait may be, by chance.
const waitTolerance = 3 * time.Second

// harmless demands that the clients are no worse off than those of the twin.
var harmless = expectation{"no harm", func(o *outcome) error {
	w, t := o.watched, o.twin
	return errors.Join(
		// It depends on chance whether a connection is in use when it ends.
		unless(w.failed+w.broken <= t.failed+t.broken, "%d requests failed and %d connections broke, in the twin %d and %d", w.failed, w.broken, t.failed, t.broken),
		unless(w.lost <= t.lost, "%d records were lost, in the twin %d", w.lost, t.lost),
		unless(w.restarts <= t.restarts, "%d containers restarted, in the twin %d", w.restarts, t.restarts),
		unless(w.longestWait <= t.longestWait+waitTolerance, "a client waited for %s, in the twin at most %s", seconds(w.longestWait), seconds(t.longestWait)),
	)
}}

// recoveryTolerance is how much later than in the twin the clients may be served again, by chance.
const recoveryTolerance = 5 * time.Second

// recoversAsSoon demands that Rollcall doesn't prolong a fault that ends by itself.
var recoversAsSoon = expectation{"recovers as soon", func(o *outcome) error {
	w, t := o.watched.servedAfter, o.twin.servedAfter
	return unless(w-recoveryTolerance <= t, "the clients were served again after %s, in the twin after %s", seconds(w), seconds(t))
}}

// halvesWaiting demands that all clients together wait at most half as long as those of the twin.
var halvesWaiting = expectation{"less waiting", func(o *outcome) error {
	return unless(o.watched.waited <= o.twin.waited/2, "the clients waited for %s in all, in the twin for %s", seconds(o.watched.waited), seconds(o.twin.waited))
}}

// lossless demands that no request fails, even if the twin's clients wait for ever.
var lossless = expectation{"no failure", func(o *outcome) error {
	return unless(o.watched.failed+o.watched.broken == 0, "%d requests failed and %d connections broke", o.watched.failed, o.watched.broken)
}}

// onlyVictimsFail allows one failure for each connection to a victim, and no other.
var onlyVictimsFail = expectation{"no other failure", func(o *outcome) error {
	w := o.watched
	return unless(w.failed+w.broken <= w.victimClients, "%d requests failed and %d connections broke, and the victim had %d clients", w.failed, w.broken, w.victimClients)
}}

// bites makes sure that the fault is real: a client of the twin has waited at least this long.
func bites(wait time.Duration) expectation {
	return expectation{"a real fault", func(o *outcome) error {
		return unless(o.twin.longestWait >= wait, "no client of the twin waited for %s, so the case has tested nothing", seconds(wait))
	}}
}

var longRequestsFinish = expectation{"long requests finish", func(o *outcome) error {
	var errs []error
	for _, g := range o.watched.groups {
		errs = append(errs, unless(!g.isSlow || g.failed == 0 && g.requests >= g.count, "of %d long requests, %d ended and %d failed", g.count, g.requests, g.failed))
	}
	return errors.Join(errs...)
}}

var keepsStreams = expectation{"streams go on", func(o *outcome) error {
	var errs []error
	for _, g := range o.watched.groups {
		errs = append(errs, unless(!g.isStream || g.broken == 0 && g.victimClients > 0, "%d streams broke, and the victim had %d", g.broken, g.victimClients))
	}
	return errors.Join(errs...)
}}

// rescued demands that the clients of the victim are served again in time, that those of the twin aren't, and that
// no other client notices.
func rescued(limit time.Duration) expectation {
	return expectation{"served again", func(o *outcome) error {
		errs := []error{
			unless(o.twin.servedAfter > limit, "the twin's clients were served after %s, so the case has tested nothing", seconds(o.twin.servedAfter)),
			unless(o.watched.collateral == 0, "%d connections to working servers were closed", o.watched.collateral),
		}
		for _, g := range o.watched.groups {
			own := max(limit, g.ownLimit)
			errs = append(errs, unless(g.servedAfter <= own, "%s: not served again within %s (%s)", g.text, seconds(own), seconds(g.servedAfter)))
		}
		return errors.Join(errs...)
	}}
}

// rescuedAfterFailover is rescued with a limit that starts when the victim's Failover appears.
func rescuedAfterFailover(limit time.Duration) expectation {
	return expectation{"served again", func(o *outcome) error {
		f, err := o.victimFailover()
		if err != nil {
			return err
		}
		return rescued(f.seenAt.Sub(o.faultAt) + limit).check(o)
	}}
}

// noNeedlessFailover allows the given number of Failovers of pods and nodes without a fault.
func noNeedlessFailover(spare int) expectation {
	return expectation{"no needless Failover", func(o *outcome) error {
		var needless []string
		for _, f := range o.failovers {
			if !o.isVictim(f.Spec.Server) && f.Spec.Reason != v1alpha1.FailoverRebalance {
				needless = append(needless, fmt.Sprintf("%s is %s (%s)", f.Spec.Server, f.Spec.Reason, f.Spec.Evidence))
			}
		}
		return unless(len(needless) <= spare, "%d Failovers, want at most %d: %s", len(needless), spare, strings.Join(needless, "; "))
	}}
}

// victimFailover returns the first Failover of a victim.
func (o *outcome) victimFailover() (*observedFailover, error) {
	i := slices.IndexFunc(o.failovers, func(f *observedFailover) bool { return o.isVictim(f.Spec.Server) })
	if i < 0 {
		return nil, errors.New("the victim has no Failover")
	}
	return o.failovers[i], nil
}

// reportedWithin demands a Failover of the victim.
func reportedWithin(limit time.Duration) expectation {
	return expectation{"reported", func(o *outcome) error {
		f, err := o.victimFailover()
		if err != nil {
			return err
		}
		return unless(f.seenAt.Sub(o.faultAt) <= limit, "the Failover appeared after %s, want at most %s", seconds(f.seenAt.Sub(o.faultAt)), seconds(limit))
	}}
}

// counted demands that the victim's Failovers have counted its clients. They must have ended as Moved, or only wait
// for requests that the server has begun.
var counted = expectation{"counted", func(o *outcome) error {
	moved, errs := 0, []error{}
	for _, f := range o.failovers {
		switch state := failover.ProcessingReason(f.Failover); {
		case !o.isVictim(f.Spec.Server):
		case failover.SeveringReason(f.Failover) == v1alpha1.ReasonRequestsRunning:
			moved += int(f.Status.Moved + f.Status.Pending)
		default:
			moved, errs = moved+int(f.Status.Moved), append(errs, unless(state == v1alpha1.ReasonMoved, "Failover %s isn't Moved: %+v", f.Name, f.Status.Conditions))
		}
	}
	return errors.Join(append(errs, unless(moved >= max(1, o.watched.victimClients), "the Failovers count %d of %d clients", moved, o.watched.victimClients))...)
}}

// says demands that the Presence has shown a reason.
func says(reason string) expectation { return saysOneOf(reason) }

// saysOneOf demands that the Presence has shown at least one of the reasons.
func saysOneOf(reasons ...string) expectation {
	return expectation{"says " + strings.Join(reasons, " or "), func(o *outcome) error {
		hasSaid := func(reason string) bool { return slices.Contains(o.reasons, reason) }
		return unless(slices.ContainsFunc(reasons, hasSaid), "the Presence has only said %v", o.reasons)
	}}
}

// namesCause demands the right cause in the victim's Failover. words are a part of its sentence.
func namesCause(reason v1alpha1.CauseReason, words string) expectation {
	return expectation{"names the cause", func(o *outcome) error {
		f, err := o.victimFailover()
		if err != nil {
			return err
		}
		cause := f.Status.Cause
		return unless(cause != nil && cause.Reason == reason && strings.Contains(cause.Message, words), "the cause is %+v, want %s with %q", cause, reason, words)
	}}
}

var (
	staysInService = expectation{"stays in service", func(o *outcome) error {
		return unless(o.fewestEndpoints == o.firstEndpoints, "the Service had %d of %d endpoints", o.fewestEndpoints, o.firstEndpoints)
	}}
	// noPodLeaves is staysInService for a Service that grows.
	noPodLeaves = expectation{"no pod leaves", func(o *outcome) error {
		return unless(o.firstLeftAt.IsZero(), "a pod left the Service after %s", seconds(o.firstLeftAt.Sub(o.faultAt)))
	}}
	// leavesService also demands that the pod doesn't look recovered once its clients are gone.
	leavesService = expectation{"leaves its Service", func(o *outcome) error {
		return unless(o.lastEndpoints < o.firstEndpoints && o.endpointReturns == 0, "the Service has %d of %d endpoints, and %d have returned", o.lastEndpoints, o.firstEndpoints, o.endpointReturns)
	}}
	returnsToService = expectation{"returns to its Service", func(o *outcome) error {
		return unless(o.endpointReturns == 1 && o.lastEndpoints == o.firstEndpoints, "the Service has %d of %d endpoints, and %d have returned", o.lastEndpoints, o.firstEndpoints, o.endpointReturns)
	}}
	restartedOnce = expectation{"restarted", func(o *outcome) error {
		return unless(o.watched.restarts == 1 && len(o.status.Restarts) == 1, "%d pods have ended, and the status lists %d restarts", o.watched.restarts, len(o.status.Restarts))
	}}
	listsHang = expectation{"lists the hang", func(o *outcome) error {
		return unless(slices.ContainsFunc(o.status.Hangs, func(h v1alpha1.Hang) bool {
			return o.isVictim(h.Server) && h.Cause != nil && h.WaitingClients != nil && *h.WaitingClients > 0
		}), "status.hangs lacks the victim, its cause or its clients: %+v", o.status.Hangs)
	}}
)

// leavesWithin demands that the first pod has left the Service in time.
func leavesWithin(limit time.Duration) expectation {
	return expectation{"leaves in time", func(o *outcome) error {
		if o.firstLeftAt.IsZero() {
			return errors.New("no pod has left the Service")
		}
		after := o.firstLeftAt.Sub(o.faultAt)
		return unless(after <= limit, "the pod left after %s, want at most %s", seconds(after), seconds(limit))
	}}
}

var twoLeave = expectation{"two pods leave", func(o *outcome) error {
	return unless(o.lastEndpoints == o.firstEndpoints-2, "the Service has %d of %d endpoints", o.lastEndpoints, o.firstEndpoints)
}}

// limitHolds lets one pod leave, because it may fail a moment before the second.
var limitHolds = expectation{"the limit holds", func(o *outcome) error {
	hasAdvice := slices.ContainsFunc(o.status.Conditions, func(c metav1.Condition) bool {
		return strings.Contains(c.Message, "remove maxFailed")
	})
	return errors.Join(
		unless(o.fewestEndpoints >= o.firstEndpoints-1, "the Service had %d of %d endpoints", o.fewestEndpoints, o.firstEndpoints),
		unless(hasAdvice, "no condition says how to lift the limit: %+v", o.status.Conditions),
	)
}}

var notEvicted = expectation{"not evicted", func(o *outcome) error {
	lost, listed := o.watched.lostPods, len(o.status.Restarts)
	return unless(lost == 0 && listed == 0, "%d pods are gone, and the status lists %d restarts", lost, listed)
}}

// balanced demands that no server has more than the given number of clients in the end.
func balanced(most int) expectation {
	return expectation{"balanced", func(o *outcome) error {
		counts := slices.Collect(maps.Values(o.watched.clientsByServer))
		return errors.Join(
			unless(slices.Max(append(counts, 0)) <= most, "the pods have %v clients, want at most %d", counts, most),
			unless(o.watched.longestWait < 2*time.Second, "a client waited for %s", seconds(o.watched.longestWait)),
		)
	}}
}

var disconnectsOnce = expectation{"disconnects once", func(o *outcome) error {
	return unless(o.watched.mostFailures <= 1, "a client lost its connection %d times", o.watched.mostFailures)
}}

func seconds(d time.Duration) string {
	if d == never {
		return "never"
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}
