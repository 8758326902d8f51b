package probe

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	ms      = time.Millisecond
	simStep = 10 * ms // of simulated time
)

var testLimits = Limits{MaxAnswerTime: 500 * ms, OverloadWindow: time.Second}

// simPhase describes how the pod and the network behave for a time.
type simPhase struct {
	duration time.Duration
	// With podHangs, no answers come until a later phase without it.
	answerDelay time.Duration
	podHangs    bool
	// With networkCut, no packets arrive. With losesPackets, they arrive after a retransmission.
	networkCut, losesPackets bool
	// opensSecondSession takes effect at the start of the phase.
	opensSecondSession bool
	// podDies resets all connections, and refuses new ones.
	podDies      bool
	proberStalls bool
}

// probeSim simulates phases with one request every RequestInterval.
type probeSim struct {
	now         time.Time
	evidence    *Evidence
	judgement   Judgement
	conns       map[int]*simConn
	dialCount   int
	isPodDown   bool
	transitions []string
	start       time.Time
	afterStep   func(*probeSim, simPhase)
}

type simConn struct {
	bytesWritten, bytesAcked uint64
	lossEvents               uint64
	pending                  []simRequest
}

type simRequest struct {
	kind     RequestKind
	sentAt   time.Time
	answerAt time.Time // when the answer arrives; zero if that isn't known yet
}

func newProbeSim() *probeSim {
	start := time.Unix(1_000_000, 0)
	s := &probeSim{now: start, start: start, evidence: NewEvidence(start), conns: map[int]*simConn{}}
	s.openConn()
	return s
}

func (s *probeSim) openConn() {
	s.dialCount++
	s.evidence.RecordDial(s.dialCount, s.now, s.now, DialConnected, TCPStats{})
	s.conns[s.dialCount] = &simConn{}
	s.sendRequest(s.dialCount, KindConnect)
}

func (s *probeSim) sendRequest(id int, k RequestKind) {
	if s.evidence.RecordRequest(id, k, 0, s.now) {
		l := s.conns[id]
		l.bytesWritten += 2
		s.evidence.RecordBytesWritten(id, l.bytesWritten)
		l.pending = append(l.pending, simRequest{kind: k, sentAt: s.now})
	}
}

func (s *probeSim) run(phases ...simPhase) {
	for _, p := range phases {
		if p.opensSecondSession {
			s.openConn()
		}
		end := s.now.Add(p.duration)
		for s.now.Before(end) {
			if p.proberStalls {
				s.now = end
				s.evidence.RecordProcessStall(s.now)
			}
			s.step(p)
			s.now = s.now.Add(simStep)
		}
	}
}

func (s *probeSim) step(p simPhase) {
	switch {
	case p.podDies:
		for id := range s.conns {
			s.evidence.RecordClose(id, true, s.now)
			delete(s.conns, id)
		}
		s.evidence.RecordDial(0, s.now, s.now, DialRefused, TCPStats{})
		s.isPodDown = true
	case s.isPodDown && p.networkCut:
		s.evidence.RecordDial(0, s.now, s.now, DialFailed, TCPStats{})
	case s.isPodDown:
		s.isPodDown = false
		s.openConn()
	}
	tick := s.now.Sub(s.start)%RequestInterval == 0
	for _, id := range slices.Sorted(maps.Keys(s.conns)) {
		l := s.conns[id]
		if !p.networkCut {
			for i := range l.pending {
				if req := &l.pending[i]; !p.podHangs && req.answerAt.IsZero() {
					req.answerAt = timing.Latest(req.sentAt.Add(p.answerDelay), s.now)
				}
			}
			for len(l.pending) > 0 && !l.pending[0].answerAt.IsZero() && !l.pending[0].answerAt.After(s.now) {
				s.evidence.RecordAnswer(id, l.pending[0].kind, 0, testLimits.MaxAnswerTime, s.now)
				l.pending = l.pending[1:]
			}
			l.bytesAcked = l.bytesWritten
		}
		if tick {
			if p.networkCut && l.bytesAcked < l.bytesWritten || p.losesPackets {
				l.lossEvents++
			}
			s.sendRequest(id, KindPing)
		}
		if tick || !s.judgement.RecheckAt.IsZero() && !s.now.Before(s.judgement.RecheckAt) {
			s.evidence.RecordTCPStats(id, TCPStats{BytesAcked: l.bytesAcked, PacketLossEvents: l.lossEvents}, s.now)
		}
	}
	previous := s.judgement
	s.judgement = s.evidence.Judge(testLimits, s.judgement, s.now)
	if s.judgement.Result != previous.Result {
		s.transitions = append(s.transitions, fmt.Sprintf("%s@%d", s.judgement.Result, s.now.Sub(s.start).Milliseconds()))
	}
	if s.afterStep != nil {
		s.afterStep(s, p)
	}
}

