package plan_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/decision/verdict/scenario"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// TestScenarios replays testdata/*.txt. These lines are possible:
//
//	policy    mode=MODE maxServers=N rate=N answer=D stay restart=D maxLoad=N
//	          spread=MODE spreadRate=N barred=REASON busy=REASON maxRestarts=N restarted=true nodesFrozen=true
//	frozen REASON | thawed | doubt D
//	server S  state=STATE reason=REASON stalled unproven old suppressed=D sessions=N capacity=N load=N queueDelay=D answer=D
//	          noAddress exempt astray out drained returned advised shedding newest replacing deaf
//	          lastEndpoint unowned failedNode terminating
//	                                                    (KEY=false resets it)
//	active F  server=S reason=REASON pending=N targets=S:WEIGHT,… rate=N waits  | done
//	          (with a rate its pace is adjusted; without one it only counts)
//	drain S   plans the move for a pod that a person drains
//
// The test only prints decisions. To carry them out, a scenario changes the pods and Failovers in its
// next lines.
func TestScenarios(t *testing.T) {
	scenario.RunAll(t, "testdata/*.txt", func() scenario.Judge {
		return &scenarioJudge{policy: plan.Policy{Mode: plan.ModeAutomatic}, pods: map[string]*plan.PodState{}, active: map[string]*plan.ActiveFailover{}, paces: map[string]plan.MovePace{}}
	})
}

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

type scenarioJudge struct {
	policy      plan.Policy
	arePods     bool
	brake       verdict.Brake
	pods        map[string]*plan.PodState
	active      map[string]*plan.ActiveFailover
	paces       map[string]plan.MovePace
	podToDrain  string
	lastBalance plan.BalanceStatus
}

func plannerFor(arePods bool) func(time.Time, plan.Policy, verdict.Brake, []plan.PodState, []plan.ActiveFailover) plan.Decision {
	if arePods {
		return plan.DecideForPods
	}
	return plan.DecideForHeartbeatServers
}

func (b *scenarioJudge) Judge(at time.Duration) (lines []string, next time.Duration) {
	var pods []plan.PodState
	for _, s := range b.pods {
		pods = append(pods, *s)
	}
	var active []plan.ActiveFailover
	for _, name := range slices.Sorted(maps.Keys(b.active)) {
		active = append(active, *b.active[name])
	}
	d := plannerFor(b.arePods)(epoch.Add(at), b.policy, b.brake, pods, active)
	b.policy.History = d.History
	for _, m := range d.Moves {
		lines = append(lines, formatMove(m))
	}
	if d.Balance != b.lastBalance {
		b.lastBalance = d.Balance
		lines = append(lines, fmt.Sprintf("%s: %s", d.Balance.Reason, d.Balance.Message))
	}
	for _, shed := range d.ShedOrders {
		lines = append(lines, fmt.Sprintf("shed %s, for %v: %s", shed.Server, shed.RetryAfter, shed.Reason))
	}
	for _, name := range slices.Sorted(maps.Keys(b.paces)) {
		last := b.paces[name]
		m := *b.active[name]
		m.Pace = last
		now := plan.AdjustPace(epoch.Add(at), b.policy, b.brake, m, pods, active)
		b.paces[name] = now
		if now.Rate != last.Rate || now.HoldReason != last.HoldReason || !slices.Equal(now.Targets, last.Targets) {
			lines = append(lines, fmt.Sprintf("%s goes on at %v/s to %s %s", name, now.Rate, formatTargets(now.Targets), now.HoldReason))
		}
		d.NextDecisionAt = timing.Earliest(d.NextDecisionAt, now.NextAdjustAt)
	}
	if b.podToDrain != "" {
		m, blocked := plan.DrainMove(b.policy, b.podToDrain, pods, active)
		if blocked == "" {
			blocked = formatMove(m)
		}
		lines, b.podToDrain = append(lines, blocked), ""
	}
	if len(d.PodsToReadmit) > 0 {
		lines = append(lines, "readmit "+strings.Join(d.PodsToReadmit, " "))
	}
	switch next := d.InServiceRestart; {
	case next.WaitsFor != "":
		lines = append(lines, next.Pod+" waits for "+next.WaitsFor)
	case d.PodToRestart == "":
	case d.PodToRestart == next.Pod:
		lines = append(lines, "restart "+d.PodToRestart+" in service")
	default:
		lines = append(lines, "restart "+d.PodToRestart)
	}
	if d.BlockedByCapacity {
		lines = append(lines, "no headroom")
	}
	if d.BlockedMessage != "" {
		lines = append(lines, "blocked: "+d.BlockedMessage)
	}
	if len(lines) == 0 && !d.NextDecisionAt.IsZero() {
		lines = append(lines, "nothing yet")
	}
	if len(lines) == 0 {
		lines = append(lines, "nothing")
	}
	if d.NextDecisionAt.IsZero() {
		return lines, 0
	}
	return lines, d.NextDecisionAt.Sub(epoch)
}

