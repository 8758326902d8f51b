package replay

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// timelineBuilder turns decisions into a Timeline. It compares each decision with the one before, and adds
// only what has changed.
type timelineBuilder struct {
	timeline        Timeline
	pendingEntry    TimelineEntry
	podStateChanges int // how many pods have changed state since the last decision
	faults          faultTracker
	// recordedStates replaces the states in the decisions with those of the recording. It is nil in a timeline
	// of today's rules.
	recordedStates *recordedStates
	// unselectedPods are the pods that only the recording has, with their Presences.
	unselectedPods map[string]types.NamespacedName

	presences       map[types.NamespacedName]PresenceState
	pods            map[string]PodState
	nodes           map[string]NodeState
	reports         map[string][]ObserverReport // by pod
	failovers       map[string]FailoverProgress
	canceledEffects map[string]bool   // effects that weren't needed any more, by key
	lastActions     map[string]string // description of the latest action, by effect key and pod UID
	// outOfServiceSliceByPod maps the UID of each pod that is out of service to the first EndpointSlice in
	// which it was marked so.
	outOfServiceSliceByPod map[types.UID]types.NamespacedName
}

func newTimelineBuilder(began time.Time) *timelineBuilder {
	return &timelineBuilder{
		timeline: Timeline{StartedAt: began, Entries: []TimelineEntry{}}, faults: faultTracker{startedAt: began, faults: []Fault{}, ongoingFaultIndexBySubject: map[faultSubject]int{}, faultIndexByFailover: map[string]int{}, earlyFailovers: map[string]earlyFailover{}},
		presences: map[types.NamespacedName]PresenceState{}, pods: map[string]PodState{}, nodes: map[string]NodeState{},
		reports: map[string][]ObserverReport{}, failovers: map[string]FailoverProgress{}, canceledEffects: map[string]bool{}, lastActions: map[string]string{},
		outOfServiceSliceByPod: map[types.UID]types.NamespacedName{},
	}
}

