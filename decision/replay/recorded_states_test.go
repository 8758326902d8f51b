package replay

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// edit copies a recording. editInput can change an input in place, or drop it by returning false. editDecision
// can change a decision, and return inputs that follow it. Both can be nil.
func edit(t *testing.T, recording []byte, editInput func(core.Input) bool, editDecision func(*core.Decision) []core.Input) []byte {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r, err := core.NewRecordingReader(bytes.NewReader(recording))
	must(err)
	var b bytes.Buffer
	to := core.NewRecorder(&b)
	must(to.WriteHeader(r.StartedAt, r.Snapshot))
	for e, err := range r.Entries() {
		must(err)
		if e.Input != nil {
			if editInput == nil || editInput(e.Input) {
				must(to.WriteInput(e.At, e.Input))
			}
			continue
		}
		d, err := e.Decision()
		must(err)
		var inputs []core.Input
		if editDecision != nil {
			inputs = editDecision(&d)
		}
		must(to.WriteDecision(e.At, e.StoreUnavailableFor, d))
		for _, in := range inputs {
			must(to.WriteInput(e.At, in))
		}
	}
	return b.Bytes()
}

func editServersSpec(change func(*v1alpha1.ServersSpec)) func(core.Input) bool {
	return func(in core.Input) bool {
		if o, ok := in.(core.ObjectUpdate); ok && o.Presence != nil && o.Presence.Spec.Servers != nil {
			change(o.Presence.Spec.Servers)
		}
		return true
	}
}

// history lists the faults, the changes of states and the actions of a timeline.
func history(s *Timeline) (lines []string) {
	for _, f := range s.Faults {
		lines = append(lines, fmt.Sprint(f.Subject, f.State, f.Message, f.DetectedAt, f.EndedAt, f.AffectedClients, f.MovedClients, f.ByTodaysRules))
	}
	last := map[string]string{}
	for _, m := range s.Entries {
		for _, v := range m.Servers {
			if v.State != last[v.Name] && (v.State == "Suspect" || v.State == "Overloaded" || last[v.Name] == "Overloaded") {
				lines = append(lines, fmt.Sprint(m.At, v.Name, v.State, v.Message))
			}
			last[v.Name] = v.State
		}
		for _, a := range m.Actions {
			lines = append(lines, fmt.Sprint(m.At, a.Subject, a.Description, a.Reason))
		}
	}
	return lines
}

func hasOpinion(s *Timeline, kind OpinionKind, description string) bool {
	return slices.ContainsFunc(s.TodaysRules, func(o Opinion) bool { return o.Kind == kind && strings.HasPrefix(o.Description, description) })
}

// Other inputs with the same decisions stand for a version of Rollcall with other rules.
func TestWhatHappenedDoesNotDependOnTodaysRules(t *testing.T) {
	recording := recordScenario(t, hungPodScenario)
	original := readTimeline(t, recording)
	if original.RulesDiffer() || len(original.Caveats) > 0 {
		t.Fatalf("today's rules differ from their own recording: %+v, %q", original.TodaysRules, original.Caveats)
	}
	for _, c := range []struct {
		name         string
		editInput    func(core.Input) bool
		onlyRecorded string
	}{
		{"today's rules wouldn't act", editServersSpec(func(s *v1alpha1.ServersSpec) { s.Failover.Mode = v1alpha1.ModeOff }), "Rollcall creates Failover"},
		{"they would wait longer for the recovery", editServersSpec(func(s *v1alpha1.ServersSpec) { s.Overload.Recovery.Duration = 20 * time.Second }), "is no longer Overloaded"},
		{"they would reject the Presence", editServersSpec(func(s *v1alpha1.ServersSpec) {
			s.Selector.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "app", Operator: "Resembles"}}
		}), "is Overloaded"},
		{"they would see no failure", func(in core.Input) bool {
			if o, ok := in.(core.ObservationUpdate); ok {
				for key, observation := range o.Put {
					observation.Result = wire.ProbeOK
					o.Put[key] = observation
				}
			}
			return true
		}, "is Overloaded"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := readTimeline(t, edit(t, recording, c.editInput, nil))
			if got, want := history(s), history(original); !slices.Equal(got, want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
			if !hasOpinion(s, OnlyRecorded, c.onlyRecorded) {
				t.Errorf("the differences lack %q: %+v", c.onlyRecorded, s.TodaysRules)
			}
		})
	}
}

func TestFailureThatOnlyTodaysRulesFindDidNotHappen(t *testing.T) {
	recording := edit(t, recordScenario(t, hungPodScenario), func(in core.Input) bool {
		o, isObject := in.(core.ObjectUpdate)
		return !isObject || o.Failover == nil
	}, func(d *core.Decision) []core.Input {
		d.EffectsToStart = slices.DeleteFunc(d.EffectsToStart, func(e effect.Effect) bool {
			write, isStatus := e.(effect.WritePresenceStatus)
			return !isStatus || len(write.Status.NotAlive) > 0
		})
		return nil
	})
	s := readTimeline(t, recording)
	if lines := history(s); len(lines) > 0 || !hasOpinion(s, OnlyToday, "is Overloaded") || !hasOpinion(s, OnlyToday, "Rollcall creates Failover") {
		t.Errorf("what happened: %q, today's rules: %+v", lines, s.TodaysRules)
	}
}

