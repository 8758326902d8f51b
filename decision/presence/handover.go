package presence

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// handoverProblem returns why no pod receives the requests of a hung one, although the Presence asks for handovers.
// One or two pods are normal, so they are no problem while they work. status.protection says what they get.
func handoverProblem(group *assess.MemberGroup) problem.Problem {
	switch obstacle := group.Handovers.Obstacle; {
	case !group.HandsOver():
	case obstacle == policy.ReceiverFailed:
		return problem.New(v1alpha1.ReasonHandoverStopped, group.ExplainHandoverObstacle())
	case obstacle == policy.NoLocalPod:
		return problem.New(v1alpha1.ReasonCannotHandOver, group.ExplainHandoverObstacle()).WithFix("Run two pods on each node, or set the traffic policy to Cluster.")
	case obstacle == policy.NoSparePod && group.HandsOverToLastPod():
		return problem.New(v1alpha1.ReasonCannotHandOver, group.ExplainHandoverObstacle()).WithFix("Add pods.")
	case obstacle == policy.NoSparePod:
		return problem.New(v1alpha1.ReasonCannotHandOver, group.ExplainHandoverObstacle()).WithFix("Add pods, or set servers.failover.handoverToLastPod.")
	}
	return problem.Problem{}
}

// The status reports a pod if at least one in unmovableShareDivisor of its connections can't be moved.
const unmovableShareDivisor = 4

// unmovableProblem returns a problem if a handover would miss many clients of a pod. It only informs the user.
func unmovableProblem(reports map[string]verdict.KernelObservation) problem.Problem {
	example, unmovable, all := "", 0, 0
	for name, k := range reports {
		connections := max(0, k.AllConnections())
		n := min(k.UnmovableConnections, connections) // the severer reports the two at different times
		unmovable, all = unmovable+n, all+connections
		// A few old connections may be those of Prometheus, unless the pod has too few others for its busy clients.
		hasClients := n > policy.MaxMonitoringConnections || n > 0 && k.BusyConnections > connections-n
		if hasClients && n*unmovableShareDivisor >= connections && (example == "" || name < example) {
			example = name
		}
	}
	if example == "" {
		return problem.Problem{}
	}
	return problem.Newf(v1alpha1.ReasonUnmovableConnections, "About %d of %d connections can't be handed over or drained, for example on %s. "+
		"They began before the severer was restarted or upgraded, or before servers.failover.handover was set. "+
		"In a hang, their clients would wait for a reset.", unmovable, all, example)
}
