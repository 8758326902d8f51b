package presence

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

var now = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func warmWorld() verdict.ControllerState { return verdict.ControllerState{Now: now, WarmedUp: true} }

func resultIn(controller verdict.ControllerState) *assess.Result {
	return &assess.Result{Controller: controller, Inventory: &cluster.Inventory{}}
}

// podGroup returns a member group of pods in the given states.
func podGroup(states ...verdict.State) *assess.MemberGroup {
	p := &assess.MemberGroup{
		MemberKind: v1alpha1.SubjectServers, Presence: &v1alpha1.Presence{
			Namespace: "im", Name: "servers", Generation: 3,
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise}}},
		},
		Judgement: verdict.Judgement{Verdicts: map[string]verdict.Verdict{}},
	}
	for i, s := range states {
		name := fmt.Sprintf("im/server-%02d", i)
		p.Members = append(p.Members, name)
		p.Judgement.Verdicts[name] = verdict.Verdict{State: s, Since: now, Message: "because"}
	}
	return p
}

// serviceGroup is podGroup for the pods of a Service, with a severer's report on each.
func serviceGroup(reports map[string]verdict.KernelObservation) *assess.MemberGroup {
	g := podGroup()
	g.Presence.Spec.Servers.Probe.HTTP = &v1alpha1.HTTPProbe{}
	g.Evidence = map[string]verdict.PodEvidence{}
	for name, k := range reports {
		g.Evidence[name] = verdict.PodEvidence{Kernel: k}
	}
	return g
}

func readyStatus() statusEditor {
	return statusEditor{PresenceStatus: &v1alpha1.PresenceStatus{
		Conditions: []metav1.Condition{{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue}},
	}}
}

// condition returns the zero value if the status lacks the condition.
func (s statusEditor) condition(kind string) metav1.Condition {
	return *cmp.Or(meta.FindStatusCondition(s.Conditions, kind), &metav1.Condition{})
}

func TestStatusHasConditionsAndCountsOfAllStates(t *testing.T) {
	for _, c := range []struct {
		name                         string
		group                        *assess.MemberGroup
		change                       func(*assess.MemberGroup, *verdict.ControllerState)
		healthy, reason              string
		ready, frozen, summaryReason string // reasons of Ready and Frozen; status.reason
		dead, overloaded             int32
		suspect                      int32
	}{
		{name: "all servers are alive", group: podGroup(verdict.Alive, verdict.Alive),
			healthy: "True", reason: v1alpha1.ReasonAllAlive, ready: v1alpha1.ReasonJudging, frozen: v1alpha1.ReasonNotFrozen,
			summaryReason: v1alpha1.ReasonModeAdvise},
		{name: "the worst state gives the reason",
			group:   podGroup(verdict.Suspect, verdict.Overloaded, verdict.Dead, verdict.Unknown),
			healthy: "False", reason: v1alpha1.ReasonDead, ready: v1alpha1.ReasonJudging, frozen: v1alpha1.ReasonNotFrozen,
			summaryReason: v1alpha1.ReasonDead, dead: 1, overloaded: 1, suspect: 2},
		{name: "Unknown is not a fault", group: podGroup(verdict.Alive, verdict.Unknown),
			healthy: "Unknown", reason: v1alpha1.ReasonUnknown, ready: v1alpha1.ReasonJudging, frozen: v1alpha1.ReasonNotFrozen,
			summaryReason: v1alpha1.ReasonUnknown, suspect: 1},
		{name: "no server is selected", group: podGroup(),
			healthy: "Unknown", reason: v1alpha1.ReasonNoMembers, ready: v1alpha1.ReasonJudging, frozen: v1alpha1.ReasonNotFrozen,
			summaryReason: v1alpha1.ReasonNoMembers},
		{name: "failover is stopped without free capacity", group: podGroup(verdict.Overloaded),
			change: func(p *assess.MemberGroup, _ *verdict.ControllerState) {
				p.PlanDecision = plan.Decision{BlockedByCapacity: true, BlockedMessage: "full"}
			},
			healthy: "False", reason: v1alpha1.ReasonOverloaded, ready: v1alpha1.ReasonJudging, frozen: v1alpha1.ReasonNoHeadroom,
			summaryReason: v1alpha1.ReasonOverloaded, overloaded: 1},
		{name: "etcd is away", group: podGroup(verdict.Alive),
			change: func(p *assess.MemberGroup, w *verdict.ControllerState) {
				w.StoreUnavailableFor = verdict.StoreOutageLimit
				p.Judgement.Brake = verdict.Brake{FailoverStopped: true, Reason: v1alpha1.ReasonStoreAway}
			},
			healthy: "True", reason: v1alpha1.ReasonAllAlive, ready: v1alpha1.ReasonStoreAway, frozen: v1alpha1.ReasonStoreAway,
			summaryReason: v1alpha1.ReasonStoreAway},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := warmWorld()
			if c.change != nil {
				c.change(c.group, &w)
			}
			s := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(w), c.group)
			for kind, want := range map[string]string{
				v1alpha1.ConditionHealthy: c.reason, v1alpha1.ConditionReady: c.ready, v1alpha1.ConditionFrozen: c.frozen,
			} {
				if got := meta.FindStatusCondition(s.Conditions, kind); got == nil || got.Reason != want || got.ObservedGeneration != 3 {
					t.Errorf("got condition %s %+v, want the reason %s", kind, got, want)
				}
			}
			if got := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionHealthy); string(got.Status) != c.healthy {
				t.Errorf("got condition Healthy %s, want %s", got.Status, c.healthy)
			}
			n := s.Counts
			if s.Reason != c.summaryReason || n.Dead != c.dead || *n.Overloaded != c.overloaded || n.Suspect != c.suspect ||
				n.Members != n.Alive+n.Suspect+n.Dead+*n.Overloaded {
				t.Errorf("got reason %q and counts %+v", s.Reason, n)
			}
			if len(s.NotAlive) != int(n.Members-n.Alive) {
				t.Errorf("%d members are listed as not alive, want as many as counted", len(s.NotAlive))
			}
		})
	}
}

