package judge

import (
	"maps"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// observers assigns agents to servers and nodes. It remembers the assignments, because one takes
// 40 µs in a large cluster, and each judgement needs one for every server and node.
type observers struct {
	voters *verdict.ObserverPool `snapshot:"voters"`
	// from and crew are what voters was made from.
	from     *cluster.Inventory             `snapshot:"from"`
	crew     int                            `snapshot:"crew"`
	assigned map[subject][]verdict.Observer `snapshot:"assigned"`
	// answered contains the observers that each server of a Service has answered. round counts
	// how often voters was made. An entry that hasn't been used for more than two rounds is
	// removed.
	answered map[string]*answered `snapshot:"answered"`
	round    int                  `snapshot:"round"`
}

type subject struct {
	name      string `snapshot:"name"`
	node      string `snapshot:"node"`
	observers int    `snapshot:"observers"`
	service   bool   `snapshot:"service"`
}

// answered are the observers that one process has answered.
type answered struct {
	incarnation string          `snapshot:"incarnation"`
	by          map[string]bool `snapshot:"by"`
	round       int             `snapshot:"round"`
}

// renew starts again if nodes or agents have come or gone.
func (o *observers) renew(roster *cluster.Inventory, book *evidence.Cache) {
	if o.voters != nil && o.from == roster && o.crew == book.AgentsGeneration() {
		return
	}
	var all []verdict.ObserverCandidate
	for _, c := range roster.ObserverCandidates {
		if book.HasAgent(c.Name) {
			all = append(all, c)
		}
	}
	o.voters, o.from, o.crew, o.assigned = verdict.NewObserverPool(all), roster, book.AgentsGeneration(), map[subject][]verdict.Observer{}
	o.round++
	maps.DeleteFunc(o.answered, func(_ string, a *answered) bool { return a.round < o.round-2 })
}

// ofNode are the agents that report on a node.
func (o *observers) ofNode(name string) []verdict.Observer {
	return o.ofServer(name, name, reporters, false)
}

// ofServer are the agents that observe a server. Callers must not change the result.
func (o *observers) ofServer(name, node string, count int, service bool) []verdict.Observer {
	s := subject{name, node, count, service}
	by, known := o.assigned[s]
	if !known {
		assign := o.voters.Assign
		if service {
			assign = o.voters.AssignService
		}
		by = assign(name, node, count)
		o.assigned[s] = by
	}
	return by
}

// remember marks the reports of observers that the server has answered at least once. An agent
// forgets this when it restarts. Without the mark, its report that the server doesn't answer
// wouldn't count.
func (o *observers) remember(server, incarnation string, all []verdict.Observation) []verdict.Observation {
	a := o.answered[server]
	if a == nil || a.incarnation != incarnation {
		if o.answered == nil {
			o.answered = map[string]*answered{}
		}
		a = &answered{incarnation: incarnation, by: map[string]bool{}}
		o.answered[server] = a
	}
	a.round = o.round
	for i := range all {
		said := &all[i]
		if said.HasAnswered || said.Result == string(wire.ProbeOK) && said.Progress.State != wire.ProgressBusy {
			a.by[said.Observer.Name] = true
		}
		said.HasAnswered = a.by[said.Observer.Name]
	}
	return all
}

// standIns chooses the observers that stand in for missing agents of a heartbeat server: other
// heartbeat servers and this controller. They only speak MQTT, so they can't observe other
// servers.
func (j *Judge) standIns(r *Result, p cluster.Pod, spec *v1alpha1.ServersSpec, agents []verdict.Observer) record.FallbackAssignment {
	if !spec.Probe.Heartbeats() {
		return record.FallbackAssignment{}
	}
	var candidates []verdict.ObserverCandidate
	boots := map[string]int64{}
	add := func(name, node, zone string, boot int64) {
		if known := j.roster.Nodes[node].Zone; known != "" {
			zone = known
		}
		boots[name] = boot
		candidates = append(candidates, verdict.ObserverCandidate{Observer: verdict.Observer{Name: name, Zone: zone, Node: node}})
	}
	for _, name := range slices.Sorted(maps.Keys(r.Servers)) {
		s := r.Servers[name]
		if s.Live && s.Record.ObserverBootTime != 0 && name != p.Name && !s.Record.ShuttingDown && !j.lastState(name).IsFailed() {
			add(record.ServerObserver(name), s.Record.Node, s.Record.Zone, s.Record.ObserverBootTime)
		}
	}
	if self := j.cfg.StandIn; self != nil {
		add(self.Name, self.Node, self.Zone, self.BootTime)
	}
	a := record.FallbackAssignment{
		Address:    p.Address,
		AnswerTime: spec.Overload.AnswerTime.Milliseconds(), Window: spec.Overload.Window.Milliseconds(),
	}
	if a.Address == "" {
		a.Address = r.Servers[p.Name].Record.Address
	}
	for _, o := range verdict.ChooseFallbackObservers(p.Name, agents, candidates, int(spec.Overload.Observers)) {
		a.Observers = append(a.Observers, record.FallbackObserver{Name: o.Name, Node: o.Node, Zone: o.Zone, BootTime: boots[o.Name]})
	}
	return a
}

// standing returns the agents that observe a server. If there are fewer than count, it adds
// stand-ins from etcd. All controllers read the same list.
func (j *Judge) standing(server string, agents []verdict.Observer, count int) []verdict.Observer {
	all := slices.Clone(agents)
	for _, s := range j.cfg.Evidence.Assignments()[server].Observers {
		if len(all) < count {
			all = append(all, verdict.Observer{Name: s.Name, Zone: s.Zone, Node: s.Node})
		}
	}
	return all
}

// discount ignores stand-ins that can't observe well: controllers that don't lead, and servers
// that have failed themselves.
func (j *Judge) discount(all []verdict.Observation, leading bool) []verdict.Observation {
	for i := range all {
		o := &all[i]
		if o.Observer.IsAgent() {
			continue
		}
		if server, ok := record.ParseServerObserver(o.Observer.Name); ok {
			o.Healthy = o.Healthy && !j.lastState(server).IsFailed()
			continue
		}
		own := j.cfg.StandIn != nil && j.cfg.StandIn.Name == o.Observer.Name
		o.Online = o.Online && own == leading
	}
	return all
}
