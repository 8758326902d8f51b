package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// NodeFacts are everything that a step of a node's Failover depends on, besides the Failover itself.
type NodeFacts struct {
	Now time.Time
	// Forbidden says why the Failover must not go on. It is empty if it may.
	Forbidden string
	// Outage has no Cause if the node works again, or if it was deleted and the Failover has ended.
	Outage verdict.Outage
	Brake  verdict.Brake
	// Pods are the node's pods whose clients Rollcall moves, by UID. Advised is how many more it would
	// move in mode Automatic.
	Pods    []NodePod
	Advised int
	// EndpointsRemoved counts their endpoints that are out of service now.
	EndpointsRemoved int
	// Stuck are the Services that still route to the pods, or have no other pod, such as "Service shop/db".
	// If the Services aren't known, it names the pods. Except are the cluster IPs whose connections stay open. Both are sorted.
	Stuck, Except []string
	// Severers are the reports of the other nodes about this one.
	Severers []SevererReport
}

// NodePod is a pod on a failed node.
type NodePod struct {
	UID types.UID
	// Addresses are as in a v1alpha1.SweepOrder. They are empty if the pod's connections stay open.
	Addresses []string
	// After is how long the node must be silent before connections are closed.
	After time.Duration
	// Stuck tells that all its clients would reconnect to it, or to no pod. PartlyStuck tells that those of at
	// least one Service would.
	Stuck, PartlyStuck bool
}

// Returned tells whether the pods of a node's Failover are no longer kept out of service.
func Returned(fo *v1alpha1.Failover) bool {
	return fo.Status.Node != nil && fo.Status.Node.ReturnedAt != nil
}

// OpenNode records the decision to move the clients of a failed node. The UID of presence may be empty.
func (f *Failovers) OpenNode(now time.Time, presence *v1alpha1.Presence, node string, outage verdict.Outage, advise bool) {
	key := presence.Namespace + "/" + node
	if c := f.creations[key]; c != nil && now.Before(c.until) {
		return
	}
	fo := newFailover(now, presence, node)
	fo.Spec.Scope, fo.Spec.Reason, fo.Spec.DetectedAt = v1alpha1.ScopeNode, v1alpha1.FailoverDead, new(cluster.APIMicroTime(outage.Since))
	fo.Spec.Evidence = shorten(fmt.Sprintf("The node is %s: %s", outage.Cause, outage.Message), maxEvidence)
	if outage.Cause == verdict.OutageFrozen {
		fo.Spec.Reason = v1alpha1.FailoverOverloaded
	}
	f.creations[key] = &creation{object: fo, until: now.Add(stale), advise: advise}
}

// StepNode takes the next step of a node's Failover. out tells that its pods must be out of service. next is when
// to take another step, even if nothing changes.
func (f *Failovers) StepNode(fo *v1alpha1.Failover, term int64, facts NodeFacts) (effects []effect.Effect, out bool, next time.Time) {
	l := &f.all[cluster.KeyOf(fo)].life
	if l.term != term {
		*l = life{term: term, status: fo.Status, written: fo.Status}
	}
	s := nodeStep{NodeFacts: facts, fo: fo.DeepCopy(), sweep: &l.sweep}
	s.fo.Status = *l.status.DeepCopy()
	s.advance()
	l.status = s.fo.Status
	write, due := l.write(fo, facts.Now)
	if write != nil {
		effects = append(effects, *write)
	}
	return effects, s.holdsPods(), timing.Earliest(s.next, due)
}

// nodeStep changes the status of fo, and the memory of its sweeps.
type nodeStep struct {
	NodeFacts
	fo    *v1alpha1.Failover
	sweep *sweepMemory
	next  time.Time
}

// holdsPods tells whether the Failover has begun, and the node isn't back yet.
func (s *nodeStep) holdsPods() bool {
	return !Returned(s.fo) && slices.Contains([]string{v1alpha1.ReasonMoving, v1alpha1.ReasonMoved, v1alpha1.ReasonNotCounted}, Outcome(s.fo))
}