func TestServersAreFrozenIfNodesAreFrozen(t *testing.T) {
	r := resultIn(warmWorld())
	r.NodeJudgement.Brake = verdict.Brake{FailoverStopped: true, Reason: v1alpha1.ReasonTooManyLost}
	s := BuildStatus(v1alpha1.PresenceStatus{}, r, podGroup(verdict.Alive, verdict.Dead))
	if c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen); c.Reason != v1alpha1.ReasonTooManyLost {
		t.Errorf("got condition Frozen %+v, want the reason TooManyLost", c)
	}
}

func TestStatusKeepsLastStatesDuringWarmUp(t *testing.T) {
	known := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), podGroup(verdict.Alive, verdict.Dead))
	w := warmWorld()
	w.WarmedUp = false
	s := BuildStatus(known, resultIn(w), podGroup(verdict.Unknown, verdict.Unknown))
	if s.Counts.Dead != 1 || s.NotAlive[0].State != string(verdict.Dead) || s.Reason != v1alpha1.ReasonWarmingUp {
		t.Errorf("after the start: got %+v, want the last counts", s)
	}
}

func TestNotAliveListIsLimitedAndStartsWithWorst(t *testing.T) {
	states := make([]verdict.State, 50)
	for i := range states {
		states[i] = verdict.Suspect
	}
	states[49] = verdict.Dead
	s := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), podGroup(states...))
	if len(s.NotAlive) != v1alpha1.MaxNotAlive || s.NotAlive[0].Name != "server-49" || s.Counts.Suspect != 49 {
		t.Errorf("%d members are listed, the first is %s; want MaxNotAlive, and the dead one first", len(s.NotAlive), s.NotAlive[0].Name)
	}
}

func TestStatusWriteDelayDependsOnChange(t *testing.T) {
	base := func() v1alpha1.PresenceStatus {
		return v1alpha1.PresenceStatus{
			Subject: v1alpha1.SubjectClients, Counts: v1alpha1.PresenceCounts{Members: 1000, Alive: 1000},
			Conditions: []metav1.Condition{{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonAllAlive}},
		}
	}
	for _, c := range []struct {
		name      string
		change    func(*v1alpha1.PresenceStatus)
		after     time.Duration
		unchanged bool
	}{
		{"never, if nothing differs", func(*v1alpha1.PresenceStatus) {}, 0, true},
		{"at once, if a condition differs", func(s *v1alpha1.PresenceStatus) { s.Conditions[0].Status = metav1.ConditionFalse }, 0, false},
		{"at once, if a member's state differs",
			func(s *v1alpha1.PresenceStatus) { s.NotAlive = []v1alpha1.MemberStatus{{Name: "a"}} }, 0, false},
		{"at once, if a pod was restarted", func(s *v1alpha1.PresenceStatus) { s.Restarts = []v1alpha1.Restart{{Server: "a"}} }, 0, false},
		{"at once, if the other ports differ", func(s *v1alpha1.PresenceStatus) { s.OtherPorts = []int32{81} }, 0, false},
		{"promptly, if a count differs by 1 % or more", func(s *v1alpha1.PresenceStatus) { s.Counts.Alive = 990 }, fastStatusWriteInterval, false},
		{"lazily, if a count differs by less than 1 %", func(s *v1alpha1.PresenceStatus) { s.Counts.Alive = 991 }, slowStatusWriteInterval, false},
		{"lazily, if only a message differs", func(s *v1alpha1.PresenceStatus) { s.Conditions[0].Message = "other" }, slowStatusWriteInterval, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := base()
			c.change(&s)
			if after, unchanged := writeDelay(base(), s); after != c.after || unchanged != c.unchanged {
				t.Errorf("got due after %v, never %v", after, unchanged)
			}
		})
	}
}

func TestCalibratingConditionComparesAnswerTime(t *testing.T) {
	for _, c := range []struct {
		usual          time.Duration
		status, reason string
	}{
		{0, "True", v1alpha1.ReasonMeasuring},
		{3 * time.Millisecond, "False", v1alpha1.ReasonCalibrated},
		{400 * time.Millisecond, "True", v1alpha1.ReasonAnswerTimeTooShort},
	} {
		p := podGroup(verdict.Alive)
		p.Presence.Spec.Servers.Overload.AnswerTime.Duration = 500 * time.Millisecond
		p.AnswerTimeBaseline.UsualAnswerTime = c.usual
		s := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), p)
		got := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionCalibrating)
		if got == nil || string(got.Status) != c.status || got.Reason != c.reason {
			t.Errorf("usual answer time %v: got condition %+v", c.usual, got)
		}
		if s.Reason != v1alpha1.ReasonModeAdvise {
			t.Errorf("usual answer time %v: got reason %s, want ModeAdvise", c.usual, s.Reason)
		}
	}
}
