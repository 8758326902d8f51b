package verdict_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

var (
	probeResults       = []string{"ok", "ok", "slow", "hung", "lossy", "unasked", "refused", "unreachable", "tomorrow's"}
	verdictStates      = []verdict.State{"", verdict.Alive, verdict.Suspect, verdict.Overloaded, verdict.Dead, verdict.Unknown}
	reportedNodeStates = []string{"", "alive", "suspect", "dead", "dead", "silent", "noUDP", "agentDown", "left"}
	signalSources      = []string{verdict.KubeletSource, verdict.SevererSource, verdict.HeartbeatServersSource, verdict.AgentPodSource}
)

func drawObservers(t *rapid.T, label string) []verdict.Observer {
	var l []verdict.Observer
	zones := rapid.IntRange(1, 3).Draw(t, label+"Zones")
	for i := range rapid.IntRange(0, 5).Draw(t, label) {
		o := verdict.Observer{Name: fmt.Sprint("n", i), Zone: fmt.Sprint("z", rapid.IntRange(1, zones).Draw(t, "zone"))}
		if drawRareBool(t, "standIn") {
			o.Node = "n0"
		}
		l = append(l, o)
	}
	return l
}

func drawPod(t *rapid.T, name string, now time.Time) verdict.PodEvidence {
	e := verdict.PodEvidence{
		Name: name, Incarnation: rapid.SampledFrom([]string{"", "1", "1", "1", "2"}).Draw(t, "incarnation"),
		Starting: drawRareBool(t, "starting"), Terminating: drawRareBool(t, "terminating"), HasLongTerminationGrace: rapid.Bool().Draw(t, "lingers"), ExemptFromFailover: drawRareBool(t, "paused"),
		Lease:                   rapid.SampledFrom([]verdict.LeaseState{"", verdict.LeaseLive, verdict.LeaseLive, verdict.LeaseGone}).Draw(t, "lease"),
		NodeState:               rapid.SampledFrom(verdictStates).Draw(t, "node"),
		TimedOutClients:         rapid.SampledFrom([]int{0, 0, 0, 2, 3, 40}).Draw(t, "left"),
		DisconnectedClients:     rapid.SampledFrom([]int{0, 0, 0, 2, 3, 40}).Draw(t, "broken"),
		SessionsWhenLastHealthy: rapid.SampledFrom([]int{0, 100, 2000}).Draw(t, "sessions"),
		QueueDelay:              rapid.SampledFrom([]time.Duration{0, 0, 0, 100 * time.Millisecond, time.Second}).Draw(t, "queue"),
		AssignedObservers:       drawObservers(t, "observers"),
	}
	if drawRareBool(t, "past") {
		e.StoredPenalty = verdict.PenaltyCheckpoint{
			Incarnation: "1", Penalty: 7000, PenaltyUpdatedAt: now.Add(-time.Minute),
			SuppressedUntil: now.Add(time.Duration(rapid.IntRange(-10, 10).Draw(t, "suppressed")) * time.Minute),
		}
	}
	e.Kernel = verdict.KernelObservation{
		Result:         rapid.SampledFrom([]string{"", "ok", "ok", "queueFull", "unread", "closed", "blind", "busy"}).Draw(t, "kernel"),
		PressureKind:   rapid.SampledFrom([]string{"", "", "", "throttled", "memory"}).Draw(t, "strain"),
		ObserverOnline: !drawRareBool(t, "severerOffline"), ObserverHealthy: !drawRareBool(t, "severerUnwell"), ObserverStartedAt: drawStartTime(t, now),
	}
	for _, o := range append(slices.Clone(e.AssignedObservers), verdict.Observer{Name: "stranger", Zone: "z9"}) {
		if drawRareBool(t, "mute") {
			continue
		}
		e.Observations = append(e.Observations, verdict.Observation{
			Observer: o, Result: rapid.SampledFrom(probeResults).Draw(t, "band"),
			FirstSeenAt:     now.Add(-time.Duration(rapid.IntRange(0, 8000).Draw(t, "ago")) * time.Millisecond),
			Incarnation:     rapid.SampledFrom([]string{"", "1", "1", "1", "2"}).Draw(t, "spokenTo"),
			ObserverHealthy: !drawRareBool(t, "unwell"), ObserverOnline: !drawRareBool(t, "offline"), ObserverStartedAt: drawStartTime(t, now),
			AnswerTime: rapid.SampledFrom([]time.Duration{0, 0, time.Millisecond, 300 * time.Millisecond, time.Second}).Draw(t, "answer"),
		})
	}
	return e
}

