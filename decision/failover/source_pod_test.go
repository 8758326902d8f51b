package failover

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// heartbeatServer returns a server from which no client has moved yet.
func heartbeatServer(info evidence.ServerInfo) *HeartbeatServer {
	return &HeartbeatServer{ServerInfo: info, TakeoversFrom: func(string) record.TakeoverCounts { return record.TakeoverCounts{} }}
}

func (in *StepInput) heartbeatServer() *HeartbeatServer { return in.Source.(*HeartbeatServer) }

// pod returns the input's source as a *Pod. The first call replaces a heartbeat server with an equal pod.
func (in *StepInput) pod() *Pod {
	pod, isPod := in.Source.(*Pod)
	if !isPod {
		pod = &Pod{Instance: in.Source.instance()}
		in.Source = pod
	}
	return pod
}

// stepWithRuling is NextStep with the means that the planner allows for the state of the pod.
func stepWithRuling(fo *v1alpha1.Failover, progress Progress, in StepInput) Step {
	in.Sever.Allows = in.Sever.Rule.Means(&plan.PodState{
		Verdict: verdict.Verdict{State: in.PodState, FailureProven: in.PodStateProven},
		Move:    plan.Move{Reason: string(fo.Spec.Reason)}, Drained: fo.Spec.Reason == v1alpha1.FailoverDrain,
	})
	return NextStep(fo, progress, in)
}
