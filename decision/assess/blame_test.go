package assess

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

var (
	suffers   = verdict.Trouble{Symptom: verdict.SymptomSlow}
	standsOut = verdict.Trouble{Symptom: verdict.SymptomSlow, StandsOut: true}
	isSlow    = verdict.Trouble{Symptom: verdict.SymptomSlow, StandsOut: true, IsConfirmed: true}
	hangs     = verdict.Trouble{Symptom: verdict.SymptomHangs, StandsOut: true, IsConfirmed: true, ServesNobody: true}
	burnsCPU  = verdict.Trouble{Symptom: verdict.SymptomHangs, StandsOut: true, IsConfirmed: true, HasOwnCause: true}
)

// shop has pods such as web-0 in Presences of three. A pod's name is also its address.
type shop struct {
	now      time.Time
	pods     map[string]tracedPod
	findings blames
	lookups  int
}

func newShop(pods ...tracedPod) *shop {
	s := &shop{now: time.Unix(1000, 0), pods: map[string]tracedPod{}}
	s.put(pods...)
	return s
}

func pod(name string, t verdict.Trouble, callers ...string) tracedPod {
	presence, _, _ := strings.Cut(name, "-")
	return tracedPod{Name: name, Presence: presence, Peers: 2, Trouble: t, GetsHelp: t.StandsOut, CanLeave: true, Callers: wire.Callers(strings.Join(callers, " "))}
}

func withoutHelp(p tracedPod) tracedPod {
	p.GetsHelp = false
	return p
}

func (s *shop) put(pods ...tracedPod) {
	for _, p := range pods {
		s.pods[p.Name] = p
	}
}

// traceFor traces now, and then each second.
func (s *shop) traceFor(d time.Duration) {
	for end := s.now.Add(d); ; s.now = s.now.Add(time.Second) {
		var suspects []tracedPod
		for _, p := range s.pods {
			if p.StandsOut {
				suspects = append(suspects, p)
			}
		}
		s.findings = traceCalls(s.now, s.findings, suspects, func(ip string) *tracedPod {
			if p, isWatched := s.pods[ip]; isWatched {
				s.lookups++
				return &p
			}
			return nil
		})
		if !s.now.Before(end) {
			return
		}
	}
}

func (s *shop) describe(name string) string {
	switch f, isFound := s.findings[name]; {
	case !isFound:
		return "no finding"
	case f.Callee == "":
		return "is a culprit"
	case s.now.Before(f.ExcusedUntil):
		return "stays, and waits for " + f.Callee
	default:
		return "may leave, and waits for " + f.Callee
	}
}

