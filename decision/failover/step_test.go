package failover

import (
	"reflect"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

var start = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// stepTestCase is one step: the situation, and the expected result.
type stepTestCase struct {
	name string
	// These fields describe the Failover. By default, its pod has failed, and it began ten
	// seconds ago.
	reason        v1alpha1.FailoverReason
	count         int32
	notStarted    bool
	initialStatus v1alpha1.FailoverStatus
	// change modifies any other input of the step.
	change func(*StepInput, *Progress)

	wantReason                         string
	wantMoved, wantPending             int32
	wantLost                           int32
	wantPut, wantDelete                bool
	wantSessionCount, wantFirstMovedAt bool
}

func TestNextStepSetsFailoverOutcome(t *testing.T) {
	setLive := func(f *StepInput, sessions int) {
		f.heartbeatServer().HasLiveRecord = true
		f.heartbeatServer().Record.Sessions = map[string]int{"im/apps": sessions}
	}
	setTakeovers := func(f *StepInput, t record.TakeoverCounts) {
		f.heartbeatServer().TakeoversFrom = func(string) record.TakeoverCounts { return t }
	}
	for _, s := range []stepTestCase{
		{name: "a new failover writes a directive", notStarted: true, wantReason: v1alpha1.ReasonMoving, wantPut: true, wantPending: 100},
		{name: "clients that left before the failover count as moved", notStarted: true,
			change:     func(f *StepInput, _ *Progress) { setTakeovers(f, record.TakeoverCounts{TimedOut: 7}) },
			wantReason: v1alpha1.ReasonMoving, wantPut: true, wantMoved: 7, wantPending: 93, wantFirstMovedAt: true},
		{name: "mode Advise moves no clients", notStarted: true, change: func(f *StepInput, _ *Progress) { f.FailoverMode = v1alpha1.ModeAdvise },
			wantReason: v1alpha1.ReasonAdvised},
		{name: "a user's drain moves clients in every mode", notStarted: true, reason: v1alpha1.FailoverDrain,
			change:     func(f *StepInput, _ *Progress) { f.FailoverMode = v1alpha1.ModeOff; f.PodState = verdict.Alive },
			wantReason: v1alpha1.ReasonMoving, wantPut: true, wantPending: 100},
		{name: "a new failover is cancelled while Rollcall is paused", notStarted: true, change: func(f *StepInput, _ *Progress) { f.CancelReason = "Paused." },
			wantReason: v1alpha1.ReasonCancelled},
		{name: "a new failover waits without receivers", notStarted: true, change: func(f *StepInput, _ *Progress) { f.Receivers = ReceiverChoice{BlockedReason: "full"} },
			wantReason: v1alpha1.ReasonNoHeadroom, wantPending: 100},
		{name: "a new failover does nothing if the server answers again", notStarted: true, change: func(f *StepInput, _ *Progress) { f.PodState = verdict.Alive },
			wantReason: v1alpha1.ReasonRecovered, wantPending: 100},
		{name: "a new failover waits while failover is stopped", notStarted: true, change: func(f *StepInput, _ *Progress) { f.Plan.Brake.FailoverStopped = true },
			wantReason: v1alpha1.ReasonPending, wantPending: 100},
		{name: "a user's drain doesn't wait while failover is stopped", notStarted: true, reason: v1alpha1.FailoverDrain,
			change:     func(f *StepInput, _ *Progress) { f.Plan.Brake.FailoverStopped = true },
			wantReason: v1alpha1.ReasonMoving, wantPut: true, wantPending: 100},
		{name: "a new leader continues a directive that isn't in the status yet", notStarted: true,
			change: func(f *StepInput, _ *Progress) {
				f.Directive, f.Receivers = &record.Directive{Failover: "im/fo", Incarnation: "now", ClientsPerSecond: 400}, ReceiverChoice{}
				setTakeovers(f, record.TakeoverCounts{TimedOut: 20})
			},
			wantReason: v1alpha1.ReasonMoving, wantMoved: 20, wantPending: 80, wantFirstMovedAt: true},
		{name: "a directive to an earlier process of the server is replaced", notStarted: true,
			change: func(f *StepInput, _ *Progress) {
				f.Directive = &record.Directive{Failover: "im/fo", Incarnation: "before", ClientsPerSecond: 400}
			},
			wantReason: v1alpha1.ReasonMoving, wantPut: true, wantPending: 100},
		{name: "a directive that isn't in the status yet is withdrawn while Rollcall is paused", notStarted: true,
			change: func(f *StepInput, _ *Progress) {
				f.Directive, f.Receivers, f.CancelReason = &record.Directive{Failover: "im/fo", Incarnation: "now"}, ReceiverChoice{}, "Paused."
			},
			wantReason: v1alpha1.ReasonCancelled, wantDelete: true},
		{name: "a new failover is cancelled if the server has restarted and is healthy", notStarted: true,
			change:     func(f *StepInput, m *Progress) { f.PodState = verdict.Alive; m.Incarnation = "before" },
			wantReason: v1alpha1.ReasonCancelled},

		{name: "only clients that moved after the start count",
			change: func(f *StepInput, m *Progress) {
				m.InitialTakeovers = record.TakeoverCounts{Redirected: 10}
				setTakeovers(f, record.TakeoverCounts{Redirected: 30, TimedOut: 5})
			},
			wantReason: v1alpha1.ReasonMoving, wantMoved: 25, wantPending: 75, wantFirstMovedAt: true},
		{name: "the number of moved clients never decreases", initialStatus: v1alpha1.FailoverStatus{Moved: 40, FirstMovedAt: new(cluster.APIMicroTime(start))},
			wantReason: v1alpha1.ReasonMoving, wantMoved: 40, wantPending: 60, wantSessionCount: true},
		{name: "no clients are pending if more have moved than expected",
			change:     func(f *StepInput, _ *Progress) { setTakeovers(f, record.TakeoverCounts{Redirected: 120}) },
			wantReason: v1alpha1.ReasonMoved, wantMoved: 120, wantFirstMovedAt: true},
		{name: "the failover ends when the server reports no clients",
			change:        func(f *StepInput, _ *Progress) { setLive(f, 0); setTakeovers(f, record.TakeoverCounts{Redirected: 90}) },
			initialStatus: v1alpha1.FailoverStatus{Moved: 90, FirstMovedAt: new(cluster.APIMicroTime(start))}, wantReason: v1alpha1.ReasonMoved, wantMoved: 90},
		{name: "clients that went offline on the server count as lost", change: func(f *StepInput, m *Progress) {
			setLive(f, 0)
			setTakeovers(f, record.TakeoverCounts{Redirected: 90})
			f.heartbeatServer().Record.EndedSessions, m.InitialOfflineSessions = 47, 40
		}, initialStatus: v1alpha1.FailoverStatus{Moved: 90, FirstMovedAt: new(cluster.APIMicroTime(start))}, wantReason: v1alpha1.ReasonMoved, wantMoved: 90, wantLost: 7},
		{name: "clients that the controller marked offline count as lost, and end the failover", change: func(f *StepInput, m *Progress) {
			setTakeovers(f, record.TakeoverCounts{Redirected: 90})
			m.addExpiredOrphans(10)
		}, wantReason: v1alpha1.ReasonMoved, wantMoved: 90, wantLost: 10, wantFirstMovedAt: true},
		{name: "clients that the controller marked offline count as lost after a restart of the server", change: func(f *StepInput, m *Progress) {
			f.heartbeatServer().Record.Incarnation, m.RemainingSessions = "later", 20
			m.addExpiredOrphans(10)
		}, wantReason: v1alpha1.ReasonMoving, wantPending: 90, wantLost: 10, wantSessionCount: true},
		{name: "no client counts as both lost and moved", change: func(f *StepInput, _ *Progress) {
			setTakeovers(f, record.TakeoverCounts{Redirected: 98})
			f.heartbeatServer().Record.EndedSessions = 5
		}, wantReason: v1alpha1.ReasonMoved, wantMoved: 98, wantLost: 2, wantFirstMovedAt: true},
		{name: "clients that went offline on another process don't count as lost", change: func(f *StepInput, _ *Progress) {
			f.heartbeatServer().Record.Incarnation, f.heartbeatServer().Record.EndedSessions = "later", 5
		},
			wantReason: v1alpha1.ReasonMoving, wantPending: 100, wantSessionCount: true},
		{name: "the failover doesn't end while the server's empty record is new", change: func(f *StepInput, _ *Progress) { setLive(f, 0); f.heartbeatServer().RecordWrittenAt = f.Now },
			wantReason: v1alpha1.ReasonMoving, wantPending: 100, wantSessionCount: true},
		{name: "the last record of a dead server doesn't end the failover", change: func(f *StepInput, _ *Progress) { setLive(f, 0); f.heartbeatServer().HasLiveRecord = false },
			wantReason: v1alpha1.ReasonMoving, wantPending: 100, wantSessionCount: true},
		{name: "clients without a session on the server or in etcd aren't pending", change: func(_ *StepInput, m *Progress) { m.RemainingSessions = 4 },
			wantReason: v1alpha1.ReasonMoving, wantPending: 4},
		{name: "a server that answers again keeps its other clients", change: func(f *StepInput, _ *Progress) { setLive(f, 30); f.PodState = verdict.Alive },
			wantReason: v1alpha1.ReasonRecovered, wantPending: 100},
		{name: "the drain of a healthy server continues", reason: v1alpha1.FailoverDrain,
			change:     func(f *StepInput, _ *Progress) { setLive(f, 30); f.PodState = verdict.Alive },
			wantReason: v1alpha1.ReasonMoving, wantPending: 100, wantSessionCount: true},
		{name: "a failover ends at its deadline, and the directive stays",
			change:     func(f *StepInput, _ *Progress) { f.Now = start.Add(MinMoveTimeout) },
			wantReason: v1alpha1.ReasonTimedOut, wantPending: 100},
		{name: "a failover of many clients has a later deadline",
			change:     func(f *StepInput, m *Progress) { f.Now = start.Add(MinMoveTimeout); m.ClientsToMove = 20000 },
			wantReason: v1alpha1.ReasonMoving, wantPending: 20000, wantSessionCount: true},
		{name: "a failover that was held has a later deadline",
			change: func(f *StepInput, m *Progress) {
				f.Now, m.TotalHeldTime = start.Add(2*MinMoveTimeout-1), MinMoveTimeout
			},
			wantReason: v1alpha1.ReasonMoving, wantPending: 100, wantSessionCount: true},
		{name: "a failover at a low rate has a later deadline", reason: v1alpha1.FailoverReturned, count: 10000,
			change: func(f *StepInput, m *Progress) {
				f.Now, f.PodState, m.SlowestMoveRate = start.Add(3000*time.Second-1), verdict.Alive, 10
			},
			wantReason: v1alpha1.ReasonMoving, wantPending: 10000, wantSessionCount: true},
		{name: "a failover at a low rate ends at its deadline", reason: v1alpha1.FailoverReturned, count: 10000,
			change: func(f *StepInput, m *Progress) {
				f.Now, f.PodState, m.SlowestMoveRate = start.Add(3000*time.Second), verdict.Alive, 10
			},
			wantReason: v1alpha1.ReasonTimedOut, wantPending: 10000, wantDelete: true},
		{name: "the last clients get a minute after the last progress", initialStatus: v1alpha1.FailoverStatus{Moved: 15990, FirstMovedAt: new(cluster.APIMicroTime(start))},
			change: func(f *StepInput, m *Progress) {
				m.ClientsToMove, m.SlowestMoveRate, m.LastClientMovedAt = 16000, 10, start.Add(time.Minute)
				f.Now = m.LastClientMovedAt.Add(MinMoveTimeout - 1)
			},
			wantReason: v1alpha1.ReasonMoving, wantMoved: 15990, wantPending: 10, wantSessionCount: true},
		{name: "a failover ends a minute after the last progress", initialStatus: v1alpha1.FailoverStatus{Moved: 15990, FirstMovedAt: new(cluster.APIMicroTime(start))},
			change: func(f *StepInput, m *Progress) {
				m.ClientsToMove, m.SlowestMoveRate, m.LastClientMovedAt = 16000, 10, start.Add(time.Minute)
				f.Now = m.LastClientMovedAt.Add(MinMoveTimeout)
			},
			wantReason: v1alpha1.ReasonTimedOut, wantMoved: 15990, wantPending: 10},
		{name: "a pause withdraws the directive", change: func(f *StepInput, _ *Progress) { f.CancelReason = "Paused." },
			wantReason: v1alpha1.ReasonCancelled, wantDelete: true},
		{name: "a directive that etcd has lost is written again", change: func(f *StepInput, _ *Progress) { f.Directive = nil },
			wantReason: v1alpha1.ReasonMoving, wantPut: true, wantPending: 100},
		{name: "a lost directive isn't written again while failover is stopped", change: func(f *StepInput, _ *Progress) { f.Directive, f.Plan.Brake.FailoverStopped = nil, true },
			wantReason: v1alpha1.ReasonMoving, wantPending: 100, wantSessionCount: true},
		{name: "a new directive isn't written again before the watch shows it",
			change:     func(f *StepInput, m *Progress) { f.Directive = nil; m.DirectiveWrittenAt = f.Now },
			wantReason: v1alpha1.ReasonMoving, wantPending: 100},
		{name: "a directive of another failover ends this one",
			change:     func(f *StepInput, _ *Progress) { f.Directive = &record.Directive{Failover: "im/other"} },
			wantReason: v1alpha1.ReasonCancelled},
		{name: "an old directive in the watch doesn't end the failover that has just replaced it",
			change: func(f *StepInput, m *Progress) {
				f.Directive = &record.Directive{Failover: "im/other"}
				m.DirectiveWrittenAt = f.Now
			},
			wantReason: v1alpha1.ReasonMoving, wantPending: 100},

		{name: "a move of some clients ends when they have moved", reason: v1alpha1.FailoverReturned, count: 20,
			change: func(f *StepInput, _ *Progress) {
				setTakeovers(f, record.TakeoverCounts{Redirected: 20})
				f.PodState = verdict.Alive
			},
			wantReason: v1alpha1.ReasonMoved, wantMoved: 20, wantDelete: true, wantFirstMovedAt: true},
		{name: "a move of some clients doesn't count others that go offline as lost", reason: v1alpha1.FailoverReturned, count: 10,
			change: func(f *StepInput, _ *Progress) {
				setLive(f, 80)
				setTakeovers(f, record.TakeoverCounts{Redirected: 4})
				f.PodState, f.heartbeatServer().Record.EndedSessions = verdict.Alive, 50
			},
			wantReason: v1alpha1.ReasonMoving, wantMoved: 4, wantPending: 6, wantFirstMovedAt: true},
		{name: "a move of some clients ends when the server has asked all it can", reason: v1alpha1.FailoverReturned, count: 20,
			initialStatus: v1alpha1.FailoverStatus{Moved: 15, FirstMovedAt: new(cluster.APIMicroTime(start))},
			change: func(f *StepInput, _ *Progress) {
				setLive(f, 80)
				f.PodState = verdict.Alive
				f.heartbeatServer().Record.Drain = &record.DrainProgress{Failover: "im/fo", RedirectedClients: 15, Done: true}
			},
			wantReason: v1alpha1.ReasonMoved, wantMoved: 15, wantDelete: true},
		{name: "a move of some clients is cancelled when the server fails", reason: v1alpha1.FailoverReturned, count: 20,
			wantReason: v1alpha1.ReasonCancelled, wantDelete: true},
	} {
		t.Run(s.name, s.run)
	}
}

func (s stepTestCase) run(t *testing.T) {
	fo := &v1alpha1.Failover{Namespace: "im", Name: "fo", Generation: 1, Status: s.initialStatus}
	fo.Spec = v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: s.reason}
	if s.reason == "" {
		fo.Spec.Reason = v1alpha1.FailoverOverloaded
	}
	progress := Progress{Incarnation: "now", ClientsToMove: 100, RemainingSessions: -1}
	if s.count > 0 {
		fo.Spec.Count = &s.count
		progress.ClientsToMove = int(s.count)
	}
	f := StepInput{
		Now: start.Add(10 * time.Second), FailoverMode: v1alpha1.ModeAutomatic, ClientsPerSecond: 500, PodState: verdict.Overloaded,
		Source:    heartbeatServer(evidence.ServerInfo{RecordEverSeen: true, Record: record.Server{Incarnation: "now", Sessions: map[string]int{"im/apps": 100}}}),
		Receivers: ReceiverChoice{Targets: []plan.MoveTarget{{Pod: "im/server-0", Address: "a:1", Weight: 1}}, ClientsPerSecond: 400},
	}
	if !s.notStarted {
		meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{
			Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving,
		})
		fo.Status.DecidedAt = new(cluster.APIMicroTime(start))
		progress.DirectiveWrittenAt, progress.StartedAt = start, start
		f.Directive = &record.Directive{Failover: "im/fo"}
	}
	if s.change != nil {
		s.change(&f, &progress)
	}

	got := NextStep(fo, progress, f)
	after := fo.DeepCopy()
	after.Status = got.Status
	if ProcessingReason(after) != s.wantReason {
		t.Fatalf("got %s, want %s", ProcessingReason(after), s.wantReason)
	}
	if got.Status.Moved != s.wantMoved || got.Status.Pending != s.wantPending || got.Status.Lost != s.wantLost {
		t.Errorf("got moved %d, pending %d, lost %d, want %d, %d, %d",
			got.Status.Moved, got.Status.Pending, got.Status.Lost, s.wantMoved, s.wantPending, s.wantLost)
	}
	if (got.PutDirective != nil) != s.wantPut || got.DeleteDirective != s.wantDelete || got.NeedsSessionCount != s.wantSessionCount {
		t.Errorf("got put %v, withdraw %v, stalled %v, want %v, %v, %v", got.PutDirective != nil, got.DeleteDirective, got.NeedsSessionCount, s.wantPut, s.wantDelete, s.wantSessionCount)
	}
	if first := got.Status.FirstMovedAt; s.wantFirstMovedAt && (first == nil || !first.Time.Equal(f.Now)) {
		t.Errorf("got FirstMovedAt %v, want now", first)
	}
	if IsFinished(after) != (got.Status.CompletedAt != nil) || IsFinished(after) && got.RequeueAfter != 0 {
		t.Error("want a completion time and no further step exactly if the failover is finished")
	}
	if again := NextStep(after, got.Progress, f); IsFinished(after) && (again.PutDirective != nil || again.DeleteDirective) {
		t.Error("a finished failover still changes its directive")
	}
}

