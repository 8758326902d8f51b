package replay

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// timelineBuilder turns decisions into a Timeline. It compares each decision with the one before, and adds
// only what has changed.
type timelineBuilder struct {
	timeline           Timeline
	pendingEntry       TimelineEntry
	serverStateChanges int // how many servers have changed state since the last decision
	faults             faultTracker

	presences       map[types.NamespacedName]PresenceState
	servers         map[string]ServerState
	nodes           map[string]NodeState
	reports         map[string][]ObserverReport // by server
	failovers       map[string]FailoverProgress
	canceledEffects map[string]bool   // effects that weren't needed any more, by key
	lastActions     map[string]string // description of the latest action, by effect key and pod UID
	// outOfServiceSliceByPod maps the UID of each pod that is out of service to the first EndpointSlice in
	// which it was marked so.
	outOfServiceSliceByPod map[types.UID]types.NamespacedName
}

func newTimelineBuilder(began time.Time) *timelineBuilder {
	return &timelineBuilder{
		timeline: Timeline{StartedAt: began, Entries: []TimelineEntry{}}, faults: faultTracker{startedAt: began, faults: []Fault{}, ongoingFaultIndexBySubject: map[faultSubject]int{}, faultIndexByFailover: map[string]int{}},
		presences: map[types.NamespacedName]PresenceState{}, servers: map[string]ServerState{}, nodes: map[string]NodeState{},
		reports: map[string][]ObserverReport{}, failovers: map[string]FailoverProgress{}, canceledEffects: map[string]bool{}, lastActions: map[string]string{},
		outOfServiceSliceByPod: map[types.UID]types.NamespacedName{},
	}
}

// addDecision adds what has changed since the last decision. It returns false if nothing has changed, or only
// the numbers of clients.
func (t *timelineBuilder) addDecision(d core.Decision) (changed bool) {
	r := d.JudgeResult
	t.serverStateChanges = 0
	t.pendingEntry.At = r.Controller.Now
	t.addNodeChanges(r)
	for key, pop := range r.Groups {
		if pop.RejectReason != "" || pop.MemberKind == v1alpha1.SubjectClients {
			continue
		}
		t.addPresenceChange(r, key, pop)
		if pop.MemberKind == v1alpha1.SubjectServers {
			t.addServerChanges(r, key, pop)
		}
	}
	pruneMissing(t.presences, func(key types.NamespacedName, _ PresenceState) bool { return r.Groups[key] != nil }, nil)
	pruneMissing(t.servers, func(name string, _ ServerState) bool { _, ok := r.Pod(name); return ok }, func(s ServerState) {
		delete(t.reports, s.Name)
		t.pendingEntry.Servers = append(t.pendingEntry.Servers, ServerState{Name: s.Name, Presence: s.Presence, Deleted: true})
		t.faults.endFault(faultSubject{s.Name, false}, r.Controller.Now)
	})
	t.addFailoverChanges(r)
	for _, e := range d.EffectsToStart {
		if e, ok := e.(effect.SetOutOfService); ok {
			t.addEndpointActions(r, e)
			continue
		}
		key := e.Key() + string(changedPodUID(e))
		if action, ok := describeEffect(e); ok && t.lastActions[key] != action.Description { // skip retries, and updates that only change the rate
			t.lastActions[key] = action.Description
			t.pendingEntry.Actions = append(t.pendingEntry.Actions, action)
		}
	}
	for _, key := range d.EffectKeysToStop {
		t.canceledEffects[key] = true
	}
	changed = t.serverStateChanges+len(t.pendingEntry.Presences)+len(t.pendingEntry.Nodes)+len(t.pendingEntry.Failovers)+len(t.pendingEntry.Actions) > 0
	t.flush()
	return changed
}

// flush adds the present TimelineEntry to the Timeline, unless nothing has changed.
func (t *timelineBuilder) flush() {
	m := t.pendingEntry
	t.pendingEntry = TimelineEntry{}
	if len(m.Presences)+len(m.Servers)+len(m.Nodes)+len(m.Reports)+len(m.Failovers)+len(m.Actions) == 0 {
		return
	}
	slices.SortFunc(m.Presences, compareByName(func(p PresenceState) string { return p.Name }))
	slices.SortFunc(m.Servers, compareByName(func(s ServerState) string { return s.Name }))
	slices.SortFunc(m.Nodes, compareByName(func(n NodeState) string { return n.Name }))
	slices.SortStableFunc(m.Reports, compareByName(func(r ObserverReport) string { return r.Server }))
	slices.SortFunc(m.Failovers, compareByName(func(f FailoverProgress) string { return f.Name }))
	t.timeline.Entries = append(t.timeline.Entries, m)
}

