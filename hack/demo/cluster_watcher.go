package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// clusterWatcher watches what Rollcall writes to etcd and the Kubernetes API, and prints it.
type clusterWatcher struct {
	demo *demoCluster

	mu                 sync.Mutex
	faultDetectedAt    time.Time // when the status of the Presence first showed the fault
	nodeDeadAt         time.Time // when the status of the nodes first showed a dead one
	deadNodeReporters  []string  // nodes that have reported the faulty node as dead
	repairedAt         time.Time
	offlineClients     map[string]struct{} // clients that were ever marked Offline
	faultyServerWrites []sessionWrite      // session records that the faulty server wrote after its repair
}

// sessionWrite describes a write of a client's session record by the faulty server.
type sessionWrite struct {
	client string
	at     time.Time
}

func (w *demoCluster) startWatcher(ctx context.Context) *clusterWatcher {
	e := &clusterWatcher{demo: w, offlineClients: map[string]struct{}{}}
	go e.printObservations(ctx)
	go e.printGossip(ctx)
	go e.watchSessions(ctx)
	go e.printPresenceChanges(ctx)
	go e.printFailoverChanges(ctx)
	go e.printPodChanges(ctx)
	return e
}

func (e *clusterWatcher) faultDetectionTime() time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.faultDetectedAt
}

func (e *clusterWatcher) setRepairedAt(at time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.repairedAt = at
}

func (e *clusterWatcher) countOfflineClients() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.offlineClients)
}

// countStaleWrites counts the session records that the faulty server wrote after its repair for clients that
// hadn't reconnected to it.
func (e *clusterWatcher) countStaleWrites(clients *clientTracker) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := 0
	for _, w := range e.faultyServerWrites {
		if !clients.hadConnectedToFaultyServer(w.client, w.at) {
			n++
		}
	}
	return n
}

// printObservations prints what the agents report about the faulty server.
func (e *clusterWatcher) printObservations(ctx context.Context) {
	lastResult := map[string]wire.ProbeResult{}
	for update := range e.demo.Store.WatchObservations(ctx) {
		for key, o := range update.Put {
			if key.Pod != namespace+"/"+faultyServer || lastResult[key.Observer] == o.Result {
				continue
			}
			first := lastResult[key.Observer] == ""
			lastResult[key.Observer] = o.Result
			if !update.Reset && (!first || o.Result != wire.ProbeOK) {
				e.printReport("probe", key.Observer, o.Zone, faultyServer+" as "+string(o.Result), o.Detail)
			}
		}
	}
}

// printReport prints what one observer has found.
func (e *clusterWatcher) printReport(kind, observer, zone, finding, detail string) {
	if detail != "" {
		finding += ": " + detail
	}
	e.demo.timeline.printEvent(time.Now(), kind, "%s (%s) reports %s", observer, zone, finding)
}

// watchSessions watches the session records in etcd. It notes the clients that are marked Offline, and the
// records that the faulty server writes.
func (e *clusterWatcher) watchSessions(ctx context.Context) {
	events, err := e.demo.Store.WatchSessions(ctx, 0)
	if err != nil {
		return
	}
	for event := range events {
		for _, change := range event.Changes {
			switch {
			case change.Session == nil:
			case change.Key.Namespace == appNamespace:
				e.recordSessionChange(change)
			case change.Key.Presence == nodesPresence:
				e.printEndedLease(change)
			}
		}
	}
}

func (e *clusterWatcher) recordSessionChange(change store.KeyedSession) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if change.Session.Offline {
		e.offlineClients[change.Key.Client] = struct{}{}
	}
	if !e.repairedAt.IsZero() && change.Session.Server == namespace+"/"+faultyServer {
		e.faultyServerWrites = append(e.faultyServerWrites, sessionWrite{change.Key.Client, time.Now()})
	}
}

