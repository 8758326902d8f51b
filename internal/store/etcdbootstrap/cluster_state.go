package etcdbootstrap

import (
	"maps"
	"slices"
)

// ClusterState lists the pods that have the data of the current etcd cluster. It is stored in Kubernetes. A
// pod can update it only if no other pod has done so since it was read.
type ClusterState struct {
	// ClusterToken is etcd's initial-cluster-token. Each new cluster has a new one. Empty: there was no
	// cluster yet.
	ClusterToken string `json:"cluster"`
	// Members has each member's disk, by member name. etcd starts only on a disk in this list.
	Members map[string]MemberDisk `json:"members"`
	// StalePods has the UIDs of pods with data of earlier clusters, by pod name. Those clusters can never
	// have a quorum again, so the pods are deleted.
	StalePods map[string]string `json:"remnants,omitempty"`
	// JoiningPod names the only pod that may become the second member. Empty: no pod is joining.
	//
	// An etcd with one member accepts two new members if they ask at the same time. The first one
	// then has an incomplete list of members, and its etcd never starts.
	JoiningPod string `json:"joining,omitempty"`
}

// MemberDisk identifies the disk with a member's data.
type MemberDisk struct {
	// DiskID is the disk's random name.
	DiskID string `json:"disk"`
	// PodUID identifies the disk's pod. Empty: the data is lost.
	PodUID string `json:"pod"`
}

// MaxMembers limits the size of the cluster. With two or three members, the quorum is two. So removing a lost
// member doesn't change the quorum.
const MaxMembers = 3

// bootstrapStep is what a pod without data does next.
type bootstrapStep int

const (
	// stepStartEtcd applies if the cluster state lists this disk.
	stepStartEtcd bootstrapStep = iota
	// stepReportDataLoss records that the pod has lost the disk that the cluster state lists. Other pods
	// can't detect that loss.
	stepReportDataLoss
	// stepCreateCluster applies if there is no cluster, or if the cluster can never have a quorum again.
	stepCreateCluster
	// stepJoinCluster joins the existing cluster, or waits until that is possible.
	stepJoinCluster
)

// nextStep decides what the named pod does. pods has the UIDs of the existing pods, by name. singleMember
// means that the cluster is configured with only one member.
func (r ClusterState) nextStep(name, diskID string, pods map[string]string, singleMember bool) bootstrapStep {
	member, known := r.Members[name]
	switch {
	case known && member.DiskID == diskID:
		return stepStartEtcd
	case known && member.PodUID != "" && member.PodUID == pods[name]:
		return stepReportDataLoss
	case singleMember || !r.canHaveQuorum(pods):
		return stepCreateCluster
	}
	return stepJoinCluster
}

// canHaveQuorum reports whether the cluster has a quorum or can get one again. A member counts if its
// pod exists, even if it can't be reached.
func (r ClusterState) canHaveQuorum(pods map[string]string) bool {
	return len(r.podsWithData(pods)) > len(r.Members)/2
}

// relevantPodNames returns the names of the pods that must be looked up before the named pod can decide its
// next step.
func (r ClusterState) relevantPodNames(name string) []string {
	names := append(sortedKeys(r.Members), name)
	if r.JoiningPod != "" {
		names = append(names, r.JoiningPod)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// podsWithData returns the UIDs of the pods that still have data of the cluster, by name.
func (r ClusterState) podsWithData(pods map[string]string) map[string]string {
	uids := map[string]string{}
	for name, h := range r.Members {
		if h.PodUID != "" && h.PodUID == pods[name] {
			uids[name] = h.PodUID
		}
	}
	return uids
}

// withMember returns a copy of the state in which the named member has the given disk.
func (r ClusterState) withMember(name string, h MemberDisk) ClusterState {
	r.Members, r.StalePods = maps.Clone(r.Members), maps.Clone(r.StalePods)
	if r.Members == nil {
		r.Members = map[string]MemberDisk{}
	}
	r.Members[name] = h
	delete(r.StalePods, name)
	if r.JoiningPod == name {
		r.JoiningPod = ""
	}
	return r
}

// withNewCluster returns the state of a new cluster with one member. Earlier stale pods stay in the state
// until they are deleted.
func (r ClusterState) withNewCluster(token, name string, h MemberDisk, pods map[string]string) ClusterState {
	next := ClusterState{ClusterToken: token, StalePods: r.podsWithData(pods)}
	for name, uid := range r.StalePods {
		if _, newer := next.StalePods[name]; !newer {
			next.StalePods[name] = uid
		}
	}
	return next.withMember(name, h)
}
