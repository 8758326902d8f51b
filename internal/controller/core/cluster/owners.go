package cluster

// Workload is the owner of pods in a namespace.
type Workload struct {
	Namespace string `json:"namespace"`
	OwnerRef  `snapshot:"Owner"`
}

// addLabelModeWorkloads records the workloads that own the pods of a Presence in Label mode. The controller
// must read their selectors, because changing AcceptingLabel would orphan a pod whose workload selects that
// label.
func (inv *Inventory) addLabelModeWorkloads(s *PresenceSelection) {
	if !s.Diversion.UsesAcceptingLabel() {
		return
	}
	for _, p := range s.Pods {
		if p.Owner.UID != "" {
			inv.Workloads[p.Owner.UID] = Workload{s.Presence.Namespace, p.Owner}
		}
	}
}
