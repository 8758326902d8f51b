package probelists

import (
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// These tests measure time, so they use fake time, and therefore a fake API server.

func newFakeFixture(t *testing.T) (*fixture, *fake.Clientset) {
	api := fake.NewSimpleClientset(&corev1.ConfigMap{Namespace: "rc", Name: ownerName, UID: "owner"})
	return &fixture{t: t, api: api, namespace: "rc"}, api
}

// takeWrites returns the number of writes since its last call.
func takeWrites(api *fake.Clientset) (n int) {
	for _, a := range api.Actions() {
		if verb := a.GetVerb(); verb == "create" || verb == "update" || verb == "delete" {
			n++
		}
	}
	api.ClearActions()
	return n
}

// podsOnManyNodes returns n pods, each with an observer of its own.
func podsOnManyNodes(n int) (all []testPod) {
	for i := range n {
		all = append(all, testPod{fmt.Sprint("web-", i), "u", "10.0.0.1", []string{fmt.Sprint("n", i)}})
	}
	return all
}

func TestListsFollowTheJudgement(t *testing.T) {
	a, b := testPod{"a", "a1", "10.0.0.1", []string{"n1", "n2"}}, testPod{"b", "b1", "10.0.0.2", []string{"n3", "n1"}}
	before := map[string]string{"n1": "a a1 10.0.0.1 0/2, b b1 10.0.0.2 1/2", "n2": "a a1 10.0.0.1 1/2", "n3": "b b1 10.0.0.2 0/2"}
	onlyA := map[string]string{"n1": "a a1 10.0.0.1 0/2", "n2": before["n2"]}
	for _, tt := range []struct {
		name       string
		pods       []testPod
		change     func(*assess.MemberGroup)
		want       map[string]string
		wantWrites int
	}{
		{"an equal judgement writes nothing", []testPod{a, b}, nil, before, 0},
		{"a deleted pod leaves its lists", []testPod{a}, nil, onlyA, 2},
		{"a pod without an address leaves its lists", []testPod{a, {"b", "b1", "", b.observers}}, nil, onlyA, 2},
		{"a new pod with an old name and address gets its own UID", []testPod{a, {"b", "b2", b.ip, b.observers}}, nil,
			map[string]string{"n1": "a a1 10.0.0.1 0/2, b b2 10.0.0.2 1/2", "n2": before["n2"], "n3": "b b2 10.0.0.2 0/2"}, 2},
		{"a pod gets a new address", []testPod{a, {"b", "b1", "10.0.0.9", b.observers}}, nil,
			map[string]string{"n1": "a a1 10.0.0.1 0/2, b b1 10.0.0.9 1/2", "n2": before["n2"], "n3": "b b1 10.0.0.9 0/2"}, 2},
		{"another node replaces one that is gone", []testPod{a, {"b", "b1", b.ip, []string{"n4", "n1"}}}, nil,
			map[string]string{"n1": before["n1"], "n2": before["n2"], "n4": before["n3"]}, 2},
		{"a fallback observer gets no list and no turn", []testPod{a, b}, func(g *assess.MemberGroup) {
			e := g.Evidence["shop/b"]
			e.AssignedObservers = append(e.AssignedObservers, verdict.Observer{Name: "controller:c-0", Node: "n9"})
			g.Evidence["shop/b"] = e
		}, before, 0},
		{"a rejected Presence has no pods", []testPod{a, b}, func(g *assess.MemberGroup) { g.RejectReason = v1alpha1.ReasonConflict }, nil, 3},
		{"agents don't probe for probe.kernel", []testPod{a, b}, func(g *assess.MemberGroup) {
			g.Presence.Spec.Servers.Probe = v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}
		}, nil, 3},
		{"agents find the pods of their own namespace themselves", []testPod{a, b}, func(g *assess.MemberGroup) { g.Presence.Namespace = "rc" }, nil, 3},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, api := newFakeFixture(t)
				f.start()
				f.decide(f.group("shop", a, b))
				f.waitForLists("the first lists", before)
				takeWrites(api)
				g := f.group("shop", tt.pods...)
				if tt.change != nil {
					tt.change(g)
				}
				f.decide(g)
				time.Sleep(time.Minute)
				if got, writes := f.lists(), takeWrites(api); !maps.Equal(got, tt.want) || writes != tt.wantWrites {
					t.Errorf("got %q after %d writes, want %q after %d", got, writes, tt.want, tt.wantWrites)
				}
			})
		})
	}
}

