package replay

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// teller turns decisions into a Story. It compares each with the one before, and tells only what has changed.
type teller struct {
	story  Story
	now    Moment
	states int // how many servers have another state since the last decision
	faults faults

	presences map[types.NamespacedName]Presence
	servers   map[string]Server
	nodes     map[string]Node
	reports   map[string][]Report // by server
	failovers map[string]Failover
	stopped   map[string]bool   // effects that weren't needed any more, by key
	done      map[string]string // what the last effect with each key did to each pod
	// outOfService has the first EndpointSlice that has taken each pod out of service.
	outOfService map[types.UID]types.NamespacedName
}

func newTeller(began time.Time) *teller {
	return &teller{
		story: Story{Began: began, Moments: []Moment{}}, faults: faults{all: []Fault{}, open: map[subject]int{}, by: map[string]int{}},
		presences: map[types.NamespacedName]Presence{}, servers: map[string]Server{}, nodes: map[string]Node{},
		reports: map[string][]Report{}, failovers: map[string]Failover{}, stopped: map[string]bool{}, done: map[string]string{},
		outOfService: map[types.UID]types.NamespacedName{},
	}
}

// decided tells what has changed since the last decision. It returns false if nothing has changed, or only
// the numbers of clients.
func (t *teller) decided(d core.Decision) (news bool) {
	r := d.Result
	t.states = 0
	t.now.At = r.World.Now
	t.tellNodes(r)
	for key, pop := range r.Populations {
		if pop.RejectReason != "" || pop.Subject == v1alpha1.SubjectClients {
			continue
		}
		t.tellPresence(r, key, pop)
		if pop.Subject == v1alpha1.SubjectServers {
			t.tellServers(r, key, pop)
		}
	}
	gone(t.presences, func(key types.NamespacedName, _ Presence) bool { return r.Populations[key] != nil }, nil)
	gone(t.servers, func(name string, _ Server) bool { _, ok := r.Pod(name); return ok }, func(s Server) {
		delete(t.reports, s.Name)
		t.now.Servers = append(t.now.Servers, Server{Name: s.Name, Presence: s.Presence, Gone: true})
		t.faults.ended(subject{s.Name, false}, r.World.Now)
	})
	t.tellFailovers(r)
	for _, e := range d.Start {
		if e, ok := e.(effect.SetOutOfService); ok {
			t.tellEndpoints(r, e)
			continue
		}
		key := e.Key() + string(podOf(e))
		if told, ok := deed(e); ok && t.done[key] != told.Does { // otherwise it is only tried again, or has another pace
			t.done[key] = told.Does
			t.now.Effects = append(t.now.Effects, told)
		}
	}
	for _, key := range d.Stop {
		t.stopped[key] = true
	}
	news = t.states+len(t.now.Presences)+len(t.now.Nodes)+len(t.now.Failovers)+len(t.now.Effects) > 0
	t.flush()
	return news
}

// flush adds the present Moment to the Story, unless nothing has changed.
func (t *teller) flush() {
	m := t.now
	t.now = Moment{}
	if len(m.Presences)+len(m.Servers)+len(m.Nodes)+len(m.Reports)+len(m.Failovers)+len(m.Effects) == 0 {
		return
	}
	slices.SortFunc(m.Presences, by(func(p Presence) string { return p.Name }))
	slices.SortFunc(m.Servers, by(func(s Server) string { return s.Name }))
	slices.SortFunc(m.Nodes, by(func(n Node) string { return n.Name }))
	slices.SortStableFunc(m.Reports, by(func(r Report) string { return r.Server }))
	slices.SortFunc(m.Failovers, by(func(f Failover) string { return f.Name }))
	t.story.Moments = append(t.story.Moments, m)
}

// result tells that an effect has failed.
func (t *teller) result(at time.Time, r effect.Result) {
	stopped := t.stopped[r.Effect.Key()]
	delete(t.stopped, r.Effect.Key())
	if told, ok := deed(r.Effect.Effect); ok && r.Failed() && !stopped {
		told.Error = r.Error
		t.now.At, t.now.Effects = at, append(t.now.Effects, told)
		t.flush()
	}
}

func (t *teller) end(at time.Time, missing string) *Story {
	slices.SortFunc(t.faults.all, func(a, b Fault) int { return cmp.Or(a.Found.Compare(b.Found), cmp.Compare(a.About, b.About)) })
	t.story.Ended, t.story.Missing, t.story.Faults = at, missing, t.faults.all
	return &t.story
}

func (t *teller) tellPresence(r *judge.Result, key types.NamespacedName, pop *judge.Population) {
	p := Presence{Name: key.String(), Blocked: pop.Decision.BlockedMessage}
	if pop.Subject == v1alpha1.SubjectNodes {
		p.Mode = string(pop.Presence.Spec.Nodes.OnDead.Mode)
	} else {
		p.Mode = string(pop.Presence.Spec.Servers.Failover.Mode)
	}
	if brake := pop.Brake(r); brake.Frozen {
		p.Stopped = brake.Message
	}
	if t.presences[key] != p {
		t.presences[key] = p
		t.now.Presences = append(t.now.Presences, p)
	}
}

