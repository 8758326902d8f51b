package failover

import (
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const (
	// statusEvery is the shortest time between two writes of a status in which only counts change.
	// Each write costs the API server tens of milliseconds, and every severer receives it.
	statusEvery = time.Second
	// surplusEvery is the same for Failovers that close surplus connections. There can be one for each
	// server.
	surplusEvery = 2 * time.Second
	// directWithin is how long etcd may take to accept a directive. After that, the controller decides
	// on the step again.
	directWithin = 5 * time.Second
)

// life is what a leader remembers of a Failover that it carries out.
type life struct {
	term   int64       `snapshot:"term"` // of the leader; zero: this controller hasn't begun
	memory Memory      `snapshot:"memory"`
	sweep  sweepMemory `snapshot:"sweep"` // instead of memory, for a node
	// status is the newest status, written is the one that the API server has, and writing is the one
	// that is being written.
	status  v1alpha1.FailoverStatus  `snapshot:"status"`
	written v1alpha1.FailoverStatus  `snapshot:"written"`
	writing *v1alpha1.FailoverStatus `snapshot:"writing"`
	news    bool                     `snapshot:"news"`  // writing changes more than counts
	wrote   time.Time                `snapshot:"wrote"` // when the last write began
	// choice contains the receivers that were decided on. It is nil if another leader, or a person,
	// made the Failover.
	choice *Choice `snapshot:"choice"`
	// pending is a step whose directive isn't in etcd yet, and since is its time.
	pending *Step     `snapshot:"pending"`
	since   time.Time `snapshot:"since"`
}

// Step takes the next step of a Failover and returns its effects. next is when to take another
// one, even if nothing changes.
func (f *Failovers) Step(fo *v1alpha1.Failover, term int64, facts Facts) (effects []effect.Effect, next time.Time) {
	e := f.all[cluster.KeyOf(fo)]
	l := &e.life
	if l.term != term {
		*l = life{
			term: term, choice: l.choice,
			status: fo.Status, written: fo.Status, memory: Recall(fo, facts),
		}
	}
	if l.pending != nil && facts.Now.Sub(l.since) < directWithin {
		return []effect.Effect{l.pending.directive(fo)}, l.since.Add(directWithin)
	}
	now := fo.DeepCopy()
	now.Status = *l.status.DeepCopy()
	if l.choice != nil {
		facts.Choice = *l.choice
	}
	step := Advance(now, l.memory, facts)
	if step.Put != nil || step.Withdraw {
		l.pending, l.since = &step, facts.Now
		return []effect.Effect{step.directive(fo)}, facts.Now.Add(directWithin)
	}
	l.take(step)
	if step.After > 0 {
		next = facts.Now.Add(step.After)
	}
	if step.Stalled {
		effects = append(effects, effect.CountSessions{
			Failover: cluster.KeyOf(fo), Server: serverOf(fo), Incarnation: l.memory.Incarnation, LastMovedAt: l.memory.Grown,
		})
	}
	write, due := l.write(fo, facts.Now)
	if write != nil {
		effects = append(effects, *write)
	}
	if !due.IsZero() && (next.IsZero() || due.Before(next)) {
		next = due
	}
	return effects, next
}

// take makes a step the current state of the Failover.
func (l *life) take(s Step) {
	l.memory, l.status = s.Memory, s.Status
	l.choice, l.pending = nil, nil // by now the choice is in etcd, or too old
}

// directive returns the effect that writes or deletes the directive.
func (s *Step) directive(fo *v1alpha1.Failover) effect.Effect {
	if s.Withdraw {
		return effect.DeleteDirective{Server: serverOf(fo), Failover: fo.Namespace + "/" + fo.Name, Reason: "the Failover has ended"}
	}
	d := effect.PutDirective{Server: serverOf(fo), Directive: *s.Put}
	if fo.Spec.DetectedAt != nil && !s.Paced {
		d.DetectedAt = fo.Spec.DetectedAt.Time
	}
	return d
}

// Directed applies the result of Direct or Withdraw. The step counts only if it succeeded.
func (f *Failovers) Directed(server, failover string, r effect.Result) {
	namespace, name, _ := strings.Cut(failover, "/")
	e := f.all[types.NamespacedName{Namespace: namespace, Name: name}]
	if e == nil || e.life.pending == nil || serverOf(e.object) != server {
		return
	}
	if r.Failed() {
		e.life.pending = nil
		return
	}
	e.life.take(*e.life.pending)
}

// Draining are the servers that are about to get a directive to move all clients.
func (f *Failovers) Draining() map[string]record.Directive {
	all := map[string]record.Directive{}
	for _, e := range f.all {
		if s := e.life.pending; s != nil && s.Put != nil && s.Put.Drain {
			all[serverOf(e.object)] = *s.Put
		}
	}
	return all
}

// Counted applies the result of CountSessions. It ignores the result if a client has moved since.
func (f *Failovers) Counted(of effect.CountSessions, r effect.Result) {
	e := f.all[of.Failover]
	if e != nil && !r.Failed() && e.life.memory.Incarnation == of.Incarnation && e.life.memory.Grown.Equal(of.LastMovedAt) {
		e.life.memory.Remaining = r.SessionCount
	}
}

// write returns the effect that writes the status, if it is due. Otherwise it returns when it
// will be.
func (l *life) write(fo *v1alpha1.Failover, now time.Time) (e *effect.WriteFailoverStatus, due time.Time) {
	since := l.written
	if l.writing != nil {
		since = *l.writing
	}
	every := statusEvery
	if fo.Trims() {
		every = surplusEvery
	}
	same, urgent := compare(since, l.status)
	switch {
	case same, l.writing != nil && !urgent:
	case !urgent && now.Sub(l.wrote) < every:
		return nil, l.wrote.Add(every)
	default:
		status := l.status
		l.writing, l.news, l.wrote = &status, urgent, now
	}
	if l.writing == nil {
		return nil, time.Time{}
	}
	object := fo.DeepCopy()
	object.Status = *l.writing.DeepCopy()
	return &effect.WriteFailoverStatus{Failover: object, Urgent: l.news, AlreadyEnded: meta.IsStatusConditionFalse(l.written.Conditions, v1alpha1.ConditionProcessing)}, time.Time{}
}

// Wrote applies the result of WriteFailover. It returns the Event that announces the end.
func (f *Failovers) Wrote(r effect.Result, of effect.WriteFailoverStatus) []effect.Effect {
	e := f.all[cluster.KeyOf(of.Failover)]
	if e == nil || e.object.UID != of.Failover.UID || e.life.writing == nil {
		return nil
	}
	if r.Failed() {
		e.life.writing = nil
		return nil
	}
	if equality.Semantic.DeepEqual(*e.life.writing, of.Failover.Status) {
		e.life.writing = nil
	}
	before := e.life.written
	e.life.written = of.Failover.Status
	if version(r.Failover) > version(e.object) {
		made := *r.Failover
		// The severer writes Severed and the condition Severing, so keep the latest known values.
		made.Status.Severed = e.object.Status.Severed
		if c := meta.FindStatusCondition(e.object.Status.Conditions, v1alpha1.ConditionSevering); c != nil {
			made.Status.Conditions = slices.Clone(made.Status.Conditions)
			meta.SetStatusCondition(&made.Status.Conditions, *c)
		}
		e.object = &made
	}
	if Finished(r.Failover) && !meta.IsStatusConditionFalse(before.Conditions, v1alpha1.ConditionProcessing) {
		return ended(r.Failover)
	}
	return nil
}

// compare tells whether two statuses are the same, and whether they differ in more than counts.
func compare(old, now v1alpha1.FailoverStatus) (same, urgent bool) {
	if equality.Semantic.DeepEqual(old, now) {
		return true, false
	}
	if (old.FirstMovedAt == nil) != (now.FirstMovedAt == nil) || (old.Sever == nil) != (now.Sever == nil) {
		return false, true
	}
	if old.Sever != nil && now.Sever.ClientsPerSecond < old.Sever.ClientsPerSecond {
		return false, true // the receivers need the slower pace now
	}
	if old.Sever != nil && old.Sever.ClientsPerSecond == 0 && now.Sever.ClientsPerSecond > 0 {
		return false, true // clients wait for the severer to begin
	}
	if now.Node != nil && (old.Node == nil || !equality.Semantic.DeepEqual(old.Node.Sweep, now.Node.Sweep) || old.Node.ReturnedAt == nil && now.Node.ReturnedAt != nil) {
		return false, true // severers only sweep when their order changes
	}
	for _, c := range now.Conditions {
		was := meta.FindStatusCondition(old.Conditions, c.Type)
		if was == nil || was.Status != c.Status || was.Reason != c.Reason {
			return false, true
		}
	}
	return false, false
}
