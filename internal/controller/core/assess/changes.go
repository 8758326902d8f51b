package assess

import (
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// shortcuts holds the state that the Judge keeps only to skip work. If this state is dropped, the Judge judges all
// nodes and groups again, and gets the same result.
type shortcuts struct {
	sessionHolders map[string]sessionHolder
	conditions     groupConditions
	requiringLabel map[types.UID]bool

	quietGroups map[types.NamespacedName]quietGroup
	// restlessNodes are the nodes that aren't quiet. The next call of Evaluate judges them even without new input.
	restlessNodes map[string]bool
	// impairedSeverers is sorted by node. Replace the slice instead of changing it, because earlier Results may
	// refer to it.
	impairedSeverers []failover.SevererReport
	nodeSelections   map[types.NamespacedName]selectedVerdicts
}

// sessionHolder describes a heartbeat server that holds sessions of agents. Its fields decide whether these
// sessions count as evidence. If any field changes, the Judge judges all nodes and groups again.
type sessionHolder struct {
	incarnation, node               string
	hasLiveRecord                   bool
	registeredAt, livenessChangedAt time.Time
	state                           verdict.State
}

// groupConditions are the inputs that all groups of servers have in common. If one of them changes, the Judge
// reuses no group.
type groupConditions struct {
	controller                        verdict.ControllerState // without the time
	nodeBrake                         verdict.Brake
	hasLostMinority                   bool
	isLeader, podStatusWriteForbidden bool
	admissionProblem                  problem.Problem
}

// changes says which quiet members Evaluate must judge again.
type changes struct {
	allNodes, allGroups bool
	nodes, servers      map[string]bool
	// hosts are the nodes with a change that may affect the verdicts on their pods. The Judge reuses no group that
	// has a pod on such a node.
	hosts    map[string]bool
	services map[types.NamespacedName]bool
}

// collectChanges switches to the new inventory, and returns what has changed since the last call of Evaluate.
func (j *Judge) collectChanges(r *Result) *changes {
	taken, before := j.cfg.Evidence.TakeChanges(), j.inventory
	ch := &changes{allNodes: taken.All || j.shortcuts == nil || !r.Controller.WarmedUp, nodes: taken.Nodes, servers: taken.Servers, hosts: map[string]bool{}}
	if j.cfg.Endpoints != nil {
		ch.services = j.cfg.Endpoints.TakeChangedServices()
	}
	j.inventory = r.Inventory
	reassigned := j.observers.refreshPool(r.Inventory, j.cfg.Evidence)
	if j.shortcuts == nil || len(reassigned) > 0 || !r.Inventory.DiffersOnlyInStatuses(before) {
		j.assignmentGeneration++
	}
	if j.shortcuts != nil && before.NodeGeneration != r.Inventory.NodeGeneration {
		j.nodeGeneration++
	}
	if j.shortcuts == nil {
		j.shortcuts = &shortcuts{quietGroups: map[types.NamespacedName]quietGroup{}, nodeSelections: map[types.NamespacedName]selectedVerdicts{}}
	}
	if holders := j.sessionHolders(r.Servers); !maps.Equal(holders, j.shortcuts.sessionHolders) {
		j.shortcuts.sessionHolders, ch.allNodes = holders, true
	}
	ch.allGroups = ch.allNodes
	if ch.allNodes {
		return ch
	}
	for _, name := range slices.Concat(reassigned, j.observers.subjectsOf(taken.Observers)) {
		// A server is named "namespace/pod", and the name of a node has no slash.
		if strings.Contains(name, "/") {
			ch.servers[name] = true
		} else {
			ch.nodes[name] = true
		}
	}
	for observer := range taken.Observers {
		ch.hosts[strings.TrimPrefix(observer, wire.KernelObserverName(""))] = true
	}
	ch.addChangedNodes(before, r.Inventory)
	maps.Copy(ch.nodes, ch.hosts)
	maps.Copy(ch.nodes, j.shortcuts.restlessNodes)
	return ch
}

func (j *Judge) sessionHolders(servers map[string]evidence.ServerInfo) map[string]sessionHolder {
	all := make(map[string]sessionHolder, len(servers))
	for name, s := range servers {
		all[name] = sessionHolder{s.Record.Incarnation, s.Record.Node, s.HasLiveRecord, s.RegisteredAt, s.LivenessChangedAt, j.lastServerState(name)}
	}
	return all
}

// addChangedNodes adds to ch.hosts the nodes that were added, removed, or moved to another zone.
func (ch *changes) addChangedNodes(before, after *cluster.Inventory) {
	if before.NodeGeneration == after.NodeGeneration || slices.Equal(before.ObserverCandidates, after.ObserverCandidates) {
		return
	}
	for _, c := range before.ObserverCandidates {
		if n, exists := after.Nodes[c.Name]; !exists || n.Zone != c.Zone {
			ch.hosts[c.Name] = true
		}
	}
	for _, c := range after.ObserverCandidates {
		if _, existed := before.Nodes[c.Name]; !existed {
			ch.hosts[c.Name] = true
		}
	}
}

// subjectsOf returns the servers and nodes that any of the agents observes.
func (o *observerAssigner) subjectsOf(agents map[string]bool) (names []string) {
	if len(agents) == 0 {
		return nil
	}
	for key, assigned := range o.assignments {
		if slices.ContainsFunc(assigned, func(a verdict.Observer) bool { return agents[a.Name] }) {
			names = append(names, key.observedName)
		}
	}
	return names
}
