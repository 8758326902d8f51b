package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func deadNode(name string) TaintInput {
	return TaintInput{Name: name, TaintEnabled: true, Verdict: verdict.Verdict{State: verdict.Dead, FailureProven: true}}
}

func taintedNode(name string, s verdict.State) TaintInput {
	return TaintInput{Name: name, TaintEnabled: true, Tainted: true, TaintedByUs: true, Verdict: verdict.Verdict{State: s}}
}

// modified returns a copy of a node with one change.
func modified(n TaintInput, change func(*TaintInput)) TaintInput { change(&n); return n }

func TestDecideAddsAndRemovesTaints(t *testing.T) {
	frozen := verdict.Brake{FailoverStopped: true, Reason: verdict.BrakeTooManyLost}
	for _, c := range []struct {
		name                 string
		nodes                []TaintInput
		brake                verdict.Brake
		put, take, overLimit string
		disown               string
	}{
		{name: "a dead one", nodes: []TaintInput{deadNode("a"), {Name: "b", TaintEnabled: true, Verdict: verdict.Verdict{State: verdict.Alive}}}, put: "a"},
		{name: "no taint without a policy", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.TaintEnabled = false })}},
		{name: "no taint if the node was Dead earlier without new evidence", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.Verdict.FailureProven = false })}},
		{name: "no taint before the delay has passed", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.TaintAfter, n.DeadFor = 5*time.Minute, 5*time.Minute-1 })}},
		{name: "a taint after the delay has passed", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.TaintAfter, n.DeadFor = 5*time.Minute, 5*time.Minute })}, put: "a"},
		{name: "a node that isn't due yet doesn't delay others", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.TaintAfter = time.Minute }), deadNode("b")}, put: "b"},
		{name: "no taint on an exempt node", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.ExemptFromTainting = true })}},
		{name: "no second taint", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.Tainted, n.TaintedByUs = true, true })}},
		{name: "no taint on a node that a user has tainted", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.Tainted = true })}},
		{name: "no changes while many other nodes are suspected", nodes: []TaintInput{deadNode("a"), taintedNode("b", verdict.Alive)}, brake: verdict.Brake{DelayFailoverUntil: start.Add(1)}},
		{name: "a taint once they have been suspected for long enough", nodes: []TaintInput{deadNode("a")}, brake: verdict.Brake{DelayFailoverUntil: start}, put: "a"},
		{name: "no changes while failover is stopped", nodes: []TaintInput{deadNode("a"), taintedNode("b", verdict.Alive)}, brake: frozen},
		{name: "no more taints than nodes may fail", nodes: []TaintInput{deadNode("a"), deadNode("b"), deadNode("c")}, put: "a", overLimit: "b c"},
		{name: "nodes with a taint count towards the limit", nodes: []TaintInput{taintedNode("a", verdict.Dead), deadNode("b")}, overLimit: "b"},
		{name: "nodes that a user has tainted count towards the limit",
			nodes: []TaintInput{modified(taintedNode("a", verdict.Dead), func(n *TaintInput) { n.TaintedByUs = false }), deadNode("b")}, overLimit: "b"},
		{name: "a node that is alive again doesn't count towards the limit", nodes: []TaintInput{taintedNode("a", verdict.Alive), deadNode("b")}, put: "b", take: "a"},
		{name: "the taint is removed from an Alive node", nodes: []TaintInput{taintedNode("a", verdict.Alive)}, take: "a"},
		{name: "the taint is removed from an Isolated node", nodes: []TaintInput{taintedNode("a", verdict.Isolated)}, take: "a"},
		{name: "the taint is removed if only the agent is down", nodes: []TaintInput{taintedNode("a", verdict.AgentDown)}, take: "a"},
		{name: "the taint is removed from a node that has left", nodes: []TaintInput{taintedNode("a", verdict.Left)}, take: "a"},
		{name: "the taint stays on an Unknown node", nodes: []TaintInput{taintedNode("a", verdict.Unknown)}},
		{name: "the taint stays on a Suspect node", nodes: []TaintInput{taintedNode("a", verdict.Suspect)}},
		{name: "the taint stays on a Silent node", nodes: []TaintInput{taintedNode("a", verdict.Silent)}},
		{name: "the taint is removed without a policy", nodes: []TaintInput{modified(taintedNode("a", verdict.Dead), func(n *TaintInput) { n.TaintEnabled = false })}, take: "a"},
		{name: "a user's taint stays", nodes: []TaintInput{modified(taintedNode("a", verdict.Alive), func(n *TaintInput) { n.TaintedByUs = false })}},
		{name: "what is claimed without a taint is disowned", nodes: []TaintInput{{Name: "a", AnnotatedByUs: true, Verdict: verdict.Verdict{State: verdict.Alive}}}, disown: "a"},
		{name: "the annotation is removed from a node with a user's taint",
			nodes: []TaintInput{modified(taintedNode("a", verdict.Dead), func(n *TaintInput) { n.TaintedByUs, n.AnnotatedByUs = false, true })}, disown: "a"},
		{name: "the annotation stays with Rollcall's taint", nodes: []TaintInput{modified(taintedNode("a", verdict.Dead), func(n *TaintInput) { n.AnnotatedByUs = true })}},
		{name: "the annotation stays on a node that gets the taint now", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.AnnotatedByUs = true })}, put: "a"},
		{name: "the annotation stays on an exempt node", nodes: []TaintInput{modified(deadNode("a"), func(n *TaintInput) { n.AnnotatedByUs, n.ExemptFromTainting = true, true })}},
		{name: "the taint stays on an exempt node", nodes: []TaintInput{modified(taintedNode("a", verdict.Alive), func(n *TaintInput) { n.ExemptFromTainting = true })}},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := decideTaints(start, c.nodes, len(c.nodes), c.brake)
			if got := strings.Join(d.NodesToTaint, " "); got != c.put {
				t.Errorf("got new taints on %q, want %q", got, c.put)
			}
			if got := strings.Join(d.NodesToUntaint, " "); got != c.take {
				t.Errorf("got taints removed from %q, want %q", got, c.take)
			}
			if got := strings.Join(d.NodesWithStaleAnnotation, " "); got != c.disown {
				t.Errorf("got annotations removed from %q, want %q", got, c.disown)
			}
			if got := strings.Join(d.NodesOverTaintLimit, " "); got != c.overLimit {
				t.Errorf("got nodes over the limit %q, want %q", got, c.overLimit)
			}
		})
	}
}