// addDecision adds what has changed since the last decision. It returns false if nothing has changed, or only
// the numbers of clients.
func (t *timelineBuilder) addDecision(d core.Decision) (changed bool) {
	r := d.JudgeResult
	t.podStateChanges = 0
	t.pendingEntry.At = r.Controller.Now
	t.addNodeChanges(r)
	for key, pop := range r.Groups {
		switch {
		case pop.MemberKind == v1alpha1.SubjectClients:
		case pop.RejectReason != "":
			t.setPresenceState(key, PresenceState{}) // the recorded controller may have accepted it
		case pop.MemberKind == v1alpha1.SubjectServers:
			t.addPresenceChange(r, key, pop)
			t.addPodChanges(r, key, pop)
		default:
			t.addPresenceChange(r, key, pop)
		}
	}
	t.unselectedPods = t.recordedStates.unselectedPods(r)
	for name, key := range t.unselectedPods {
		t.setPodState(r, key, &verdict.PodEvidence{Name: name}, verdict.Verdict{})
	}
	pruneMissing(t.presences, func(key types.NamespacedName, _ PresenceState) bool { return r.Groups[key] != nil }, nil)
	pruneMissing(t.pods, func(name string, _ PodState) bool {
		_, isSelected := r.Pod(name)
		return isSelected || t.unselectedPods[name].Name != ""
	}, func(s PodState) {
		delete(t.reports, s.Name)
		t.pendingEntry.Servers = append(t.pendingEntry.Servers, PodState{Name: s.Name, Presence: s.Presence, Deleted: true})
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
	changed = t.podStateChanges+len(t.pendingEntry.Presences)+len(t.pendingEntry.Nodes)+len(t.pendingEntry.Failovers)+len(t.pendingEntry.Actions) > 0
	t.flush()
	return changed
}

// addEndpointActions adds an action for each pod that leaves its Services or returns. To add each action
// once, it tracks only one EndpointSlice per pod.
func (t *timelineBuilder) addEndpointActions(r *assess.Result, e effect.SetOutOfService) {
	update := func(uid types.UID, name string) {
		slice, wasOut := t.outOfServiceSliceByPod[uid]
		switch out := slices.Contains(e.Pods, uid); {
		case out && !wasOut:
			t.outOfServiceSliceByPod[uid] = e.Slice
			t.pendingEntry.Actions = append(t.pendingEntry.Actions, serviceMembershipAction(name, false))
		case !out && wasOut && slice == e.Slice:
			delete(t.outOfServiceSliceByPod, uid)
			t.pendingEntry.Actions = append(t.pendingEntry.Actions, serviceMembershipAction(name, true))
		}
	}
	for i := range r.Inventory.Presences {
		for _, pod := range r.Inventory.Presences[i].Pods {
			update(pod.UID, pod.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.unselectedPods)) {
		update(t.recordedStates.podUIDs[name], name)
	}
}

// flush adds the present TimelineEntry to the Timeline, unless nothing has changed.
func (t *timelineBuilder) flush() {
	m := t.pendingEntry
	t.pendingEntry = TimelineEntry{}
	if len(m.Presences)+len(m.Servers)+len(m.Nodes)+len(m.Reports)+len(m.Failovers)+len(m.Actions) == 0 {
		return
	}
	slices.SortFunc(m.Presences, compareByName(func(p PresenceState) string { return p.Name }))
	slices.SortFunc(m.Servers, compareByName(func(s PodState) string { return s.Name }))
	slices.SortFunc(m.Nodes, compareByName(func(n NodeState) string { return n.Name }))
	slices.SortStableFunc(m.Reports, compareByName(func(r ObserverReport) string { return r.Server }))
	slices.SortFunc(m.Failovers, compareByName(func(f FailoverProgress) string { return f.Name }))
	t.timeline.Entries = append(t.timeline.Entries, m)
}

// noteCanceled notes effects that aren't needed any more. Their results have errors that don't matter.
func (t *timelineBuilder) noteCanceled(keys []string) {
	for _, key := range keys {
		t.canceledEffects[key] = true
	}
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
	t.setPresenceState(key, p)
}

func (t *timelineBuilder) setPresenceState(key types.NamespacedName, today PresenceState) {
	if p := t.recordedStates.presenceState(key, today); p.Name != "" && t.presences[key] != p {
		t.presences[key] = p
		t.pendingEntry.Presences = append(t.pendingEntry.Presences, p)
	}
}

func (t *timelineBuilder) addNodeChanges(r *assess.Result) {
	var groups []*assess.MemberGroup
	for _, group := range r.Groups {
		if group.MemberKind == v1alpha1.SubjectNodes {
			groups = append(groups, group)
		}
	}
	slices.SortFunc(groups, compareByName(func(g *assess.MemberGroup) string { return g.Key().String() }))
	for name, today := range r.NodeJudgement.Verdicts {
		old := t.nodes[name]
		v := t.recordedStates.nodeVerdict(groups, name, old.State, today)
		n := NodeState{Name: name, Zone: r.Inventory.Nodes[name].Zone, State: string(v.State), Reason: v.Reason, Message: v.Message}
		if old != n {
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

func (t *timelineBuilder) addPodChanges(r *assess.Result, key types.NamespacedName, pop *assess.MemberGroup) {
	for _, name := range pop.Members {
		e := pop.Evidence[name]
		e.Name = name
		if isFailed := t.setPodState(r, key, &e, pop.Judgement.Verdicts[name]); isFailed {
			t.faults.backdateFaultStart(name, estimateFailureStart(&e, pop.Presence.Spec.Servers.Overload))
		}
		t.addReportChanges(name, &e)
	}
}

// setPodState adds the state of a pod if it has changed, and reports whether the pod has failed.
func (t *timelineBuilder) setPodState(r *assess.Result, presence types.NamespacedName, e *verdict.PodEvidence, today verdict.Verdict) (isFailed bool) {
	old := t.pods[e.Name]
	v := t.recordedStates.podVerdict(presence, e, old.State, today)
	s := PodState{
		Name: e.Name, Presence: presence.String(), Node: e.Node, Zone: e.Zone,
		State: string(v.State), Reason: v.Reason, Message: v.Message, Clients: r.Instance(e.Name).Clients,
	}
	if isSimilarCount(s.Clients, old.Clients) {
		s.Clients = old.Clients
	}
	if s != old {
		if s.State != old.State || s.Reason != old.Reason {
			t.podStateChanges++
		}
		t.pods[e.Name] = s
		t.pendingEntry.Servers = append(t.pendingEntry.Servers, s)
	}
	t.faults.observeVerdict(faultSubject{e.Name, false}, r.Controller.Now, v)
	return v.State.IsFailed()
}

// isSimilarCount reports whether two counts of clients differ by less than 5 %.
func isSimilarCount(a, b int) bool { return a == b || 20*max(a-b, b-a) < max(a, b) && min(a, b) > 0 }

// addReportChanges adds the observers' reports on a pod, if they have changed.
func (t *timelineBuilder) addReportChanges(pod string, e *verdict.PodEvidence) {
	old := t.reports[pod]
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
		report := ObserverReport{Server: pod, Observer: o.Observer.Name, Result: o.Result, Detail: o.Detail, AnswerTimeMillis: float64(o.AnswerTime.Microseconds()) / 1000}
		if !o.ObserverOnline {
			report.Result, report.Detail = "offline", ""
		}
		add(report)
	}
	if k := e.Kernel; k.ObserverOnline {
		add(ObserverReport{Server: pod, Observer: "kernel", Result: k.Result, Detail: k.Detail})
	}
	t.reports[pod] = old[:i]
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
			t.faults.countMovedClients(r.Controller.Now, f, old)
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
