package failover

import "github.com/rollcall-dev/rollcall/api/v1alpha1"

// Server is the server that the clients of a Failover leave: a *HeartbeatServer or a *Pod. It has the steps in which
// the two kinds differ.
type Server interface {
	instance() Instance
	// restoreCounts sets the parts of a restored Progress that only this kind of server has.
	restoreCounts(fo *v1alpha1.Failover, p *Progress)
	// followsDirective reports whether the server shows that it obeys the Failover's directive.
	followsDirective(fo *v1alpha1.Failover) bool
	// trackMove counts the clients that have left, gives the severer its order, and ends the Failover when it is done.
	trackMove(s Step, fo *v1alpha1.Failover, in StepInput) Step
}

// Instance is the present run of a server. It is zero if the controller knows no such server.
type Instance struct {
	Exists      bool
	Incarnation string
	// Clients counts the sessions of a heartbeat server, or a pod's connections to servers.port.
	Clients int
	// AcceptsClients is true if a Failover may name the server as a target. Address is where clients reach it.
	AcceptsClients bool
	Address        string
}

// isSameInstance reports whether the server is still the one for which the Failover began.
func (s Step) isSameInstance(in StepInput) bool {
	return in.Server.instance().Incarnation == s.Progress.Incarnation
}
