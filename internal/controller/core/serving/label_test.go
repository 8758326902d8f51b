package serving

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

// known are workloads, each with whether its selector requires the label.
type known map[types.UID]bool

func (k known) RequiresLabel(uid types.UID) (binds, read bool) {
	binds, read = k[uid]
	return binds, read
}

func TestLabelStaysTrueIfWorkloadSelectsIt(t *testing.T) {
	of := func(uid types.UID) cluster.Pod {
		return cluster.Pod{Name: "shop/web", HasAcceptingLabel: true, AcceptingValue: "true", Owner: cluster.OwnerRef{UID: uid}}
	}
	workloads := known{"other labels": false, "the label": true}
	got := map[string]bool{}
	for _, uid := range []types.UID{"", "other labels", "the label", "not read yet"} {
		got[string(uid)] = canChangeLabel(of(uid), workloads)
	}
	if d := cmp.Diff(map[string]bool{"": true, "other labels": true, "the label": false, "not read yet": false}, got); d != "" {
		t.Error(d)
	}
}
