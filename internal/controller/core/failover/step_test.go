package failover

import (
	"reflect"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

var start = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// scene is one step: the situation, and the expected result.
type scene struct {
	name string
	// These fields describe the Failover. By default, its server has failed, and it began ten
	// seconds ago.
	reason v1alpha1.FailoverReason
	count  int32
	fresh  bool // not begun
	was    v1alpha1.FailoverStatus
	// change changes the rest of the situation.
	change func(*Facts, *Memory)

	outcome         string
	moved, pending  int32
	lost            int32
	put, withdrawn  bool
	stalled, firsts bool
}

func TestAdvanceSetsFailoverOutcome(t *testing.T) {
	live := func(f *Facts, sessions int) {
		f.Server.Live = true
		f.Server.Record.Sessions = map[string]int{"im/apps": sessions}
	}
	taken := func(f *Facts, t record.TakeoverCounts) {
		f.TakenOver = func(string) record.TakeoverCounts { return t }
	}
	for _, s := range []scene{
		{name: "a new failover writes a directive", fresh: true, outcome: v1alpha1.ReasonMoving, put: true, pending: 100},
		{name: "clients that left before the failover count as moved", fresh: true,
			change:  func(f *Facts, _ *Memory) { taken(f, record.TakeoverCounts{Late: 7}) },
			outcome: v1alpha1.ReasonMoving, put: true, moved: 7, pending: 93, firsts: true},
		{name: "mode Advise moves no clients", fresh: true, change: func(f *Facts, _ *Memory) { f.Mode = v1alpha1.ModeAdvise },
			outcome: v1alpha1.ReasonAdvised},
		{name: "a user's drain moves clients in every mode", fresh: true, reason: v1alpha1.FailoverDrain,
			change:  func(f *Facts, _ *Memory) { f.Mode = v1alpha1.ModeOff; f.State = verdict.Alive },
			outcome: v1alpha1.ReasonMoving, put: true, pending: 100},
		{name: "a new failover is cancelled while Rollcall is paused", fresh: true, change: func(f *Facts, _ *Memory) { f.Forbidden = "Paused." },
			outcome: v1alpha1.ReasonCancelled},
		{name: "a new failover waits without receivers", fresh: true, change: func(f *Facts, _ *Memory) { f.Choice = Choice{Blocked: "full"} },
			outcome: v1alpha1.ReasonNoHeadroom, pending: 100},
		{name: "a new failover does nothing if the server answers again", fresh: true, change: func(f *Facts, _ *Memory) { f.State = verdict.Alive },
			outcome: v1alpha1.ReasonRecovered, pending: 100},
		{name: "a new failover waits while failover is stopped", fresh: true, change: func(f *Facts, _ *Memory) { f.Plan.Brake.Frozen = true },
			outcome: v1alpha1.ReasonPending, pending: 100},
		{name: "a user's drain doesn't wait while failover is stopped", fresh: true, reason: v1alpha1.FailoverDrain,
			change:  func(f *Facts, _ *Memory) { f.Plan.Brake.Frozen = true },
			outcome: v1alpha1.ReasonMoving, put: true, pending: 100},
		{name: "a new leader continues a directive that isn't in the status yet", fresh: true,
			change: func(f *Facts, _ *Memory) {
				f.Directive, f.Choice = &record.Directive{Failover: "im/fo", Incarnation: "now", Rate: 400}, Choice{}
				taken(f, record.TakeoverCounts{Late: 20})
			},
			outcome: v1alpha1.ReasonMoving, moved: 20, pending: 80, firsts: true},
		{name: "a directive to an earlier process of the server is replaced", fresh: true,
			change: func(f *Facts, _ *Memory) {
				f.Directive = &record.Directive{Failover: "im/fo", Incarnation: "before", Rate: 400}
			},
			outcome: v1alpha1.ReasonMoving, put: true, pending: 100},
		{name: "a directive that isn't in the status yet is withdrawn while Rollcall is paused", fresh: true,
			change: func(f *Facts, _ *Memory) {
				f.Directive, f.Choice, f.Forbidden = &record.Directive{Failover: "im/fo", Incarnation: "now"}, Choice{}, "Paused."
			},
			outcome: v1alpha1.ReasonCancelled, withdrawn: true},
		{name: "a new failover is cancelled if the server has restarted and is healthy", fresh: true,
			change:  func(f *Facts, m *Memory) { f.State = verdict.Alive; m.Incarnation = "before" },
			outcome: v1alpha1.ReasonCancelled},

		{name: "only clients that moved after the start count",
			change: func(f *Facts, m *Memory) {
				m.Base = record.TakeoverCounts{Directed: 10}
				taken(f, record.TakeoverCounts{Directed: 30, Late: 5})
			},
			outcome: v1alpha1.ReasonMoving, moved: 25, pending: 75, firsts: true},
		{name: "the number of moved clients never decreases", was: v1alpha1.FailoverStatus{Moved: 40, FirstMovedAt: new(cluster.APIMicroTime(start))},
			outcome: v1alpha1.ReasonMoving, moved: 40, pending: 60, stalled: true},
		{name: "no clients are pending if more have moved than expected",
			change:  func(f *Facts, _ *Memory) { taken(f, record.TakeoverCounts{Directed: 120}) },
			outcome: v1alpha1.ReasonMoved, moved: 120, firsts: true},
		{name: "the failover ends when the server reports no clients",
			change: func(f *Facts, _ *Memory) { live(f, 0); taken(f, record.TakeoverCounts{Directed: 90}) },
			was:    v1alpha1.FailoverStatus{Moved: 90, FirstMovedAt: new(cluster.APIMicroTime(start))}, outcome: v1alpha1.ReasonMoved, moved: 90},
		{name: "clients that went offline on the server count as lost", change: func(f *Facts, m *Memory) {
			live(f, 0)
			taken(f, record.TakeoverCounts{Directed: 90})
			f.Server.Record.EndedSessions, m.Ended = 47, 40
		}, was: v1alpha1.FailoverStatus{Moved: 90, FirstMovedAt: new(cluster.APIMicroTime(start))}, outcome: v1alpha1.ReasonMoved, moved: 90, lost: 7},
		{name: "no client counts as both lost and moved", change: func(f *Facts, _ *Memory) {
			taken(f, record.TakeoverCounts{Directed: 98})
			f.Server.Record.EndedSessions = 5
		}, outcome: v1alpha1.ReasonMoved, moved: 98, lost: 2, firsts: true},
		{name: "clients that went offline on another process don't count as lost", change: func(f *Facts, _ *Memory) { f.Server.Record.Incarnation, f.Server.Record.EndedSessions = "later", 5 },
			outcome: v1alpha1.ReasonMoving, pending: 100, stalled: true},
		{name: "the failover doesn't end while the server's empty record is new", change: func(f *Facts, _ *Memory) { live(f, 0); f.Server.WrittenAt = f.Now },
			outcome: v1alpha1.ReasonMoving, pending: 100, stalled: true},
		{name: "the last record of a dead server doesn't end the failover", change: func(f *Facts, _ *Memory) { live(f, 0); f.Server.Live = false },
			outcome: v1alpha1.ReasonMoving, pending: 100, stalled: true},
		{name: "clients without a session on the server or in etcd aren't pending", change: func(_ *Facts, m *Memory) { m.Remaining = 4 },
			outcome: v1alpha1.ReasonMoving, pending: 4},
		{name: "a server that answers again keeps its other clients", change: func(f *Facts, _ *Memory) { live(f, 30); f.State = verdict.Alive },
			outcome: v1alpha1.ReasonRecovered, pending: 100},
		{name: "the drain of a healthy server continues", reason: v1alpha1.FailoverDrain,
			change:  func(f *Facts, _ *Memory) { live(f, 30); f.State = verdict.Alive },
			outcome: v1alpha1.ReasonMoving, pending: 100, stalled: true},
		{name: "a failover ends at its deadline, and the directive stays",
			change:  func(f *Facts, _ *Memory) { f.Now = start.Add(MinDeadline) },
			outcome: v1alpha1.ReasonTimedOut, pending: 100},
		{name: "a failover of many clients has a later deadline",
			change:  func(f *Facts, m *Memory) { f.Now = start.Add(MinDeadline); m.Clients = 20000 },
			outcome: v1alpha1.ReasonMoving, pending: 20000, stalled: true},
		{name: "a failover that was held has a later deadline",
			change:  func(f *Facts, m *Memory) { f.Now, m.Stood = start.Add(2*MinDeadline-1), MinDeadline },
			outcome: v1alpha1.ReasonMoving, pending: 100, stalled: true},
		{name: "a failover at a low rate has a later deadline", reason: v1alpha1.FailoverReturned, count: 10000,
			change: func(f *Facts, m *Memory) {
				f.Now, f.State, m.Slowest = start.Add(3000*time.Second-1), verdict.Alive, 10
			},
			outcome: v1alpha1.ReasonMoving, pending: 10000, stalled: true},
		{name: "a failover at a low rate ends at its deadline", reason: v1alpha1.FailoverReturned, count: 10000,
			change: func(f *Facts, m *Memory) {
				f.Now, f.State, m.Slowest = start.Add(3000*time.Second), verdict.Alive, 10
			},
			outcome: v1alpha1.ReasonTimedOut, pending: 10000, withdrawn: true},
		{name: "the last clients get a minute after the last progress", was: v1alpha1.FailoverStatus{Moved: 15990, FirstMovedAt: new(cluster.APIMicroTime(start))},
			change: func(f *Facts, m *Memory) {
				m.Clients, m.Slowest, m.Grown = 16000, 10, start.Add(time.Minute)
				f.Now = m.Grown.Add(MinDeadline - 1)
			},
			outcome: v1alpha1.ReasonMoving, moved: 15990, pending: 10, stalled: true},
		{name: "a failover ends a minute after the last progress", was: v1alpha1.FailoverStatus{Moved: 15990, FirstMovedAt: new(cluster.APIMicroTime(start))},
			change: func(f *Facts, m *Memory) {
				m.Clients, m.Slowest, m.Grown = 16000, 10, start.Add(time.Minute)
				f.Now = m.Grown.Add(MinDeadline)
			},
			outcome: v1alpha1.ReasonTimedOut, moved: 15990, pending: 10},
		{name: "a pause withdraws the directive", change: func(f *Facts, _ *Memory) { f.Forbidden = "Paused." },
			outcome: v1alpha1.ReasonCancelled, withdrawn: true},
		{name: "a directive that etcd has lost is written again", change: func(f *Facts, _ *Memory) { f.Directive = nil },
			outcome: v1alpha1.ReasonMoving, put: true, pending: 100},
		{name: "a lost directive isn't written again while failover is stopped", change: func(f *Facts, _ *Memory) { f.Directive, f.Plan.Brake.Frozen = nil, true },
			outcome: v1alpha1.ReasonMoving, pending: 100, stalled: true},
		{name: "a new directive isn't written again before the watch shows it",
			change:  func(f *Facts, m *Memory) { f.Directive = nil; m.Put = f.Now },
			outcome: v1alpha1.ReasonMoving, pending: 100},
		{name: "a directive of another failover ends this one",
			change:  func(f *Facts, _ *Memory) { f.Directive = &record.Directive{Failover: "im/other"} },
			outcome: v1alpha1.ReasonCancelled},
		{name: "an old directive in the watch doesn't end the failover that has just replaced it",
			change:  func(f *Facts, m *Memory) { f.Directive = &record.Directive{Failover: "im/other"}; m.Put = f.Now },
			outcome: v1alpha1.ReasonMoving, pending: 100},

		{name: "a move of some clients ends when they have moved", reason: v1alpha1.FailoverReturned, count: 20,
			change:  func(f *Facts, _ *Memory) { taken(f, record.TakeoverCounts{Directed: 20}); f.State = verdict.Alive },
			outcome: v1alpha1.ReasonMoved, moved: 20, withdrawn: true, firsts: true},
		{name: "a move of some clients doesn't count others that go offline as lost", reason: v1alpha1.FailoverReturned, count: 10,
			change: func(f *Facts, _ *Memory) {
				live(f, 80)
				taken(f, record.TakeoverCounts{Directed: 4})
				f.State, f.Server.Record.EndedSessions = verdict.Alive, 50
			},
			outcome: v1alpha1.ReasonMoving, moved: 4, pending: 6, firsts: true},
		{name: "a move of some clients ends when the server has asked all it can", reason: v1alpha1.FailoverReturned, count: 20,
			was: v1alpha1.FailoverStatus{Moved: 15, FirstMovedAt: new(cluster.APIMicroTime(start))},
			change: func(f *Facts, _ *Memory) {
				live(f, 80)
				f.State = verdict.Alive
				f.Server.Record.Drain = &record.DrainProgress{Failover: "im/fo", Redirected: 15, Done: true}
			},
			outcome: v1alpha1.ReasonMoved, moved: 15, withdrawn: true},
		{name: "a move of some clients is cancelled when the server fails", reason: v1alpha1.FailoverReturned, count: 20,
			outcome: v1alpha1.ReasonCancelled, withdrawn: true},
	} {
		t.Run(s.name, s.play)
	}
}

func (s scene) play(t *testing.T) {
	fo := &v1alpha1.Failover{ObjectMeta: metav1.ObjectMeta{Namespace: "im", Name: "fo", Generation: 1}, Status: s.was}
	fo.Spec = v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: s.reason}
	if s.reason == "" {
		fo.Spec.Reason = v1alpha1.FailoverOverloaded
	}
	memory := Memory{Incarnation: "now", Clients: 100, Remaining: -1}
	if s.count > 0 {
		fo.Spec.Count = &s.count
		memory.Clients = int(s.count)
	}
	f := Facts{
		Now: start.Add(10 * time.Second), Mode: v1alpha1.ModeAutomatic, Rate: 500, State: verdict.Overloaded,
		Server:    evidence.ServerInfo{Known: true, Record: record.Server{Incarnation: "now", Sessions: map[string]int{"im/apps": 100}}},
		TakenOver: func(string) record.TakeoverCounts { return record.TakeoverCounts{} },
		Choice:    Choice{Targets: []plan.MoveTarget{{Server: "im/server-0", Address: "a:1", Weight: 1}}, Rate: 400},
	}
	if !s.fresh {
		meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{
			Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving,
		})
		fo.Status.DecidedAt = new(cluster.APIMicroTime(start))
		memory.Put, memory.Began = start, start
		f.Directive = &record.Directive{Failover: "im/fo"}
	}
	if s.change != nil {
		s.change(&f, &memory)
	}

	got := Advance(fo, memory, f)
	after := fo.DeepCopy()
	after.Status = got.Status
	if Outcome(after) != s.outcome {
		t.Fatalf("got %s, want %s", Outcome(after), s.outcome)
	}
	if got.Status.Moved != s.moved || got.Status.Pending != s.pending || got.Status.Lost != s.lost {
		t.Errorf("got moved %d, pending %d, lost %d, want %d, %d, %d",
			got.Status.Moved, got.Status.Pending, got.Status.Lost, s.moved, s.pending, s.lost)
	}
	if (got.Put != nil) != s.put || got.Withdraw != s.withdrawn || got.Stalled != s.stalled {
		t.Errorf("got put %v, withdraw %v, stalled %v, want %v, %v, %v", got.Put != nil, got.Withdraw, got.Stalled, s.put, s.withdrawn, s.stalled)
	}
	if first := got.Status.FirstMovedAt; s.firsts && (first == nil || !first.Time.Equal(f.Now)) {
		t.Errorf("got FirstMovedAt %v, want now", first)
	}
	if Finished(after) != (got.Status.CompletedAt != nil) || Finished(after) && got.After != 0 {
		t.Error("want a completion time and no further step exactly if the failover is finished")
	}
	if again := Advance(after, got.Memory, f); Finished(after) && (again.Put != nil || again.Withdraw) {
		t.Error("a finished failover still changes its directive")
	}
}

