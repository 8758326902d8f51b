package e2e

import (
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

func TestTimelineListsDeadNodes(t *testing.T) {
	newChange := func(kind, name string, r tableRow) rowChange {
		return rowChange{timelineKey: timelineKey{kind, name}, tableRow: r}
	}
	got := nodesEverDead([]rowChange{
		newChange(kindPresence, nodesPresence, tableRow{"Dead": "1"}),
		newChange(kindMember, "nodes/a", tableRow{"State": "Suspect"}),
		newChange(kindMember, "nodes/b", tableRow{"State": "Dead"}),
		newChange(kindMember, "servers/c", tableRow{"State": "Dead"}),
		newChange(kindMember, "nodes/b", nil),
		newChange(kindMember, "nodes/d", tableRow{"State": "Dead"}),
		newChange(kindMember, "nodes/b", tableRow{"State": "Dead"}),
	})
	if want := []string{"b", "d"}; !slices.Equal(got, want) {
		t.Errorf("the dead nodes are %v, want %v", got, want)
	}
}

// The timeline must read the columns and the members of a Presence from a real API server.
func TestTimelineReadsMembersThatAreNotAlive(t *testing.T) {
	cp := controlplane.ForTest(t)
	scheme := runtime.NewScheme()
	if err := v1alpha1.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	api, err := client.New(cp.AdminConfig(), client.Options{Scheme: scheme})
	if err != nil {
		t.Fatal(err)
	}
	env := &testEnv{}
	if env.kube, err = kubernetes.NewForConfig(cp.AdminConfig()); err != nil {
		t.Fatal(err)
	}
	p := &v1alpha1.Presence{
		Name: nodesPresence, Namespace: cp.CreateNamespace(t, "timeline"),
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}},
	}
	if err := api.Create(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	p.Status.Counts = v1alpha1.PresenceCounts{Members: 3, Alive: 1, Dead: 1, Suspect: 1}
	p.Status.NotAlive = []v1alpha1.MemberStatus{{Name: "node-1", State: string(verdict.Dead)}, {Name: "node-2", State: string(verdict.Suspect)}}
	if err := api.Status().Update(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	l := &timeline{env: env, columnsByKind: map[string][]string{}}
	seen := map[timelineKey]tableRow{}
	if err := l.readTable(t.Context(), kindPresence, "presences", seen); err != nil {
		t.Fatal(err)
	}
	if got := seen[timelineKey{kindPresence, nodesPresence}]["Dead"]; got != "1" {
		t.Errorf("the column Dead is %q, want 1: %v", got, seen)
	}
	for name, state := range map[string]verdict.State{"node-1": verdict.Dead, "node-2": verdict.Suspect} {
		if got := seen[timelineKey{kindMember, timelineMemberName(nodesPresence, name)}]["State"]; got != string(state) {
			t.Errorf("%s is %q, want %s: %v", name, got, state, seen)
		}
	}
}
