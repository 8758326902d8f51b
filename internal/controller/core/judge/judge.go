// Package judge turns evidence into the states of nodes and servers, and plans which clients to
// move. The rules are in packages verdict and plan. This package gathers what they need, and
// remembers what they said last.
package judge

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Warmup is how long the controller must have received all evidence before it acts. Only then
// can it tell a silent server from one that it hasn't heard of yet.
const Warmup = 2 * time.Second

// Config of a Judge. Evidence, Endpoints, Failovers and Installation are needed.
type Config struct {
	Evidence     *evidence.Cache         `snapshot:"Evidence"`
	Endpoints    *cluster.EndpointSlices `snapshot:"Endpoints"`
	Failovers    *failover.Failovers     `snapshot:"Failovers"`
	Installation v1alpha1.Installation   `snapshot:"Installation"`
	// Apart tells that agents gossip over the nodes' network and send heartbeats over the pod
	// network.
	Apart bool `snapshot:"Apart"`
	// StandIn is this controller as an observer of servers. It is nil if it can't observe any.
	StandIn *record.FallbackObserver `snapshot:"StandIn"`
}

// Judge remembers the last judgement.
type Judge struct {
	cfg     Config    `snapshot:"cfg"`
	started time.Time `snapshot:"started"`

	roster    *cluster.Inventory                                  `snapshot:"roster"`
	observers observers                                           `snapshot:"observers"`
	nodes     verdict.Judgement                                   `snapshot:"nodes"`
	servers   map[types.NamespacedName]verdict.Judgement          `snapshot:"servers"` // this and the next three by Presence
	usual     map[types.NamespacedName]verdict.AnswerTimeBaseline `snapshot:"usual"`
	memory    map[types.NamespacedName]plan.DecisionHistory       `snapshot:"memory"`
	pauses    map[types.NamespacedName]verdict.ExpectedPause      `snapshot:"pauses"`
	last      *Result                                             `snapshot:"last"`

	begun map[types.UID]bool   `snapshot:"begun"` // pods that were ready or had a record at least once
	alive map[string]time.Time `snapshot:"alive"` // when each server was last Alive
	runs  map[string]int32     `snapshot:"runs"`  // cluster.Pod.Restarts at that time
	// away tells whether etcd didn't answer at the last judgement, and back is when it last
	// answered again.
	away bool      `snapshot:"away"`
	back time.Time `snapshot:"back"`
}

// New makes a Judge for a controller that starts now.
func New(cfg Config, now time.Time) *Judge {
	return &Judge{
		cfg: cfg, started: now,
		servers: map[types.NamespacedName]verdict.Judgement{},
		memory:  map[types.NamespacedName]plan.DecisionHistory{},
		usual:   map[types.NamespacedName]verdict.AnswerTimeBaseline{},
		pauses:  map[types.NamespacedName]verdict.ExpectedPause{},
		begun:   map[types.UID]bool{},
		alive:   map[string]time.Time{},
		runs:    map[string]int32{},
	}
}

// Situation is what a judgement depends on, besides the evidence.
type Situation struct {
	Now     time.Time
	Leading bool
	// StoreAway is how long etcd hasn't answered.
	StoreAway time.Duration
	Roster    *cluster.Inventory
	// GatesForbidden tells that the controller may not write the status of pods.
	GatesForbidden bool
	// AdmissionProblem says why EndpointSlices can't take pods out of service. Empty: none is known.
	AdmissionProblem string
	// Binds has the workloads whose selector requires the label AcceptingLabel, by UID.
	Binds map[types.UID]bool
}

// Judge judges everything once.
func (j *Judge) Judge(s Situation) *Result {
	if j.roster != s.Roster {
		j.roster = s.Roster
		j.cfg.Evidence.Prune(s.Now, func(server string) bool { return s.Roster.SelectedPods[server] })
	}
	r := &Result{
		World:       j.world(s),
		Roster:      s.Roster,
		Populations: make(map[types.NamespacedName]*Population, len(s.Roster.Presences)),
		Servers:     j.cfg.Evidence.Servers(s.Now),
		Assignments: map[string]record.FallbackAssignment{},
		Pause:       j.cfg.Evidence.Paused(),
		Duplicates:  j.cfg.Evidence.DuplicateClients(),
		Directives:  maps.Clone(j.cfg.Evidence.Directives()),
		pods:        map[string]cluster.Pod{},
		verdicts:    map[string]verdict.Verdict{},
		stalls:      map[string][]stall{},
	}
	j.observers.renew(s.Roster, j.cfg.Evidence)
	j.nodes = j.judgeNodes(r.World)
	r.Nodes = j.nodes
	for _, fo := range j.cfg.Failovers.Ours(s.Now) {
		if fo.OfNode() {
			r.NodeFailovers = append(r.NodeFailovers, fo)
		} else {
			r.Failovers = append(r.Failovers, fo)
		}
	}
	of := byPresence(r.Failovers)
	for i := range s.Roster.Presences {
		selection := &s.Roster.Presences[i]
		pop := &Population{PresenceSelection: *selection}
		key := selection.Key()
		r.Populations[key] = pop
		if pop.RejectReason != "" {
			continue
		}
		switch pop.Subject {
		case v1alpha1.SubjectNodes:
			pop.Members = pop.Nodes
			pop.Judgement = only(r.Nodes, pop.Nodes)
			pop.Diversion.AdmissionProblem = s.AdmissionProblem
			r.announceTaints(pop)
		case v1alpha1.SubjectServers:
			if pop.Diversion.Mode == v1alpha1.DivertReadinessGate {
				pop.Diversion.ModeUnavailable = s.GatesForbidden
			}
			pop.Diversion.AdmissionProblem = s.AdmissionProblem
			pop.Diversion.SetLabelPinnedPods(s.Binds)
			for _, pod := range pop.Pods {
				pop.Members = append(pop.Members, pod.Name)
				r.pods[pod.Name] = pod
			}
			j.judgeServers(r, s, pop, of[key])
			j.servers[key] = pop.Judgement
			maps.Copy(r.verdicts, pop.Judgement.Verdicts)
		}
	}
	j.judgeOutages(r)
	for key, pop := range r.Populations {
		switch pop.Subject {
		case v1alpha1.SubjectClients:
			pop.Counts, pop.Advised = countClients(r, key.String()), advised(r, key.String())
		case v1alpha1.SubjectNodes:
			pop.UnableSeverers = j.unableSeverers(r)
		}
	}
	j.forget(r)
	j.last = r
	return r
}

