package v1alpha1

import (
	"cmp"
	"encoding/json"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Resolved returns the Presence with the settings that are in effect. Don't write the result to the API server, and
// don't change it, because it shares memory with p.
//
// With servers.service, the result has the selector, the port, the probe and the label's settings of
// status.fromService. If another Service overrules the Presence, the result only advises. The selector stays empty
// while there is a ServiceProblem, so that the Presence selects no pods.
func (p *Presence) Resolved() *Presence {
	if p.Spec.Servers == nil {
		return p
	}
	resolved, servers := *p, *p.Spec.Servers
	resolved.Spec.Servers = &servers
	if p.ServiceProblem() != "" {
		servers.takeFrom(&ServiceSettings{Probe: ProbeSpec{Kernel: &KernelProbe{}}})
	} else if servers.Service != "" {
		servers.takeFrom(p.Status.FromService)
	}
	servers.normalize()
	return &resolved
}

// TakesModeFromLabel reports whether the Presence would only advise without the label of its Service.
func (p *Presence) TakesModeFromLabel() bool {
	var inherited ServersSpec
	if from := p.Status.FromService; from != nil && from.LabelSettings != nil {
		inherited.takeLabelSettings(from.LabelSettings.Raw)
	}
	return inherited.Failover.Mode != ""
}

func (s *ServersSpec) takeFrom(from *ServiceSettings) {
	if from.LabelSettings != nil {
		s.takeLabelSettings(from.LabelSettings.Raw)
	}
	s.Selector = metav1.LabelSelector{MatchLabels: from.Selector}
	s.Port = cmp.Or(s.Port, from.Port)
	if s.Probe.Heartbeats() { // the default, so the user has set no probe
		s.Probe = from.Probe
		s.Overload.AnswerTime.Duration = max(s.Overload.AnswerTime.Duration, from.Timeout.Duration)
	}
	if from.OverruledBy != "" {
		s.adviseOnly()
	}
}

// takeLabelSettings keeps the modes of s, although the settings can be older than the spec. So a user can stop the
// severers while no controller runs.
func (s *ServersSpec) takeLabelSettings(settings []byte) {
	own := s.Failover
	*s = *s.DeepCopy()
	_ = json.Unmarshal(settings, s) // the controller has checked the names and the types
	s.Failover.Mode = cmp.Or(own.Mode, s.Failover.Mode)
	s.Failover.Sever.Mode = cmp.Or(own.Sever.Mode, s.Failover.Sever.Mode)
}

// adviseOnly turns each mode Automatic into Advise. It changes nothing that s shares with its original.
func (s *ServersSpec) adviseOnly() {
	if s.Failover.Mode == ModeAutomatic {
		s.Failover.Mode = ModeAdvise
	}
	if s.Rebalance != nil && s.Rebalance.Mode == ModeAutomatic {
		s.Rebalance = s.Rebalance.DeepCopy()
		s.Rebalance.Mode = ModeAdvise
	}
}

// normalize gives settings that mean the same one form.
func (s *ServersSpec) normalize() {
	s.Failover.Mode = cmp.Or(s.Failover.Mode, ModeAdvise)
	if after := s.Failover.Sever.After; after != nil && after.Duration == DefaultDeadline && !s.Probe.Heartbeats() {
		s.Failover.Sever.After = nil
	}
	if s.FollowEndpoints != nil && s.FollowEndpoints.Disabled {
		s.FollowEndpoints = nil
	}
}
