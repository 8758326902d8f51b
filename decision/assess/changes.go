package assess

import (
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// shortcuts holds the state that the Judge keeps only to skip work. If this state is dropped, the Judge judges all
// nodes and groups again, and gets the same result.
type shortcuts struct {
	sessionHolders map[string]sessionHolder
	accusations    map[accusation]bool
	conditions     groupConditions
	requiringLabel map[types.UID]bool

	quietGroups map[types.NamespacedName]quietGroup
	// restlessNodes are the nodes that aren't quiet. The next call of Evaluate judges them even without new input.
	restlessNodes map[string]bool
	// deadNodes are the restless nodes that keep their verdicts. They still count for the brake, and have outages.
	deadNodes map[string]deadNode
	// impairedSeverers is sorted by node. Replace the slice instead of changing it, because earlier Results may
	// refer to it.
	impairedSeverers []failover.SevererReport
	nodeSelections   map[types.NamespacedName]selectedVerdicts
}

// sessionHolder describes a heartbeat server that holds sessions of agents. Its fields decide whether these
// sessions count as evidence.
type sessionHolder struct {
	incarnation, node string
	registeredAt      time.Time
	hasLostAgents     bool
	state             verdict.State
}

func (h sessionHolder) isSameInstance(other sessionHolder) bool {
	return h.incarnation == other.incarnation && h.node == other.node && h.registeredAt.Equal(other.registeredAt)
}

// accusation means that an agent reports the failure of a heartbeat server. Its session on that server then still
// counts: see Judge.isPodFailing.
type accusation struct{ agent, server string }

// groupConditions are the inputs that all groups of pods have in common. If one of them changes, the Judge
// reuses no group.
type groupConditions struct {
	controller                        verdict.ControllerState // without the time
	nodeBrake                         verdict.Brake
	putBackAt                         time.Time
	hasLostMinority                   bool
	isLeader, podStatusWriteForbidden bool
	admissionProblem                  problem.Problem
}

// changes says which quiet members Evaluate must judge again.
type changes struct {
	all         bool
	nodes, pods map[string]bool
	// hosts are the nodes with a change that may affect the verdicts on their pods. The Judge reuses no group that
	// has a pod on such a node.
	hosts    map[string]bool
	services map[types.NamespacedName]bool
}

// collectChanges switches to the new inventory, and returns what has changed since the last call of Evaluate.
func (j *Judge) collectChanges(r *Result) *changes {
	taken, before := j.cfg.Evidence.TakeChanges(), j.inventory
	ch := &changes{all: taken.All || j.shortcuts == nil || !r.Controller.WarmedUp, nodes: taken.Nodes, pods: taken.Pods, hosts: map[string]bool{}}
	ch.services = j.cfg.Endpoints.TakeChangedServices()
	j.inventory = r.Inventory
	reassigned := j.observers.refreshPool(r.Inventory, j.cfg.Evidence)
	if j.shortcuts == nil || len(reassigned) > 0 || !r.Inventory.DiffersOnlyInStatuses(before) {
		j.assignmentGeneration++
	}
	if j.shortcuts != nil && before.NodeGeneration != r.Inventory.NodeGeneration {
		j.nodeGeneration++
	}
	if j.shortcuts == nil {
		j.shortcuts = &shortcuts{deadNodes: map[string]deadNode{}, quietGroups: map[types.NamespacedName]quietGroup{}, nodeSelections: map[types.NamespacedName]selectedVerdicts{}}
	}
	holders, lastHolders := j.sessionHolders(r.Controller.Now, r.Servers), j.shortcuts.sessionHolders
	j.shortcuts.sessionHolders = holders
	ch.all = ch.all || !maps.EqualFunc(holders, lastHolders, sessionHolder.isSameInstance)
	j.updateAccusations(taken.Observers)
	if ch.all {
		clear(j.shortcuts.deadNodes)
		return ch
	}
	changedHolders := slices.DeleteFunc(slices.Collect(maps.Keys(holders)), func(name string) bool { return holders[name] == lastHolders[name] })
	for _, agent := range j.cfg.Evidence.AgentsOn(changedHolders) {
		taken.Observers[agent] = true
	}
	for _, name := range slices.Concat(reassigned, j.observers.subjectsOf(taken.Processes)) {
		if isPodKey(name) {
			ch.pods[name] = true
		} else {
			ch.nodes[name] = true
		}
	}
	for _, name := range j.observers.subjectsOf(taken.Observers) {
		if isPodKey(name) {
			ch.pods[name] = true
		} else { // a quiet node doesn't depend on the sessions of its reporters
			delete(j.shortcuts.deadNodes, name)
		}
	}
	for observer := range taken.Observers {
		ch.hosts[strings.TrimPrefix(observer, wire.KernelObserverName(""))] = true
	}
	ch.addChangedNodes(before, r.Inventory)
	maps.Copy(ch.nodes, ch.hosts)
	for name := range ch.nodes {
		delete(j.shortcuts.deadNodes, name)
	}
	maps.Copy(ch.nodes, j.shortcuts.restlessNodes)
	return ch
}

// isPodKey tells a pod from a node. A pod is named "namespace/pod", and the name of a node has no slash.
func isPodKey(name string) bool { return strings.Contains(name, "/") }

func (j *Judge) sessionHolders(now time.Time, servers map[string]evidence.ServerInfo) map[string]sessionHolder {
	all := make(map[string]sessionHolder, len(servers))
	for name, s := range servers {
		all[name] = sessionHolder{s.Record.Incarnation, s.Record.Node, s.RegisteredAt, s.HasLostAgents(now), j.lastPodState(name)}
	}
	return all
}

// updateAccusations adds the agents to changed that have begun or ceased to accuse a heartbeat server.
func (j *Judge) updateAccusations(changed map[string]bool) {
	before, current := j.shortcuts.accusations, map[accusation]bool{}
	for server := range j.shortcuts.sessionHolders {
		for _, source := range j.lastResult.PodVerdict(server).EvidenceSources {
			a := accusation{source, server}
			current[a] = true
			if !before[a] {
				changed[a.agent] = true
			}
		}
	}
	for a := range before {
		if !current[a] {
			changed[a.agent] = true
		}
	}
	j.shortcuts.accusations = current
}

// addChangedNodes adds to ch.hosts the nodes that were added, removed, moved to another zone, paused or resumed.
func (ch *changes) addChangedNodes(before, after *cluster.Inventory) {
	if before.NodeGeneration == after.NodeGeneration {
		return
	}
	for _, c := range before.ObserverCandidates {
		if n, exists := after.Nodes[c.Name]; !exists || n.Zone != c.Zone || n.HasPausedAnnotation != before.Nodes[c.Name].HasPausedAnnotation {
			ch.hosts[c.Name] = true
		}
	}
	for _, c := range after.ObserverCandidates {
		if _, existed := before.Nodes[c.Name]; !existed {
			ch.hosts[c.Name] = true
		}
	}
}

// subjectsOf returns the pods and nodes that any of the agents observes.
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