func (s *shop) want(t *testing.T, name, want string) {
	t.Helper()
	if got := s.describe(name); got != want {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func TestWhoIsBlamed(t *testing.T) {
	database := withoutHelp(pod("db-0", isSlow, "web-0"))
	database.Peers = 0
	for _, c := range []struct {
		name string
		pods []tracedPod
		want string // of web-0
	}{
		{"a slow pod without callees", []tracedPod{pod("web-0", isSlow)}, "is a culprit"},
		{"its callee is slow", []tracedPod{pod("web-0", isSlow), pod("api-0", isSlow, "web-0")}, "stays, and waits for api-0"},
		{"its callee has just begun to stand out", []tracedPod{pod("web-0", hangs), pod("api-0", standsOut, "web-0")}, "stays, and waits for api-0"},
		{"the slow pod has other callers", []tracedPod{pod("web-0", isSlow), pod("api-0", isSlow, "web-1", "unwatched")}, "is a culprit"},
		{"its clients are fine", []tracedPod{pod("web-0", verdict.Trouble{}), pod("api-0", isSlow, "web-0")}, "no finding"},
		{"it burns CPU", []tracedPod{pod("web-0", burnsCPU), pod("api-0", isSlow, "web-0")}, "is a culprit"},
		{"it replicates from a slow peer", []tracedPod{pod("web-0", isSlow), pod("web-1", isSlow, "web-0")}, "is a culprit"},
		{"three tiers", []tracedPod{pod("web-0", isSlow), pod("api-0", isSlow, "web-0"), pod("db-0", isSlow, "api-0")}, "stays, and waits for api-0"},
		{"a pool spreads the waits over all callers", []tracedPod{pod("web-0", suffers), pod("api-0", isSlow, "web-0")}, "stays, and waits for api-0"},
		{"its connection can't move, and its peers call better pods", []tracedPod{pod("web-0", isSlow), withoutHelp(pod("api-0", isSlow, "web-0"))}, "may leave, and waits for api-0"},
		{
			"its connection can't move, and its peers call the same pod",
			[]tracedPod{pod("web-0", isSlow), pod("web-1", suffers), pod("web-2", suffers), withoutHelp(pod("api-0", isSlow, "web-0", "web-1", "web-2"))},
			"stays, and waits for api-0",
		},
		{
			"its peers share only another troubled Service",
			[]tracedPod{
				pod("web-0", isSlow), pod("web-1", verdict.Trouble{}), pod("web-2", verdict.Trouble{}),
				withoutHelp(pod("api-0", isSlow, "web-0")), withoutHelp(pod("mail-0", isSlow, "web-0", "web-1", "web-2")),
			},
			"may leave, and waits for api-0",
		},
		{"its callee has no peer", []tracedPod{pod("web-0", isSlow), database}, "stays, and waits for db-0"},
		{"it hangs, so any peer that works is better", []tracedPod{pod("web-0", hangs), database}, "may leave, and waits for db-0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newShop(c.pods...)
			s.traceFor(0)
			s.want(t, "web-0", c.want)
		})
	}
}

func TestPodsThatCallEachOtherHaveOneCulprit(t *testing.T) {
	s := newShop(pod("web-0", standsOut, "api-0"), pod("api-0", isSlow, "web-0"))
	s.traceFor(5 * time.Second)
	s.want(t, "api-0", "is a culprit")
	s.want(t, "web-0", "stays, and waits for api-0")
}

func TestAnExcuseOutlastsTheCalleesTroubleByOneWindow(t *testing.T) {
	s := newShop(pod("web-0", isSlow), pod("api-0", isSlow, "web-0"))
	s.traceFor(0)
	s.put(pod("api-0", isSlow))
	s.traceFor(wire.RequestWindow)
	s.want(t, "web-0", "stays, and waits for api-0")
	s.traceFor(blameAftermath - wire.RequestWindow)
	s.want(t, "web-0", "is a culprit")
	s.put(pod("web-0", verdict.Trouble{}), pod("api-0", verdict.Trouble{}))
	if s.traceFor(0); len(s.findings) > 0 {
		t.Errorf("got %+v while all is well", s.findings)
	}
}

func TestACallerDoesNotWaitForHelpForever(t *testing.T) {
	s := newShop(pod("web-0", hangs), pod("api-0", hangs, "web-0"))
	s.traceFor(blamePatience + blameAftermath)
	s.want(t, "web-0", "may leave, and waits for api-0")
}

func TestAnOldTroubleThatAllPodsShareExcusesNoNewOne(t *testing.T) {
	s := newShop(pod("web-0", verdict.Trouble{}), pod("web-1", verdict.Trouble{}), pod("web-2", verdict.Trouble{}),
		withoutHelp(pod("api-0", isSlow, "web-0", "web-1", "web-2")))
	s.traceFor(blamePatience)
	s.put(pod("web-0", isSlow))
	s.traceFor(0)
	s.want(t, "web-0", "is a culprit")
}

func TestOnlyAConfirmedPodMakesAChainCertain(t *testing.T) {
	s := newShop(pod("web-0", standsOut), pod("api-0", standsOut, "web-0"))
	if s.traceFor(0); s.findings["api-0"].IsCertain {
		t.Error("the finding is certain at once")
	}
	s.put(pod("web-0", isSlow))
	if s.traceFor(0); !s.findings["api-0"].IsCertain {
		t.Error("the callee of a slow pod isn't shown")
	}
}

func TestTheCostGrowsWithTheTroubledPodsAndTheirCallers(t *testing.T) {
	const troubled = 1000
	s := newShop()
	for i := range troubled {
		caller := fmt.Sprint("web-", i)
		s.put(pod(caller, isSlow), pod(fmt.Sprint("api-", i), isSlow, caller), pod(fmt.Sprint("other-", i), verdict.Trouble{}, caller))
	}
	if s.traceFor(0); len(s.findings) != 2*troubled || s.lookups > 3*troubled {
		t.Errorf("got %d findings after %d lookups", len(s.findings), s.lookups)
	}
}
