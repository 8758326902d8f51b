package sampler

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
)

var calledPod = netip.MustParseAddrPort("10.0.0.1:80")

// oneCaller is a pod with one caller, which sends requests while isActive is true.
type oneCaller struct {
	pinnedCallers
	target                               Target
	origin                               origin.Origin
	isActive, isForwarded, doClientsWait bool
	traces                               int
}

func newOneCaller(o origin.Origin) *oneCaller {
	c := &oneCaller{target: Target{owner: "own"}, origin: o, isActive: true}
	c.origins, c.nodeProblem, c.callers = c, func(context.Context) error { return nil }, map[callerKey]*tracedCaller{}
	c.budget = newTraceBudget()
	c.listCallers = func(types.UID) []handover.Caller {
		if !c.isActive {
			return nil
		}
		return []handover.Caller{{Local: calledPod, Remote: netip.MustParseAddrPort("10.1.0.1:40000"), IsForwarded: c.isForwarded}}
	}
	return c
}

func (c *oneCaller) Find(_ context.Context, flows []origin.Flow, _ time.Duration) (found []origin.Origin) {
	for range flows {
		c.traces++
		found = append(found, c.origin)
	}
	return found
}

// after lets time pass, and returns the findings.
func (c *oneCaller) after(d time.Duration) (hasPinned bool, problem string) {
	for end := time.Now().Add(d); time.Now().Before(end); pass(time.Second) {
		c.update(context.Background(), time.Now(), &c.target, c.doClientsWait)
	}
	found := c.findings(&c.target)
	return found.hasPinned, found.problem
}

func TestWhichCallersPinAPod(t *testing.T) {
	direct, gateway := origin.Origin{Destination: calledPod, Caller: origin.Workload}, origin.Origin{Destination: calledPod, Caller: origin.PossibleGateway}
	for name, c := range map[string]struct {
		origin origin.Origin
		target Target
		want   bool
	}{
		"a proxy that picks the pod":         {direct, Target{hasRoutedService: true}, true},
		"a gateway with unknown routes":      {gateway, Target{}, true},
		"a gateway with plain routes":        {gateway, Target{hasRoutedService: true}, false},
		"a Service's client":                 {origin.Origin{Destination: netip.MustParseAddrPort("10.96.0.1:80")}, Target{}, false},
		"a connection that has just ended":   {origin.Origin{Caller: origin.Workload}, Target{}, false},
		"a peer":                             {origin.Origin{Destination: calledPod, Caller: origin.Workload, Owner: "own"}, Target{owner: "own"}, false},
		"any caller of interchangeable pods": {direct, Target{isInterchangeable: true}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			caller := newOneCaller(c.origin)
			caller.target, caller.isForwarded = c.target, true
			if got, _ := caller.after(time.Second); got != c.want {
				t.Errorf("%s: the pod has pinned callers: %t", name, got)
			}
		})
	}
}

func TestAPinnedCallerIsRememberedAndRarelyTraced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOneCaller(origin.Origin{Destination: calledPod, Caller: origin.Workload})
		if c.after(time.Hour); c.traces > 25 {
			t.Errorf("one caller was traced %d times in an hour", c.traces)
		}
		c.isActive = false
		if got, _ := c.after(pinnedMemory - maxTraceDelay); !got {
			t.Error("a quiet caller is forgotten early")
		}
		if got, _ := c.after(maxTraceDelay + time.Second); got {
			t.Error("a caller that has left is never forgotten")
		}
	})
}

func TestOneDirectCallDoesNotPinAPodForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOneCaller(origin.Origin{Destination: calledPod, Caller: origin.Workload})
		c.after(time.Second)
		c.origin = origin.Origin{Destination: netip.MustParseAddrPort("10.96.0.1:80")}
		if got, _ := c.after(pinnedMemory + time.Minute); got {
			t.Error("the pod still has pinned callers")
		}
	})
}

func TestShortConnectionsAreTracedAsSoonAsTheyWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOneCaller(origin.Origin{Caller: origin.Workload})
		c.after(time.Hour)
		c.origin.Destination, c.doClientsWait = calledPod, true
		if got, _ := c.after(time.Second); !got {
			t.Error("the pod has no pinned callers")
		}
	})
}

func TestTheTracesOfANodeDoNotGrowWithItsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOneCaller(origin.Origin{Destination: netip.MustParseAddrPort("10.96.0.1:80")})
		var callers []handover.Caller
		for i := range 250 {
			callers = append(callers, handover.Caller{Local: calledPod, Remote: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i), 1}), 40000)})
		}
		c.listCallers = func(types.UID) []handover.Caller { return callers }
		c.after(20 * time.Minute)
		before := c.traces
		if c.after(10 * time.Minute); c.traces-before > 61 {
			t.Errorf("250 clients of a Service were traced %d times in ten minutes", c.traces-before)
		}
	})
}

func TestANewPodThatSeemedToBeOutsideStopsPinning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOneCaller(origin.Origin{Destination: calledPod, Caller: origin.Outside})
		c.after(5 * time.Second)
		c.origin = origin.Origin{Destination: netip.MustParseAddrPort("10.96.0.1:80")}
		if got, _ := c.after(10 * time.Second); got {
			t.Error("the pod still has pinned callers")
		}
	})
}

func TestOnlyALastingProblemWithOriginsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOneCaller(origin.Origin{Problem: "no severer runs there"})
		_, early := c.after(10 * time.Second)
		isPinned, late := c.after(10 * time.Second)
		if !isPinned {
			t.Error("a caller whose node can't tell isn't pinned")
		}
		c.origin = origin.Origin{}
		if _, mended := c.after(time.Minute); early != "" || late != "no severer runs there" || mended != "" {
			t.Errorf("the problem is %q, then %q, and in the end %q", early, late, mended)
		}
	})
}

// pass lets the time of a synctest bubble pass, and its goroutines finish their work.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