func (s *nodeStep) advance() {
	status := &s.fo.Status
	status.ObservedGeneration, status.DetectedAt = s.fo.Generation, s.fo.Spec.DetectedAt
	status.DecidedAt = cmp.Or(status.DecidedAt, new(cluster.APIMicroTime(s.Now)))
	status.Node = cmp.Or(status.Node, &v1alpha1.NodeFailoverStatus{})
	if s.holdsPods() {
		status.Node.EndpointsRemoved = max(status.Node.EndpointsRemoved, int32(s.EndpointsRemoved))
	}
	if Begun(s.fo) {
		s.countSevered()
	}
	if Begun(s.fo) && len(s.Pods) == 0 && s.Outage.Cause != "" {
		s.Forbidden = cmp.Or(s.Forbidden, "The node's pods are no longer to be moved: a mode or a label has changed.")
	}
	switch {
	case Finished(s.fo):
	case s.Forbidden != "":
		s.end(v1alpha1.ReasonCancelled, s.Forbidden)
	case s.Outage.Cause == "":
		s.end(v1alpha1.ReasonRecovered, "The node works again, and its pods are back in service. "+s.summary())
	case !Begun(s.fo) && len(s.Pods) == 0:
		s.end(v1alpha1.ReasonAdvised, fmt.Sprintf("The node is %s. Rollcall would move the clients of %s. %s", s.Outage.Cause, count(s.Advised, "pod"), toAutomatic))
	case !Begun(s.fo) && s.Brake.Frozen:
		s.say(v1alpha1.ReasonPending, "Failover is stopped ("+s.Brake.Reason+"): "+s.Brake.Message)
	default:
		s.move()
	}
	if (s.Forbidden != "" || s.Outage.Cause == "") && !Returned(s.fo) {
		status.Node.ReturnedAt = new(cluster.APIMicroTime(s.Now))
	}
}

const toAutomatic = "To have them moved, set nodes.failover.mode of the Presence to Automatic."

// move keeps the pods out of service, and has the connections closed of those that are due.
func (s *nodeStep) move() {
	node := s.fo.Status.Node
	node.Pods = max(node.Pods, int32(len(s.Pods)))
	due, wait := s.duePods()
	s.sweep.cover(s.Pods)
	switch {
	case s.Brake.Frozen:
		s.hold("Rollcall closes no connections while failover is stopped (" + s.Brake.Reason + "): " + s.Brake.Message)
	case !s.Outage.Proven:
		s.hold("Rollcall closes no connections, because the node may be back.")
	case s.runSweep(due):
		s.say(v1alpha1.ReasonMoving, "The severers close the connections to the node's pods.")
	case wait > 0:
		s.hold(fmt.Sprintf("The node's pods leave their Services. Rollcall closes their connections if the node stays silent for %v.", wait))
	case len(s.Stuck) > 0:
		s.hold(fmt.Sprintf("%s Connections to %s stay open until another pod takes over.", s.summary(), some(s.Stuck)))
	case len(s.sweep.Swept) == 0:
		s.end(v1alpha1.ReasonNotCounted, s.summary()+" Clients may still wait, because the connections of these pods are to stay open.")
	case s.sweep.Gaps != "":
		s.end(v1alpha1.ReasonNotCounted, s.summary()+" Clients may still wait. "+s.sweep.Gaps)
	default:
		s.end(v1alpha1.ReasonMoved, s.summary())
	}
}

// duePods returns the pods whose connections may be closed now. wait is the shortest time After of the others, and
// zero if none waits for that.
func (s *nodeStep) duePods() (due []NodePod, wait time.Duration) {
	for _, p := range s.Pods {
		switch at := s.Outage.Since.Add(p.After); {
		case len(p.Addresses) == 0:
		case s.Now.Before(at):
			s.next, wait = timing.Earliest(s.next, at), min(cmp.Or(wait, p.After), p.After)
		case !p.Stuck:
			due = append(due, p)
		}
	}
	return due, wait
}

// summary says what was done so far.
func (s *nodeStep) summary() string {
	node := s.fo.Status.Node
	text := fmt.Sprintf("Rollcall removed %s of %s from Services, and closed %s.",
		count(int(node.EndpointsRemoved), "endpoint"), count(int(node.Pods), "pod"), count(int(s.fo.Status.Moved), "connection"))
	if s.Advised > 0 && s.Outage.Cause != "" {
		text += fmt.Sprintf(" The clients of %s stay. %s", count(s.Advised, "other pod"), toAutomatic)
	}
	return text
}

// hold leaves the pods out of service, and gives no order to the severers.
func (s *nodeStep) hold(message string) {
	s.fo.Status.Node.Sweep = nil
	s.say(v1alpha1.ReasonMoving, message)
}

func (s *nodeStep) say(reason, message string) {
	setState(&s.fo.Status, s.fo.Generation, s.Now, reason, message)
}

func (s *nodeStep) end(reason, message string) {
	s.say(reason, message)
	s.fo.Status.CompletedAt, s.fo.Status.Node.Sweep = new(cluster.APIMicroTime(s.Now)), nil
}

// count writes a number with its noun.
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// some lists the first few names.
func some(names []string) string {
	const most = 3
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}
