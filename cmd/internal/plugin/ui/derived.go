package ui

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/output"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/status"
)

// adaptToDerivedPresences changes the advice in the issues of the Presences that Rollcall has created for
// Services.
func (s *Snapshot) adaptToDerivedPresences() {
	derived := map[string]*v1alpha1.Presence{}
	for i := range s.Presences {
		if p := &s.Presences[i]; status.DerivedFrom(p) != "" {
			derived[p.Namespace+"/"+p.Name] = p
		}
	}
	for i := range s.Issues {
		if c := &s.Issues[i]; derived[c.PresenceName] != nil {
			c.NextStep = nextStepForDerived(derived[c.PresenceName], c.NextStep)
		}
	}
}

// isUsualForDerived reports whether a Presence is derived, and works as well as its user can expect. A cluster
// has hundreds of them, which must not fill the list of issues. In the mode Advise, one only has to notice
// hangs. The report of hangs says whether something would have kept Rollcall from acting.
func isUsualForDerived(p *v1alpha1.Presence) bool {
	if status.DerivedFrom(p) == "" {
		return false
	}
	usual := []string{v1alpha1.ReasonModeAdvise, v1alpha1.ReasonObserveOnly, v1alpha1.ReasonKernelOnly, v1alpha1.ReasonOnlyServer, v1alpha1.ReasonNoHeadroom}
	return isDerivedWithoutPods(p) || p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic && slices.Contains(usual, p.Status.Reason)
}

// isDerivedWithoutPods reports whether a derived Presence has nothing to watch, because its Service has no pods,
// or because another Presence watches them.
func isDerivedWithoutPods(p *v1alpha1.Presence) bool {
	if !p.IsDerived() {
		return false
	}
	accepted, healthy := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionAccepted), meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy)
	return accepted != nil && (accepted.Reason == v1alpha1.ReasonConflict || accepted.Reason == v1alpha1.ReasonServiceUnusable) ||
		healthy != nil && healthy.Reason == v1alpha1.ReasonNoMembers
}

// nextStepForDerived rewrites advice to edit a Presence. The controller would undo a change of the mode, and
// other changes would be lost with the Presence.
func nextStepForDerived(p *v1alpha1.Presence, nextStep string) string {
	switch {
	case strings.Contains(nextStep, "servers.failover.mode to Automatic") && p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic:
		return "To have Rollcall act, label the Service: " + status.AutomaticModeCommand(p)
	case specFieldPattern.MatchString(nextStep):
		advice, _, _ := strings.Cut(nextStep, ": kubectl edit presence ")
		return fmt.Sprintf("%s Rollcall manages this Presence. To change a setting, write your own with servers.service: %s.", output.Sentence(advice), p.Spec.Servers.Service)
	}
	return nextStep
}

// specFieldPattern matches the name of a field in the spec of a Presence of servers.
var specFieldPattern = regexp.MustCompile(`\bservers\.(failover|overload|port|probe|rebalance)\b`)
