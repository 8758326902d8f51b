package replay

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// failoverSubject names the pod or the node of a Failover.
func failoverSubject(fo *v1alpha1.Failover) string {
	if fo.OfNode() {
		return fo.Spec.Server
	}
	return fo.Namespace + "/" + fo.Spec.Server
}

// isAction reports whether an effect matters to users.
func isAction(e effect.Effect) bool {
	_, matters := describeEffect(e)
	return matters
}

// describeEffect returns an effect as an action for the timeline. It returns false for effects that don't
// matter to users, such as a query or a status update.
func describeEffect(e effect.Effect) (ControllerAction, bool) {
	switch e := e.(type) {
	case effect.CreateFailover:
		fo := e.Failover
		description := "creates Failover " + fo.Name
		if fo.ClosesStuckConnections() {
			description += " for the connections of a hung process"
		}
		return ControllerAction{Subject: failoverSubject(fo), Description: description, Reason: fo.Spec.Evidence, identity: "creates " + string(fo.Spec.Reason)}, true
	case effect.PutDirective:
		if e.Directive.RefuseNewClients {
			return ControllerAction{Subject: e.Pod, Description: "has it refuse new clients"}, true
		}
		return ControllerAction{Subject: e.Pod, Description: describeDirective(e.Directive), Reason: fmt.Sprintf("%.0f per second at first", e.Directive.ClientsPerSecond)}, true
	case effect.DeleteDirective:
		return ControllerAction{Subject: e.Pod, Description: "ends the order to move clients", Reason: e.Reason}, true
	case effect.SetAcceptingLabel:
		return serviceMembershipAction(e.Pod, e.Value != "false"), true
	case effect.SetReadinessGate:
		return serviceMembershipAction(e.Pod, e.Status != corev1.ConditionFalse), true
	case effect.SetOutOfService: // addEndpointActions describes this effect when it starts, so this case is only reached if it fails
		return ControllerAction{Subject: e.Slice.String(), Description: "changes the EndpointSlice"}, true
	case effect.EvictPod:
		return ControllerAction{Subject: e.Pod, Description: "evicts the pod", Reason: "it hung for failover.restart.after"}, true
	case effect.UpdateTaint:
		if e.Op == effect.TaintAdd {
			return ControllerAction{Subject: e.Node, Description: "taints the node", Reason: e.Verdict.Message}, true
		}
		return ControllerAction{Subject: e.Node, Description: "removes the taint", Reason: e.Verdict.Message}, true
	case effect.SetNodeCondition:
		if e.Dead {
			return ControllerAction{Subject: e.Node, Description: "marks the node as dead", Reason: e.Message}, true
		}
		return ControllerAction{Subject: e.Node, Description: "marks the node as not dead", Reason: e.Message}, true
	case effect.RevokeLeadership:
		return ControllerAction{Subject: e.Node, Description: "ends the term of the leading controller", Reason: "its node has died"}, true
	}
	return ControllerAction{}, false
}

func describeDirective(d record.Directive) string {
	who := "its clients"
	if !d.Drain {
		who = fmt.Sprintf("%d clients", d.ClientsToMove)
	}
	if len(d.Targets) == 0 {
		return "moves " + who
	}
	to := make([]string, len(d.Targets))
	for i, t := range d.Targets {
		_, to[i], _ = strings.Cut(t.Server, "/")
	}
	return fmt.Sprintf("moves %s to %s", who, strings.Join(to, ", "))
}

// changedPodUID returns the UID of the pod that an effect changes, or "". The name isn't enough to identify a
// pod, because a StatefulSet reuses it for the replacement.
func changedPodUID(e effect.Effect) types.UID {
	switch e := e.(type) {
	case effect.SetAcceptingLabel:
		return e.UID
	case effect.SetReadinessGate:
		return e.UID
	case effect.EvictPod:
		return e.UID
	}
	return ""
}

func serviceMembershipAction(pod string, inService bool) ControllerAction {
	if inService {
		return ControllerAction{Subject: pod, Description: "puts the pod back into its Services"}
	}
	return ControllerAction{Subject: pod, Description: "takes the pod out of its Services"}
}
