package presence

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

// stuckMessage says which connections wait for a hung process, and what Rollcall does about them.
func stuckMessage(group *assess.MemberGroup) string {
	server, policy := group.StuckServers[0], group.Presence.Spec.Servers.Failover
	action := "Rollcall closes only these connections. The pod stays in service."
	switch {
	case server.Count == 0:
		action = "Restart the pod if the process doesn't recover."
	case group.Hangs[server.Name].IsPeerShared:
		action = "Rollcall doesn't close them. " + group.SharedPeerMessage()
	case cluster.IsObservedOnly(group.Presence):
		action = cluster.ObserveOnlyMessage
	case policy.Mode != v1alpha1.ModeAutomatic && group.Presence.IsDerived():
		action = "To have them closed, give the Service the label " + v1alpha1.ModeLabel + "=Automatic."
	case policy.Mode != v1alpha1.ModeAutomatic || !policy.Sever.Severs():
		action = "To have them closed, set servers.failover.mode to Automatic, and don't set its sever.mode to Off."
	case group.StuckBlockedReason != "":
		action = "Rollcall doesn't close them. " + group.StuckBlockedReason
	case group.Evidence[server.Name].Kernel.CannotCloseConnections:
		action = "The severer can't close them. The condition KernelAsked says why."
	case !server.CanClose:
		action = "It has read their requests and may still answer, so Rollcall doesn't close them."
	}
	return server.Describe() + " " + action
}
