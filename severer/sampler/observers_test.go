package sampler

import (
	"fmt"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestTheSevererGetsTheObserversOnceTheirCacheHasSynced(t *testing.T) {
	agent := &corev1.Pod{Name: "agent", Spec: corev1.PodSpec{NodeName: "there"}}
	agent.Status.PodIPs = []corev1.PodIP{{IP: "10.0.0.1"}}
	api := fake.NewClientBuilder().WithObjects(agent)
	k := newKubeCluster(v1alpha1.Installation{}, "here")
	k.observerPodCache = readerCache{reader: api.Build()}
	if k.HasSyncedObservers() {
		t.Error("the observers count as synced before their cache")
	}
	err := k.refreshObservers(t.Context())
	if got := k.Observers(); err != nil || !k.HasSyncedObservers() || fmt.Sprint(got) != "map[10.0.0.1:true]" {
		t.Errorf("got %v and %v, want the agent's address", got, err)
	}
	if got := k.GuessNode(netip.MustParseAddr("10.0.0.7")); got != "there" {
		t.Errorf("the node of the agent's neighbour is %q", got)
	}
}
