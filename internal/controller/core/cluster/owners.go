package cluster

// Workload is the owner of pods in a namespace.
type Workload struct {
	Namespace string `json:"namespace"`
	Owner     `snapshot:"Owner"`
}

// labelled adds the workloads of the pods whose label AcceptingLabel Rollcall may change. If the
// selector of such a workload requires the label, the workload would lose the pod.
func (r *Roster) labelled(s *Selection) {
	if !s.Diversion.ByLabel() {
		return
	}
	for _, p := range s.Pods {
		if p.Owner.UID != "" {
			r.Workloads[p.Owner.UID] = Workload{s.Presence.Namespace, p.Owner}
		}
	}
}