// drawStartTime returns when an observer or reporter started. For most of them, that is long ago.
func drawStartTime(t *rapid.T, now time.Time) time.Time {
	if !drawRareBool(t, "young") {
		return time.Time{}
	}
	return now.Add(-time.Duration(rapid.IntRange(0, 6000).Draw(t, "boot")) * time.Millisecond)
}

func isWarmedUp(now, booted time.Time) bool {
	return booted.IsZero() || now.Sub(booted) >= 3*time.Second
}

func drawControllerState(t *rapid.T, now time.Time) verdict.ControllerState {
	w := verdict.ControllerState{Now: now, WarmedUp: !drawRareBool(t, "cold"), FailoverPaused: drawRareBool(t, "stop")}
	switch rapid.IntRange(0, 9).Draw(t, "store") {
	case 0:
		w.StoreUnavailableFor = time.Duration(rapid.IntRange(1, 20000).Draw(t, "away")) * time.Millisecond
	case 1:
		w.StoreRecoveredAt = now.Add(-time.Duration(rapid.IntRange(0, 9000).Draw(t, "back")) * time.Millisecond)
	}
	return w
}

func drawRareBool(t *rapid.T, label string) bool { return rapid.IntRange(0, 9).Draw(t, label) == 0 }

// TestPodsUnderRandomEvidence judges random evidence again and again. Each judgement gets the results
// of the one before.
func TestPodsUnderRandomEvidence(t *testing.T) {
	t.Run("heartbeat servers", func(t *testing.T) { judgeRandomEvidence(t, drawPod) })
	t.Run("pods of a Service", func(t *testing.T) { judgeRandomEvidence(t, drawServicePod) })
}

// drawServicePod is drawPod without the evidence that only heartbeat servers give.
func drawServicePod(t *rapid.T, name string, now time.Time) verdict.PodEvidence {
	e := drawPod(t, name, now)
	e.IsServicePod = true
	e.Lease, e.QueueDelay, e.TimedOutClients, e.DisconnectedClients = "", 0, 0, 0
	for i := range e.Observations {
		e.Observations[i].PodHasAnswered = !drawRareBool(t, "neverAnswered")
	}
	return e
}

func judgeRandomEvidence(t *testing.T, drawPod func(*rapid.T, string, time.Time) verdict.PodEvidence) {
	rapid.Check(t, func(t *rapid.T) {
		now := epoch
		var last verdict.Judgement
		policy := verdict.PodPolicy{}
		for range rapid.IntRange(1, 6).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(0, 12000).Draw(t, "later")) * time.Millisecond)
			w := drawControllerState(t, now)
			var ev []verdict.PodEvidence
			for i := range rapid.IntRange(0, 8).Draw(t, "servers") {
				ev = append(ev, drawPod(t, fmt.Sprint("s", i), now))
			}
			j := judgeByKind(w, policy, ev, last.Verdicts, last.Brake)
			checkPods(t, w, ev, last, j)

			slices.Reverse(ev)
			turned := judgeByKind(w, policy, ev, maps.Clone(last.Verdicts), last.Brake)
			if d := cmp.Diff(j, turned); d != "" {
				t.Fatalf("the order of the evidence changes the judgement:\n%s", d)
			}
			last = j
			if len(ev) > 0 && ev[0].IsServicePod {
				continue // the verdict on a pod depends on the last verdicts on its peers, so a second judgement may differ
			}
			again := judgeByKind(w, policy, ev, j.Verdicts, j.Brake)
			if d := cmp.Diff(j, again); d != "" {
				t.Fatalf("judging again at the same moment changes the judgement:\n%s", d)
			}
			checkRecheckTime(t, w.Now, j.RecheckAt, func(at time.Time) verdict.Judgement {
				later := w
				later.Now = at
				if w.StoreUnavailableFor > 0 {
					later.StoreUnavailableFor += at.Sub(now)
				}
				return judgeByKind(later, policy, ev, j.Verdicts, j.Brake)
			}, j)
		}
	})
}

// checkRecheckTime checks that time alone doesn't change the judgement before RecheckAt.
func checkRecheckTime(t *rapid.T, now, next time.Time, judge func(time.Time) verdict.Judgement, j verdict.Judgement) {
	if !next.IsZero() && !next.After(now) {
		t.Fatalf("RecheckAt is %v, want later than now, %v", next, now)
	}
	before := now.Add(time.Hour)
	if !next.IsZero() {
		before = next.Add(-1)
	}
	if d := cmp.Diff(j, judge(before)); d != "" {
		t.Fatalf("time alone changes the judgement before RecheckAt (%v):\n%s", next, d)
	}
	if !next.IsZero() && cmp.Equal(j, judge(next)) {
		t.Fatalf("nothing changes at RecheckAt (%v)", next)
	}
}

