package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	pausesNamespace = "pauses"
	pausesClients   = "-kept-alive 60 -fresh 15"
	// forever is the length of a hang, and hangWatched how long the test watches it. A liveness probe needs 31 s.
	forever, hangWatched = time.Hour, 45 * time.Second
	// pauseWatched is how long the test goes on watching after a pause has ended.
	pauseWatched = 4 * time.Second
	// reconnected is the time in which each client sends a request.
	reconnected = 2 * time.Second
	// severedWithin is how long after sever.after the clients of a hung pod must have answers again.
	severedWithin = 3 * time.Second
)

// pauseRounds are the faults of one pod, in order. harmless is true if no request may fail with Rollcall.
var pauseRounds = []struct {
	name     string
	length   time.Duration
	harmless bool
}{
	{"pause of 1 s", time.Second, true},
	{"pause of 2 s", 2 * time.Second, true},
	{"pause of 4 s", 4 * time.Second, true},
	{"pause of 8 s", 8 * time.Second, false},
	{"another pause of 8 s", 8 * time.Second, true},
	{"hang", forever, false},
}

// contender is a service with one way to deal with a pod that doesn't answer.
type contender struct {
	*served
	what string
	// front is the Service that the clients use.
	front  string
	victim string
	// counted is the end of the last round. Failures between two rounds count for the later one.
	counted time.Time
}

// outcome is what the clients of a contender experienced during one fault.
type outcome struct {
	failed service.Requests
	// took is the time until 90 % of the victim's clients had answers again, if recovered is true.
	took      time.Duration
	recovered bool
}

func (o outcome) String() string {
	if !o.recovered {
		return fmt.Sprintf("%d failed, not within %s", len(o.failed), seconds(hangWatched))
	}
	return fmt.Sprintf("%d failed, %s", len(o.failed), seconds(o.took))
}

// TestPauses compares Rollcall with HAProxy, a liveness probe and nothing. One of three Node pods pauses several
// times, and then hangs. Each fault happens in all four services at the same time.
func TestPauses(t *testing.T) {
	w := givenCluster(t)
	all := w.contenders(t)
	ours, started := all[0], time.Now()
	defer w.keepTimeline(t, pausesNamespace, started)
	rows := [][]string{{"one pod of three", "Rollcall's `sever.after`"}}
	for _, c := range all {
		rows[0] = append(rows[0], c.what)
	}
	for _, round := range pauseRounds {
		if err := ours.inService(t.Context()); err != nil {
			t.Fatal(err)
		}
		wait(t, proxiesFollow)
		p, err := ours.presence(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		after := severAfter(p)
		outcomes := make([]outcome, len(all))
		if err := inParallel(len(all), func(i int) (err error) {
			outcomes[i], err = all[i].pause(t, round.length)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		cells := []string{round.name, seconds(after)}
		for _, o := range outcomes {
			cells = append(cells, o.String())
		}
		rows = append(rows, cells)
		t.Log(strings.Join(cells, " | "))

		o := outcomes[0]
		if round.harmless && len(o.failed) > 0 {
			t.Errorf("%s: %d failures with Rollcall, want none. status.sever.after was %s\n%s", round.name, len(o.failed), after, listed(o.failed))
		}
		if !o.recovered || round.length == forever && o.took > after+severedWithin {
			t.Errorf("%s: the result with Rollcall is %q, want answers within %s", round.name, o, seconds(after+severedWithin))
		}
		if round.length == forever && (after < 9*time.Second || after > 12*time.Second) {
			t.Errorf("status.sever.after is %s after pauses of 8 s, want about 10s", after)
		}
	}
	text := table(rows) + "\nEach cell has the number of failures, and the time until 90 % of the pod's clients had answers again. " +
		"A failure is a POST that ended with an error or had no answer for 20 s, or an idle connection that ended. " +
		"HAProxy checks every second, with `fall 2` and `shutdown-sessions`. The liveness probe has Kubernetes' defaults, and the pods' grace period is 1 s.\n"
	publish(t, "pauses", text, text)
}

// severAfter returns how long Rollcall waits before it closes connections. It is 0 if the status doesn't say.
func severAfter(p *v1alpha1.Presence) time.Duration {
	if p.Status.Sever == nil {
		return 0
	}
	return p.Status.Sever.After.Duration
}

// contenders installs Rollcall, and starts the four services with their clients. Rollcall watches the first.
func (w *world) contenders(t *testing.T) []*contender {
	t.Helper()
	p := w.needPrograms(t)
	w.space(t, pausesNamespace)
	deploy := func(name, what, probes string) *contender {
		return &contender{served: w.deploy(t, workload{Namespace: pausesNamespace, Name: name, Program: p.node(0), Probes: probes}), what: what, front: name}
	}
	ours, proxied := deploy("watched", "Rollcall", startsListening), deploy("proxied", "HAProxy", startsListening)
	all := []*contender{
		ours, proxied,
		deploy("liveness", "liveness probe", startsListening+"\n          livenessProbe: {httpGet: {path: /, port: app}}"),
		deploy("plain", "nothing", startsListening),
	}
	w.installBeside(t, pausesNamespace)
	for _, c := range all {
		c.await(t)
		victims, err := c.victims(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		c.victim = victims[0].Name
	}
	ours.protectAs(t, filepath.Join(w.root, "README.md"))
	pods, err := proxied.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	proxy := w.deploy(t, workload{Namespace: pausesNamespace, Name: "haproxy", Pods: 1, Node: w.home(t), Program: p.haproxy("haproxy.cfg", pods), Probes: startsListening})
	proxy.await(t)
	proxied.front = proxy.Name
	if err := ours.allWell(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		c.startPosting(t, c.front, strings.Fields(pausesClients)...)
	}
	for _, c := range all {
		c.awaitAnswers(t)
	}
	return all
}

// pause stops the event loop of the victim, and returns when the effects are over.
func (c *contender) pause(t *testing.T, length time.Duration) (outcome, error) {
	ctx := t.Context()
	// The last fault may have moved the victim's clients. With new connections, it gets its share again.
	if err := c.tell(ctx, c.crowd(), "reconnect"); err != nil {
		return outcome{}, err
	}
	if err := pause(ctx, reconnected); err != nil {
		return outcome{}, err
	}
	fault, err := c.blockEventLoop(ctx, c.victim, length)
	if err != nil {
		return outcome{}, err
	}
	if err := pause(ctx, min(length+pauseWatched, hangWatched)); err != nil {
		return outcome{}, err
	}
	all, err := c.requests(ctx, c.counted)
	if err != nil {
		return outcome{}, err
	}
	for _, r := range all {
		if !r.Waiting {
			c.counted = r.End.Add(time.Nanosecond)
		}
	}
	on := all.ClientsConnectedTo(c.victim, fault.Began)
	if len(on) == 0 {
		return outcome{}, fmt.Errorf("%s had no kept-alive connections before its fault at %s. Failures:\n%s", c.victim, timeOfDay(fault.Began), listed(all.Failed()))
	}
	o := outcome{failed: all.Failed()}
	o.took, o.recovered = all.TimeToAnswer(on, answeredShare, fault.Began)
	t.Logf("%s %s paused with %d kept-alive connections: %s", timeOfDay(fault.Began), c.victim, len(on), o)
	return o, nil
}
