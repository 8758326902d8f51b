// Package core decides everything that Rollcall's controller does. It is a state machine: Take
// tells it what has happened, and Decide returns what to do. It has no clock, no locks and no I/O,
// so the simulator runs it too, and the same inputs always lead to the same effects.
//
// The packages below it have one subject each:
//
//   - evidence and cluster hold what etcd and the Kubernetes API say.
//   - judge finds the state of nodes and servers, and plans which clients to move.
//   - failover carries the moves out, serving takes servers out of service, outage moves the clients
//     of failed nodes, nodes taints dead nodes, and orphans finds clients that are offline.
//   - presence writes all of this into the statuses of Presences, and kept stores what the next
//     leader must know.
package core

import (
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/checkpoint"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/core/nodes"
	"github.com/rollcall-dev/rollcall/internal/controller/core/orphans"
	"github.com/rollcall-dev/rollcall/internal/controller/core/outage"
	"github.com/rollcall-dev/rollcall/internal/controller/core/presence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/serving"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// leadingGap is the shortest time between two decisions of the leader. After a quiet time, the
	// first change leads to a decision at once. The changes within the gap after it share the next
	// decision.
	leadingGap = 20 * time.Millisecond
	// standbyGap is the same for the other controllers. They only act if the leader's node dies.
	standbyGap = 100 * time.Millisecond
	// lookAgain is the longest time between two decisions. No watch shows that etcd is down.
	lookAgain = time.Second
	// succeedWithin is how long after the death of a node a standby ends the term of a leader on it.
	succeedWithin = 10 * time.Second
)

// Config of a Core. Only Installation is needed.
type Config struct {
	Installation v1alpha1.Installation `json:"Installation"`
	// Apart tells that agents gossip over the nodes' network and send heartbeats over the pod
	// network. Then a message about a node can name the network that has failed.
	Apart bool `json:"Apart"`
	// GatesNewPods tells that an admission policy adds the readiness gate to new pods.
	GatesNewPods bool `json:"GatesNewPods"`
	// DivertsInSlices tells that admission keeps the pods out of service that the annotation of an
	// EndpointSlice names.
	DivertsInSlices bool `json:"DivertsInSlices,omitempty"`
	// StandIn is this controller as an observer of servers. It is nil if it can't observe any.
	StandIn *record.FallbackObserver `json:"StandIn"`
}

// Core decides. It isn't safe for concurrent use.
type Core struct {
	cfg     Config    `snapshot:"cfg"`
	started time.Time `snapshot:"started"`
	decided time.Time `snapshot:"decided"` // when the last decision was made
	due     time.Time `snapshot:"due"`     // see Due

	book      *evidence.Cache         `snapshot:"book"`
	objects   *cluster.ObjectCache    `snapshot:"objects"`
	endpoints *cluster.EndpointSlices `snapshot:"endpoints"`
	roster    *cluster.Inventory      `snapshot:"roster"` // nil: objects have changed
	failovers *failover.Failovers     `snapshot:"failovers"`
	judge     *judge.Judge            `snapshot:"judge"`
	serving   serving.Reconciler      `snapshot:"serving"`
	nodes     nodes.Reconciler        `snapshot:"nodes"`
	outages   outage.Reconciler       `snapshot:"outages"`
	kept      checkpoint.Reconciler   `snapshot:"kept"`
	orphans   orphans.Reconciler      `snapshot:"orphans"`
	presence  presence.Reconciler     `snapshot:"presence"`

	term       int64           `snapshot:"term"`    // zero: this controller doesn't lead
	rewound    time.Time       `snapshot:"rewound"` // when etcd last turned out to have lost data
	last       *judge.Result   `snapshot:"last"`
	rights     rights          `snapshot:"rights"`
	admission  admissionTest   `snapshot:"admission"`
	workloads  workloads       `snapshot:"workloads"`
	duplicates duplicates      `snapshot:"duplicates"`
	agenda     agenda          `snapshot:"agenda"`
	events     []effect.Effect `snapshot:"events"` // caused by results, and not sent yet
}

// New makes the Core of a controller that starts now.
func New(cfg Config, now time.Time) *Core {
	book, objects, endpoints := evidence.New(), cluster.NewObjectCache(), cluster.NewEndpointSlices()
	failovers := failover.New(cfg.Installation, objects)
	return &Core{
		cfg: cfg, started: now, due: now, book: book, objects: objects, endpoints: endpoints, failovers: failovers,
		judge: judge.New(judge.Config{
			Evidence: book, Endpoints: endpoints, Failovers: failovers, Installation: cfg.Installation, GossipOnHostNetwork: cfg.Apart, FallbackObserver: cfg.StandIn,
		}, now),
		nodes:  nodes.Reconciler{Installation: cfg.Installation.Namespace},
		rights: rights{}, workloads: workloads{}, duplicates: duplicates{}, agenda: agenda{},
	}
}

// Filled tells whether the core has received everything from etcd once.
func (c *Core) Filled() bool { return !c.book.SyncedAt().IsZero() }