// Whatever happens, Rollcall never taints more nodes than the limit, and changes nothing while
// failover is stopped. It changes neither exempt nodes nor the taints of others. In the end, no
// node that is alive has Rollcall's taint.
func TestTaintedNodesNeverExceedLimit(t *testing.T) {
	states := []verdict.State{verdict.Alive, verdict.Dead, verdict.Suspect, verdict.Unknown, verdict.Silent, verdict.AgentDown, verdict.Isolated}
	rapid.Check(t, func(t *rapid.T) {
		nodes := make([]TaintInput, rapid.IntRange(1, 40).Draw(t, "nodes"))
		for i := range nodes {
			nodes[i] = TaintInput{Name: fmt.Sprintf("n%02d", i), TaintEnabled: true}
		}
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			n := &nodes[rapid.IntRange(0, len(nodes)-1).Draw(t, "node")]
			n.Verdict.State = rapid.SampledFrom(states).Draw(t, "state")
			n.Verdict.FailureProven = n.Verdict.State == verdict.Dead && rapid.Bool().Draw(t, "proven")
			n.TaintEnabled = rapid.IntRange(0, 9).Draw(t, "wanted") > 0
			n.ExemptFromTainting = rapid.IntRange(0, 4).Draw(t, "exempt") == 0
			if rapid.IntRange(0, 4).Draw(t, "by hand") == 0 { // a user adds or removes the taint, and leaves the annotation
				n.Tainted, n.TaintedByUs = !n.Tainted, false
			}
			applyDecision(t, nodes, verdict.Brake{FailoverStopped: rapid.IntRange(0, 3).Draw(t, "frozen") == 0})
		}
		var foreignTaints []string
		for i := range nodes {
			if n := &nodes[i]; n.Tainted && !n.TaintedByUs {
				foreignTaints = append(foreignTaints, n.Name)
			}
			nodes[i].Verdict, nodes[i].ExemptFromTainting = verdict.Verdict{State: verdict.Alive}, false
		}
		applyDecision(t, nodes, verdict.Brake{})
		for _, n := range nodes {
			if n.TaintedByUs || n.AnnotatedByUs || n.Tainted != slices.Contains(foreignTaints, n.Name) {
				t.Fatalf("in the end, got node %+v, want only users' taints left", n)
			}
		}
	})
}