func TestRecoveredMessageSaysIfServerRestarted(t *testing.T) {
	fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Server: "server-2", Reason: v1alpha1.FailoverOverloaded}}
	fo.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving}}
	for process, want := range map[string]string{
		"now":   "The server answers again and keeps its clients. Clients left: 100.",
		"later": "The server restarted and answers again. Clients that haven't reconnected to any server: 100.",
	} {
		got := Advance(fo, Memory{Incarnation: "now", Clients: 100, Remaining: -1}, Facts{
			Now: start, Mode: v1alpha1.ModeAutomatic, State: verdict.Alive,
			Server:    evidence.ServerInfo{Known: true, Live: true, Record: record.Server{Incarnation: process, Sessions: map[string]int{"im/apps": 100}}},
			TakenOver: func(string) record.TakeoverCounts { return record.TakeoverCounts{} },
		})
		if c := meta.FindStatusCondition(got.Status.Conditions, v1alpha1.ConditionSucceeded); c.Reason != v1alpha1.ReasonRecovered || c.Message != want {
			t.Errorf("got %s: %q, want Recovered: %q", c.Reason, c.Message, want)
		}
	}
}

func TestNewLeaderRestoresProgressOfFailover(t *testing.T) {
	facts := Facts{
		Now:       start,
		Server:    evidence.ServerInfo{Known: true, Record: record.Server{Incarnation: "later", Sessions: map[string]int{"im/apps": 3}}},
		TakenOver: func(string) record.TakeoverCounts { return record.TakeoverCounts{Directed: 60, Late: 30, Severed: 10} },
		Directive: &record.Directive{Failover: "im/fo", Incarnation: "now"},
	}
	begun := metav1.Condition{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving}
	for _, c := range []struct {
		name string
		fo   v1alpha1.Failover
		want Memory
	}{
		{"a failover of the controller, from its spec",
			v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverDead, Incarnation: "now", Clients: 200, TakenOver: 50}},
			Memory{Incarnation: "now", Clients: 200, Base: record.TakeoverCounts{Directed: 30, Late: 15, Severed: 5}, Remaining: -1, Ended: -1}},
		{"a user's failover, from its status and its directive",
			v1alpha1.Failover{
				Spec:   v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverDrain},
				Status: v1alpha1.FailoverStatus{Moved: 90, Pending: 8, Lost: 2, Conditions: []metav1.Condition{begun}},
			},
			Memory{Incarnation: "now", Clients: 100, Base: record.TakeoverCounts{Directed: 6, Late: 3, Severed: 1}, Remaining: -1, Put: start, Began: start, Lost: 2, Ended: -1}},
		{"a user's failover that hasn't begun, with an old directive of the same name",
			v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverDrain}},
			Memory{Incarnation: "later", Clients: 3, Base: record.TakeoverCounts{Directed: 60, Late: 30, Severed: 10}, Remaining: -1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.fo.Namespace, c.fo.Name = "im", "fo"
			if got := Recall(&c.fo, facts); !reflect.DeepEqual(got, c.want) {
				t.Errorf("recalled %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestNewLeaderCountsLostClientsOnceRecordIsBack(t *testing.T) {
	fo := &v1alpha1.Failover{
		ObjectMeta: metav1.ObjectMeta{Namespace: "im", Name: "fo"},
		Spec:       v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: v1alpha1.FailoverDead, Incarnation: "now", Clients: 100},
		Status: v1alpha1.FailoverStatus{Lost: 3, Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving},
		}},
	}
	facts := Facts{
		Now: start, Mode: v1alpha1.ModeAutomatic, Rate: 500, State: verdict.Dead,
		TakenOver: func(string) record.TakeoverCounts { return record.TakeoverCounts{} },
		Directive: &record.Directive{Failover: "im/fo", Incarnation: "now"},
	}
	step := Step{Status: fo.Status, Memory: Recall(fo, facts)}
	for _, c := range []struct {
		what, process string
		ended         int
		lost          int32
	}{
		{what: "no record", lost: 3},
		{what: "another process", process: "other", ended: 400, lost: 3},
		{what: "the process has counted 5000 offline clients since its start", process: "now", ended: 5000, lost: 3},
		{what: "the process counts two more offline clients", process: "now", ended: 5002, lost: 5},
	} {
		facts.Server = evidence.ServerInfo{Known: c.process != "", Record: record.Server{
			Incarnation: c.process, EndedSessions: c.ended, Sessions: map[string]int{"im/apps": 90},
		}}
		fo.Status = step.Status
		step = Advance(fo, step.Memory, facts)
		if fo.Status = step.Status; step.Status.Lost != c.lost || Finished(fo) {
			t.Fatalf("%s: got %d lost clients and %s, want %d and Moving", c.what, step.Status.Lost, Outcome(fo), c.lost)
		}
	}
}

// Clients without the SDK give no reason why they moved.
func TestMovedClientsCountAsSeveredOnlyIfSevererClosedThem(t *testing.T) {
	for closed, want := range map[int32]v1alpha1.MovedBy{
		0:  {Directive: 30, OwnTimeout: 30},
		15: {Directive: 30, OwnTimeout: 15, Severed: 15},
		90: {Directive: 30, OwnTimeout: 10, Severed: 20}, // the others were probes, or reconnected to the same server
	} {
		fo, m, f := stuck()
		if closed > 0 {
			f.Severed = &v1alpha1.Severed{Connections: closed - 5, Remaining: 5} // its last report hasn't come yet
		}
		f.TakenOver = func(string) record.TakeoverCounts {
			return record.TakeoverCounts{Directed: 30, Late: 8, Broken: 2, Severed: 20}
		}
		if got := Advance(fo, m, f).Status; got.Moved != 60 || got.MovedBy != want {
			t.Errorf("if the severer closed %d connections, %d clients moved, by %+v; want 60, by %+v", closed, got.Moved, got.MovedBy, want)
		}
	}
}
