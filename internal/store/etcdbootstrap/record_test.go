package etcdbootstrap

import "testing"

func TestReplacedMemberJoinsOrFoundsCluster(t *testing.T) {
	three := Record{Cluster: "x", Members: map[string]Holder{
		"a": {Disk: "a1", Pod: "pod-a1"}, "b": {Disk: "b1", Pod: "pod-b1"}, "c": {Disk: "c1", Pod: "pod-c1"},
	}}
	one := Record{Cluster: "x", Members: map[string]Holder{"a": {Disk: "a1", Pod: "pod-a1"}}}
	two := one.with("b", Holder{Disk: "b1", Pod: "pod-b1"})
	for _, c := range []struct {
		name   string
		record Record
		member string
		disk   string
		pods   map[string]string
		alone  bool
		want   step
	}{
		{"the first start", Record{}, "a", "a1", map[string]string{"a": "pod-a1"}, false, found},
		{"the only member's first start", Record{}, "a", "a1", map[string]string{"a": "pod-a1"}, true, found},
		{"the second pod of the first start", one, "b", "b1", map[string]string{"a": "pod-a1", "b": "pod-b1"}, false, join},
		{"the container restarts before etcd has run", three, "a", "a1", map[string]string{"a": "pod-a1"}, false, start},
		{"one pod was replaced", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1", "c": "pod-c1"}, false, join},
		{"one of two pods was replaced", two, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1"}, false, found},
		{"two were replaced", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b2", "c": "pod-c1"}, false, found},
		{"one pod was replaced, and another is gone", three, "a", "a2", map[string]string{"a": "pod-a2", "c": "pod-c1"}, false, found},
		{"all were replaced", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b2", "c": "pod-c2"}, false, found},
		{"a running pod has lost its disk", three, "a", "a2", map[string]string{"a": "pod-a1", "b": "pod-b1", "c": "pod-c1"}, false, confess},
		{"another pod has reported a lost disk too", three.with("b", Holder{Disk: "b1"}), "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1", "c": "pod-c1"}, false, found},
		{"three members are reduced to one", three, "a", "a2", map[string]string{"a": "pod-a2", "b": "pod-b1", "c": "pod-c1"}, true, found},
		{"one member is extended to three", one, "c", "c1", map[string]string{"a": "pod-a1", "b": "pod-b1", "c": "pod-c1"}, false, join},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := c.record.next(c.member, c.disk, c.pods, c.alone); got != c.want {
				t.Errorf("got step %d, want %d", got, c.want)
			}
		})
	}
}
