package verdict_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func newCandidates(n, zones int) []verdict.ObserverCandidate {
	var l []verdict.ObserverCandidate
	for i := range n {
		l = append(l, verdict.ObserverCandidate{Name: fmt.Sprint("node-", i), Zone: fmt.Sprint("zone-", i%zones)})
	}
	return l
}

// The hash must never change, because agents and controllers of different releases must get the same
// assignments.
func TestAssignNeverChangesBetweenReleases(t *testing.T) {
	got := verdict.AssignObservers("rollcall-system/server-0", "node-1", newCandidates(9, 3), 3)
	want := []verdict.Observer{{Name: "node-8", Zone: "zone-2"}, {Name: "node-4", Zone: "zone-1"}, {Name: "node-6", Zone: "zone-0"}}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("the assignment changed:\n%s", d)
	}
}

func TestAssign(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		zones := rapid.IntRange(1, 5).Draw(t, "zones")
		all := newCandidates(rapid.IntRange(0, 12).Draw(t, "candidates"), zones)
		subject, k := rapid.StringMatching("im/s-[0-9]{1,4}").Draw(t, "subject"), rapid.IntRange(0, 5).Draw(t, "k")
		own := fmt.Sprint("node-", rapid.IntRange(0, 12).Draw(t, "own"))
		got := verdict.AssignObservers(subject, own, all, k)

		eligible := slices.DeleteFunc(slices.Clone(all), func(c verdict.ObserverCandidate) bool { return c.Name == own })
		seen, gotZones, allZones := map[string]bool{}, map[string]bool{}, map[string]bool{}
		for _, c := range eligible {
			allZones[c.Zone] = true
		}
		for _, o := range got {
			if o.Name == own || seen[o.Name] {
				t.Fatalf("%s is chosen twice, or is the server's own node: %v", o.Name, got)
			}
			seen[o.Name], gotZones[o.Zone] = true, true
		}
		if len(got) != min(k, len(eligible)) || len(gotZones) != min(k, len(allZones)) {
			t.Fatalf("chose %d of %d observers, from %d of %d zones, want %d of each if there are as many: %v", len(got), len(eligible), len(gotZones), len(allZones), k, got)
		}

		shuffled := slices.Clone(all)
		rng := rand.New(rand.NewPCG(1, 2))
		rng.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
		if d := cmp.Diff(got, verdict.AssignObservers(subject, own, shuffled, k)); d != "" {
			t.Fatalf("another order of the candidates changes the result:\n%s", d)
		}

		// Removing a candidate must not replace any other chosen candidate.
		for _, gone := range eligible {
			rest := slices.DeleteFunc(slices.Clone(all), func(c verdict.ObserverCandidate) bool { return c.Name == gone.Name })
			after := verdict.AssignObservers(subject, own, rest, k)
			for _, o := range got {
				if o.Name != gone.Name && !slices.Contains(after, o) {
					t.Fatalf("after %s was removed, %s is no longer chosen: %v became %v", gone.Name, o.Name, got, after)
				}
			}
			if !seen[gone.Name] && !slices.Equal(got, after) {
				t.Fatalf("%s wasn't chosen, but removing it changes %v to %v", gone.Name, got, after)
			}
		}
	})
}

func TestAssignGivesObserversEqualLoad(t *testing.T) {
	for _, zones := range []int{1, 3, 5} {
		all := newCandidates(30, zones)
		load := map[string]int{}
		const subjects, k = 10000, 3
		for i := range subjects {
			for _, o := range verdict.AssignObservers(fmt.Sprint("im/server-", i), "", all, k) {
				load[o.Name]++
			}
		}
		mean := float64(subjects*k) / float64(len(all))
		for _, c := range all {
			if n := float64(load[c.Name]); n < 0.8*mean || n > 1.2*mean {
				t.Errorf("%d zones: %s watches %v servers, want within 20 %% of the mean, %v", zones, c.Name, n, mean)
			}
		}
	}
}

// BenchmarkAssign chooses the reporters for 5,000 nodes, as each agent does when nodes change.
func BenchmarkAssign(b *testing.B) {
	all := newCandidates(5000, 3)
	for b.Loop() {
		e := verdict.NewObserverPool(all)
		for i := range all {
			e.Assign(all[i].Name, all[i].Name, 3)
		}
	}
}

// The agent on a service's own node comes last, and only if fewer than two other agents can observe it.
func TestAssignServiceUsesAgentOnSameNodeLast(t *testing.T) {
	for _, c := range []struct {
		name                  string
		own                   string
		candidates, k         int
		agents, wantOnOwnNode int
	}{
		{"a single node", "node-0", 1, 3, 1, 1},
		{"two nodes", "node-0", 2, 3, 2, 1},
		{"three nodes", "node-0", 3, 3, 2, 0},
		{"nine nodes", "node-0", 9, 3, 3, 0},
		{"one observer is wanted, and another node has an agent", "node-0", 2, 1, 1, 0},
		{"the pod's own node has no agent", "node-7", 1, 3, 1, 0},
		{"the pod has no node yet", "", 1, 3, 1, 0},
		{"no node has an agent", "node-0", 0, 3, 0, 0},
	} {
		got := verdict.NewObserverPool(newCandidates(c.candidates, 3)).AssignWithLocalFallback("shop/web-0", c.own, c.k)
		own := 0
		for i, o := range got {
			if o.Name == c.own {
				own++
				if i != len(got)-1 {
					t.Errorf("%s: the agent on the pod's own node isn't last: %v", c.name, got)
				}
			}
		}
		if len(got) != c.agents || own != c.wantOnOwnNode {
			t.Errorf("%s: got observers %v, want %d, of which %d on the pod's own node", c.name, got, c.agents, c.wantOnOwnNode)
		}
	}
}