func TestStandbyShowsTheVerdictsOfTheLeader(t *testing.T) {
	presences := map[types.NamespacedName]*v1alpha1.Presence{}
	recording := edit(t, recordScenario(t, hungPodScenario), func(in core.Input) bool {
		switch in := in.(type) {
		case core.LeadershipChange, core.EffectDone, core.ObservationUpdate: // without reports, only the leader knows of the failure
			return false
		case core.ObjectUpdate:
			if in.Presence != nil {
				presences[cluster.KeyOf(in.Presence)] = in.Presence
			}
		}
		return true
	}, func(d *core.Decision) (statuses []core.Input) {
		for _, e := range d.EffectsToStart {
			if write, ok := e.(effect.WritePresenceStatus); ok {
				p := presences[write.Presence].DeepCopy()
				p.Status = write.Status
				statuses = append(statuses, core.ObjectUpdate{Presence: p})
			}
		}
		*d = core.Decision{}
		return statuses
	})
	s := readTimeline(t, recording)
	if len(s.Faults) != 1 || s.Faults[0].Subject != "ns/server-1" || s.Faults[0].MovedClients != 100 || s.Faults[0].EndedAt.IsZero() || s.Faults[0].ByTodaysRules {
		t.Errorf("got the faults %+v", s.Faults)
	}
}

func TestStatesThatTheRecordingLacksAreMarked(t *testing.T) {
	key, states := types.NamespacedName{Namespace: "rollcall-system", Name: "nodes"}, newRecordedStates()
	writeStatus := func(first, dead int) {
		status := v1alpha1.PresenceStatus{
			Subject: v1alpha1.SubjectNodes, Counts: v1alpha1.PresenceCounts{Members: 100, Alive: int32(100 - dead)},
			Conditions: []metav1.Condition{{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue}, {Type: v1alpha1.ConditionFrozen, Status: metav1.ConditionFalse}},
		}
		for n := range min(dead, v1alpha1.MaxNotAlive) {
			status.NotAlive = append(status.NotAlive, v1alpha1.MemberStatus{Name: fmt.Sprint("node-", first+n), State: string(verdict.Dead)})
		}
		states.applyEffects(time.Time{}, []effect.Effect{effect.WritePresenceStatus{Presence: key, Status: status}})
	}
	for _, step := range []struct {
		name        string
		first, dead int // the dead nodes
		want        verdict.State
		isMarked    bool
	}{
		{"the status names the node", 50, 1, verdict.Dead, false},
		{"the status doesn't name it", 0, 1, verdict.Alive, false},
		{"the status is full, but complete", 0, v1alpha1.MaxNotAlive, verdict.Alive, false},
		{"the status has no room for it", 0, 60, verdict.Suspect, true},
		{"the status is complete again", 0, 0, verdict.Alive, false},
	} {
		writeStatus(step.first, step.dead)
		v := states.presences[key].memberVerdict("node-50", "Alive", verdict.Verdict{State: verdict.Suspect})
		if v.State != step.want || v.byTodaysRules != step.isMarked || strings.HasSuffix(v.Message, todaysRulesMark) != step.isMarked {
			t.Errorf("%s: got %s, %q, marked: %v", step.name, v.State, v.Message, v.byTodaysRules)
		}
	}
	// This cluster has no Presence of nodes, so no status names a node.
	s := readTimeline(t, recordScenario(t, "world servers=3 nodes=6 zones=3 clients=60\n20s kill node-5\nend 30s\n"))
	if len(s.Faults) != 1 || !s.Faults[0].ByTodaysRules || len(s.Caveats) != 1 || s.RulesDiffer() {
		t.Errorf("got the faults %+v, and the caveats %q", s.Faults, s.Caveats)
	}
}

func TestRecordedFalseAlarmThatTodaysRulesAvoid(t *testing.T) {
	recording := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300 mode=Advise\n20s stop server-1 for=3s\nend 60s\n")
	s := readTimeline(t, edit(t, recording, func(in core.Input) bool {
		if o, ok := in.(core.ObservationUpdate); ok {
			for key, observation := range o.Put {
				observation.ObserverUnhealthyScore = 100 // today's rules then ignore the reports
				o.Put[key] = observation
			}
		}
		return true
	}, nil))
	if len(s.Faults) != 1 || s.Faults[0].FalseAlarmReason == "" || !hasOpinion(s, OnlyRecorded, "is Overloaded") {
		t.Errorf("got the faults %+v, and the opinions %+v", s.Faults, s.TodaysRules)
	}
}

func TestDecisionThatCannotBeReadEndsTheTimeline(t *testing.T) {
	recording := bytes.Replace(recordScenario(t, hungPodScenario), []byte(`"kind":"CreateFailover"`), []byte(`"kind":"Future"`), 1)
	if s := readTimeline(t, recording); !strings.Contains(s.TruncationNote, `unknown effect "Future"`) || s.EndedAt.Sub(s.StartedAt) > 30*time.Second {
		t.Errorf("it ends at %v, with %q", s.EndedAt, s.TruncationNote)
	}
}
