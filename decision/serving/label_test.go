package serving

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// fakeSelectors maps each workload to whether its selector requires the label.
type fakeSelectors map[types.UID]bool

func (k fakeSelectors) RequiresLabel(uid types.UID) (requiresLabel, isKnown bool) {
	requiresLabel, isKnown = k[uid]
	return requiresLabel, isKnown
}

func TestLabelStaysTrueIfWorkloadSelectsIt(t *testing.T) {
	podOwnedBy := func(uid types.UID) cluster.Pod {
		return cluster.Pod{Name: "shop/web", HasAcceptingLabel: true, AcceptingLabelValue: "true", Owner: cluster.OwnerRef{UID: uid}}
	}
	workloads := fakeSelectors{"other labels": false, "the label": true}
	got := map[string]bool{}
	for _, uid := range []types.UID{"", "other labels", "the label", "not read yet"} {
		got[string(uid)] = canChangeLabel(podOwnedBy(uid), workloads)
	}
	if d := cmp.Diff(map[string]bool{"": true, "other labels": true, "the label": false, "not read yet": false}, got); d != "" {
		t.Error(d)
	}
}