// forget drops what is remembered of Presences and pods that are gone.
func (j *Judge) forget(r *Result) {
	here := make(map[types.UID]bool, len(r.pods))
	for _, p := range r.pods {
		here[p.UID] = true
	}
	maps.DeleteFunc(j.begun, func(uid types.UID, _ bool) bool { return !here[uid] })
	maps.DeleteFunc(j.alive, func(server string, _ time.Time) bool { _, ok := r.pods[server]; return !ok })
	maps.DeleteFunc(j.runs, func(server string, _ int32) bool { _, ok := r.pods[server]; return !ok })
	maps.DeleteFunc(j.servers, func(key types.NamespacedName, _ verdict.Judgement) bool { return r.Populations[key] == nil })
	maps.DeleteFunc(j.usual, func(key types.NamespacedName, _ verdict.AnswerTimeBaseline) bool { return r.Populations[key] == nil })
	maps.DeleteFunc(j.memory, func(key types.NamespacedName, _ plan.DecisionHistory) bool { return r.Populations[key] == nil })
	maps.DeleteFunc(j.pauses, func(key types.NamespacedName, _ verdict.ExpectedPause) bool { return r.Populations[key] == nil })
}

// world returns the controller's own situation, for example whether etcd answers.
func (j *Judge) world(s Situation) verdict.ControllerState {
	if away := s.StoreAway >= verdict.StoreOutageLimit; away != j.away {
		if j.away {
			j.back = s.Now
		}
		j.away = away
	}
	filled := j.cfg.Evidence.SyncedAt()
	return verdict.ControllerState{
		Now: s.Now, LeaderSince: j.started,
		WarmedUp:            !filled.IsZero() && !s.Now.Before(timing.Latest(filled, j.started).Add(Warmup)),
		StoreUnavailableFor: s.StoreAway, StoreRecoveredAt: j.back,
		Paused: j.cfg.Evidence.Paused() != nil, GossipOnHostNetwork: j.cfg.Apart,
	}
}

// lastState returns the state of a server in the last judgement. If the server has failed, but
// Rollcall takes no action for it, lastState returns the failed state from Verdict.ExemptedState.
func (j *Judge) lastState(server string) verdict.State {
	if j.last == nil {
		return verdict.Unknown
	}
	if v := j.last.verdicts[server]; v.ExemptedState.IsFailed() {
		return v.ExemptedState
	}
	return j.last.State(server)
}

// fails is an evidence.ServerFailingFunc. It uses the last judgement.
func (j *Judge) fails(server, agent string) bool {
	state := j.lastState(server)
	return (state == verdict.Suspect || state.IsFailed()) && !slices.Contains(j.last.verdicts[server].EvidenceSources, agent)
}

// hasBegun tells whether a pod was ready, or had a record, at least once.
func (j *Judge) hasBegun(p cluster.Pod, s evidence.ServerInfo) bool {
	if j.begun[p.UID] {
		return true
	}
	// Rollcall takes a pod out of service only if it has begun. Such a pod may not be ready any
	// more.
	if p.WasReady || p.GateStatus == corev1.ConditionFalse || p.AcceptingValue == "false" || s.Known && !p.IsForeignIncarnation(s.Record.Incarnation) {
		j.begun[p.UID] = true
	}
	return j.begun[p.UID]
}

// byPresence groups Failovers by the Presence of their servers.
func byPresence(failovers []*v1alpha1.Failover) map[types.NamespacedName][]*v1alpha1.Failover {
	of := map[types.NamespacedName][]*v1alpha1.Failover{}
	for _, fo := range failovers {
		key := types.NamespacedName{Namespace: fo.Namespace, Name: fo.Spec.Presence}
		of[key] = append(of[key], fo)
	}
	return of
}

// only returns the part of a judgement that is about some members.
func only(j verdict.Judgement, members []string) verdict.Judgement {
	some := make(map[string]verdict.Verdict, len(members))
	for _, m := range members {
		if v, ok := j.Verdicts[m]; ok {
			some[m] = v
		}
	}
	j.Verdicts = some
	return j
}
