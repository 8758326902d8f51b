package cluster

import (
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// ReasonWithoutCondition returns status.reason if it names a problem that is the reason of no condition. Otherwise it
// returns "". A mode that the user has chosen is no problem.
func ReasonWithoutCondition(p *v1alpha1.Presence) string {
	reason := p.Status.Reason
	isMode := reason == v1alpha1.ReasonModeAdvise || reason == v1alpha1.ReasonModeOff || reason == v1alpha1.ReasonObserveOnly
	if isMode || slices.ContainsFunc(p.Status.Conditions, func(c metav1.Condition) bool { return c.Reason == reason }) {
		return ""
	}
	return reason
}

// AutomaticModeStep says how to switch a Presence of pods to the mode Automatic. The controller would undo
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

// AutomaticModeCommand returns the command that sets the mode of a Presence of pods to Automatic. The
// controller would undo a change to the spec of a derived Presence, so the command labels its Service.
func AutomaticModeCommand(p *v1alpha1.Presence) string {
	if service := DerivedFrom(p); service != "" {
		return automaticLabelCommand(p.Namespace, service)
	}
	return fmt.Sprintf(`kubectl patch presence %s -n %s --type=merge -p '{"spec":{"servers":{"failover":{"mode":"Automatic"}}}}'`, p.Name, p.Namespace)
}

// DerivedSettingsNote says how to change a setting of a derived Presence, because an edit would be lost with the
// Presence. It returns "" unless the Presence is derived, and a setting may fix the reason. The note begins with a
// space.
func DerivedSettingsNote(p *v1alpha1.Presence, reason string) string {
	service := DerivedFrom(p)
	if service == "" || problem.IsOfInstallation(reason) {
		return ""
	}
	return " Rollcall manages this Presence. To change a setting, write your own with servers.service: " + service + "."
}