// addEffectResult adds an action with an error, if the effect has failed.
func (t *timelineBuilder) addEffectResult(at time.Time, r effect.Result) {
	stopped := t.canceledEffects[r.Request.Key()]
	delete(t.canceledEffects, r.Request.Key())
	if action, ok := describeEffect(r.Request.Effect); ok && r.Failed() && !stopped {
		action.Error = r.Error
		t.pendingEntry.At, t.pendingEntry.Actions = at, append(t.pendingEntry.Actions, action)
		t.flush()
	}
}

func (t *timelineBuilder) finish(at time.Time, truncationNote string) *Timeline {
	slices.SortFunc(t.faults.faults, func(a, b Fault) int {
		return cmp.Or(a.DetectedAt.Compare(b.DetectedAt), cmp.Compare(a.Subject, b.Subject))
	})
	t.timeline.EndedAt, t.timeline.TruncationNote, t.timeline.Faults = at, truncationNote, t.faults.faults
	return &t.timeline
}

func (t *timelineBuilder) addPresenceChange(r *assess.Result, key types.NamespacedName, pop *assess.MemberGroup) {
	p := PresenceState{Name: key.String(), BlockedMessage: pop.PlanDecision.BlockedMessage}
	if pop.MemberKind == v1alpha1.SubjectNodes {
		p.FailoverMode = string(pop.Presence.Spec.Nodes.OnDead.Mode)
	} else {
		p.FailoverMode = string(pop.Presence.Spec.Servers.Failover.Mode)
	}
	if brake := pop.FailoverBrake(r); brake.FailoverStopped {
		p.FailoverStoppedMessage = brake.Message
	}
	if t.presences[key] != p {
		t.presences[key] = p
		t.pendingEntry.Presences = append(t.pendingEntry.Presences, p)
	}
}

func (t *timelineBuilder) addNodeChanges(r *assess.Result) {
	for name, v := range r.NodeJudgement.Verdicts {
		n := NodeState{Name: name, Zone: r.Inventory.Nodes[name].Zone, State: string(v.State), Reason: v.Reason, Message: v.Message}
		if t.nodes[name] != n {
			t.nodes[name] = n
			t.pendingEntry.Nodes = append(t.pendingEntry.Nodes, n)
			t.faults.observeVerdict(faultSubject{name, true}, r.Controller.Now, v)
		}
	}
	pruneMissing(t.nodes, func(name string, _ NodeState) bool { _, ok := r.NodeJudgement.Verdicts[name]; return ok }, func(n NodeState) {
		t.pendingEntry.Nodes = append(t.pendingEntry.Nodes, NodeState{Name: n.Name, Deleted: true})
		t.faults.endFault(faultSubject{n.Name, true}, r.Controller.Now)
	})
}

func (t *timelineBuilder) addServerChanges(r *assess.Result, key types.NamespacedName, pop *assess.MemberGroup) {
	presence := key.String()
	for _, name := range pop.Members {
		v, e := pop.Judgement.Verdicts[name], pop.Evidence[name]
		old := t.servers[name]
		s := ServerState{
			Name: name, Presence: presence, Node: e.Node, Zone: e.Zone,
			State: string(v.State), Reason: v.Reason, Message: v.Message, Clients: r.Server(name).Record.TotalSessions(),
		}
		if isSimilarCount(s.Clients, old.Clients) {
			s.Clients = old.Clients
		}
		if s != old {
			if s.State != old.State || s.Reason != old.Reason {
				t.serverStateChanges++
			}
			t.servers[name] = s
			t.pendingEntry.Servers = append(t.pendingEntry.Servers, s)
			t.faults.observeVerdict(faultSubject{name, false}, r.Controller.Now, v)
			if v.State.IsFailed() {
				t.faults.backdateFaultStart(name, estimateFailureStart(&e, pop.Presence.Spec.Servers.Overload))
			}
		}
		t.addReportChanges(name, &e)
	}
}