// applyDecision applies a decision, and checks that each change was allowed.
func applyDecision(t *rapid.T, nodes []TaintInput, brake verdict.Brake) {
	d := decideTaints(start, nodes, len(nodes), brake)
	if brake.FailoverStopped && len(d.NodesToTaint)+len(d.NodesToUntaint)+len(d.NodesWithStaleAnnotation) > 0 {
		t.Fatalf("got changes while failover is stopped: %+v", d)
	}
	tainted := 0
	for i := range nodes {
		n := &nodes[i]
		add, remove, unannotate := slices.Contains(d.NodesToTaint, n.Name), slices.Contains(d.NodesToUntaint, n.Name), slices.Contains(d.NodesWithStaleAnnotation, n.Name)
		switch {
		case add && (n.Tainted || n.ExemptFromTainting || !n.TaintEnabled || n.Verdict.State != verdict.Dead || !n.Verdict.FailureProven),
			remove && (!n.TaintedByUs || n.ExemptFromTainting), unannotate && (n.TaintedByUs || n.ExemptFromTainting || !n.AnnotatedByUs), add && remove, add && unannotate, remove && unannotate:
			t.Fatalf("wrong change (put %v, take %v, disown %v) of node %+v", add, remove, unannotate, *n)
		case add:
			n.Tainted, n.TaintedByUs, n.AnnotatedByUs = true, true, true
		case remove:
			n.Tainted, n.TaintedByUs, n.AnnotatedByUs = false, false, false
		case unannotate:
			n.AnnotatedByUs = false
		}
		if n.Tainted {
			tainted++
		}
	}
	if len(d.NodesToTaint) > 0 && tainted > MaxTaintedNodes(len(nodes)) {
		t.Fatalf("%d of %d nodes are tainted, which is over the limit", tainted, len(nodes))
	}
}

func TestEvacuationMeasuresTimeUntilPodsAreReplaced(t *testing.T) {
	taintedAt := time.Date(2030, 1, 1, 12, 0, 0, 300e6, time.UTC)
	at := func(s float64) time.Time { return taintedAt.Add(time.Duration(s * float64(time.Second))) }
	web := func(uid, node string, created time.Time, ready, terminating bool) ManagedPod {
		return ManagedPod{UID: uid, Name: "im/" + uid, OwnerUID: "rs", OwnerKind: "ReplicaSet", Node: node, Ready: ready, Terminating: terminating, CreatedAt: created.Truncate(time.Second)}
	}
	old := at(-3600)
	e := NewEvacuation("n1", taintedAt)
	observe := func(s float64, pods ...ManagedPod) {
		UpdateEvacuations(at(s), []*Evacuation{e}, append(pods, web("other", "n2", old, true, false)))
	}

	observe(0.1, web("a", "n1", old, true, false), web("b", "n1", old, true, false))
	if e.EvictedCount() != 0 {
		t.Fatal("a running pod counts as evicted")
	}
	gone := []ManagedPod{web("a", "n1", old, true, true), web("b", "n1", old, true, true)}
	observe(1, append(gone, web("c", "n2", at(1), false, false), web("d", "n3", at(1), false, false))...)
	if e.EvictedCount() != 2 || e.ReplacedCount() != 0 {
		t.Fatalf("%d of %d pods run elsewhere, want 0 of 2", e.ReplacedCount(), e.EvictedCount())
	}
	if m := e.UnreplacedPodsMessage(); m != "Not running elsewhere yet: im/a (ReplicaSet), im/b (ReplicaSet)." {
		t.Error(m)
	}
	observe(3, append(gone, web("c", "n2", at(1), true, false), web("d", "n3", at(1), false, false))...)
	if _, all := e.Duration(at(3)); all || e.ReplacedCount() != 1 {
		t.Errorf("%d of %d pods run elsewhere, all: %v; want 1 of 2", e.ReplacedCount(), e.EvictedCount(), all)
	}
	observe(4.5, web("b", "n1", old, true, true), web("c", "n2", at(1), true, false), web("d", "n3", at(1), true, false)) // pod a is deleted
	observe(9, web("c", "n2", at(1), true, false), web("d", "n3", at(1), true, false))
	if took, all := e.Duration(at(9)); !all || took != 4500*time.Millisecond || e.UnreplacedPodsMessage() != "" {
		t.Errorf("got %v, all %v, message %q; want 4.5s, true and none", took, all, e.UnreplacedPodsMessage())
	}

	db := ManagedPod{UID: "db", Name: "im/db-0", OwnerUID: "sts", OwnerKind: "StatefulSet", Node: "n1", Terminating: true}
	observe(10, db, web("c", "n2", at(1), true, false), web("d", "n3", at(1), true, false))
	if _, all := e.Duration(at(10)); all || !strings.Contains(e.UnreplacedPodsMessage(), "im/db-0 (StatefulSet)") || !strings.Contains(e.UnreplacedPodsMessage(), "out-of-service") {
		t.Errorf("got message %q, want that the pod of the StatefulSet isn't running elsewhere", e.UnreplacedPodsMessage())
	}
}

