package presence

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxTimeToProof is the longest expected time from the first evidence of a hang to its proof. Older evidence
// doesn't mark the start of the hang. It has another cause, such as one observer that can never reach the pod.
const maxTimeToProof = 10 * time.Second

// hungPod is what package assess has found out about one pod.
type hungPod struct {
	hangInput
	pod     *cluster.Pod
	state   *plan.PodState
	verdict *verdict.Verdict
	// stuck is nil unless one process hangs while the others work.
	stuck *assess.StuckPod
}

// podAt returns what is known about Group.Pods[i]. Group.PlanPodStates has the same order.
func podAt(in hangInput, i int) hungPod {
	g := in.Group
	s := hungPod{hangInput: in, pod: &g.Pods[i], state: &g.PlanPodStates[i], verdict: &g.PlanPodStates[i].Verdict}
	if j := slices.IndexFunc(g.StuckPods, func(stuck assess.StuckPod) bool { return stuck.Name == s.pod.Name }); j >= 0 {
		s.stuck = &g.StuckPods[j]
	}
	return s
}

// findPod returns what is known about a pod. It returns false if Rollcall doesn't watch the pod for this Presence.
func findPod(in hangInput, podName string) (hungPod, bool) {
	name := in.Presence.Namespace + "/" + podName
	for i := range in.Group.PlanPodStates {
		if in.Group.PlanPodStates[i].Name == name {
			return podAt(in, i), true
		}
	}
	return hungPod{}, false
}

// hungPods returns the pods that hang according to the present evidence. It allocates nothing if there
// are none.
func hungPods(in hangInput) (hung []hungPod) {
	for i := range in.Group.PlanPodStates {
		if s := podAt(in, i); s.isRunning() && (s.isProvenOverloaded() || s.stuck != nil && s.stateWithoutExemption() != verdict.Dead && s.verdict.RecoveringSince.IsZero()) {
			hung = append(hung, s)
		}
	}
	return hung
}

func (s hungPod) now() time.Time { return s.Result.Controller.Now }

func (s hungPod) run() podRun { return podRun{s.pod.UID, s.pod.Restarts} }

func (s hungPod) podName() string {
	_, name, _ := strings.Cut(s.pod.Name, "/")
	return name
}

// isRunning reports whether the pod has started, and isn't being deleted.
func (s hungPod) isRunning() bool { return isRunning(s.state) }

func isRunning(s *plan.PodState) bool { return !s.BeingReplaced && !s.Terminating }

// stateWithoutExemption returns the state that the pod would have if it weren't exempt from failover. A paused
// pod, for example, is exempt.
func (s hungPod) stateWithoutExemption() verdict.State {
	return cmp.Or(s.verdict.StateWithoutExemption, s.verdict.State)
}

// isProvenOverloaded reports whether the present evidence shows that the whole pod hangs. The verdict on a
// paused pod never has FailureProven. It lists EvidenceSources only if the failure would otherwise be proven, so
// these stand in for the proof.
func (s hungPod) isProvenOverloaded() bool {
	if s.stateWithoutExemption() != verdict.Overloaded {
		return false
	}
	v := s.verdict
	return v.FailureProven || v.Reason == verdict.ReasonExempt && len(v.EvidenceSources) > 0
}

// hangsSince returns when the first evidence of the pod's hang was seen.
func (s hungPod) hangsSince() time.Time {
	if !s.isProvenOverloaded() {
		return s.now()
	}
	v, provenAt := s.verdict, s.now()
	if v.State == verdict.Overloaded {
		provenAt = v.Since
	}
	if provenAt.Sub(v.DetectedAt) <= maxTimeToProof {
		return v.DetectedAt
	}
	return cmp.Or(v.StalledSince, provenAt)
}

// addEvidence updates the open entry of a pod that hangs.
func (s hungPod) addEvidence(h *v1alpha1.Hang) {
	if n, isCounted := s.waitingClients(); isCounted && (h.WaitingClients == nil || n > *h.WaitingClients) {
		h.WaitingClients = &n
	}
	// Keep the first cause that is found. Once its clients have left, a pod behaves differently.
	if !HasKnownCause(*h) {
		h.Cause = cmp.Or(s.Result.HangCause(s.pod.Name), h.Cause)
	}
	h.Outcome = nextOutcome(h.Outcome, s.outcome(h))
}

// waitingClients returns how many clients wait for the pod. isCounted is false if no severer can count them.
// Severers don't look at heartbeat servers, but all clients of a hung heartbeat server wait, because they keep
// sending heartbeats.
func (s hungPod) waitingClients() (n int32, isCounted bool) {
	e := s.Group.Evidence[s.pod.Name]
	var waiting int
	switch k := e.Kernel; {
	case !e.IsServicePod:
		waiting = max(e.SessionsWhenLastHealthy, s.state.Sessions)
	case !k.ObserverOnline || k.Result == "" || k.Result == string(wire.ProbeSocketsUnreadable):
		return 0, false
	default:
		waiting = max(k.WaitingConnections, k.Stuck.Count)
	}
	return int32(min(max(waiting, 0), math.MaxInt32)), true
}
