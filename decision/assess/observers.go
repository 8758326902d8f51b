package assess

import (
	"cmp"
	"maps"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// minEntriesToPrune keeps small clusters from pruning all the time. A cache is pruned only if it exceeds twice the
// needed size by more than this number of entries.
const minEntriesToPrune = 16

// observerAssigner chooses which agents probe each pod and each node. It caches its choices, because
// computing one takes 40 µs in a large cluster, and every call of Evaluate needs them for all pods and
// nodes.
type observerAssigner struct {
	pool *verdict.ObserverPool
	// inventory and agentSetGeneration are the inputs from which pool was built.
	inventory          *cluster.Inventory
	agentSetGeneration int
	assignments        map[assignmentKey][]verdict.Observer
	// answeredObserversByPod records, for each pod behind a Service, the observers whose probes the pod
	// has ever answered.
	answeredObserversByPod map[string]*answeredObservers
}

type assignmentKey struct {
	observedName     string
	node             string
	observerCount    int
	isServiceBackend bool
}

// answeredObservers are the observers whose probes one incarnation has answered.
type answeredObservers struct {
	incarnation string
	observers   map[string]bool
}

// refreshPool rebuilds the pool of available agents if the nodes or the set of agents have changed. It drops the
// cached assignments that may differ in the new pool, and returns their pods and nodes.
func (o *observerAssigner) refreshPool(inventory *cluster.Inventory, cache *evidence.Cache) (reassigned []string) {
	last := o.inventory
	o.inventory = inventory
	if last != inventory {
		o.pruneUnselected()
	}
	if o.pool != nil && o.agentSetGeneration == cache.AgentSetGeneration() &&
		(last == inventory || slices.Equal(last.ObserverCandidates, inventory.ObserverCandidates)) {
		return nil
	}
	var all []verdict.ObserverCandidate
	for _, c := range inventory.ObserverCandidates {
		if cache.HasAgent(c.Name) {
			all = append(all, c)
		}
	}
	pool := verdict.NewObserverPool(all)
	if o.pool == nil || o.assignments == nil {
		o.assignments = map[assignmentKey][]verdict.Observer{}
	} else if change := pool.ChangeFrom(o.pool); !change.IsEmpty() {
		for key, assigned := range o.assignments {
			if !change.Keeps(assigned, key.observedName, key.node, key.observerCount) {
				delete(o.assignments, key)
				reassigned = append(reassigned, key.observedName)
			}
		}
	}
	o.pool, o.agentSetGeneration = pool, cache.AgentSetGeneration()
	return reassigned
}

// pruneUnselected removes the cache entries of pods and nodes that are gone. Pruning scans a whole cache, so it
// waits until more than half of the entries are stale. The cost for each removed entry is then constant.
func (o *observerAssigner) pruneUnselected() {
	inv := o.inventory
	if len(o.answeredObserversByPod) > 2*len(inv.SelectedPods)+minEntriesToPrune {
		maps.DeleteFunc(o.answeredObserversByPod, func(pod string, _ *answeredObservers) bool { return !inv.SelectedPods[pod] })
	}
	if len(o.assignments) > 2*(len(inv.SelectedPods)+len(inv.Nodes))+minEntriesToPrune {
		current := make(map[string]string, len(inv.SelectedPods)+len(inv.Nodes)) // the node of each pod and node
		for name := range inv.Nodes {
			current[name] = name
		}
		for i := range inv.Presences {
			for _, p := range inv.Presences[i].Pods {
				current[p.Name] = p.Node
			}
		}
		maps.DeleteFunc(o.assignments, func(key assignmentKey, _ []verdict.Observer) bool {
			node, exists := current[key.observedName]
			return !exists || node != key.node
		})
	}
}

func (o *observerAssigner) forNode(name string) []verdict.Observer {
	return o.forPod(name, name, reportersPerNode, false)
}

// forPod returns the agents that observe a pod. Callers must not change the result.
func (o *observerAssigner) forPod(name, node string, count int, mayUseLocalAgent bool) []verdict.Observer {
	s := assignmentKey{name, node, count, mayUseLocalAgent}
	assigned, known := o.assignments[s]
	if !known {
		assign := o.pool.Assign
		if mayUseLocalAgent {
			assign = o.pool.AssignWithLocalFallback
		}
		assigned = assign(name, node, count)
		o.assignments[s] = assigned
	}
	return assigned
}

// markAnswered sets PodHasAnswered on the report of each observer whose probes the pod has answered at least
// once. An observer's failed probes only count if that flag is set. The controller tracks the flag because an
// agent loses it when it restarts.
func (o *observerAssigner) markAnswered(pod, incarnation string, all []verdict.Observation) []verdict.Observation {
	a := o.answeredObserversByPod[pod]
	if a == nil || a.incarnation != incarnation {
		a = &answeredObservers{incarnation: incarnation, observers: map[string]bool{}}
		o.answeredObserversByPod[pod] = a
	}
	for i := range all {
		report := &all[i]
		if report.PodHasAnswered || report.Result == string(wire.ProbeOK) && report.Progress.State != wire.ProgressBusy {
			a.observers[report.Observer.Name] = true
		}
		report.PodHasAnswered = a.observers[report.Observer.Name]
	}
	return all
}

// chooseFallbackObservers chooses other heartbeat servers and this controller to probe a heartbeat server in
// place of missing agents. These observers can only send MQTT probes, so only heartbeat servers get them.
func (j *Judge) chooseFallbackObservers(r *Result, p cluster.Pod, spec *v1alpha1.ServersSpec, agents []verdict.Observer) record.FallbackProbeAssignment {
	if !spec.Probe.Heartbeats() {
		return record.FallbackProbeAssignment{}
	}
	var candidates []verdict.ObserverCandidate
	boots := map[string]int64{}
	add := func(name, node, zone string, boot int64) {
		zone = cmp.Or(j.inventory.Nodes[node].Zone, zone)
		boots[name] = boot
		candidates = append(candidates, verdict.ObserverCandidate{Name: name, Zone: zone, Node: node})
	}
	for _, name := range slices.Sorted(maps.Keys(r.Servers)) {
		s := r.Servers[name]
		if s.HasLiveRecord && s.Record.ObserverBootTime != 0 && name != p.Name && !s.Record.ShuttingDown && !j.lastPodState(name).IsFailed() {
			add(record.ServerObserverName(name), s.Record.Node, s.Record.Zone, s.Record.ObserverBootTime)
		}
	}
	if self := j.cfg.FallbackObserver; self != nil {
		add(self.Name, self.Node, self.Zone, self.BootTime)
	}
	a := record.FallbackProbeAssignment{
		Address:             cmp.Or(p.ProbeAddress, r.Servers[p.Name].Record.Address),
		MaxAnswerTimeMillis: spec.Overload.AnswerTime.Milliseconds(), OverloadWindowMillis: spec.Overload.Window.Milliseconds(),
	}
	for _, o := range verdict.ChooseFallbackObservers(p.Name, agents, candidates, int(spec.Overload.Observers)) {
		a.Observers = append(a.Observers, record.FallbackObserver{Name: o.Name, Node: o.Node, Zone: o.Zone, BootTime: boots[o.Name]})
	}
	return a
}

// withFallbackObservers fills up the list of agents that probe a pod to count entries, using the fallback
// observers stored in etcd. Because the list comes from etcd, all controllers use the same observers.
func (j *Judge) withFallbackObservers(pod string, agents []verdict.Observer, count int) []verdict.Observer {
	all := slices.Clone(agents)
	for _, s := range j.cfg.Evidence.FallbackAssignments()[pod].Observers {
		if len(all) < count {
			all = append(all, verdict.Observer{Name: s.Name, Zone: s.Zone, Node: s.Node})
		}
	}
	return all
}

// markUnreliableFallbacks marks the reports of unreliable fallback observers as offline or unhealthy, so that they
// are ignored. A heartbeat server is unreliable if it has failed itself. A controller is unreliable unless it
// leads. So the leader trusts only its own reports, and a standby trusts only those of another controller.
func (j *Judge) markUnreliableFallbacks(all []verdict.Observation, leading bool) []verdict.Observation {
	for i := range all {
		o := &all[i]
		if o.Observer.IsAgent() {
			continue
		}
		if server, ok := record.ParseServerObserverName(o.Observer.Name); ok {
			o.ObserverHealthy = o.ObserverHealthy && !j.lastPodState(server).IsFailed()
			continue
		}
		isSelf := j.cfg.FallbackObserver != nil && j.cfg.FallbackObserver.Name == o.Observer.Name
		o.ObserverOnline = o.ObserverOnline && isSelf == leading
	}
	return all
}
