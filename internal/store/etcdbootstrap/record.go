package etcdbootstrap

import (
	"maps"
	"slices"
)

// Record says which pods have the data of the present cluster. It is stored in Kubernetes. A pod
// can change it only if no other pod has changed it since it was read.
type Record struct {
	// Cluster is the token that etcd uses for this cluster. Each new cluster has a new one. Empty:
	// there was no cluster yet.
	Cluster string `json:"cluster"`
	// Members by name. etcd starts only on a disk in this list.
	Members map[string]Holder `json:"members"`
	// Remnants are pods with data of earlier clusters, as UIDs by name. These clusters can never
	// have a quorum again, so the pods are deleted.
	Remnants map[string]string `json:"remnants,omitempty"`
	// Joining names the only pod that may become the second member. Empty: no pod is joining.
	//
	// An etcd with one member accepts two new members if they ask at the same time. The first one
	// then has an incomplete list of members, and its etcd never starts.
	Joining string `json:"joining,omitempty"`
}

// Holder is the disk with a member's data.
type Holder struct {
	// Disk is its random name.
	Disk string `json:"disk"`
	// Pod is the UID of its pod. Empty: the data is lost.
	Pod string `json:"pod"`
}

// Maximum is the maximum number of members. With two or three members, the quorum is two. So
// removing a lost member doesn't change the quorum.
const Maximum = 3

// step is what a pod without data does next.
type step int

const (
	// start etcd: the record has this disk.
	start step = iota
	// confess that the pod has lost the disk in the record. Other pods can't see that.
	confess
	// found a new cluster: there is none, or it can never have a quorum again.
	found
	// join the cluster, or wait until that is possible.
	join
)

// next decides what a pod does. pods are the UIDs of the existing pods, by name. alone means that
// the cluster has only one member.
func (r Record) next(name, disk string, pods map[string]string, alone bool) step {
	mine, known := r.Members[name]
	switch {
	case known && mine.Disk == disk:
		return start
	case known && mine.Pod != "" && mine.Pod == pods[name]:
		return confess
	case alone || !r.possible(pods):
		return found
	}
	return join
}

// possible reports whether the cluster has a quorum or can get one again. A member counts if its
// pod exists, even if it can't be reached.
func (r Record) possible(pods map[string]string) bool {
	return len(r.holders(pods)) > len(r.Members)/2
}

// names returns the pods that a decision of the named pod depends on.
func (r Record) names(name string) []string {
	names := append(sorted(r.Members), name)
	if r.Joining != "" {
		names = append(names, r.Joining)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// holders returns the UIDs of the pods that still have data of the cluster, by name.
func (r Record) holders(pods map[string]string) map[string]string {
	there := map[string]string{}
	for name, h := range r.Members {
		if h.Pod != "" && h.Pod == pods[name] {
			there[name] = h.Pod
		}
	}
	return there
}

// with returns the record after a member has moved to another disk.
func (r Record) with(name string, h Holder) Record {
	r.Members, r.Remnants = maps.Clone(r.Members), maps.Clone(r.Remnants)
	if r.Members == nil {
		r.Members = map[string]Holder{}
	}
	r.Members[name] = h
	delete(r.Remnants, name)
	if r.Joining == name {
		r.Joining = ""
	}
	return r
}

// successor returns the record of a new cluster with one member. Earlier remnants stay in it until
// their pods are deleted.
func (r Record) successor(cluster, name string, h Holder, pods map[string]string) Record {
	next := Record{Cluster: cluster, Remnants: r.holders(pods)}
	for name, uid := range r.Remnants {
		if _, newer := next.Remnants[name]; !newer {
			next.Remnants[name] = uid
		}
	}
	return next.with(name, h)
}
