package explain

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

var testNow = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// testObservers are three agents in three zones.
var testObservers = []verdict.Observer{{Name: "node-4", Zone: "a"}, {Name: "node-5", Zone: "b"}, {Name: "node-6", Zone: "c"}}

// explainAfterReports returns the status of one pod after two decisions. At the first, all observers get
// answers. At the second, they report the given probe results, and change has modified the evidence.
func explainAfterReports(change func(*verdict.PodEvidence), results ...string) Explanation {
	e := verdict.PodEvidence{
		Name: "im/server-2", Incarnation: "u.1", Node: "node-2", Zone: "a", AssignedObservers: testObservers,
		Lease: verdict.LeaseLive, NodeState: verdict.Alive, SessionsWhenLastHealthy: 1000,
	}
	healthy := e
	for _, o := range testObservers {
		healthy.Observations = append(healthy.Observations, verdict.Observation{
			Observer: o, Result: "ok", FirstSeenAt: testNow.Add(-time.Hour), ObserverHealthy: true, ObserverOnline: true, AnswerTime: 3 * time.Millisecond,
		})
	}
	for i, result := range results {
		e.Observations = append(e.Observations, verdict.Observation{
			Observer: testObservers[i], Result: result, FirstSeenAt: testNow.Add(-2 * time.Second), ObserverHealthy: true, ObserverOnline: true,
		})
	}
	if change != nil {
		change(&e)
	}
	x := Explanation{
		Presence: "im/servers", Mode: "Automatic", Evidence: e,
		World:  verdict.ControllerState{Now: testNow, StartedAt: testNow.Add(-time.Hour), WarmedUp: true},
		Policy: verdict.PodPolicy{MaxAnswerTime: 500 * time.Millisecond, RecoveryPeriod: 5 * time.Second, ObserversPerPod: 3},
	}
	before := x.World
	before.Now, before.WarmedUp = testNow.Add(-10*time.Second), false // so the first decision accepts the evidence at once
	judge := verdict.JudgeHeartbeatServers
	if e.IsServicePod {
		judge = verdict.JudgeServicePods
	}
	j := judge(before, x.Policy, []verdict.PodEvidence{healthy}, verdict.Judgement{})
	j = judge(x.World, x.Policy, []verdict.PodEvidence{e}, j)
	x.Verdict, x.Brake = j.Verdicts[e.Name], j.Brake
	return x
}

func TestExplanationListsPossibleStateChanges(t *testing.T) {
	tests := []struct {
		name        string
		x           Explanation
		state       verdict.State
		wantChanges []string
	}{
		{name: "a healthy server", x: explainAfterReports(nil, "ok", "ok", "ok"), state: verdict.Alive},
		{
			name: "two observers get no answer", x: explainAfterReports(nil, "hung", "hung", "ok"), state: verdict.Overloaded,
			wantChanges: []string{"To be Alive again, it must work for at least 5s without a break."},
		},
		{
			name: "no agents at all", x: explainAfterReports(func(e *verdict.PodEvidence) { e.AssignedObservers = nil }), state: verdict.Unknown,
			wantChanges: []string{"No agent can observe it. Run an agent on at least one other node."},
		},
		{
			name:        "a restarted process that has never answered",
			x:           explainAfterReports(func(e *verdict.PodEvidence) { e.Incarnation = "u.2" }, "hung", "hung", "hung"),
			state:       verdict.Suspect,
			wantChanges: []string{"It can't be Overloaded until this process has answered at least one observer."},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			j := Of(tt.x)
			if j.State != string(tt.state) {
				t.Fatalf("%s (%s), want %s", j.State, j.Message, tt.state)
			}
			if d := cmp.Diff(tt.wantChanges, j.Changes); d != "" {
				t.Error(d)
			}
		})
	}
}

func TestARecoveringPodShowsWhenItWillBeAlive(t *testing.T) {
	x := explainAfterReports(nil, "hung", "hung", "ok")
	for i := range x.Evidence.Observations {
		x.Evidence.Observations[i].Result, x.Evidence.Observations[i].FirstSeenAt = "ok", testNow
	}
	x.Verdict = x.verdictAt(testNow)
	x.World.Now = testNow.Add(2 * time.Second)
	x.Verdict = x.verdictAt(x.World.Now)
	if want := "It will be Alive in 3s if the evidence stays the same."; !slices.Contains(Of(x).Changes, want) {
		t.Errorf("%q lacks %q", Of(x).Changes, want)
	}
}