func checkPods(t *rapid.T, controller verdict.ControllerState, ev []verdict.PodEvidence, last, j verdict.Judgement) {
	lost, total, healthy := 0, 0, 0
	for _, e := range ev {
		v, was := j.Verdicts[e.Name], last.Verdicts[e.Name]
		exempt := e.Starting || e.Terminating && !e.HasLongTerminationGrace || e.ExemptFromFailover
		switch {
		case v.FailureProven && !v.State.IsFailed():
			t.Fatalf("%s is %s, but Proven, which only a failed server can be", e.Name, v.State)
		case v.State.IsFailed() && exempt:
			t.Fatalf("%s is %s, though it is starting, terminating or paused", e.Name, v.State)
		case v.State.IsFailed() && !v.FailureProven && !was.State.IsFailed() && !was.StateWithoutExemption.IsFailed():
			t.Fatalf("%s became %s without a proof", e.Name, v.State)
		case v.FailureProven:
			checkTwoSources(t, controller, e, v, ev)
		case (was.State.IsFailed() || !was.FailedAt.IsZero()) && v.State == verdict.Alive && countReports(controller.Now, e, "ok", "unasked") < len(e.AssignedObservers)/2+1:
			t.Fatalf("%s recovered without a majority", e.Name)
		}
		if v.State.IsFailed() || v.State == verdict.Suspect {
			if v.DetectedAt.IsZero() || v.DetectedAt.After(controller.Now) {
				t.Fatalf("%s is %s, detected at %v", e.Name, v.State, v.DetectedAt)
			}
		}
		if v.Message == "" || v.Reason == "" || v.Since.IsZero() || v.Since.After(controller.Now) {
			t.Fatalf("%s: incomplete verdict %+v", e.Name, v)
		}
		if e.Starting || e.Terminating && !v.State.IsFailed() {
			continue
		}
		total++
		if v.State.IsFailed() || v.StateWithoutExemption.IsFailed() {
			lost++
		}
		if v.State == verdict.Alive || v.State == verdict.Suspect && v.StateWithoutExemption == "" || v.Reason == verdict.ReasonCannotProbe {
			healthy++ // an upper bound, because some of these pods aren't healthy
		}
	}
	sure := controller.WarmedUp && !controller.FailoverPaused && controller.StoreUnavailableFor < verdict.StoreOutageLimit
	if !sure && !j.Brake.FailoverStopped {
		t.Fatalf("failover isn't stopped while the controller is starting, paused or without etcd: %+v", controller)
	}
	// The hung pods of a Service don't count toward this limit.
	if lost > 1 && !ev[0].IsServicePod && float64(lost) > 0.15*float64(total) && !j.Brake.FailoverStopped {
		t.Fatalf("failover isn't stopped with %d of %d servers failed", lost, total)
	}
	if 2*healthy < total && !j.Brake.FailoverStopped {
		t.Fatalf("failover isn't stopped with at most %d of %d servers healthy", healthy, total)
	}
	if j.Brake.FailoverStopped == (j.Brake.Reason == "" || j.Brake.Message == "") {
		t.Fatalf("want a reason and a message exactly while failover is stopped, got %+v", j.Brake)
	}
}

// countReports returns how many assigned observers have a usable report with one of these results.
func countReports(now time.Time, e verdict.PodEvidence, results ...string) int {
	return len(observersReporting(now, e, results...))
}

func observersReporting(now time.Time, e verdict.PodEvidence, results ...string) (l []verdict.Observer) {
	for _, o := range e.Observations {
		current := o.Incarnation == "" || e.Incarnation == "" || o.Incarnation == e.Incarnation
		if o.ObserverOnline && o.ObserverHealthy && isWarmedUp(now, o.ObserverStartedAt) && current && slices.Contains(results, o.Result) && slices.Contains(e.AssignedObservers, o.Observer) {
			l = append(l, o.Observer)
		}
	}
	return l
}