func TestRecoveredMessageSaysIfPodRestarted(t *testing.T) {
	fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Server: "server-2", Reason: v1alpha1.FailoverOverloaded}}
	fo.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving}}
	for process, want := range map[string]string{
		"now":   "The server answers again and keeps its clients. Clients left: 100.",
		"later": "The server restarted and answers again. Clients that haven't reconnected to any server: 100.",
	} {
		got := NextStep(fo, Progress{Incarnation: "now", ClientsToMove: 100, RemainingSessions: -1}, StepInput{
			Now: start, FailoverMode: v1alpha1.ModeAutomatic, PodState: verdict.Alive,
			Source: heartbeatServer(evidence.ServerInfo{RecordEverSeen: true, HasLiveRecord: true, Record: record.Server{Incarnation: process, Sessions: map[string]int{"im/apps": 100}}}),
		})
		if c := meta.FindStatusCondition(got.Status.Conditions, v1alpha1.ConditionSucceeded); c.Reason != v1alpha1.ReasonRecovered || c.Message != want {
			t.Errorf("got %s: %q, want Recovered: %q", c.Reason, c.Message, want)
		}
	}
}

func TestNewLeaderRestoresProgressOfFailover(t *testing.T) {
	input := StepInput{
		Now:       start,
		Source:    heartbeatServer(evidence.ServerInfo{RecordEverSeen: true, Record: record.Server{Incarnation: "later", Sessions: map[string]int{"im/apps": 3}}}),
		Directive: &record.Directive{Failover: "im/fo", Incarnation: "now"},
	}
	input.heartbeatServer().TakeoversFrom = func(string) record.TakeoverCounts {
		return record.TakeoverCounts{Redirected: 60, TimedOut: 30, Severed: 10}
	}
	begun := metav1.Condition{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving}
	for _, c := range []struct {
		name string
		fo   v1alpha1.Failover
		want Progress
	}{
		{"a failover of the controller, from its spec",
			v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverDead, Incarnation: "now", Clients: 200, TakenOver: 50}},
			Progress{Incarnation: "now", ClientsToMove: 200, InitialTakeovers: record.TakeoverCounts{Redirected: 30, TimedOut: 15, Severed: 5}, RemainingSessions: -1, InitialOfflineSessions: -1}},
		{"a user's failover, from its status and its directive",
			v1alpha1.Failover{
				Spec:   v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverDrain},
				Status: v1alpha1.FailoverStatus{Moved: 90, Pending: 8, Lost: 2, Conditions: []metav1.Condition{begun}},
			},
			Progress{Incarnation: "now", ClientsToMove: 100, InitialTakeovers: record.TakeoverCounts{Redirected: 6, TimedOut: 3, Severed: 1}, RemainingSessions: -1, DirectiveWrittenAt: start, StartedAt: start, InitialLostClients: 2, InitialOfflineSessions: -1}},
		{"a user's failover that hasn't begun, with an old directive of the same name",
			v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverDrain}},
			Progress{Incarnation: "later", ClientsToMove: 3, InitialTakeovers: record.TakeoverCounts{Redirected: 60, TimedOut: 30, Severed: 10}, RemainingSessions: -1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.fo.Namespace, c.fo.Name = "im", "fo"
			if got := RestoreProgress(&c.fo, input); !reflect.DeepEqual(got, c.want) {
				t.Errorf("recalled %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestNewLeaderCountsLostClientsOnceRecordIsBack(t *testing.T) {
	fo := &v1alpha1.Failover{
		Namespace: "im", Name: "fo",
		Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: v1alpha1.FailoverDead, Incarnation: "now", Clients: 100},
		Status: v1alpha1.FailoverStatus{Lost: 3, Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving},
		}},
	}
	input := StepInput{
		Now: start, FailoverMode: v1alpha1.ModeAutomatic, ClientsPerSecond: 500, PodState: verdict.Dead,
		Source:    heartbeatServer(evidence.ServerInfo{}),
		Directive: &record.Directive{Failover: "im/fo", Incarnation: "now"},
	}
	step := Step{Status: fo.Status, Progress: RestoreProgress(fo, input)}
	for _, c := range []struct {
		name, process string
		ended         int
		lost          int32
	}{
		{name: "no record", lost: 3},
		{name: "another process", process: "other", ended: 400, lost: 3},
		{name: "the process has counted 5000 offline clients since its start", process: "now", ended: 5000, lost: 3},
		{name: "the process counts two more offline clients", process: "now", ended: 5002, lost: 5},
	} {
		input.heartbeatServer().ServerInfo = evidence.ServerInfo{RecordEverSeen: c.process != "", Record: record.Server{
			Incarnation: c.process, EndedSessions: c.ended, Sessions: map[string]int{"im/apps": 90},
		}}
		fo.Status = step.Status
		step = NextStep(fo, step.Progress, input)
		if fo.Status = step.Status; step.Status.Lost != c.lost || IsFinished(fo) {
			t.Fatalf("%s: got %d lost clients and %s, want %d and Moving", c.name, step.Status.Lost, ProcessingReason(fo), c.lost)
		}
	}
}

// Clients without the SDK give no reason why they moved.
func TestMovedClientsCountAsSeveredOnlyIfSevererClosedThem(t *testing.T) {
	for closed, want := range map[int32]v1alpha1.MovedBy{
		0:  {Directive: 30, OwnTimeout: 30},
		15: {Directive: 30, OwnTimeout: 15, Severed: 15},
		90: {Directive: 30, OwnTimeout: 10, Severed: 20}, // the other closed connections were probes, or reconnected to the same pod
	} {
		fo, m, f := ignoredFailover()
		if closed > 0 {
			f.SevererReport = &v1alpha1.Severed{Connections: closed - 5, Remaining: 5} // the severer's final report hasn't arrived yet
		}
		f.heartbeatServer().TakeoversFrom = func(string) record.TakeoverCounts {
			return record.TakeoverCounts{Redirected: 30, TimedOut: 8, ConnectionLost: 2, Severed: 20}
		}
		if got := NextStep(fo, m, f).Status; got.Moved != 60 || got.MovedBy != want {
			t.Errorf("if the severer closed %d connections, %d clients moved, by %+v; want 60, by %+v", closed, got.Moved, got.MovedBy, want)
		}
	}
}
