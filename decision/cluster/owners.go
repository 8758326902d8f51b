package cluster

// Workload is the owner of pods in a namespace.
type Workload struct {
	Namespace string `json:"namespace"`
	OwnerRef
}

// labelModeWorkloads returns the workloads that own the pods of a Presence in Label mode. The controller
// must read their selectors, because changing AcceptingLabel would orphan a pod whose workload selects that
// label.
func (s *PresenceSelection) labelModeWorkloads() (all []Workload) {
	if !s.Diversion.UsesAcceptingLabel() {
		return nil
	}
	for i := range s.Pods {
		if owner := s.Pods[i].Owner; owner.UID != "" && (len(all) == 0 || all[len(all)-1].OwnerRef != owner) {
			all = append(all, Workload{s.Presence.Namespace, owner})
		}
	}
	return all
}