func TestNewLeaderKeepsTheListsUntilItKnowsAllAgents(t *testing.T) {
	for name, state := range map[string]func(now time.Time) verdict.ControllerState{
		"while it warms up": func(now time.Time) verdict.ControllerState { return verdict.ControllerState{Now: now} },
		"while etcd is down": func(now time.Time) verdict.ControllerState {
			return verdict.ControllerState{Now: now, WarmedUp: true, StoreUnavailableFor: time.Minute}
		},
		"just after etcd is back": func(now time.Time) verdict.ControllerState {
			return verdict.ControllerState{Now: now, WarmedUp: true, StoreRecoveredAt: now.Add(-time.Second)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, api := newFakeFixture(t)
				stop := f.start()
				pods := podsOnManyNodes(30)
				f.decide(f.group("shop", pods...))
				time.Sleep(time.Minute)
				stop()
				takeWrites(api)

				f.decideIn(state(time.Now()))
				f.start()
				time.Sleep(time.Minute)
				if writes := takeWrites(api); writes != 0 {
					t.Errorf("got %d writes from an unreliable judgement, want none", writes)
				}
				f.decide(f.group("shop", pods[1:]...))
				time.Sleep(time.Minute)
				if lists, writes := len(f.lists()), takeWrites(api); lists != 29 || writes != 1 {
					t.Errorf("got %d lists after %d writes, want only the deletion of one of 30", lists, writes)
				}
			})
		})
	}
}

func TestWritesAreLimitedAndStopAtRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, api := newFakeFixture(t)
		f.start()
		pods := podsOnManyNodes(5000)
		f.decide(f.group("shop", pods...))
		time.Sleep(10 * time.Second)
		if writes := takeWrites(api); writes < 900 || writes > 1010 {
			t.Errorf("got %d writes in 10 s, want 100 a second", writes)
		}
		time.Sleep(time.Minute)
		if lists := len(f.lists()); lists != len(pods) {
			t.Fatalf("got %d lists, want %d", lists, len(pods))
		}

		api.ClearActions()
		f.podLookups.Store(0)
		for range 10 {
			f.decide(f.group("shop", pods...))
			time.Sleep(time.Second)
		}
		if requests, lookups := len(api.Actions()), f.podLookups.Load(); requests != 0 || lookups != 0 {
			t.Errorf("at rest: got %d requests and %d lookups of pods, want none", requests, lookups)
		}

		f.decide()
		time.Sleep(time.Second)
		f.decide(f.group("shop", testPod{"new", "u", "10.0.0.2", []string{"other"}}))
		time.Sleep(2 * roundDelay)
		if lists := f.lists(); lists["other"] == "" || len(lists) < 4000 {
			t.Errorf("got %d lists, and %q for the new pod, want it ahead of the deletions", len(lists), lists["other"])
		}
	})
}

func TestFailedWritesAreRepeatedSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, api := newFakeFixture(t)
		var works atomic.Bool
		api.PrependReactor("create", "configmaps", func(clienttesting.Action) (bool, runtime.Object, error) {
			return !works.Load(), nil, errors.New("the API server is down")
		})
		f.start()
		f.decide(f.group("shop", podsOnManyNodes(100)...))
		time.Sleep(time.Minute)
		if writes := takeWrites(api); writes == 0 || writes > 310 {
			t.Errorf("got %d attempts in a minute, want at most five a second", writes)
		}
		works.Store(true)
		time.Sleep(5 * time.Second)
		if lists := len(f.lists()); lists != 100 {
			t.Errorf("got %d lists after the outage, want 100", lists)
		}
	})
}

func TestListsAreNotRecreatedWithoutTheirOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, api := newFakeFixture(t)
		f.start()
		f.decide(f.group("shop", podsOnManyNodes(1)...))
		time.Sleep(time.Second)
		configMaps := api.CoreV1().ConfigMaps("rc")
		expectOwner := func(want string) {
			t.Helper()
			c, err := configMaps.Get(t.Context(), "rollcall-probes.n0", metav1.GetOptions{})
			if err != nil || len(c.OwnerReferences) != 1 || string(c.OwnerReferences[0].UID) != want {
				t.Fatalf("got %+v and error %v, want a list with the owner %s", c, err, want)
			}
		}
		expectOwner("owner")
		for _, name := range []string{ownerName, "rollcall-probes.n0"} { // as Helm and the garbage collector do
			if err := configMaps.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		if lists := f.lists(); len(lists) != 0 {
			t.Errorf("got %q after the uninstallation, want no list", lists)
		}
		if _, err := configMaps.Create(t.Context(), &corev1.ConfigMap{Name: ownerName, UID: "second"}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		expectOwner("second")
	})
}