// checkTwoSources checks that a proven failure has enough evidence: a majority of observers in two failure
// domains, or one observer and another kind of evidence. It is a simple version of the rules in
// tryProveFailure.
func checkTwoSources(t *rapid.T, controller verdict.ControllerState, e verdict.PodEvidence, v verdict.Verdict, all []verdict.PodEvidence) {
	now := controller.Now
	reporters := observersReporting(now, e, "refused", "unreachable")
	if v.State == verdict.Overloaded {
		reporters = observersReporting(now, e, "slow", "hung")
	}
	zones, assigned := map[string]bool{}, map[string]bool{}
	for _, o := range e.AssignedObservers {
		assigned[o.Zone] = true
	}
	for _, o := range reporters {
		if len(assigned) > 1 {
			zones[o.Zone] = true
		} else {
			machine := o.Node
			if o.IsAgent() {
				machine = o.Name
			}
			zones[machine] = true
		}
	}
	majority := 2*len(reporters) > len(e.AssignedObservers)
	storeTrusted := controller.StoreUnavailableFor < verdict.StoreOutageLimit && (controller.StoreRecoveredAt.IsZero() || controller.Now.Sub(controller.StoreRecoveredAt) >= verdict.StoreOutageLimit)
	leaseGone := e.Lease == verdict.LeaseGone && storeTrusted
	other := leaseGone || e.NodeState == verdict.Dead
	if v.Reason == verdict.ReasonRefused {
		other = other || e.DisconnectedClients >= 3
	}
	if v.State == verdict.Overloaded {
		other = leaseGone || e.QueueDelay > verdict.DefaultMaxAnswerTime || e.TimedOutClients >= 3 || kernelConfirms(now, e, all)
	}
	two := majority && len(zones) >= 2 || len(reporters) >= 1 && other
	if v.State == verdict.Overloaded && e.Kernel.Result == "queueFull" && kernelConfirms(now, e, all) {
		two = two || countReports(now, e, "unreachable") >= 1
	}
	if !two || len(v.EvidenceSources) < 2 {
		t.Fatalf("%s is %s without two independent witnesses: observers %v, zones %v, other evidence %v: %s", e.Name, v.State, reporters, zones, other, v.Message)
	}
}

// kernelConfirms reports whether the report of a pod's kernel confirms a single observer.
func kernelConfirms(now time.Time, e verdict.PodEvidence, all []verdict.PodEvidence) bool {
	counts := func(k verdict.KernelObservation) bool {
		return k.ObserverOnline && k.ObserverHealthy && isWarmedUp(now, k.ObserverStartedAt)
	}
	underPressure := 0
	for _, o := range all {
		if counts(o.Kernel) && o.Kernel.PressureKind != "" {
			underPressure++
		}
	}
	widespread := underPressure >= 2 && underPressure > len(all)-underPressure
	hangs, throttled := slices.Contains([]string{"queueFull", "unread"}, e.Kernel.Result), e.Kernel.PressureKind != "" && !widespread
	prompt := e
	prompt.Observations = slices.DeleteFunc(slices.Clone(e.Observations), func(o verdict.Observation) bool { return o.AnswerTime >= verdict.DefaultMaxAnswerTime/2 })
	half := len(e.AssignedObservers) / 2
	return counts(e.Kernel) && (hangs && countReports(now, e, "ok") <= half || throttled && countReports(now, prompt, "ok") <= half)
}

// TestNodesUnderRandomEvidence is like TestPodsUnderRandomEvidence, for nodes.
func TestNodesUnderRandomEvidence(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := epoch
		var last verdict.Judgement
		for range rapid.IntRange(1, 6).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(0, 12000).Draw(t, "later")) * time.Millisecond)
			w := drawControllerState(t, now)
			var ev []verdict.NodeEvidence
			for i := range rapid.IntRange(0, 8).Draw(t, "nodes") {
				ev = append(ev, drawNode(t, fmt.Sprint("m", i), now))
			}
			j := verdict.JudgeNodes(w, ev, 0, last.Verdicts, last.Brake)
			lost := 0
			for _, e := range ev {
				v := j.Verdicts[e.Name]
				if v.State == verdict.Dead {
					lost++
				}
				if v.State == verdict.Dead && !v.FailureProven && last.Verdicts[e.Name].State != verdict.Dead {
					t.Fatalf("%s became Dead without a proof", e.Name)
				}
				if v.FailureProven {
					checkNodeProof(t, now, e, v)
				}
			}
			if lost > 1 && float64(lost) > 0.15*float64(len(ev)) && !j.Brake.FailoverStopped {
				t.Fatalf("failover isn't stopped with %d of %d nodes failed", lost, len(ev))
			}
			if d := cmp.Diff(j, verdict.JudgeNodes(w, ev, 0, j.Verdicts, j.Brake)); d != "" {
				t.Fatalf("judging again at the same moment changes the judgement:\n%s", d)
			}
			checkRecheckTime(t, w.Now, j.RecheckAt, func(at time.Time) verdict.Judgement {
				later := w
				later.Now = at
				if w.StoreUnavailableFor > 0 {
					later.StoreUnavailableFor += at.Sub(now)
				}
				return verdict.JudgeNodes(later, ev, 0, j.Verdicts, j.Brake)
			}, j)
			last = j
		}
	})
}

