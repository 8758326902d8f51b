package cluster

// Workload is the owner of pods in a namespace.
type Workload struct {
	Namespace string `json:"namespace"`
	OwnerRef  `snapshot:"Owner"`
}

// addLabelModeWorkloads adds the workloads of the pods whose label AcceptingLabel Rollcall may change. If the
// selector of such a workload requires the label, the workload would lose the pod.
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
