package judge

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// judgeServers judges the servers of one Presence, and plans what to do about them. mine are the
// Failovers of the Presence.
func (j *Judge) judgeServers(r *Result, s Situation, pop *Population, mine []*v1alpha1.Failover) {
	w, spec := r.World, pop.Presence.Spec.Servers
	if _, paused := pop.Presence.Annotations[v1alpha1.PausedAnnotation]; paused {
		w.Paused = true
	}
	all := make([]verdict.ServerEvidence, 0, len(pop.Pods))
	for _, p := range pop.Pods {
		all = append(all, j.gather(r, s, spec, p))
		e := &all[len(all)-1]
		if e.IsService {
			r.Servers[p.Name] = connections(pop.Key().String(), p, e.Kernel)
		}
		e.ClientsMoved = j.moved(mine, p.Name, e.Incarnation)
		e.NodeStallTimes = j.nodeStalls(e.Node, pop.Presence)
	}
	last := j.servers[pop.Key()]
	policy := verdict.ServerPolicy{
		AnswerTime:     spec.Overload.AnswerTime.Duration,
		RecoveryPeriod: spec.Overload.Recovery.Duration,
		Observers:      int(spec.Overload.Observers),
		MinHealthy:     func(total int) int { return scaled(spec.Failover.MinHealthy, total, true) },
	}
	if most := spec.Failover.MaxFailed; most != (intstr.IntOrString{}) {
		policy.MaxFailed = func(total int) int { return scaled(most, total, false) }
	}
	pop.Judgement = verdict.JudgeServers(w, policy, all, last.Verdicts, last.Brake)
	pop.World, pop.Policy, pop.Evidence = w, policy, make(map[string]verdict.ServerEvidence, len(all))
	for _, e := range all {
		pop.Evidence[e.Name] = e
	}
	r.noteStalls(pop)
	j.learnPauses(w.Now, pop, last.Verdicts)
	for name, v := range pop.Judgement.Verdicts {
		if v.State == verdict.Alive {
			j.alive[name], j.runs[name] = w.Now, r.pods[name].Restarts
			if v.DetectedAt.IsZero() {
				j.cfg.Evidence.UpdateBaseline(w.Now, name)
			}
		}
	}
	j.calibrate(pop, all, w.Now)
	j.plan(r, pop, all, mine)
}

// gather collects everything that is known about one server.
func (j *Judge) gather(r *Result, s Situation, spec *v1alpha1.ServersSpec, p cluster.Pod) verdict.ServerEvidence {
	book, server, service := j.cfg.Evidence, r.Servers[p.Name], !spec.Probe.Heartbeats()
	node, wanted := p.Node, int(spec.Overload.Observers)
	if node == "" {
		node = server.Record.Node
	}
	zone := j.roster.Nodes[node].Zone
	if zone == "" {
		zone = server.Record.Zone
	}
	assigned := j.observers.ofServer(p.Name, node, wanted, service)
	if len(assigned) < wanted {
		r.Assignments[p.Name] = j.standIns(r, p, spec, assigned)
		assigned = j.standing(p.Name, assigned, wanted)
	}
	e := verdict.ServerEvidence{
		Name: p.Name, Incarnation: server.Record.Incarnation, RegisteredAt: server.RegisteredAt, Zone: zone, Node: node,
		IsService: service,
		Starting:  !j.hasBegun(p, server), Terminating: p.Terminating, LongGracePeriod: p.HasLongGracePeriod, Exempt: p.Paused,
		AssignedObservers: assigned, Observations: j.discount(book.Observations(r.World.Now, p.Name, assigned, j.fails), s.Leading),
		Lease: server.LeaseState(), NodeState: r.Nodes.Verdicts[node].StateForClients(), NodeFailed: j.hasFailed(r, node),
		TimedOutClients: server.LeftAfterLateAnswer, DisconnectedClients: server.LeftAfterDisconnect, Sessions: server.LastHealthy.Clients,
		QueueDelay: queueDelay(server), StoredPenalty: j.past(p.Name),
		Kernel: book.KernelReport(r.World.Now, p.Name, node, string(p.UID)),
	}
	if service {
		e.Incarnation = string(p.UID)
		e.Observations = j.observers.remember(p.Name, e.Incarnation, e.Observations)
	}
	return e
}

// past is what etcd says about earlier failures of a server.
func (j *Judge) past(server string) verdict.PenaltyCheckpoint {
	p := j.cfg.Evidence.Penalties()[server]
	return verdict.PenaltyCheckpoint{Incarnation: p.Incarnation, Penalty: p.Value, PenaltyAt: p.FailedAt, SuppressedUntil: p.SuppressedUntil}
}

// connections makes a record for a server that has none. Its pod is the incarnation, and its
// connections are the clients.
func connections(presence string, p cluster.Pod, k verdict.KernelObservation) evidence.ServerInfo {
	s := evidence.ServerInfo{
		IsService: true, Known: true, Live: true,
		Record: record.Server{Incarnation: string(p.UID), Address: p.Address, Node: p.Node},
	}
	if s.Record.Address == "" {
		s.Record.Address = p.Name // clients use the Service, but package plan needs an address of each receiver
	}
	if k.Connections > 0 {
		s.Record.Sessions = map[string]int{presence: k.Connections}
		s.LastHealthy.Clients = k.Connections
	}
	return s
}

// calibrate measures how long healthy servers take to answer.
func (j *Judge) calibrate(pop *Population, all []verdict.ServerEvidence, now time.Time) {
	var slowest time.Duration
	for _, e := range all {
		if pop.Judgement.Verdicts[e.Name].State == verdict.Alive {
			slowest = max(slowest, answer(e.Observations))
		}
	}
	c, next := j.usual[pop.Key()].Observe(now, slowest)
	j.usual[pop.Key()], pop.Calibration = c, c
	pop.Judgement.RecheckAt = timing.Earliest(pop.Judgement.RecheckAt, next)
}

// answer is the median of the answer times that healthy observers report. It is zero if none does.
func answer(all []verdict.Observation) time.Duration {
	var took []time.Duration
	for _, o := range all {
		if o.Online && o.Healthy && o.AnswerTime > 0 {
			took = append(took, o.AnswerTime)
		}
	}
	if len(took) == 0 {
		return 0
	}
	slices.Sort(took)
	return took[len(took)/2]
}

func queueDelay(s evidence.ServerInfo) time.Duration {
	return time.Duration(s.Record.QueueDelay) * time.Millisecond
}

// scaled converts a number, or a percentage of a total. The API server has validated v.
func scaled(v intstr.IntOrString, total int, up bool) int {
	n, err := intstr.GetScaledValueFromIntOrPercent(&v, total, up)
	if err != nil {
		return 0
	}
	return n
}