// Decision is what to do now.
type Decision struct {
	// Result is what the decision is based on.
	Result *judge.Result
	// Start are the effects to begin. Those in progress are not among them.
	Start []effect.Effect
	// Stop are the keys of effects in progress that aren't wanted any more.
	Stop []string
}

// Due is when to decide next. Inputs can bring it forward.
func (c *Core) Due() time.Time { return c.due }

func (c *Core) gap() time.Duration {
	if c.term != 0 {
		return leadingGap
	}
	return standbyGap
}

// Decide judges everything and returns what to do. storeAway is how long etcd hasn't answered.
func (c *Core) Decide(now time.Time, storeAway time.Duration) Decision {
	if c.roster == nil {
		c.roster = cluster.BuildInventory(c.objects, c.cfg.Installation, cluster.AdmissionFeatures{DivertsInSlices: c.cfg.DivertsInSlices, GatesNewPods: c.cfg.GatesNewPods})
	}
	r := c.judge.Evaluate(judge.Input{
		Now: now, IsLeader: c.term != 0, StoreUnavailableFor: storeAway, Inventory: c.roster,
		GatesForbidden: c.rights.refused(gatePods), AdmissionProblem: c.admission.problem(), SelectorRequiresLabel: c.workloads.binding(),
	})
	c.last = r
	wanted, next := c.act(r)
	start, stop, held := c.agenda.plan(now, wanted)
	next = timing.Earliest(next, r.RequeueAt(), held, now.Add(lookAgain))
	if filled := c.book.SyncedAt(); !r.World.WarmedUp && !filled.IsZero() {
		next = timing.Earliest(next, filled.Add(judge.Warmup))
	}
	c.decided, c.due = now, timing.Latest(next, now.Add(c.gap()))
	return Decision{Result: r, Start: start, Stop: stop}
}

// act collects everything that should be done now. If two effects have the same key, the first counts.
func (c *Core) act(r *judge.Result) (wanted []effect.Effect, next time.Time) {
	now := r.World.Now
	statuses := presence.Input{Result: r, Term: c.term, Objects: c.objects, Nodes: &c.nodes, EvictionDenied: c.rights.refused(evictPods)}
	failedNodes := outage.Input{
		Result: r, Judge: c.judge, Term: c.term, Objects: c.objects, Endpoints: c.endpoints, Failovers: c.failovers,
		Installation: c.cfg.Installation.Namespace, DivertsInSlices: c.cfg.DivertsInSlices,
	}
	if c.term == 0 {
		c.outages.TrackPods(failedNodes)
		wanted, next = c.presence.Decide(statuses)
		return append(wanted, c.succeed(r)...), next
	}
	wanted, c.events = c.events, nil
	add := func(effects []effect.Effect, again time.Time) {
		wanted, next = append(wanted, effects...), timing.Earliest(next, again)
	}
	for _, pop := range r.Groups {
		for _, m := range pop.Decision.Moves {
			c.failovers.Open(now, pop.Presence, m, baseline(r, m))
		}
	}
	var outages outage.Decision
	if r.World.WarmedUp {
		outages = c.outages.Decide(failedNodes)
		add(outages.Effects, outages.RequeueAt)
	}
	add(c.failovers.Create(now), time.Time{})
	for _, fo := range r.Failovers {
		if failover.Finished(fo) {
			continue
		}
		if facts, known := c.judge.StepInput(r, fo); known {
			add(c.failovers.Step(fo, c.term, facts))
		}
	}
	if r.World.WarmedUp {
		add(c.warm(r, outages))
	}
	add(c.duplicates.due(r), time.Time{})
	add(c.workloads.read(now, r.Inventory), time.Time{})
	add(c.presence.Decide(statuses))
	for i, e := range wanted {
		if w, ok := e.(effect.DeleteDirective); ok { // if a Presence selects the pod, package serving puts it back
			_, selected := r.Pod(w.Server)
			w.RestorePod = !selected
			wanted[i] = w
		}
	}
	return wanted, next
}

// warm returns the effects that a leader may want only after it has received all evidence.
func (c *Core) warm(r *judge.Result, outages outage.Decision) (wanted []effect.Effect, next time.Time) {
	now := r.World.Now
	if restarts(r) {
		c.rights.may(now, evictPods, &wanted)
	}
	mayGate := false
	if serving.NeedsGates(r) {
		mayGate = c.rights.may(now, gatePods, &wanted)
	}
	wanted = append(wanted, c.serving.Decide(serving.Input{
		Result: r, Directives: c.book.Directives(), PendingDrains: c.failovers.Draining(), PendingCreations: c.failovers.Creating(),
		Workloads: c.workloads, CanSetGates: mayGate, FailoverExists: c.failovers.Exists,
		Endpoints: c.endpoints, PodsOnFailedNodes: outages.OutOfService, Installation: c.cfg.Installation.Namespace,
	})...)
	wanted = append(wanted, c.admission.run(now, r.Inventory, c.endpoints)...)
	wanted = append(wanted, c.kept.Decide(r, c.term, c.book)...)
	wanted = append(wanted, c.failovers.Prune(r.Failovers, func(fo *v1alpha1.Failover) bool {
		return c.book.Directives()[fo.Namespace+"/"+fo.Spec.Server].Failover == fo.Namespace+"/"+fo.Name
	})...)
	wanted = append(wanted, c.failovers.Prune(r.NodeFailovers, func(fo *v1alpha1.Failover) bool { return !failover.Returned(fo) })...)
	s := nodes.Input{Result: r, Term: c.term, Pods: c.objects.Pods}
	if nodes.WantsTaints(r) {
		s.CanTaint = c.rights.may(now, taintNodes, &wanted)
		s.TaintDenied = c.rights.refused(taintNodes)
	}
	if c.nodes.NeedsConditionUpdates(r) {
		s.CanSetCondition = c.rights.may(now, markNodes, &wanted)
	}
	effects, next := c.nodes.Decide(s)
	lost, again := c.orphans.Decide(orphans.Input{Result: r, Term: c.term, DataLostAt: c.rewound, LookupPod: c.pod})
	return slices.Concat(wanted, effects, lost), timing.Earliest(next, again)
}

