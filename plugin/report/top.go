package report

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// This file collects the current requests of pods from the severers of their nodes, for kubectl presence top and the
// page.

// DefaultTopNodes limits the load on the controller, which asks the severer of each node.
const DefaultTopNodes = 200

// These are values of TopPod.Missing. The controller and TopQuery.Fetch give the others.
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
	// Fetch asks the severers of some nodes.
	Fetch func(ctx context.Context, in cluster.Installation, nodes []string) (map[string]wire.NodeTraffic, error)
}

// Read asks each severer once. If one fails, only the pods of its node lack figures.
func (q *TopQuery) Read(ctx context.Context) *Top {
	top := &Top{Pods: make([]TopPod, len(q.Pods))}
	for i, s := range q.Pods {
		top.Pods[i] = TopPod{Name: s.Name, Presence: s.Presence, Node: s.Node, State: s.State, Slow: s.Slow, OutOfService: s.Out}
	}
	for in, byNode := range q.assignSeverers(top) {
		answers, err := q.Fetch(ctx, in, slices.Collect(maps.Keys(byNode)))
		for node, indexes := range byNode {
			answer := answers[node]
			if err != nil {
				answer.Problem = err.Error()
			}
			for _, i := range indexes {
				top.Pods[i].fill(&q.Pods[i], &answer)
			}
		}
	}
	top.Notes = explainMissing(top.Pods)
	return top
}

// assignSeverers returns the nodes to ask in each installation, each with the indexes of its pods. It sets Missing in all
// other pods.
func (q *TopQuery) assignSeverers(top *Top) map[cluster.Installation]map[string][]int {
	presences := map[string]*v1alpha1.Presence{}
	for i := range q.Presences {
		if p := &q.Presences[i]; p.Spec.Servers != nil {
			presences[p.Namespace+"/"+p.Name] = p.Resolved()
		}
	}
	assigned := map[cluster.Installation]map[string][]int{}
	for _, i := range indexesByUrgency(top.Pods) {
		pod, presence, in := &top.Pods[i], presences[top.Pods[i].Presence], q.Installation
		if presence != nil {
			in = in.ForPresence(presence)
		}
		switch isNew := assigned[in][pod.Node] == nil; {
		case presence != nil && presence.Spec.Servers.Probe.Heartbeats():
			pod.Missing = heartbeatServer
		case pod.Node == "":
			pod.Missing = notRunning
		case isNew && top.AskedNodes >= q.MaxNodes:
			pod.Missing = tooManyNodes
		case assigned[in] == nil:
			assigned[in] = map[string][]int{}
			fallthrough
		default:
			if assigned[in][pod.Node] = append(assigned[in][pod.Node], i); isNew {
				top.AskedNodes++
			}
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

// fill takes the pod's figures from the answer of its node.
func (p *TopPod) fill(s *explain.Pod, node *wire.NodeTraffic) {
	p.Callers = node.Callers[p.Name]
	if conns, isCounted := node.Connections[p.Name]; isCounted {
		p.Connections = &conns
	}
	switch summary, isCounted := node.Pods[p.Name]; {
	case isCounted:
		p.Requests = &summary
	case node.Problem != "":
		p.Missing = node.Problem
	case s.Exempt == verdict.ReasonStarting, s.Exempt == verdict.ReasonTerminating, s.State == string(verdict.Left):
		p.Missing = notRunning
	default:
		p.Missing = notCounted
	}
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