func TestResultForEachKindOfFailure(t *testing.T) {
	ok := simPhase{duration: 5 * time.Second, answerDelay: simStep}
	lasting := func(d time.Duration, p simPhase) simPhase { p.duration = d; return p }
	for name, c := range map[string]struct {
		phases []simPhase
		want   string
	}{
		"a server that answers is ok": {
			[]simPhase{ok}, "ok@10"},
		"answers later than the limit for the window are slow, and in time for the window ok again": {
			[]simPhase{ok, lasting(4*time.Second, simPhase{answerDelay: 800 * ms}), ok}, "ok@10 slow@6200 ok@10600"},
		"answers that are late but under the limit are ok": {
			[]simPhase{ok, lasting(4*time.Second, simPhase{answerDelay: 500 * ms})}, "ok@10"},
		"a stopped server is hung 1.4 s after the first question that it did not answer": {
			[]simPhase{ok, lasting(4*time.Second, simPhase{podHangs: true})}, "ok@10 hung@6400"},
		"a stall below 1.4 s is nothing": {
			[]simPhase{ok, lasting(1200*ms, simPhase{podHangs: true}), ok}, "ok@10"},
		"a stopped server that wakes is slow until its old answers are out of the window": {
			[]simPhase{ok, lasting(3*time.Second, simPhase{podHangs: true}), ok}, "ok@10 hung@6400 slow@8000 ok@9000"},
		"a server that stops while the session is being re-made is hung": {
			[]simPhase{ok, lasting(4*time.Second, simPhase{podHangs: true, opensSecondSession: true})}, "ok@10 hung@6400"},
		"a server that was stopped before the first session is hung": {
			[]simPhase{lasting(4*time.Second, simPhase{podHangs: true})}, "hung@1400"},
		"a server that starts slowly is ok from its first answer in time": {
			[]simPhase{lasting(3*time.Second, simPhase{answerDelay: 800 * ms}), ok}, "slow@1000 ok@3600"},
		"a dead process is refused at once": {
			[]simPhase{ok, lasting(time.Second, simPhase{podDies: true}), ok}, "ok@10 refused@5000 ok@6010"},
		"a path that is cut is unreachable, and never hung": {
			[]simPhase{ok, lasting(4*time.Second, simPhase{networkCut: true})}, "ok@10 unreachable@6400"},
		"a server that stops on a path that loses packets is lossy until the path has been quiet": {
			[]simPhase{ok, lasting(2*time.Second, simPhase{podHangs: true, losesPackets: true}), lasting(4*time.Second, simPhase{podHangs: true})},
			"ok@10 lossy@6400 hung@9800"},
		"late answers on a path that loses packets are lossy": {
			[]simPhase{ok, lasting(3*time.Second, simPhase{answerDelay: 800 * ms, losesPackets: true}), ok}, "ok@10 lossy@6200 ok@10800"},
		"packets lost under answers in time are nothing": {
			[]simPhase{ok, lasting(3*time.Second, simPhase{answerDelay: simStep, losesPackets: true}), ok}, "ok@10"},
		"an observer that did not run accuses nobody": {
			[]simPhase{ok, lasting(3*time.Second, simPhase{answerDelay: simStep, proberStalls: true}), ok}, "ok@10"},
		"an observer that did not run begins to count when it runs again": {
			[]simPhase{ok, lasting(3*time.Second, simPhase{podHangs: true, proberStalls: true}), lasting(3*time.Second, simPhase{podHangs: true})},
			"ok@10 hung@9400"},
		"a machine that goes away after its process is unreachable": {
			[]simPhase{ok, lasting(time.Second, simPhase{podDies: true}), lasting(3*time.Second, simPhase{networkCut: true})},
			"ok@10 refused@5000 unreachable@7400"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newProbeSim()
			s.run(c.phases...)
			if got := strings.Join(s.transitions, " "); got != c.want {
				t.Errorf("\n got %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestPodIsHungOnlyAfterItsAnswerTime(t *testing.T) {
	longLimits := Limits{MaxAnswerTime: 5 * time.Second, OverloadWindow: 10 * time.Second}
	sentAt := time.Unix(1_000_000, 0)
	e := NewEvidence(sentAt)
	e.RecordDial(1, sentAt, sentAt, DialConnected, TCPStats{})
	e.RecordRequest(1, KindServiceRequest, 0, sentAt)
	j := e.Judge(longLimits, Judgement{}, sentAt.Add(wire.MinHangTimeout))
	if limit := sentAt.Add(longLimits.MaxAnswerTime); j.Result != "" || !j.RecheckAt.Equal(limit) {
		t.Fatalf("after %v: %+v, want nothing said before %v", wire.MinHangTimeout, j, limit)
	}
	if j = e.Judge(longLimits, j, sentAt.Add(longLimits.MaxAnswerTime)); j.Result != wire.ProbeHung {
		t.Fatalf("after %v: %+v, want %s", longLimits.MaxAnswerTime, j, wire.ProbeHung)
	}
}

// The controller excuses a pod only until it has answered in time. A result from before that answer would prove an
// overload just when the pod becomes ready.
func TestTheFirstAnswerInTimeEndsAColdStart(t *testing.T) {
	for name, answerCold := range map[string]func(e *Evidence, now time.Time){
		"late answers": func(e *Evidence, now time.Time) {
			e.RecordAnswer(1, KindServiceRequest, 0, testLimits.MaxAnswerTime, now)
		},
		"errors": func(e *Evidence, now time.Time) { e.RecordApplicationError(1, KindServiceRequest, "503", now) },
	} {
		now := time.Unix(1000, 0)
		e := NewEvidence(now)
		e.RecordDial(1, now, now, DialConnected, TCPStats{})
		var j Judgement
		for range lateAnswersUntilSlow {
			e.RecordRequest(1, KindServiceRequest, 0, now)
			now = now.Add(2 * testLimits.MaxAnswerTime)
			answerCold(e, now)
			j = e.Judge(testLimits, j, now)
		}
		if j.Result != wire.ProbeSlow || e.HasAnsweredInTime() {
			t.Fatalf("after %s: got %+v, want slow without an answer in time", name, j)
		}
		e.RecordRequest(1, KindServiceRequest, 0, now)
		now = now.Add(simStep)
		e.RecordAnswer(1, KindServiceRequest, 0, testLimits.MaxAnswerTime, now)
		if j = e.Judge(testLimits, j, now); j.Result != wire.ProbeOK || !e.HasAnsweredInTime() {
			t.Errorf("after %s and an answer in time: got %+v, want ok", name, j)
		}
	}
}

func TestTwoClosedConnectionsWithoutAnswerMeanRefused(t *testing.T) {
	now := time.Unix(1000, 0)
	e := NewEvidence(now)
	for i := 1; i <= 2; i++ {
		if got := e.Judge(testLimits, Judgement{}, now).Result; got != "" {
			t.Fatalf("after %d connections: %q, want nothing yet", i-1, got)
		}
		e.RecordDial(i, now, now, DialConnected, TCPStats{})
		e.RecordRequest(i, KindConnect, 0, now)
		e.RecordClose(i, true, now)
	}
	if got := e.Judge(testLimits, Judgement{}, now).Result; got != wire.ProbeRefused {
		t.Errorf("got %q, want refused", got)
	}
}

func TestLocalDialErrorDoesNotBlamePod(t *testing.T) {
	now := time.Unix(1000, 0)
	e := NewEvidence(now)
	e.RecordDial(0, now, now, DialLocalError, TCPStats{})
	if got := e.Judge(testLimits, Judgement{}, now).Result; got != wire.ProbePacketLoss {
		t.Errorf("got %q, want lossy", got)
	}
}

func TestAnswersWithoutRequestAreRejected(t *testing.T) {
	now := time.Unix(1000, 0)
	e := NewEvidence(now)
	e.RecordDial(1, now, now, DialConnected, TCPStats{})
	e.RecordRequest(1, KindHeartbeat, 7, now)
	if _, ok := e.RecordAnswer(1, KindHeartbeat, 8, time.Second, now); ok {
		t.Error("a PUBACK for another packet was accepted")
	}
	if _, ok := e.RecordAnswer(1, KindPing, 0, time.Second, now); ok {
		t.Error("a PINGRESP without a PINGREQ was accepted")
	}
	if _, ok := e.RecordAnswer(1, KindHeartbeat, 7, time.Second, now); !ok {
		t.Error("the answer to a beat was not accepted")
	}
}

func TestEvidenceMemoryIsLimited(t *testing.T) {
	now := time.Unix(1000, 0)
	e := NewEvidence(now)
	e.RecordDial(1, now, now, DialConnected, TCPStats{})
	for i := range 10_000 {
		now = now.Add(RequestInterval)
		e.RecordRequest(1, KindPing, 0, now)
		if i%3 > 0 {
			e.RecordAnswer(1, KindPing, 0, time.Second, now)
		}
	}
	if n := len(e.conns[0].pendingRequests); n > maxPendingRequests {
		t.Errorf("%d questions are kept", n)
	}
	if n := len(e.recentAnswers); n > maxAnswerSamples {
		t.Errorf("%d answers are kept", n)
	}
}

// TestResultProperties simulates random phases, and compares the results with simple definitions.
func TestResultProperties(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		phases := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) simPhase {
			p := simPhase{
				duration:    time.Duration(rapid.IntRange(1, 500).Draw(t, "lasts")) * simStep,
				answerDelay: rapid.SampledFrom([]time.Duration{simStep, 400 * ms, 600 * ms, 1300 * ms, 2 * time.Second}).Draw(t, "delay"),
			}
			switch rapid.SampledFrom([]string{"", "", "hang", "cut", "loses", "loses hang", "remake", "remake hang", "dies", "stalled"}).Draw(t, "what") {
			case "hang":
				p.podHangs = true
			case "cut":
				p.networkCut = true
			case "loses":
				p.losesPackets = true
			case "loses hang":
				p.losesPackets, p.podHangs = true, true
			case "remake":
				p.opensSecondSession = true
			case "remake hang":
				p.opensSecondSession, p.podHangs = true, true
			case "dies":
				p.podDies = true
			case "stalled":
				p.proberStalls = true
			}
			return p
		}), 1, 8).Draw(t, "phases")

		s := newProbeSim()
		s.afterStep = func(s *probeSim, p simPhase) {
			j := s.judgement
			if j.Result == wire.ProbeHung != (referenceIsHung(s) || j.Result == wire.ProbeHung && !hasAnsweredAfter(s, j.Since)) {
				t.Fatalf("%v: band %q, want hung: %v", s.now.Sub(s.start), j.Result, referenceIsHung(s))
			}
			if j.Result == wire.ProbeRefused && len(s.conns) > 0 && hasAnsweredAfter(s, j.Since) && s.evidence.consecutiveLateAnswers == 0 {
				t.Fatalf("%v: refused, although it answers", s.now.Sub(s.start))
			}
			if !j.RecheckAt.IsZero() && !j.RecheckAt.After(s.now) {
				t.Fatalf("%v: told to look again %v ago", s.now.Sub(s.start), s.now.Sub(j.RecheckAt))
			}
			// Without events, the result must not change before RecheckAt.
			horizon := s.now.Add(10 * time.Second)
			if !j.RecheckAt.IsZero() {
				horizon = j.RecheckAt
			}
			for _, at := range []time.Time{s.now, s.now.Add(horizon.Sub(s.now) / 2), horizon.Add(-1)} {
				if again := s.evidence.Judge(testLimits, j, at); again.Result != j.Result || !again.Since.Equal(j.Since) {
					t.Fatalf("%v: %q, to be looked at again in %v, became %q %v later without any event",
						s.now.Sub(s.start), j.Result, horizon.Sub(s.now), again.Result, at.Sub(s.now))
				}
			}
		}
		s.run(phases...)
	})
}