func TestIgnoredReportsSayWhy(t *testing.T) {
	x := explainAfterReports(func(e *verdict.PodEvidence) {
		e.Observations[0].ObserverHealthy = false
		e.Observations[1].Incarnation = "u.0"
	}, "hung", "hung", "lossy")
	x.Evidence.AssignedObservers = append(slices.Clone(testObservers), verdict.Observer{Name: "node-7"}, verdict.Observer{Name: "node-8"})
	x.Evidence.Observations = append(x.Evidence.Observations, verdict.Observation{
		Observer: verdict.Observer{Name: "node-8"}, Result: "unasked", ObserverHealthy: true, ObserverOnline: true, Detail: "Secret im/web does not exist",
	})
	var got []string
	for _, o := range Of(x).Evidence.Observers {
		got = append(got, o.Name+": "+o.Ignored)
	}
	want := []string{
		"node-4: the observer itself is unhealthy", "node-5: it observed another process of this server",
		"node-6: the network between them loses packets", "node-7: it hasn't reported anything",
		"node-8: it can't probe the server: Secret im/web does not exist",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestReportsExplainUnknownProgress(t *testing.T) {
	x := explainAfterReports(func(e *verdict.PodEvidence) {
		e.Observations[0].Progress = wire.WorkProgress{State: wire.ProgressUnknown, Detail: "its metrics have no queue"}
		e.Observations[1].Progress, e.Observations[1].Detail = e.Observations[0].Progress, "every answer took longer than 500ms"
	}, "ok", "slow", "ok")
	o := Of(x).Evidence.Observers
	if got, want := o[0].Detail+"|"+o[1].Detail, "progress is unknown: its metrics have no queue|every answer took longer than 500ms; progress is unknown: its metrics have no queue"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// A pod with a limited number of workers may let an observer wait. That is no evidence against
// it while all its workers are busy, or if it has never answered this observer.
func TestReportsExplainWhyObserversWait(t *testing.T) {
	x := explainAfterReports(func(e *verdict.PodEvidence) {
		e.IsServicePod = true
		e.Observations[0].PodHasAnswered = true
	}, "hung", "hung", "ok")
	ignoreReasons := func() string {
		o := Of(x).Evidence.Observers
		return o[0].Ignored + "|" + o[1].Ignored + "|" + o[2].Ignored
	}
	if got, want := ignoreReasons(), "|the server has never answered this observer in time|"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	x.Evidence.Kernel = verdict.KernelObservation{Result: "busy", ObserverOnline: true, ObserverHealthy: true}
	x.Evidence.Kernel.Waits.IsMeasured = true
	const waits = "the server's workers are all busy, so it has to wait"
	if got, want := ignoreReasons(), waits+"|"+waits+"|"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	x.Verdict.State = verdict.Overloaded
	if got := Of(x).Evidence.Observers[0].Ignored; got != "" {
		t.Errorf("a probe of a pod that is much slower than its peers is ignored: %s", got)
	}
}

type fakeController struct {
	explanations       map[string]Explanation
	sessions           []Session
	findErr            error
	requestedPresences []string
}

func (o *fakeController) Explain(podName string) (Explanation, bool) {
	x, ok := o.explanations[podName]
	return x, ok
}

func (o *fakeController) Overview() (Overview, bool) {
	return Overview{Pods: []Pod{{Name: "im/server-2"}}}, len(o.explanations) > 0
}

func (o *fakeController) Leading() bool { return true }

func (o *fakeController) Find(_ context.Context, _ string, presences []string) ([]Session, error) {
	o.requestedPresences = presences
	return slices.Clone(o.sessions), o.findErr
}

func (*fakeController) FindDevices(context.Context, string, []string) ([]Session, error) {
	return nil, nil
}

func TestExplainHTTPEndpoints(t *testing.T) {
	o := &fakeController{
		explanations: map[string]Explanation{"im/server-2": explainAfterReports(nil, "hung", "hung", "ok")},
		sessions:     []Session{{Presence: "im/android", Server: "im/server-2", Online: true}, {Presence: "im/ios", Server: "im/gone"}},
	}
	tests := []struct {
		name, target string
		err          error
		status       int
		wantInBody   []string
	}{
		{"a judgement", "/judgement?server=im/server-2", nil, 200, []string{`"state":"Overloaded"`, `"leading":true`, `"controller":"c-0"`, `"queueDelay":"0s"`}},
		{"no server in the request", "/judgement", nil, 400, []string{"NAMESPACE/POD"}},
		{"a server without its namespace", "/judgement?server=server-2", nil, 400, []string{"NAMESPACE/POD"}},
		{"an unknown server", "/judgement?server=im/server-9", nil, 404, []string{"doesn't watch a server im/server-9"}},
		{"an overview", "/overview", nil, 200, []string{`"name":"im/server-2"`, `"leading":true`, `"controller":"c-0"`}},
		{"a client, with the status of its server", "/sessions?client=c1", nil, 200, []string{`"serverState":"Overloaded"`, `"server":"im/gone"`}},
		{"no client in the request", "/sessions", nil, 400, []string{"must be a client ID"}},
		{"an invalid client ID", "/sessions?client=a%00b", nil, 400, []string{"must be a client ID"}},
		{"a presence without its namespace", "/sessions?client=c1&presence=android", nil, 400, []string{"NAMESPACE/NAME"}},
		{"the store is away", "/sessions?client=c1", errors.New("etcd is away"), 503, []string{"etcd is away"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			o.findErr = tt.err
			h, err := New(Config{Judge: o, Sessions: o, ID: "c-0"})
			if err != nil {
				t.Fatal(err)
			}
			mux := http.NewServeMux()
			h.Register(mux)
			rec := httptest.NewRecorder()
			mux.ServeHTTP(rec, httptest.NewRequest(http.MethodGet, tt.target, nil))
			if rec.Code != tt.status || !json.Valid(rec.Body.Bytes()) {
				t.Errorf("%d %s, want %d and JSON", rec.Code, rec.Body, tt.status)
			}
			for _, s := range tt.wantInBody {
				if !strings.Contains(rec.Body.String(), s) {
					t.Errorf("%s lacks %s", rec.Body, s)
				}
			}
		})
	}
}

func TestAJudgementSurvivesJSON(t *testing.T) {
	j := Of(explainAfterReports(nil, "hung", "slow", "ok"))
	raw, err := json.Marshal(j)
	if err != nil {
		t.Fatal(err)
	}
	var back Judgement
	if err := json.Unmarshal(raw, &back); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(j, back); d != "" {
		t.Error(d)
	}
}

func TestAnObserverWithoutAnswersHasNoAnswerTime(t *testing.T) {
	for result, want := range map[string]time.Duration{"ok": time.Millisecond, "slow": time.Millisecond, "hung": 0, "refused": 0, "unreachable": 0} {
		observer := verdict.Observer{Name: "node-1"}
		j := Of(Explanation{Evidence: verdict.PodEvidence{
			AssignedObservers: []verdict.Observer{observer}, Observations: []verdict.Observation{{Observer: observer, Result: result, AnswerTime: time.Millisecond}},
		}})
		if got := j.Evidence.Observers[0].Answer.Duration; got != want {
			t.Errorf("an observer that says %s has the answer time %v, want %v", result, got, want)
		}
	}
}

func TestAJudgementNamesOnlyACalleeThatExplainsIt(t *testing.T) {
	const callee = "the Service pay in namespace bank"
	for reason, want := range map[string]string{verdict.ReasonWaitsForCallee: callee, verdict.ReasonNotReading: ""} {
		j := Of(Explanation{Verdict: verdict.Verdict{Reason: reason}, Evidence: verdict.PodEvidence{Callee: verdict.Callee{Description: callee}}})
		if j.WaitsFor != want {
			t.Errorf("with the reason %s, the server waits for %q, want %q", reason, j.WaitsFor, want)
		}
	}
}
