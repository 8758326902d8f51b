package plan_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/decision/verdict/scenario"
)

func TestForecastNamesWhatWouldLeaveAHangUnhandled(t *testing.T) {
	for _, c := range []struct {
		name       string
		policy     string   // policy and pods have the words of scenario files
		pods       []string // one entry for each pod
		minHealthy int
		want       string
	}{
		{"two servers can take over from each other", "", []string{"", ""}, 1, ""},
		{"the only server has no restart", "", []string{""}, 1, plan.ObstacleOnlyServer},
		{"the only server hangs", "", []string{"state=Overloaded"}, 1, plan.ObstacleOnlyServer},
		{"the only server would be restarted", "restart=10s", []string{""}, 1, ""},
		{"the other server is being replaced", "", []string{"", "replacing exempt"}, 1, ""},
		{"the other server ends, but takes hours", "", []string{"", "terminating exempt"}, 1, plan.ObstacleOnlyServer},
		{"the other server is drained", "", []string{"", "out drained"}, 1, plan.ObstacleOnlyServer},
		{"the other server is out of service for a failover", "", []string{"lastEndpoint", "state=Overloaded out"}, 1, ""},
		{"a server has a Service of its own", "", []string{"lastEndpoint", "", ""}, 1, plan.ObstacleOnlyServer},
		{"the caller explains a missing Service", "", []string{"astray", "astray"}, 1, ""},
		{"no workload would replace a worker", "restart=10s", []string{"astray", "astray unowned"}, 1, plan.ObstacleNotRestartable},
		{"a server without a workload can leave its Service", "restart=10s", []string{"unowned", ""}, 1, ""},
		{"the restarts are used up", "restart=10s restarted restarted restarted", []string{""}, 1, plan.ObstacleRestartsUsedUp},
		{"a restart is left", "restart=10s restarted restarted", []string{""}, 1, ""},
		{"all servers must be healthy", "", []string{"", ""}, 2, verdict.BrakeTooFewHealthy},
		{"all workers must be healthy", "restart=10s", []string{"astray", "astray"}, 2, verdict.BrakeTooFewHealthy},
		{"a server is paused", "", []string{"", "", "exempt"}, 1, verdict.BrakePaused},
		{"by default, neither a drain nor load holds a hung server", "", []string{"load=60", "load=60", "out drained"}, 1, ""},
		{"a drain uses up maxServers", "maxServers=1", []string{"", "", "out drained"}, 1, plan.ObstacleNoHeadroom},
		{"maxServers has room besides a drain", "maxServers=2", []string{"", "", "out drained"}, 1, ""},
		{"all servers are too slow to receive clients", "", []string{"answer=300ms", "answer=300ms"}, 1, plan.ObstacleSlowAnswers},
		{"one server couldn't carry the load", "maxLoad=90", []string{"load=60", "load=60"}, 1, plan.ObstacleNoHeadroom},
		{"two servers could carry the load", "maxLoad=90", []string{"load=60", "load=60", "load=60"}, 1, ""},
		{"a restart helps if the load is too high", "maxLoad=90 restart=10s", []string{"load=60", "load=60"}, 1, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			j := &scenarioJudge{
				policy: plan.Policy{Mode: plan.ModeAutomatic, MinHealthy: func(int) int { return c.minHealthy }},
				pods:   map[string]*plan.PodState{},
			}
			applyWords(t, j, "policy", "", c.policy)
			var pods []plan.PodState
			for i, words := range c.pods {
				name := fmt.Sprint("server-", i)
				applyWords(t, j, "server", name, "state="+string(verdict.Alive)+" "+words)
				pods = append(pods, *j.pods[name])
			}
			j.policy.History = plan.DecideForPods(epoch, j.policy, verdict.Brake{}, pods, nil).History
			if got := plan.Forecast(epoch.Add(time.Minute), j.policy, pods).Obstacle; got.Reason != c.want || (got.Cause == "") != (c.want == "") {
				t.Errorf("got %+v, want the reason %q", got, c.want)
			}
		})
	}
}

func TestSlowMomentHidesNoOtherObstacle(t *testing.T) {
	p, pods := plan.Policy{Mode: plan.ModeAutomatic, MaxLoadPercent: 90}, podsWithConnections([]int{1, 1})
	for i := range pods {
		pods[i].AnswerTime, pods[i].Verdict.Load.AtLeast = 260*time.Millisecond, 0.6
	}
	d := plan.DecideForPods(epoch, p, verdict.Brake{}, pods, nil)
	p.History = d.History
	before, after := plan.Forecast(epoch.Add(time.Second), p, pods).Obstacle, plan.Forecast(d.NextDecisionAt, p, pods).Obstacle
	if before.Reason != plan.ObstacleNoHeadroom || after.Reason != plan.ObstacleSlowAnswers {
		t.Errorf("got %q and then %q, want NoHeadroom and then AnswerTimeTooShort", before.Reason, after.Reason)
	}
}

func BenchmarkForecast(b *testing.B) {
	for _, hung := range []int{0, 500} {
		b.Run(fmt.Sprintf("%d of 1000 servers hang", hung), func(b *testing.B) {
			p, pods := plan.Policy{Mode: plan.ModeAutomatic}, podsWithConnections(make([]int, 1000))
			for i := range hung {
				pods[i].Verdict = verdict.Verdict{State: verdict.Overloaded, FailureProven: true}
			}
			for b.Loop() {
				plan.Forecast(epoch, p, pods)
			}
		})
	}
}

// applyWords applies one line of a scenario.
func applyWords(t *testing.T, j *scenarioJudge, verb, subject, words string) {
	line := scenario.EvidenceLine{Verb: verb, Subject: subject}
	for word := range strings.FieldsSeq(words) {
		key, value, hasValue := strings.Cut(word, "=")
		if !hasValue {
			value = "true"
		}
		line.Args = append(line.Args, scenario.Arg{Key: key, Value: value})
	}
	if err := j.Apply(line); err != nil {
		t.Fatal(err)
	}
}
