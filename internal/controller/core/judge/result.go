package judge

import (
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Result is one judgement of everything. It never changes, so any goroutine may read it.
type Result struct {
	World  verdict.ControllerState `snapshot:"World"`
	Roster *cluster.Inventory      `snapshot:"Roster"`
	// Nodes is the judgement of all nodes, whether or not a Presence selects them.
	Nodes       verdict.Judgement                    `snapshot:"Nodes"`
	Populations map[types.NamespacedName]*Population `snapshot:"Populations"` // by Presence
	Servers     map[string]evidence.ServerInfo       `snapshot:"Servers"`
	// Outages are the nodes whose pods don't serve their clients, by name. OutageBrake tells whether their
	// clients may be moved.
	Outages     map[string]verdict.Outage `snapshot:"Outages"`
	OutageBrake verdict.Brake             `snapshot:"OutageBrake"`
	// Failovers are this installation's Failovers of pods, and NodeFailovers those of nodes.
	Failovers     []*v1alpha1.Failover `snapshot:"Failovers"`
	NodeFailovers []*v1alpha1.Failover `snapshot:"NodeFailovers"`
	// Assignments are the observers that should stand in for missing agents, by server.
	Assignments map[string]record.FallbackAssignment `snapshot:"Assignments"`
	// Pause is set while a person has stopped all actions.
	Pause *record.FailoverPause `snapshot:"Pause"`
	// Directives are the directives in etcd, by server.
	Directives map[string]record.Directive `snapshot:"Directives"`
	// Duplicates are the client IDs that several devices use.
	Duplicates []record.DuplicateClientID `snapshot:"Duplicates"`

	pods     map[string]cluster.Pod     `snapshot:"pods"` // the servers of all Presences that aren't refused
	verdicts map[string]verdict.Verdict `snapshot:"verdicts"`
	stalls   map[string][]stall         `snapshot:"stalls"` // by node
}

// Population is a Presence, its members and their states.
type Population struct {
	cluster.PresenceSelection `snapshot:"Selection"`
	// Members are the names of nodes, or of servers ("namespace/pod").
	Members   []string          `snapshot:"Members"`
	Judgement verdict.Judgement `snapshot:"Judgement"`

	// Evidence, World and Policy are what servers were judged on. Calibration is how long they
	// usually take to answer, and Decision what to do about them.
	Evidence    map[string]verdict.ServerEvidence `snapshot:"Evidence"`
	World       verdict.ControllerState           `snapshot:"World"`
	Policy      verdict.ServerPolicy              `snapshot:"Policy"`
	Calibration verdict.AnswerTimeBaseline        `snapshot:"Calibration"`
	Decision    plan.Decision                     `snapshot:"Decision"`
	// ExpectedPause is what Rollcall has learned about the pauses of the servers.
	ExpectedPause verdict.ExpectedPause `snapshot:"ExpectedPause"`
	// Paid are the servers that were due to get clients back, but no longer are.
	Paid []string `snapshot:"Paid"`
	// plans, Fleet and Active are the input of the plan.
	plans  plan.Policy           `snapshot:"plans"`
	Fleet  []plan.ServerState    `snapshot:"Fleet"`
	Active []plan.ActiveFailover `snapshot:"Active"`

	// UnableSeverers is set for Presences of nodes. These severers couldn't close the connections to a failed node.
	UnableSeverers []failover.SevererReport `snapshot:"UnableSeverers"`

	// Counts is set for Presences of clients.
	Counts ClientCounts `snapshot:"Counts"`
	// Advised are the longest heartbeat intervals that the clients' connections survive, by kind
	// of network, as the clients have reported.
	Advised map[string]time.Duration `snapshot:"Advised"`
}

// ClientCounts are the clients of one Presence by state.
type ClientCounts struct {
	Online   int `snapshot:"Online"`
	Late     int `snapshot:"Late"`
	Orphaned int `snapshot:"Orphaned"`
	// Moved is how many clients of all Presences have changed servers in the last seconds. Two
	// servers may still count such a client.
	Moved int `snapshot:"Moved"`
}

// Next is when to judge again, even if nothing changes. It is zero if there is no need to.
func (r *Result) Next() time.Time {
	next := r.Nodes.RecheckAt
	for _, p := range r.Populations {
		next = timing.Earliest(timing.Earliest(next, p.Judgement.RecheckAt), p.Decision.NextDecisionAt)
	}
	return next
}

// Of finds the population of a Presence. It is nil if there is none.
func (r *Result) Of(namespace, name string) *Population {
	return r.Populations[types.NamespacedName{Namespace: namespace, Name: name}]
}

// PopulationOf finds the population of a server. It is nil if no Presence of this installation selects it.
func (r *Result) PopulationOf(server string) *Population {
	namespace, name, _ := strings.Cut(r.Roster.PresenceByPod[server], "/")
	return r.Of(namespace, name)
}

// Pod finds a server that a Presence of this installation selects.
func (r *Result) Pod(server string) (cluster.Pod, bool) {
	p, ok := r.pods[server]
	return p, ok
}

// State is the state of a server, and Unknown if no Presence selects it.
func (r *Result) State(server string) verdict.State {
	if v, judged := r.verdicts[server]; judged {
		return v.State
	}
	return verdict.Unknown
}

// Verdict is the verdict on a server, and Unknown if no Presence selects it.
func (r *Result) Verdict(server string) verdict.Verdict {
	if v, judged := r.verdicts[server]; judged {
		return v
	}
	return verdict.Verdict{State: verdict.Unknown}
}

// Clients returns the Presences for clients, as "namespace/name", sorted.
func (r *Result) Clients() (all []string) {
	for key, p := range r.Populations {
		if p.Subject == v1alpha1.SubjectClients {
			all = append(all, key.String())
		}
	}
	slices.Sort(all)
	return all
}

// Brake tells whether all actions for the servers of a Presence are stopped. Failed servers and failed
// nodes can both be the cause.
func (p *Population) Brake(r *Result) verdict.Brake {
	if p.Subject == v1alpha1.SubjectNodes {
		return r.OutageBrake
	}
	return p.Judgement.Brake.Combine(r.Nodes.Brake)
}

// Kernels are the severers' reports by server. They are nil for heartbeat servers.
func (p *Population) Kernels() map[string]verdict.KernelObservation {
	if p.Subject != v1alpha1.SubjectServers || p.Presence.Spec.Servers.Probe.Heartbeats() {
		return nil
	}
	all := make(map[string]verdict.KernelObservation, len(p.Evidence))
	for name, e := range p.Evidence {
		all[name] = e.Kernel
	}
	return all
}

// Abstentions say why observers can't judge a server by its answers, such as a refused probe. For
// each server it is the reason of the first observer.
func (p *Population) Abstentions() map[string]string {
	return p.reasons(func(o *verdict.Observation) string {
		if o.Result != string(wire.ProbeNotSent) {
			return ""
		}
		return o.Detail
	})
}

// Unmeasured says why the metrics of servers can't tell whether they get work done. For each server it
// is the reason of the first observer.
func (p *Population) Unmeasured() map[string]string {
	return p.reasons(func(o *verdict.Observation) string { return o.Progress.Detail })
}

// reasons returns the first reason that an observer gives for each server. It ignores missing metrics
// of a pod that has never been ready, because they may come later.
func (p *Population) reasons(of func(*verdict.Observation) string) map[string]string {
	all := map[string]string{}
	for name, e := range p.Evidence {
		for i := range e.Observations {
			o := &e.Observations[i]
			if why := of(o); why != "" && o.Online && (!e.Starting || o.Progress.Detail == "") {
				all[name] = why
				break
			}
		}
	}
	return all
}
