package report

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// This file collects the current requests of pods from the severers of their nodes, for kubectl presence top and the
// page.

// DefaultTopNodes and maxConcurrentQueries limit the load on the API server, which gets two requests for each node.
const DefaultTopNodes, maxConcurrentQueries = 200, 32

// These are values of TopPod.Missing. The errors of TopQuery.Fetch are the others.
const (
	heartbeatServer = "Rollcall counts no requests of heartbeat servers"
	notRunning      = "requests are counted only while a pod runs"
	notCounted      = "the severer doesn't count these requests. Check the Helm value agent.sever.countRequests, and the Presence's condition KernelAsked"
	tooManyNodes    = "there are too many nodes to ask. Name a Presence, or raise --max-nodes"
)

// Top has the current requests of some pods.
type Top struct {
	Pods []TopPod `json:"pods"`
	// Notes explains each value of TopPod.Missing once.
	Notes []string `json:"notes"`
	// AskedNodes counts the severers that were asked.
	AskedNodes int `json:"-"`
}

// TopPod has either Requests or Missing.
type TopPod struct {
	// Name and Presence are "namespace/name".
	Name         string               `json:"name"`
	Presence     string               `json:"presence"`
	Node         string               `json:"node,omitempty"`
	State        string               `json:"state"`
	Slow         bool                 `json:"slow,omitempty"`
	OutOfService bool                 `json:"outOfService,omitempty"`
	Requests     *wire.TrafficSummary `json:"requests,omitempty"`
	// Connections is nil if no severer has counted them. It doesn't depend on Requests.
	Connections *int `json:"connections,omitempty"`
	// Missing says why there are no figures.
	Missing string `json:"missing,omitempty"`
	// Callers are the addresses that have recently connected to the pod.
	Callers []netip.Addr `json:"-"`
}

// IsBeyondMaxNodes reports whether the pod has no figures because of TopQuery.MaxNodes.
func (p *TopPod) IsBeyondMaxNodes() bool { return p.Missing == tooManyNodes }

// HasNoRequestsToCount reports whether the pod lacks figures although nothing is wrong.
func (p *TopPod) HasNoRequestsToCount() bool {
	return p.Missing == heartbeatServer || p.Missing == notRunning
}

// TopQuery selects the pods of a Top.
type TopQuery struct {
	// Pods are in the order of the Top.
	Pods []explain.Pod
	// Presences tell the installation and the kind of each pod. A pod without its Presence counts as an ordinary
	// pod of Installation.
	Presences    []v1alpha1.Presence
	Installation cluster.Installation
	// MaxNodes limits how many severers are asked. The nodes of pods that are slow or not alive come first.
	MaxNodes int
	// Fetch asks one severer. Several goroutines call it at once.
	Fetch func(context.Context, cluster.Severer) (*wire.TrafficReport, error)
}

// Read asks each severer once. If one fails, only the pods of its node lack figures.
func (q *TopQuery) Read(ctx context.Context) *Top {
	pods := make([]TopPod, len(q.Pods))
	for i, s := range q.Pods {
		pods[i] = TopPod{Name: s.Name, Presence: s.Presence, Node: s.Node, State: s.State, Slow: s.Slow, OutOfService: s.Out}
	}
	var group errgroup.Group
	group.SetLimit(maxConcurrentQueries)
	assigned := q.assignSeverers(pods)
	for severer, indexes := range assigned {
		group.Go(func() error {
			report, err := q.Fetch(ctx, severer)
			for _, i := range indexes {
				pods[i].Requests, pods[i].Missing = requestsOf(&q.Pods[i], report, err)
				if err != nil {
					continue
				}
				pods[i].Callers = report.Callers[pods[i].Name]
				if conns, isCounted := report.Connections[pods[i].Name]; isCounted {
					pods[i].Connections = &conns
				}
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are in TopPod.Missing
	return &Top{Pods: pods, Notes: explainMissing(pods), AskedNodes: len(assigned)}
}

// assignSeverers returns the severers to ask, each with the indexes of its pods. It sets Missing in all other pods.
func (q *TopQuery) assignSeverers(pods []TopPod) map[cluster.Severer][]int {
	presences := map[string]*v1alpha1.Presence{}
	for i := range q.Presences {
		if p := &q.Presences[i]; p.Spec.Servers != nil {
			presences[p.Namespace+"/"+p.Name] = p
		}
	}
	assigned := map[cluster.Severer][]int{}
	for _, i := range indexesByUrgency(pods) {
		pod, presence := &pods[i], presences[pods[i].Presence]
		severer := cluster.Severer{Namespace: q.Installation.Namespace, Node: pod.Node}
		if presence != nil {
			severer.Namespace = q.Installation.ForPresence(presence).Namespace
		}
		switch {
		case presence != nil && presence.Resolved().Spec.Servers.Probe.Heartbeats():
			pod.Missing = heartbeatServer
		case pod.Node == "":
			pod.Missing = notRunning
		case assigned[severer] == nil && len(assigned) >= q.MaxNodes:
			pod.Missing = tooManyNodes
		default:
			assigned[severer] = append(assigned[severer], i)
		}
	}
	return assigned
}

func indexesByUrgency(pods []TopPod) []int {
	var urgent, others []int
	for i := range pods {
		if pods[i].State == string(verdict.Alive) && !pods[i].Slow {
			others = append(others, i)
		} else {
			urgent = append(urgent, i)
		}
	}
	return slices.Concat(urgent, others)
}

// requestsOf finds a pod in the result of TopQuery.Fetch.
func requestsOf(s *explain.Pod, report *wire.TrafficReport, err error) (_ *wire.TrafficSummary, missing string) {
	if err != nil {
		return nil, err.Error()
	}
	switch summary, isCounted := report.Pods[s.Name]; {
	case isCounted:
		return &summary, ""
	case s.Exempt == verdict.ReasonStarting, s.Exempt == verdict.ReasonTerminating, s.State == string(verdict.Left):
		return nil, notRunning
	}
	return nil, notCounted
}

func explainMissing(pods []TopPod) []string {
	counts := map[string]int{}
	for i := range pods {
		counts[pods[i].Missing]++
	}
	notes := []string{}
	for _, pod := range pods {
		count := counts[pod.Missing]
		if pod.Missing == "" || count == 0 {
			continue
		}
		delete(counts, pod.Missing)
		subject := pod.Name
		if count > 1 {
			subject += fmt.Sprintf(" and %d more", count-1)
		}
		notes = append(notes, output.Sentence("No figures for "+subject+": "+pod.Missing))
	}
	return notes
}
