package failover

import "github.com/rollcall-dev/rollcall/api/v1alpha1"

// SourcePod is the pod that the clients of a Failover leave: a *HeartbeatServer or a *Pod. It has the steps in which
// the two kinds differ.
type SourcePod interface {
	instance() Instance
	// restoreCounts sets the parts of a restored Progress that only this kind of pod has.
	restoreCounts(fo *v1alpha1.Failover, p *Progress)
	// followsDirective reports whether the pod shows that it obeys the Failover's directive.
	followsDirective(fo *v1alpha1.Failover) bool
	// trackMove counts the clients that have left, gives the severer its order, and ends the Failover when it is done.
	trackMove(s Step, fo *v1alpha1.Failover, in StepInput) Step
	// countLastMoves adds the clients that have left since the last call of trackMove, to a Failover that ends or has ended.
	countLastMoves(s *Step, fo *v1alpha1.Failover, in StepInput)
}

// Instance is the present run of a pod. It is zero if the controller knows no such pod.
type Instance struct {
	Exists      bool
	Incarnation string
	// Clients counts the sessions of a heartbeat server, or a pod's connections to servers.port.
	Clients int
	// AcceptsClients is true if a Failover may name the pod as a target. Address is where clients reach it.
	AcceptsClients bool
	Address        string
}

// isSameInstance reports whether the pod is still the one for which the Failover began.
func (s Step) isSameInstance(in StepInput) bool {
	return in.Source.instance().Incarnation == s.Progress.Incarnation
}
