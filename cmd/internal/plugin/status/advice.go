package status

import (
	"fmt"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// StatusReasonAdvice returns the problem and the next step for a status.reason that no condition explains.
// Both are empty for other reasons.
func StatusReasonAdvice(p *v1alpha1.Presence, reason string) (problem, nextStep string) {
	edit := fmt.Sprintf("kubectl edit presence %s -n %s", p.Name, p.Namespace)
	switch reason {
	case v1alpha1.ReasonMayNotTaint:
		return "The controller isn't allowed to patch nodes, so it can't taint dead ones.", "Set the Helm value controller.taintNodes=true."
	case v1alpha1.ReasonMayNotEvict:
		return "The controller isn't allowed to evict pods, so it can't restart hung ones.", "Set the Helm value controller.evictServers=true."
	case v1alpha1.ReasonOnlyServer:
		return "No other pod could take the clients of a hung pod.", "Add a replica, or set servers.failover.restart: " + edit
	case v1alpha1.ReasonNotRestartable:
		return "Only a restart could help, but no workload would replace the pod, or a disruption budget forbids its eviction.",
			"Run the pod in a workload, such as a Deployment, and check the budgets: kubectl get poddisruptionbudgets -n " + p.Namespace
	case v1alpha1.ReasonRestartsUsedUp:
		return "Only a restart could help, but Rollcall has used up its restarts for this hour.",
			"Find out why the pods hang. To allow more restarts, raise servers.failover.restart.maxPerHour: " + edit
	}
	return "", ""
}

// AutomaticModeStep says how to switch a Presence of servers to the mode Automatic. The controller would undo
// an edit of a derived Presence's mode, so that takes a label on its Service.
func AutomaticModeStep(namespace, presence, derivedFrom string) string {
	if derivedFrom != "" {
		return "label the Service: " + automaticLabelCommand(namespace, derivedFrom)
	}
	return fmt.Sprintf("set servers.failover.mode to Automatic: kubectl edit presence %s -n %s", presence, namespace)
}

func automaticLabelCommand(namespace, service string) string {
	return fmt.Sprintf("kubectl label service %s %s=Automatic --overwrite -n %s", service, v1alpha1.ModeLabel, namespace)
}

// AutomaticModeCommand returns the command that sets the mode of a Presence of servers to Automatic. The
// controller would undo a change to the spec of a derived Presence, so the command labels its Service.
func AutomaticModeCommand(p *v1alpha1.Presence) string {
	if service := DerivedFrom(p); service != "" {
		return automaticLabelCommand(p.Namespace, service)
	}
	return fmt.Sprintf(`kubectl patch presence %s -n %s --type=merge -p '{"spec":{"servers":{"failover":{"mode":"Automatic"}}}}'`, p.Name, p.Namespace)
}