func TestNewPodReplacesOnlyOneEvacuatedPod(t *testing.T) {
	taintedAt := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	at := func(s int) time.Time { return taintedAt.Add(time.Duration(s) * time.Second) }
	web := func(uid, node string, created int, ready bool) ManagedPod {
		return ManagedPod{UID: uid, Name: "im/" + uid, OwnerUID: "rs", OwnerKind: "ReplicaSet", Node: node, Ready: ready, Terminating: !ready, CreatedAt: at(created)}
	}
	one, two := NewEvacuation("n1", at(0)), NewEvacuation("n2", at(0))
	observe := func(s int, what string, wantFirst, wantSecond int, pods ...ManagedPod) {
		t.Helper()
		UpdateEvacuations(at(s), []*Evacuation{two, one}, pods)
		if one.ReplacedCount() != wantFirst || two.ReplacedCount() != wantSecond {
			t.Errorf("%s: %d and %d pods run elsewhere, want %d and %d", what, one.ReplacedCount(), two.ReplacedCount(), wantFirst, wantSecond)
		}
	}
	a, b := web("a", "n1", -60, false), web("b", "n2", -60, false)
	c, d, e := web("c", "n3", 2, true), web("d", "n4", 3, true), web("e", "n4", 9, true)
	observe(1, "two nodes are tainted", 0, 0, a, b)
	observe(3, "one new pod runs", 1, 0, a, b, c)
	if _, all := two.Duration(at(3)); all || two.UnreplacedPodsMessage() != "Not running elsewhere yet: im/b (ReplicaSet)." {
		t.Errorf("got message %q for the second node, want that im/b isn't running elsewhere", two.UnreplacedPodsMessage())
	}
	observe(4, "a second new pod runs", 1, 1, a, b, c, d)

	// The node of pod c is tainted, too. This pod had replaced pod a.
	three := NewEvacuation("n3", at(8))
	c.Ready, c.Terminating = false, true
	for _, s := range []struct {
		what      string
		pods      []ManagedPod
		elsewhere int
	}{
		{"the new pod is being deleted", []ManagedPod{a, b, c, d}, 0},
		{"the new pod is recreated", []ManagedPod{a, b, c, d, e}, 1},
		{"the new pod is gone", []ManagedPod{d, e}, 1},
	} {
		UpdateEvacuations(at(10), []*Evacuation{three, two, one}, s.pods)
		if one.ReplacedCount() != 1 || two.ReplacedCount() != 1 || three.ReplacedCount() != s.elsewhere {
			t.Errorf("%s: %d, %d and %d pods run elsewhere, want 1, 1 and %d", s.what, one.ReplacedCount(), two.ReplacedCount(), three.ReplacedCount(), s.elsewhere)
		}
	}
}