// referenceIsHung is a simple definition of a hung pod, to compare Judge with.
func referenceIsHung(s *probeSim) bool {
	return slices.ContainsFunc(s.evidence.conns, func(l *connState) bool {
		if len(l.pendingRequests) == 0 {
			return false
		}
		old := s.now.Sub(l.pendingRequests[0].sentAt) >= wire.MinHangTimeout && (s.evidence.processStallEndedAt.IsZero() || s.now.Sub(s.evidence.processStallEndedAt) >= wire.MinHangTimeout)
		acked := l.pendingRequests[0].streamEndOffset <= l.tcpStats.BytesAcked
		quiet := s.evidence.lastPacketLossAt.IsZero() || s.now.Sub(s.evidence.lastPacketLossAt) >= PacketLossWindow
		return old && acked && quiet
	})
}

func hasAnsweredAfter(s *probeSim, t time.Time) bool {
	return s.evidence.lastTimelyAnswerAt.After(t) || s.evidence.lastLateAnswerAt.After(t)
}

// Users read the reason why a pod can't be judged, so a new reason must be reported at once.
func TestNewReasonForSkippedProbeIsReported(t *testing.T) {
	begun := time.Now()
	e := NewEvidence(begun)
	var j Judgement
	for i, c := range []struct {
		why   string
		since int // the second in which the result was entered
	}{{"no Secret", 0}, {"no Secret", 0}, {"no right", 2}, {"no right", 2}} {
		e.RecordInconclusive(&InconclusiveError{Reason: c.why}, begun.Add(time.Duration(i)*time.Second))
		j = e.Judge(testLimits, j, begun.Add(time.Duration(i)*time.Second))
		if want := begun.Add(time.Duration(c.since) * time.Second); j.Result != wire.ProbeMisconfigured || j.Detail != c.why || !j.Since.Equal(want) {
			t.Errorf("after %d s: %+v, want %q since %v", i, j, c.why, want)
		}
	}
}