// isSimilarCount reports whether two counts of clients differ by less than 5 %.
func isSimilarCount(a, b int) bool { return a == b || 20*max(a-b, b-a) < max(a, b) && min(a, b) > 0 }

// addReportChanges adds the observers' reports on a server, if they have changed.
func (t *timelineBuilder) addReportChanges(server string, e *verdict.ServerEvidence) {
	old := t.reports[server]
	i := 0
	add := func(report ObserverReport) {
		if i == len(old) {
			old = append(old, ObserverReport{})
		}
		if old[i] != report {
			old[i] = report
			t.pendingEntry.Reports = append(t.pendingEntry.Reports, report)
		}
		i++
	}
	for j := range e.Observations {
		o := &e.Observations[j]
		report := ObserverReport{Server: server, Observer: o.Observer.Name, Result: o.Result, Detail: o.Detail, AnswerTimeMillis: float64(o.AnswerTime.Microseconds()) / 1000}
		if !o.ObserverOnline {
			report.Result, report.Detail = "offline", ""
		}
		add(report)
	}
	if k := e.Kernel; k.ObserverOnline {
		add(ObserverReport{Server: server, Observer: "kernel", Result: k.Result, Detail: k.Detail})
	}
	t.reports[server] = old[:i]
}

func (t *timelineBuilder) addFailoverChanges(r *assess.Result) {
	present := make(map[string]bool, len(r.Failovers))
	for _, fo := range slices.Concat(r.Failovers, r.NodeFailovers) {
		f := FailoverProgress{
			Name: fo.Namespace + "/" + fo.Name, Presence: fo.Namespace + "/" + fo.Spec.Presence, Server: failoverSubject(fo),
			Reason: string(fo.Spec.Reason), Evidence: fo.Spec.Evidence, ClientsToMove: int(fo.Spec.Clients),
			ArrivedClients: int(fo.Status.Moved), LostClients: int(fo.Status.Lost), Finished: failover.IsFinished(fo),
		}
		if fo.Spec.Count != nil {
			f.ClientsToMove = int(*fo.Spec.Count)
		}
		if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
			f.State, f.Message = c.Reason, failover.WithCause(c.Message, fo.Status.Cause)
		}
		f.DepartedClients = f.ArrivedClients + f.LostClients
		if d := r.Servers[f.Server].Record.Drain; d != nil && d.Failover == f.Name {
			f.DepartedClients = max(f.DepartedClients, d.RedirectedClients)
		}
		if s := fo.Status.Severed; s != nil {
			f.DepartedClients = max(f.DepartedClients, int(s.Connections))
		}
		present[f.Name] = true
		old, known := t.failovers[f.Name]
		f.Targets = old.Targets
		if !known {
			for _, to := range fo.Spec.Targets {
				f.Targets = append(f.Targets, fo.Namespace+"/"+to.Server)
			}
		}
		if !known || !sameProgress(f, old) {
			if fo.ClosesStuckConnections() {
				t.faults.observeStuckConnections(r.Controller.Now, fo)
			}
			t.faults.countMovedClients(f, old)
			t.failovers[f.Name] = f
			t.pendingEntry.Failovers = append(t.pendingEntry.Failovers, f)
		}
	}
	pruneMissing(t.failovers, func(name string, _ FailoverProgress) bool { return present[name] }, func(f FailoverProgress) {
		f.Deleted = true
		t.pendingEntry.Failovers = append(t.pendingEntry.Failovers, f)
	})
}

// sameProgress reports whether two versions of a Failover agree in the fields that can change.
func sameProgress(a, b FailoverProgress) bool {
	return a.State == b.State && a.Message == b.Message && a.DepartedClients == b.DepartedClients && a.ArrivedClients == b.ArrivedClients && a.LostClients == b.LostClients && a.Finished == b.Finished
}

// pruneMissing deletes the entries that don't exist any more, and calls onRemove, which can be nil, for each.
func pruneMissing[K comparable, V any](from map[K]V, exists func(K, V) bool, onRemove func(V)) {
	for k, v := range from {
		if exists(k, v) {
			continue
		}
		delete(from, k)
		if onRemove != nil {
			onRemove(v)
		}
	}
}

func compareByName[T any](name func(T) string) func(a, b T) int {
	return func(a, b T) int { return cmp.Compare(name(a), name(b)) }
}
