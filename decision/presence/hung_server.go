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

// hungServer is what package assess has found out about one server.
type hungServer struct {
	hangInput
	pod     *cluster.Pod
	state   *plan.ServerState
	verdict *verdict.Verdict
	// stuck is nil unless one process hangs while the others work.
	stuck *assess.StuckServer
}

// serverAt returns the server of Group.Pods[i]. Group.PlanServerStates has the same order.
func serverAt(in hangInput, i int) hungServer {
	g := in.Group
	s := hungServer{hangInput: in, pod: &g.Pods[i], state: &g.PlanServerStates[i], verdict: &g.PlanServerStates[i].Verdict}
	if j := slices.IndexFunc(g.StuckServers, func(stuck assess.StuckServer) bool { return stuck.Name == s.pod.Name }); j >= 0 {
		s.stuck = &g.StuckServers[j]
	}
	return s
}

// findServer returns the server of a pod. It returns false if Rollcall doesn't watch the pod for this Presence.
func findServer(in hangInput, podName string) (hungServer, bool) {
	name := in.Presence.Namespace + "/" + podName
	for i := range in.Group.PlanServerStates {
		if in.Group.PlanServerStates[i].Name == name {
			return serverAt(in, i), true
		}
	}
	return hungServer{}, false
}

// hungServers returns the servers that hang according to the present evidence. It allocates nothing if there
// are none.
func hungServers(in hangInput) (hung []hungServer) {
	for i := range in.Group.PlanServerStates {
		if s := serverAt(in, i); s.isRunning() && (s.isProvenOverloaded() || s.stuck != nil && s.stateWithoutExemption() != verdict.Dead && s.verdict.RecoveringSince.IsZero()) {
			hung = append(hung, s)
		}
	}
	return hung
}

func (s hungServer) now() time.Time { return s.Result.Controller.Now }

func (s hungServer) run() podRun { return podRun{s.pod.UID, s.pod.Restarts} }

func (s hungServer) podName() string {
	_, name, _ := strings.Cut(s.pod.Name, "/")
	return name
}

// isRunning reports whether the pod has started, and isn't being deleted.
func (s hungServer) isRunning() bool { return isRunning(s.state) }

func isRunning(s *plan.ServerState) bool { return !s.BeingReplaced && !s.Terminating }

// stateWithoutExemption returns the state that the server would have if it weren't exempt from failover. A paused
// pod, for example, is exempt.
func (s hungServer) stateWithoutExemption() verdict.State {
	return cmp.Or(s.verdict.StateWithoutExemption, s.verdict.State)
}

// isProvenOverloaded reports whether the present evidence shows that the whole server hangs. The verdict on a
// paused pod never has FailureProven. It lists EvidenceSources only if the failure would otherwise be proven, so
// these stand in for the proof.
func (s hungServer) isProvenOverloaded() bool {
	if s.stateWithoutExemption() != verdict.Overloaded {
		return false
	}
	v := s.verdict
	return v.FailureProven || v.Reason == verdict.ReasonExempt && len(v.EvidenceSources) > 0
}

// hangsSince returns when the first evidence of the server's hang was seen.
func (s hungServer) hangsSince() time.Time {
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

// addEvidence updates the open entry of a server that hangs.
func (s hungServer) addEvidence(h *v1alpha1.Hang) {
	if n, isCounted := s.waitingClients(); isCounted && (h.WaitingClients == nil || n > *h.WaitingClients) {
		h.WaitingClients = &n
	}
	// Keep the first cause that is found. Once its clients have left, a pod behaves differently.
	if !HasKnownCause(*h) {
		h.Cause = cmp.Or(s.Result.HangCause(s.pod.Name), h.Cause)
	}
	h.Outcome = nextOutcome(h.Outcome, s.outcome(h))
}

// waitingClients returns how many clients wait for the server. isCounted is false if no severer can count them.
// Severers don't look at heartbeat servers, but all clients of a hung heartbeat server wait, because they keep
// sending heartbeats.
func (s hungServer) waitingClients() (n int32, isCounted bool) {
	e := s.Group.Evidence[s.pod.Name]
	var waiting int
	switch k := e.Kernel; {
	case !e.IsApplicationServer:
		waiting = max(e.SessionsWhenLastHealthy, s.state.Sessions)
	case !k.ObserverOnline || k.Result == "" || k.Result == string(wire.ProbeSocketsUnreadable):
		return 0, false
	default:
		waiting = max(k.WaitingConnections, k.Stuck.Count)
	}
	return int32(min(max(waiting, 0), math.MaxInt32)), true
}
