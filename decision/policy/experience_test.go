package policy

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func experience(ended, failed int, wait time.Duration, waiting int) Experience {
	return Experience{Requests: Tally{ended, failed}, Wait: wait, Waiting: waiting}
}

func TestWhenClientsAreWorseOff(t *testing.T) {
	const ms = time.Millisecond
	usual, refusing := experience(300, 0, 100*ms, 0), experience(300, 100, 60*ms, 0)
	for _, c := range []struct {
		name                              string
		before, after                     Experience
		hasQueue, sparesFailures, isWorse bool
	}{
		{name: "nothing has changed", before: usual, after: usual},
		{name: "all requests fail", before: refusing, after: experience(300, 300, ms, 0), isWorse: true},
		{name: "the peers shed a tenth", before: usual, after: experience(300, 30, 100*ms, 0), isWorse: true},
		{name: "usual 404s vary by chance", before: experience(300, 90, ms, 0), after: experience(300, 110, ms, 0)},
		{name: "they vary a little among very many", before: experience(1e6, 30e4, ms, 0), after: experience(1e6, 32e4, ms, 0)},
		{name: "waits grow by half", before: usual, after: experience(300, 0, 150*ms, 0)},
		{name: "waits double", before: usual, after: experience(300, 0, 200*ms, 0), isWorse: true},
		{name: "short waits grow tenfold", before: experience(300, 0, 2*ms, 0), after: experience(300, 0, 20*ms, 0)},
		{name: "a few answers are late", before: usual, after: experience(10, 0, 900*ms, 0)},
		{name: "the peers have a backlog that no answer shows yet", before: usual, after: usual, hasQueue: true, isWorse: true},
		{name: "the pod was far slower than such a backlog", before: experience(300, 0, time.Second, 0), after: usual, hasQueue: true},
		{name: "a few clients wait", before: usual, after: experience(300, 0, 100*ms, 3)},
		{name: "many clients wait", before: usual, after: experience(300, 0, 100*ms, 10), isWorse: true},
		{name: "long polls have moved", before: experience(300, 0, ms, 500), after: experience(300, 0, ms, 550)},
		{name: "two more long polls in a quiet Service", before: experience(200, 0, 5*ms, 4), after: experience(200, 0, 5*ms, 6)},
		{name: "long polls, and a lull", before: experience(8, 0, ms, 10), after: experience(3, 0, ms, 10)},
		{name: "slow answers replace many quick refusals", before: experience(250, 150, 2*time.Second, 40), after: experience(250, 0, 5*time.Second, 100)},
		{name: "a wait replaces failures", before: refusing, after: experience(300, 0, 500*ms, 0)},
		{name: "a long queue replaces them", before: refusing, after: experience(300, 0, 500*ms, 30), isWorse: true},
		{name: "usual 429s hide that failures have ended", before: experience(700, 350, 10*ms, 0), after: experience(700, 320, 70*ms, 0), sparesFailures: true},
		{name: "there were no requests before", after: usual},
		{name: "the same, and the peers have a backlog", after: usual, hasQueue: true, isWorse: true},
	} {
		var room Room
		room.Add(Load{IsSaturated: c.hasQueue})
		if got := c.after.IsWorseThan(c.before, room, c.sparesFailures); got != c.isWorse {
			t.Errorf("%s: clients are worse off: %t, want %t", c.name, got, c.isWorse)
		}
	}
}

func TestEachRequestCountsInTheWaitOfAService(t *testing.T) {
	quick := ExperienceOf(wire.RequestCounts{Ended: 90, Rejections: wire.Rejections{Count: 5}, Times: wire.AnswerTimes{Count: 90, Typical: 100 * time.Millisecond}}, 1)
	timingOut := ExperienceOf(wire.RequestCounts{Ended: 10, Abandoned: 10, AbandonedAfter: 5 * time.Second}, 7)
	if got, want := quick.Plus(timingOut), experience(100, 15, 590*time.Millisecond, 8); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