// restarts tells whether any Presence wants pods to be evicted.
func restarts(r *judge.Result) bool {
	for _, pop := range r.Groups {
		if pop.Subject == v1alpha1.SubjectServers && pop.Presence.Spec.Servers.Failover.Restart != nil {
			return true
		}
	}
	return false
}

// baseline returns the clients that a server has when a move begins. If all its clients move,
// because the server has failed, it counts them from when the server was last healthy. Otherwise it
// counts the current ones.
func baseline(r *judge.Result, m plan.ClientMove) evidence.Baseline {
	s := r.Servers[m.Server]
	if m.MoveCount == 0 {
		return s.LastHealthy
	}
	return evidence.Baseline{Clients: s.Record.TotalSessions(), TakenOver: s.TakenOver}
}

// pod finds the pod of a server, whether or not a Presence selects it. It is nil if the pod is gone.
func (c *Core) pod(server string) *cluster.Pod {
	namespace, name, _ := strings.Cut(server, "/")
	found := c.objects.Pod(namespace, name)
	if found == nil || cluster.IsPodFinished(found) {
		return nil
	}
	p := cluster.PodOf(found)
	return &p
}

// succeed lets a standby end the term of a leader whose node has just died, so that another
// controller can lead at once. All controllers judge, so the standby detects the death as soon as
// the leader would. While failover is stopped, the judgement may be wrong, so the standby waits
// until the leader's lease expires.
func (c *Core) succeed(r *judge.Result) (wanted []effect.Effect) {
	if !r.World.WarmedUp || r.Nodes.Brake.Frozen {
		return nil
	}
	for name, v := range r.Nodes.Verdicts {
		if v.State != verdict.Dead || !v.Proven || r.World.Now.Sub(v.Since) > succeedWithin {
			continue
		}
		if pods := c.objects.PodNamesOnNode(c.cfg.Installation.Namespace, name); len(pods) > 0 {
			wanted = append(wanted, effect.RevokeLeadership{Node: name, Pods: pods})
		}
	}
	return wanted
}

// done applies the result of an effect. It tells how soon to decide again.
func (c *Core) done(now time.Time, r effect.Result) wake {
	c.agenda.ended(now, r)
	switch of := r.Effect.Effect.(type) {
	case effect.CreateFailover:
		c.events = append(c.events, c.failovers.Created(now, r, of)...)
		return atOnce
	case effect.PutDirective:
		c.failovers.Directed(of.Server, of.Directive.Failover, r)
		return atOnce
	case effect.DeleteDirective:
		c.failovers.Directed(of.Server, of.Failover, r)
	case effect.WriteFailoverStatus:
		c.events = append(c.events, c.failovers.Wrote(r, of)...)
	case effect.CountSessions:
		c.failovers.Counted(of, r)
	case effect.WritePresenceStatus:
		c.presence.HandleWriteResult(of, r)
		return later
	case effect.ListServerInstances:
		c.orphans.HandleListResult(now, r, func(name string) evidence.ServerInfo { return c.book.Server(now, name) })
	case effect.ExpireOrphans:
		if c.orphans.HandleExpireResult(now, of, r) {
			c.book.ClearSessions(of.Server, of.Incarnation)
		}
	case effect.CheckPermission:
		c.rights.answered(now, of, r)
	case effect.TestAdmission:
		c.admission.answered(now, r)
	case effect.ReadWorkloadSelector:
		c.workloads.answered(now, of, r)
	case effect.SetReadinessGate:
		c.rights.doubt(gatePods, r)
	case effect.SetNodeCondition:
		c.rights.doubt(markNodes, r)
	case effect.UpdateTaint:
		c.rights.doubt(taintNodes, r)
		if r.Confirmed {
			c.events = append(c.events, nodes.TaintEvents(of)...)
		}
	case effect.EvictPod:
		c.rights.doubt(evictPods, r)
		if r.Confirmed {
			c.events = append(c.events, serving.EvictedEvent(of))
		}
	}
	return soon
}

// key splits "namespace/name".
func key(s string) types.NamespacedName {
	namespace, name, _ := strings.Cut(s, "/")
	return types.NamespacedName{Namespace: namespace, Name: name}
}