func (t *teller) tellNodes(r *judge.Result) {
	for name, v := range r.Nodes.Verdicts {
		n := Node{Name: name, Zone: r.Roster.Nodes[name].Zone, State: string(v.State), Reason: v.Reason, Message: v.Message}
		if t.nodes[name] != n {
			t.nodes[name] = n
			t.now.Nodes = append(t.now.Nodes, n)
			t.faults.judged(subject{name, true}, r.World.Now, v)
		}
	}
	gone(t.nodes, func(name string, _ Node) bool { _, ok := r.Nodes.Verdicts[name]; return ok }, func(n Node) {
		t.now.Nodes = append(t.now.Nodes, Node{Name: n.Name, Gone: true})
		t.faults.ended(subject{n.Name, true}, r.World.Now)
	})
}

func (t *teller) tellServers(r *judge.Result, key types.NamespacedName, pop *judge.Population) {
	presence := key.String()
	for _, name := range pop.Members {
		v, e := pop.Judgement.Verdicts[name], pop.Evidence[name]
		old := t.servers[name]
		s := Server{
			Name: name, Presence: presence, Node: e.Node, Zone: e.Zone,
			State: string(v.State), Reason: v.Reason, Message: v.Message, Clients: r.Servers[name].Record.TotalSessions(),
		}
		if alike(s.Clients, old.Clients) {
			s.Clients = old.Clients
		}
		if s != old {
			if s.State != old.State || s.Reason != old.Reason {
				t.states++
			}
			t.servers[name] = s
			t.now.Servers = append(t.now.Servers, s)
			t.faults.judged(subject{name, false}, r.World.Now, v)
			if v.State.IsFailed() {
				t.faults.began(name, began(&e, pop.Presence.Spec.Servers.Overload))
			}
		}
		t.tellReports(name, &e)
	}
}

// alike tells whether two counts of clients differ by less than 5 %.
func alike(a, b int) bool { return a == b || 20*max(a-b, b-a) < max(a, b) && min(a, b) > 0 }

// tellReports tells what observers see of a server, if that has changed.
func (t *teller) tellReports(server string, e *verdict.ServerEvidence) {
	old := t.reports[server]
	i := 0
	tell := func(said Report) {
		if i == len(old) {
			old = append(old, Report{})
		}
		if old[i] != said {
			old[i] = said
			t.now.Reports = append(t.now.Reports, said)
		}
		i++
	}
	for j := range e.Observations {
		o := &e.Observations[j]
		said := Report{Server: server, Observer: o.Observer.Name, Says: o.Result, Detail: o.Detail, AnswerMillis: float64(o.AnswerTime.Microseconds()) / 1000}
		if !o.Online {
			said.Says, said.Detail = "offline", ""
		}
		tell(said)
	}
	if k := e.Kernel; k.Online {
		tell(Report{Server: server, Observer: "kernel", Says: k.Result, Detail: k.Detail})
	}
	t.reports[server] = old[:i]
}

func (t *teller) tellFailovers(r *judge.Result) {
	here := make(map[string]bool, len(r.Failovers))
	for _, fo := range slices.Concat(r.Failovers, r.NodeFailovers) {
		f := Failover{
			Name: fo.Namespace + "/" + fo.Name, Presence: fo.Namespace + "/" + fo.Spec.Presence, Server: subjectOf(fo),
			Reason: string(fo.Spec.Reason), Evidence: fo.Spec.Evidence, Clients: int(fo.Spec.Clients),
			Arrived: int(fo.Status.Moved), Lost: int(fo.Status.Lost), Finished: failover.Finished(fo),
		}
		if fo.Spec.Count != nil {
			f.Clients = int(*fo.Spec.Count)
		}
		if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
			f.State, f.Message = c.Reason, c.Message
		}
		f.Left = f.Arrived + f.Lost
		if d := r.Servers[f.Server].Record.Drain; d != nil && d.Failover == f.Name {
			f.Left = max(f.Left, d.Redirected)
		}
		if s := fo.Status.Severed; s != nil {
			f.Left = max(f.Left, int(s.Connections))
		}
		here[f.Name] = true
		old, known := t.failovers[f.Name]
		f.Targets = old.Targets
		if !known {
			for _, to := range fo.Spec.Targets {
				f.Targets = append(f.Targets, fo.Namespace+"/"+to.Server)
			}
		}
		if !known || !same(f, old) {
			t.faults.moves(f, old)
			t.failovers[f.Name] = f
			t.now.Failovers = append(t.now.Failovers, f)
		}
	}
	gone(t.failovers, func(name string, _ Failover) bool { return here[name] }, func(f Failover) {
		f.Gone = true
		t.now.Failovers = append(t.now.Failovers, f)
	})
}

// same compares what can change in a Failover.
func same(a, b Failover) bool {
	return a.State == b.State && a.Message == b.Message && a.Left == b.Left && a.Arrived == b.Arrived && a.Lost == b.Lost && a.Finished == b.Finished
}

// gone removes what doesn't exist any more.
func gone[K comparable, V any](from map[K]V, exists func(K, V) bool, tell func(V)) {
	for k, v := range from {
		if exists(k, v) {
			continue
		}
		delete(from, k)
		if tell != nil {
			tell(v)
		}
	}
}

func by[T any](name func(T) string) func(a, b T) int {
	return func(a, b T) int { return cmp.Compare(name(a), name(b)) }
}