func formatMove(m plan.ClientMove) string {
	what, verb := "all", "move"
	if m.ClientsToMove > 0 {
		what = strconv.Itoa(m.ClientsToMove)
	}
	if m.AdviseOnly {
		verb = "advise to move"
	}
	if m.ConnectionsToKeep > 0 {
		what += fmt.Sprintf(", until %d are left,", m.ConnectionsToKeep)
	}
	return fmt.Sprintf("%s %s of %d from %s (%s) to %s, %d at once, then %v/s: %s",
		verb, what, m.TotalClients, m.Pod, m.Reason, formatTargets(m.Targets), m.FirstWaveSize, m.Rate, m.Evidence)
}

func formatTargets(l []plan.MoveTarget) string {
	var to []string
	for _, t := range l {
		to = append(to, fmt.Sprintf("%s:%d", t.Pod, t.Weight))
	}
	return strings.Join(to, " ")
}

func (b *scenarioJudge) Apply(l scenario.EvidenceLine) error {
	now := epoch.Add(l.At)
	switch l.Verb {
	case "frozen":
		b.brake = verdict.Brake{FailoverStopped: true, Reason: l.Subject, Message: "the judge's words"}
		return nil
	case "thawed":
		b.brake = verdict.Brake{}
		return nil
	case "doubt":
		d, err := time.ParseDuration(l.Subject)
		b.brake.DelayFailoverUntil = now.Add(d)
		return err
	case "drain":
		b.podToDrain = l.Subject
		return nil
	}
	s := b.pods[l.Subject]
	if l.Verb == "server" && s == nil {
		s = &plan.PodState{Name: l.Subject, Incarnation: "1", Address: l.Subject + ":1883",
			Verdict: verdict.Verdict{State: verdict.Alive, Since: now.Add(-time.Hour), Message: "answers"}}
		b.pods[l.Subject] = s
	}
	a := b.active[l.Subject]
	if l.Verb == "active" && a == nil {
		a = &plan.ActiveFailover{Name: l.Subject, StartedAt: now}
		b.active[l.Subject] = a
	}
	for _, arg := range l.Args {
		var err error
		switch l.Verb {
		case "policy":
			err = b.applyPolicyArg(now, arg)
		case "server":
			err = applyServerArg(now, s, arg)
		case "active":
			err = b.applyActiveArg(now, a, arg)
		default:
			return fmt.Errorf("unknown verb %q", l.Verb)
		}
		if err != nil {
			return fmt.Errorf("%s=%s: %w", arg.Key, arg.Value, err)
		}
	}
	return nil
}

var errUnknownKey = fmt.Errorf("unknown key")

func (b *scenarioJudge) applyPolicyArg(now time.Time, a scenario.Arg) (err error) {
	switch a.Key {
	case "mode":
		b.policy.Mode = plan.FailoverMode(a.Value)
	case "maxServers":
		var n int
		n, err = strconv.Atoi(a.Value)
		b.policy.MaxOutOfService = func(int) int { return n }
	case "restart":
		b.policy.RestartOverloadedAfter, err = time.ParseDuration(a.Value)
	case "maxRestarts":
		b.policy.MaxRestarts, err = strconv.Atoi(a.Value)
	case "restarted":
		b.policy.RecentRestarts = append(b.policy.RecentRestarts, now)
	case "nodesFrozen":
		b.policy.NodesStopFailover = a.Value == "true"
	case "maxLoad":
		b.policy.MaxLoadPercent, err = strconv.Atoi(a.Value)
	case "stay":
		b.arePods = a.Value == "true"
	case "spread":
		b.policy.ConnectionRebalance.Mode = plan.FailoverMode(a.Value)
	case "spreadRate":
		b.policy.ConnectionRebalance.Rate, err = strconv.ParseFloat(a.Value, 64)
	case "barred":
		b.policy.ConnectionRebalance.PermanentBlocker = parseBlocker(a.Value)
	case "busy":
		b.policy.ConnectionRebalance.TemporaryBlocker = parseBlocker(a.Value)
	case "answer":
		b.policy.MaxAnswerTime, err = time.ParseDuration(a.Value)
	case "rate":
		b.policy.Rate, err = strconv.ParseFloat(a.Value, 64)
	default:
		return errUnknownKey
	}
	return err
}

