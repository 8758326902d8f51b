package outcomes

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// silentPod is a pod with a Silence. A test sets its requests by hand.
type silentPod struct {
	Silence
	now, answeredAt time.Time
	askedAt         []time.Time
	total           Counts
	unfinished      int
}

func newSilentPod() *silentPod {
	p := &silentPod{now: time.Unix(1000, 0)}
	p.ask(1, 0)
	p.answer()
	p.run(time.Second)
	return p
}

func (p *silentPod) ask(count int, gap time.Duration) {
	for range count {
		p.askedAt, p.now = append(p.askedAt, p.now), p.now.Add(gap)
	}
}

func (p *silentPod) answer() {
	p.total.Answered++
	p.askedAt, p.answeredAt = p.askedAt[1:], p.now
}

func (p *silentPod) abandonAll() {
	p.total.Abandoned += uint64(len(p.askedAt))
	p.askedAt = nil
}

// run takes a reading each second.
func (p *silentPod) run(d time.Duration) {
	for range d / time.Second {
		p.now = p.now.Add(time.Second)
		w := Waits{Unfinished: p.unfinished, SinceAnswer: p.now.Sub(p.answeredAt), HasAnswered: true}
		for _, at := range slices.Backward(p.askedAt) {
			w.Open = append(w.Open, p.now.Sub(at))
		}
		p.Add(p.now, &p.total, w)
	}
}

func (p *silentPod) expect(t *testing.T, when string, state SilenceState, length time.Duration) {
	t.Helper()
	if got := p.Length(p.now).Truncate(time.Second); p.State() != state || got != length {
		t.Errorf("%s: got the state %d for %v, want %d for %v", when, p.State(), got, state, length)
	}
}

func TestABurstCountsAsOneRequestForAMinute(t *testing.T) {
	p := newSilentPod()
	p.ask(6, 0)
	p.run(20 * time.Second)
	p.expect(t, "after 20 s", FewUnanswered, 20*time.Second)
	p.run(40 * time.Second)
	p.expect(t, "after a minute", ManyUnanswered, time.Minute)
}

func TestASilenceThatEndsByItselfBecomesUsual(t *testing.T) {
	p := newSilentPod()
	p.ask(1, 0)
	p.run(20 * time.Second)
	p.answer()
	p.run(time.Second)
	if p.expect(t, "after the answer", Answering, 0); p.Usual(p.now) != 20*time.Second || p.Usual(p.now.Add(usualSilenceTTL)) != 0 {
		t.Errorf("the usual silence is %v, want 20 s for a day", p.Usual(p.now))
	}
}

func TestAStallOfTheSevererIsNoUsualSilence(t *testing.T) {
	p := newSilentPod()
	p.ask(1, 0)
	p.run(time.Second)
	p.now = p.now.Add(40 * time.Second)
	p.answer()
	if p.run(time.Second); p.Usual(p.now) != time.Second+readingInterval {
		t.Errorf("the usual silence is %v, want what the readings have shown", p.Usual(p.now))
	}
}

func TestTheRequestsOfABusyPoolCountForItsSilence(t *testing.T) {
	for wait, want := range map[time.Duration]SilenceState{0: ManyUnanswered, policy.MinWait: FewUnanswered} {
		p := newSilentPod()
		p.ask(1+policy.MinUnanswered, burstTime)
		p.now = p.now.Add(wait)
		p.answer()
		p.ask(1, 0)
		p.run(10 * time.Second)
		p.expect(t, "the last answer came "+wait.String()+" after the requests", want, 10*time.Second)
	}
}

func TestOneClientThatTimesOutAgainAndAgainProvesASilence(t *testing.T) {
	p := newSilentPod()
	for range policy.MinUnanswered {
		p.ask(1, 0)
		p.run(2 * time.Second)
		p.abandonAll()
		p.run(time.Second)
	}
	p.expect(t, "after the last timeout", Remembered, 12*time.Second)
}

func TestASilenceOutlastsItsClients(t *testing.T) {
	p := newSilentPod()
	p.ask(policy.MinUnanswered, time.Second)
	p.run(time.Second)
	p.abandonAll()
	p.unfinished = 1
	p.run(2 * policy.StallMemory)
	p.expect(t, "while the application keeps a request", ManyUnanswered, 125*time.Second)
	p.unfinished = 0
	p.run(policy.StallMemory - time.Second)
	p.expect(t, "without connections", Remembered, 184*time.Second)
	p.run(time.Second)
	p.expect(t, "in the end", Answering, 0)
}

func TestASilenceEndsIfItsRequestsWereNone(t *testing.T) {
	p := newSilentPod()
	p.ask(2, time.Second)
	p.run(time.Second)
	p.askedAt = nil // the clients only publish
	p.run(time.Second)
	p.expect(t, "after their next messages", Answering, 0)
}
