package etcdbootstrap

import (
	"maps"
	"slices"
)

// ClusterState lists the pods that have the data of the current etcd cluster. It is stored in Kubernetes. A
// pod can update it only if no other pod has done so since it was read.
type ClusterState struct {
	// ClusterToken is etcd's initial-cluster-token, which is different for each new cluster. It is empty
	// until the first cluster is created.
	ClusterToken string `json:"cluster"`
	// DisksByMember has each member's disk, by member name. etcd starts only on a disk in this list.
	DisksByMember map[string]MemberDisk `json:"members"`
	// StalePodUIDs has the UIDs of pods with data of earlier clusters, by pod name. Those clusters can never
	// have a quorum again, so the pods are deleted.
	StalePodUIDs map[string]string `json:"remnants,omitempty"`
	// JoiningPod is the name of the only pod that may join as the second member, or empty if no pod is
	// joining.
	//
	// It acts as a lock, because an etcd with one member accepts two new members if they ask at the same
	// time. The first of them would get an incomplete member list, and its etcd would never start.
	JoiningPod string `json:"joining,omitempty"`
}

// MemberDisk identifies the disk with a member's data.
type MemberDisk struct {
	// DiskID is the disk's random name.
	DiskID string `json:"disk"`
	// PodUID is the UID of the pod that has the disk. It is empty if the data is lost.
	PodUID string `json:"pod"`
}

// MaxMembers limits the size of the cluster. With two or three members, the quorum is two. So removing a lost
// member doesn't change the quorum.
const MaxMembers = 3

// bootstrapStep is what a pod without data does next.
type bootstrapStep int

const (
	// stepStartEtcd starts etcd, because the cluster state already lists this pod's disk as a member.
	stepStartEtcd bootstrapStep = iota
	// stepReportDataLoss records that the pod has lost the disk that the cluster state lists. Other pods
	// can't detect that loss.
	stepReportDataLoss
	// stepCreateCluster creates a new cluster, because there is none or the existing one can never regain its
	// quorum.
	stepCreateCluster
	// stepJoinCluster joins the existing cluster, or waits until that is possible.
	stepJoinCluster
)

// nextStep decides what the named pod does. pods has the UIDs of the existing pods, by name. singleMember
// means that the cluster is configured with only one member.
func (r ClusterState) nextStep(name, diskID string, pods map[string]string, singleMember bool) bootstrapStep {
	member, known := r.DisksByMember[name]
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
	return len(r.podsWithData(pods)) > len(r.DisksByMember)/2
}

// podNamesToLookUp returns the names of the pods that must be looked up before the named pod can decide its
// next step.
func (r ClusterState) podNamesToLookUp(name string) []string {
	names := append(sortedKeys(r.DisksByMember), name)
	if r.JoiningPod != "" {
		names = append(names, r.JoiningPod)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// podsWithData returns the UIDs of the pods that still have data of the cluster, by name.
func (r ClusterState) podsWithData(pods map[string]string) map[string]string {
	uids := map[string]string{}
	for name, h := range r.DisksByMember {
		if h.PodUID != "" && h.PodUID == pods[name] {
			uids[name] = h.PodUID
		}
	}
	return uids
}

// withMember returns a copy of the state in which the named member has the given disk.
func (r ClusterState) withMember(name string, h MemberDisk) ClusterState {
	r.DisksByMember, r.StalePodUIDs = maps.Clone(r.DisksByMember), maps.Clone(r.StalePodUIDs)
	if r.DisksByMember == nil {
		r.DisksByMember = map[string]MemberDisk{}
	}
	r.DisksByMember[name] = h
	delete(r.StalePodUIDs, name)
	if r.JoiningPod == name {
		r.JoiningPod = ""
	}
	return r
}

// withNewCluster returns the state of a new cluster with one member. Earlier stale pods stay in the state
// until they are deleted.
func (r ClusterState) withNewCluster(token, name string, h MemberDisk, pods map[string]string) ClusterState {
	next := ClusterState{ClusterToken: token, StalePodUIDs: r.podsWithData(pods)}
	for name, uid := range r.StalePodUIDs {
		if _, newer := next.StalePodUIDs[name]; !newer {
			next.StalePodUIDs[name] = uid
		}
	}
	return next.withMember(name, h)
}