func TestDetailChangesIfLatePodReturnsErrors(t *testing.T) {
	now := time.Now()
	e := NewEvidence(now)
	e.RecordDial(1, now, now, DialConnected, TCPStats{})
	var j Judgement
	for i, want := range []string{"", "", "took longer than", "it answers 503", "it answers 503"} {
		e.RecordRequest(1, KindServiceRequest, 0, now)
		if now = now.Add(testLimits.MaxAnswerTime + 100*ms); i < 3 {
			e.RecordAnswer(1, KindServiceRequest, 0, testLimits.MaxAnswerTime, now)
		} else {
			e.RecordApplicationError(1, KindServiceRequest, fmt.Sprint(503-i%3), now) // a different error is not reported again
		}
		if j = e.Judge(testLimits, j, now); !strings.Contains(j.Detail, want) {
			t.Errorf("after answer %d it is %s: %s; want %q", i, j.Result, j.Detail, want)
		}
	}
}

// If a path loses packets, the pod must not look hung. So the acknowledged bytes are compared
// with those written, TLS included.
func TestTLSBytesCountForNewestRequest(t *testing.T) {
	now := time.Unix(1000, 0)
	e := NewEvidence(now)
	e.RecordDial(1, now, now, DialConnected, TCPStats{})
	e.RecordRequest(1, KindConnect, 0, now)
	e.RecordBytesWritten(1, 500)
	e.RecordBytesWritten(1, 900)
	e.RecordRequest(1, KindPing, 0, now)
	e.RecordBytesWritten(1, 930)
	l := e.connByID(1)
	if l.pendingRequests[0].streamEndOffset != 900 || l.pendingRequests[1].streamEndOffset != 930 {
		t.Errorf("questions end at %d and %d, want 900 and 930", l.pendingRequests[0].streamEndOffset, l.pendingRequests[1].streamEndOffset)
	}
	e.RecordBytesWritten(1, 100)
	if l.bytesWritten != 930 {
		t.Errorf("%d bytes are written, want 930", l.bytesWritten)
	}
}

func TestPodThatGivesUpOnStalledProbeIsNotRefusing(t *testing.T) {
	for hasStalled, want := range map[bool]wire.ProbeResult{false: wire.ProbeRefused, true: ""} {
		now := time.Unix(1000, 0)
		e := NewEvidence(now)
		for id := range 3 {
			e.RecordDial(id, now, now, DialConnected, TCPStats{})
			now = now.Add(5 * time.Second)
			if hasStalled {
				e.RecordProcessStall(now)
			}
			e.RecordClose(id, true, now)
		}
		if got := e.Judge(testLimits, Judgement{}, now).Result; got != want {
			t.Errorf("stalled: %v: the server is %q, want %q", hasStalled, got, want)
		}
	}
}
