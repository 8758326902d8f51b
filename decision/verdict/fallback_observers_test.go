package verdict_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestFallbackObserversReplaceMissingAgents(t *testing.T) {
	candidate := func(name, zone, node string) verdict.ObserverCandidate {
		return verdict.ObserverCandidate{Name: name, Zone: zone, Node: node}
	}
	one, two := candidate("s1", "", "n1"), candidate("s2", "", "n2")
	controller := candidate("controller", "", "n1")
	agent := verdict.Observer{Name: "n2"}
	for _, c := range []struct {
		name       string
		agents     []verdict.Observer
		candidates []verdict.ObserverCandidate
		want       []string
	}{
		{"no stand-in if there are enough agents", []verdict.Observer{{Name: "n2"}, {Name: "n3"}, {Name: "n4"}}, []verdict.ObserverCandidate{one, two, controller}, nil},
		{"one stand-in if one agent is missing", []verdict.Observer{agent, {Name: "n3"}}, []verdict.ObserverCandidate{one}, []string{"s1"}},
		{"all candidates if there are too few", nil, []verdict.ObserverCandidate{one, controller}, []string{"controller", "s1"}},
		{"candidates on other nodes first", []verdict.Observer{agent, {Name: "n3"}}, []verdict.ObserverCandidate{two, candidate("s3", "", "n3"), controller}, []string{"controller"}},
		{"candidates in other zones first", []verdict.Observer{{Name: "n2", Zone: "b"}, {Name: "n3", Zone: "b"}},
			[]verdict.ObserverCandidate{candidate("s2", "b", "n5"), candidate("s4", "b", "n4"), candidate("s1", "a", "n1")}, []string{"s1"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got []string
			for _, o := range verdict.ChooseFallbackObservers("im/server-1", c.agents, c.candidates, 3) {
				got = append(got, o.Name)
			}
			slices.Sort(got)
			if !slices.Equal(got, c.want) {
				t.Errorf("chose %v, want %v", got, c.want)
			}
		})
	}
}

// If a candidate that wasn't chosen is removed, the result must stay the same too.
func TestFallbackObserversDoNotDependOnOrderOfCandidates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var candidates []verdict.ObserverCandidate
		for i := range rapid.IntRange(0, 8).Draw(t, "candidates") {
			candidates = append(candidates, verdict.ObserverCandidate{
				Name: fmt.Sprint("s", i), Node: fmt.Sprint("n", rapid.IntRange(1, 2).Draw(t, "node"))})
		}
		agents := []verdict.Observer{{Name: "n2"}}[:rapid.IntRange(0, 1).Draw(t, "agents")]
		chosen := verdict.ChooseFallbackObservers("im/a", agents, candidates, 3)
		if len(chosen) != min(3-len(agents), len(candidates)) {
			t.Fatalf("chose %d of %d candidates beside %d agents, want 3 observers if there are as many", len(chosen), len(candidates), len(agents))
		}
		turned := rapid.Permutation(candidates).Draw(t, "turned")
		if got := verdict.ChooseFallbackObservers("im/a", agents, turned, 3); !slices.Equal(got, chosen) {
			t.Fatalf("another order of the candidates changes %v to %v", chosen, got)
		}
		for i, c := range candidates {
			if slices.Contains(chosen, c.Observer) {
				continue
			}
			rest := slices.Delete(slices.Clone(candidates), i, i+1)
			if got := verdict.ChooseFallbackObservers("im/a", agents, rest, 3); !slices.Equal(got, chosen) {
				t.Fatalf("%s wasn't chosen, but removing it changes %v to %v", c.Name, chosen, got)
			}
		}
	})
}