func drawNode(t *rapid.T, name string, now time.Time) verdict.NodeEvidence {
	e := verdict.NodeEvidence{Name: name, Reporters: drawObservers(t, "reporters"), Deleted: drawRareBool(t, "deleted")}
	ago := func() time.Time {
		return now.Add(-time.Duration(rapid.IntRange(0, 8000).Draw(t, "ago")) * time.Millisecond)
	}
	for range rapid.IntRange(0, 2).Draw(t, "sessions") {
		e.AgentSessions = append(e.AgentSessions, verdict.AgentSession{
			Online: rapid.IntRange(0, 3).Draw(t, "online") == 0, FirstSeenAt: ago(),
			ServerState:   rapid.SampledFrom([]verdict.State{verdict.Alive, verdict.Alive, verdict.Suspect, verdict.Dead}).Draw(t, "server"),
			PresumedEnded: drawRareBool(t, "deserted"),
		})
	}
	for _, r := range e.Reporters {
		if !drawRareBool(t, "mute") {
			e.Reports = append(e.Reports, verdict.NodeReport{Reporter: r, State: rapid.SampledFrom(reportedNodeStates).Draw(t, "says"), FirstSeenAt: ago(),
				ReporterHealthy: !drawRareBool(t, "unwell"), ReporterOnline: !drawRareBool(t, "offline"), ReporterStartedAt: drawStartTime(t, now)})
		}
	}
	for _, name := range signalSources {
		if drawRareBool(t, name) {
			e.Reports = append(e.Reports, verdict.NodeReport{Reporter: verdict.Observer{Name: name}, ReporterHealthy: true, ReporterOnline: true, FirstSeenAt: ago(),
				State: rapid.SampledFrom([]string{verdict.SignalAlive, verdict.SignalGone}).Draw(t, "witness says")})
		}
	}
	return e
}

// checkNodeProof checks that a proven failure of a node has enough evidence: a heartbeat server reports that
// the heartbeats stopped, or all servers that heard them are gone. Two reporters get no answer, and nothing shows that the machine runs.
func checkNodeProof(t *rapid.T, now time.Time, e verdict.NodeEvidence, v verdict.Verdict) {
	dead, silent, gone := map[string]bool{}, map[string]bool{}, false
	for _, w := range e.Reports {
		if !w.ReporterOnline || !w.ReporterHealthy || !isWarmedUp(now, w.ReporterStartedAt) {
			continue
		}
		switch w.State {
		case "dead":
			dead[w.Reporter.Name] = true
		case "silent":
			silent[w.Reporter.Name] = true
		case verdict.SignalGone:
			gone = gone || w.Reporter.Name != verdict.AgentPodSource
		case verdict.SignalAlive:
			if w.Reporter.Name == verdict.SevererSource {
				t.Fatalf("%s is Dead, though its severer reports", e.Name)
			}
		case "alive", "noUDP", "agentDown":
			t.Fatalf("%s is Dead, though %s reports %s", e.Name, w.Reporter.Name, w.State)
		}
	}
	offline, probablyOffline := 0, 0
	for _, b := range e.AgentSessions {
		switch {
		case b.PresumedEnded:
			probablyOffline++
		case b.ServerState == verdict.Alive && b.Online:
			t.Fatalf("%s is Dead, though it sends heartbeats", e.Name)
		case b.ServerState == verdict.Alive:
			offline++
		case b.ServerState == verdict.Suspect && b.Online:
			probablyOffline = -9 // a Suspect server still has the session, so no such session is evidence
		case b.ServerState == verdict.Suspect:
			probablyOffline++
		}
	}
	offline += max(probablyOffline, 0)
	if gone { // other evidence confirms the reporters that don't know whether the machine runs
		maps.Copy(dead, silent)
	}
	if len(dead) < 2 || offline == 0 || len(v.EvidenceSources) < 3 {
		t.Fatalf("%s is Dead with too little evidence: reported by %v, and %d of its sessions stopped", e.Name, dead, offline)
	}
}