// printPresenceChanges prints each change in the status of the servers and of the nodes.
func (e *clusterWatcher) printPresenceChanges(ctx context.Context) {
	lastSummaries := map[string]string{}
	watchObjects(ctx, e.demo.API, &v1alpha1.PresenceList{}, func(p *v1alpha1.Presence) {
		c, last := p.Status.Counts, lastSummaries[p.Name]
		overloaded := int32(0)
		if c.Overloaded != nil {
			overloaded = *c.Overloaded
		}
		summary := fmt.Sprintf("%d alive, %d suspect, %d overloaded, %d dead", c.Alive, c.Suspect, overloaded, c.Dead)
		if summary == last {
			return
		}
		at := time.Now()
		e.mu.Lock()
		if p.Spec.Nodes != nil && c.Dead > 0 && e.nodeDeadAt.IsZero() {
			e.nodeDeadAt = at
		}
		if p.Spec.Servers != nil && overloaded+c.Dead > 0 && e.faultDetectedAt.IsZero() {
			e.faultDetectedAt = at
		}
		e.mu.Unlock()
		if last != "" {
			message := ""
			if len(p.Status.NotAlive) > 0 {
				m := p.Status.NotAlive[0]
				message = fmt.Sprintf(". %s is %s: %s", m.Name, m.State, m.Message)
			}
			e.demo.timeline.printEvent(at, "decided", "presence/%s: %s%s", p.Name, summary, message)
		}
		lastSummaries[p.Name] = summary
	})
}

// printFailoverChanges prints when a Failover is created and when its state changes.
func (e *clusterWatcher) printFailoverChanges(ctx context.Context) {
	states := map[string]string{}
	watchObjects(ctx, e.demo.API, &v1alpha1.FailoverList{}, func(f *v1alpha1.Failover) {
		state := "made"
		for _, c := range f.Status.Conditions {
			if c.Type == v1alpha1.ConditionProcessing {
				state = c.Reason
			}
		}
		if states[f.Name] == state {
			return
		}
		states[f.Name] = state
		switch state {
		case "made":
			var targets []string
			for _, t := range f.Spec.Targets {
				targets = append(targets, t.Server)
			}
			slices.Sort(targets)
			e.demo.timeline.printEvent(time.Now(), "decided", "failover/%s (%s): %s → %s", f.Name, f.Spec.Reason, f.Spec.Server, strings.Join(targets, ", "))
		case v1alpha1.ReasonPending, v1alpha1.ReasonMoving:
			e.demo.timeline.printEvent(time.Now(), "done", "failover/%s: %s", f.Name, state)
		default:
			e.demo.timeline.printEvent(time.Now(), "done", "failover/%s: %s; %d moved (%d redirected, %d on their own, %d otherwise), %d pending, %d lost", f.Name, state,
				f.Status.Moved, f.Status.MovedBy.Directive, f.Status.MovedBy.OwnTimeout, f.Status.MovedBy.Severed, f.Status.Pending, f.Status.Lost)
		}
	})
}

// printPodChanges prints when the faulty server is taken out of service, and when it is put back.
func (e *clusterWatcher) printPodChanges(ctx context.Context) {
	accepting := "true"
	watchObjects(ctx, e.demo.API, &corev1.PodList{}, func(p *corev1.Pod) {
		label := p.Labels[v1alpha1.AcceptingLabel]
		if p.Name != faultyServer || label == accepting {
			return
		}
		accepting = label
		e.demo.timeline.printEvent(time.Now(), "done", "pod/%s: %s=%s", p.Name, v1alpha1.AcceptingLabel, label)
	})
}

// watchObjects calls onChange for every object in the installation's namespace, and again after each change,
// until ctx ends.
func watchObjects[T client.Object, L client.ObjectList](ctx context.Context, api client.WithWatch, list L, onChange func(T)) {
	for ctx.Err() == nil {
		w, err := api.Watch(ctx, list, client.InNamespace(namespace))
		if err != nil {
			_ = timing.Sleep(ctx, time.Second)
			continue
		}
		for event := range w.ResultChan() {
			if object, ok := event.Object.(T); ok && event.Type != watch.Deleted {
				onChange(object)
			}
		}
	}
}