// parseBlocker returns the BalanceStatus for a reason. The reason "none" returns an empty one.
func parseBlocker(reason string) plan.BalanceStatus {
	if reason == "none" {
		return plan.BalanceStatus{}
	}
	return plan.BalanceStatus{Reason: reason, Message: "the cluster's words"}
}

func applyServerArg(now time.Time, s *plan.PodState, a scenario.Arg) (err error) {
	on := a.Value == "true"
	switch a.Key {
	case "state":
		s.Verdict = verdict.Verdict{State: verdict.State(a.Value), Since: now, Message: "it is " + a.Value}
		if s.Verdict.State.IsFailed() {
			s.Verdict.FailureProven, s.Verdict.DetectedAt = true, now
		}
	case "reason":
		s.Verdict.Reason = a.Value
	case "stalled":
		s.Verdict.StalledSince = now
	case "unproven":
		s.Verdict.FailureProven = false
	case "old":
		s.Verdict.IsOldFailure = on
	case "sessions":
		s.Sessions, err = strconv.Atoi(a.Value)
	case "capacity":
		s.Capacity, err = strconv.Atoi(a.Value)
	case "load":
		var percent int
		percent, err = strconv.Atoi(a.Value)
		s.Verdict.Load.AtLeast = float64(percent) / 100
	case "zone":
		s.RoutingZone = a.Value
	case "node":
		s.RoutingNode = a.Value
	case "queueDelay":
		s.QueueDelay, err = time.ParseDuration(a.Value)
	case "answer":
		s.AnswerTime, err = time.ParseDuration(a.Value)
	case "suppressed":
		var d time.Duration
		if d, err = time.ParseDuration(a.Value); d > 0 {
			s.Verdict.FlapSuppressedUntil = now.Add(d)
		} else {
			s.Verdict.FlapSuppressedUntil = time.Time{}
		}
	case "shedding":
		s.RefusingNewClients = on
	case "deaf":
		s.ProcessNotRestarted, s.Verdict.Reason = on, verdict.ReasonRefused
	case "replacing":
		s.BeingReplaced = on
	case "terminating":
		s.Terminating = on
	case "lastEndpoint":
		s.IsLastEndpoint = on
	case "unowned":
		s.WhyNotReplaced = "no workload would replace it"
	case "failedNode":
		s.FailedNode = "node"
	case "newest":
		s.IsNewestRevision = on
	case "noAddress":
		s.CannotReceive = true
	case "astray":
		s.ServiceLacksAcceptingLabel = on
	case "exempt":
		s.ExemptFromFailover = on
	case "out":
		s.OutOfService = on
	case "drained":
		s.Drained = on
	case "returned":
		s.FailbackPending = on
	case "advised":
		s.HasAdvisoryFailover = on
	default:
		return errUnknownKey
	}
	return err
}

func (b *scenarioJudge) applyActiveArg(now time.Time, f *plan.ActiveFailover, a scenario.Arg) (err error) {
	switch a.Key {
	case "server":
		f.Pod = a.Value
	case "reason":
		f.Reason = a.Value
	case "pending":
		f.PendingClients, err = strconv.Atoi(a.Value)
	case "targets":
		for t := range strings.SplitSeq(a.Value, ",") {
			name, weight, _ := strings.Cut(t, ":")
			n, err := strconv.Atoi(weight)
			if err != nil {
				return err
			}
			f.Targets = append(f.Targets, plan.MoveTarget{Pod: name, Address: name + ":1883", Weight: n})
		}
	case "rate":
		var rate float64
		rate, err = strconv.ParseFloat(a.Value, 64)
		b.paces[f.Name] = plan.MovePace{Rate: rate, Targets: f.Targets, DesiredRate: rate, AdjustedAt: now}
	case "waits":
		f.WaitingToStart = a.Value == "true"
	case "done":
		delete(b.active, f.Name)
		delete(b.paces, f.Name)
	default:
		return errUnknownKey
	}
	return err
}
