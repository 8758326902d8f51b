package main

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// lastAnswerDelay is how long after the end of a Failover a client may log the pod's last answer.
const lastAnswerDelay = 2 * time.Second

// visit is what the clients have seen of one pod since the scoring began.
type visit struct {
	clients      int
	lastAnswerAt time.Time
}

// addVisits adds the events of one group of clients. A client also counts for the pod that it had when the scoring began.
func (sc scoring) addVisits(visits map[string]visit, all []event) {
	type stay struct {
		client int
		pod    string
	}
	first, stays := map[int]string{}, map[stay]time.Time{}
	for _, e := range all {
		pod, _, _ := strings.Cut(e.text, "/") // an answer may go on with the caller's address
		switch {
		case e.kind != "gets" || e.at.After(sc.until):
		case e.at.After(sc.from):
			stays[stay{e.client, pod}] = e.at
		default:
			first[e.client] = pod
		}
	}
	for client, pod := range first {
		if _, hasStayed := stays[stay{client, pod}]; !hasStayed {
			stays[stay{client, pod}] = sc.from
		}
	}
	for s, at := range stays {
		visits[s.pod] = visit{visits[s.pod].clients + 1, timing.Latest(at, visits[s.pod].lastAnswerAt)}
	}
}

// isCountable reports whether each of the clients has one connection of its own to a pod of web, from the beginning.
func (c clients) isCountable() bool {
	return c.keepsConnection && proxyAddresses[c.route] == "" && c.serverName == "" && c.port == 0 && !c.isScraper && !c.startsWithFault
}

// truthful demands that the counts and the final state of each pod's Failover agree with what its clients saw.
var truthful = expectation{"tells the truth", func(o *outcome) error {
	var errs []error
	for _, f := range o.failovers {
		if !f.OfNode() && !f.IsAdvice() && failover.DrainsPod(f.Failover) {
			errs = append(errs, o.checkMovedCount(f.Failover), o.checkFinalState(f.Failover))
		}
	}
	return errors.Join(errs...)
}}

// checkMovedCount allows one connection for each client of the pod, and one for each failure. Proxies and the tiers of a
// chain have connections that no client shows.
func (o *outcome) checkMovedCount(f *v1alpha1.Failover) error {
	w := &o.watched
	if len(o.callees) > 0 || slices.ContainsFunc(w.groups, func(g groupScore) bool { return !g.isCountable() }) {
		return nil
	}
	seen := w.visits[f.Spec.Server].clients
	return unless(int(f.Status.Moved) <= seen+w.failed+w.broken, "Failover %s has moved %d clients, but its pod had %d", f.Name, f.Status.Moved, seen)
}

// checkFinalState demands that Moved leaves no client behind. A pod that has returned to its Service gets new ones.
func (o *outcome) checkFinalState(f *v1alpha1.Failover) error {
	if failover.ProcessingReason(f) != v1alpha1.ReasonMoved {
		return nil
	}
	staysOut := o.endpointReturns == 0 && o.lastEndpoints < o.firstEndpoints
	late := o.watched.visits[f.Spec.Server].lastAnswerAt.Sub(f.Status.CompletedAt.Time)
	return errors.Join(
		unless(f.Status.Pending == 0, "Failover %s is Moved, but %d clients are pending", f.Name, f.Status.Pending),
		unless(!staysOut || late <= lastAnswerDelay, "Failover %s is Moved, but its pod answered a client %s later", f.Name, seconds(late)),
	)
}
