package etcdbootstrap

import "testing"

func TestReplacedMemberJoinsOrFoundsCluster(t *testing.T) {
	three := ClusterState{ClusterToken: "x", DisksByMember: map[string]MemberDisk{
		"a": {DiskID: "a1", PodUID: "pod-a1"}, "b": {DiskID: "b1", PodUID: "pod-b1"}, "c": {DiskID: "c1", PodUID: "pod-c1"},
	}}
	one := ClusterState{ClusterToken: "x", DisksByMember: map[string]MemberDisk{"a": {DiskID: "a1", PodUID: "pod-a1"}}}
	two := one.withMember("b", MemberDisk{DiskID: "b1", PodUID: "pod-b1"})
	for _, c := range []struct {
		name         string
		record       ClusterState
		member       string
		disk         string
		pods         map[string]string
		singleMember bool
		want         bootstrapStep
	}{
		{"the first start", ClusterState{}, "a", "a1", map[string]string{"a": "pod-a1"}, false, stepCreateCluster},
		{"the only member's first start", ClusterState{}, "a", "a1", map[string]string{"a": "pod-a1"}, true, stepCreateCluster},
		{"the second pod of the first start", one, "b", "b1", map[string]string{"a": "pod-a1", "b": "pod-b1"}, false, stepJoinCluster},
		{"the container restarts before etcd has run", three, "a", "a1", map[string]string{"a": "pod-a1"}, false, stepStartEtcd},
		{"one pod was replaced", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1", "c": "pod-c1"}, false, stepJoinCluster},
		{"one of two pods was replaced", two, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1"}, false, stepCreateCluster},
		{"two were replaced", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b2", "c": "pod-c1"}, false, stepCreateCluster},
		{"one pod was replaced, and another is gone", three, "a", "a2", map[string]string{"a": "pod-a2", "c": "pod-c1"}, false, stepCreateCluster},
		{"all were replaced", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b2", "c": "pod-c2"}, false, stepCreateCluster},
		{"a running pod has lost its disk", three, "a", "a2", map[string]string{"a": "pod-a1", "b": "pod-b1", "c": "pod-c1"}, false, stepReportDataLoss},
		{"another pod has reported a lost disk too", three.withMember("b", MemberDisk{DiskID: "b1"}), "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1", "c": "pod-c1"}, false, stepCreateCluster},
		{"three members are reduced to one", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1", "c": "pod-c1"}, true, stepCreateCluster},
		{"one member is extended to three", one, "c", "c1", map[string]string{"a": "pod-a1", "b": "pod-b1", "c": "pod-c1"}, false, stepJoinCluster},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := c.record.nextStep(c.member, c.disk, c.pods, c.singleMember); got != c.want {
				t.Errorf("got step %d, want %d", got, c.want)
			}
		})
	}
}
