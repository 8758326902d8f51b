package sampler

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// callerLoad is what a caller without readable requests sends.
type callerLoad struct {
	dialect           dialect
	connections       int
	segmentsPerMinute int
}

// afterScans scans the caller every 5 s for two minutes, and returns the findings.
func (c *oneCaller) afterScans(load callerLoad) callerFindings {
	c.isActive = false
	for elapsed := time.Duration(0); elapsed < 2*time.Minute; elapsed += 5 * time.Second {
		found := scannedCallers{}
		for i := range load.connections {
			segments := 5 + uint32(elapsed.Minutes()*float64(load.segmentsPerMinute))
			remote := netip.AddrPortFrom(netip.MustParseAddr("10.1.0.1"), uint16(40000+i))
			found.add(sockets.Socket{Local: calledPod, Remote: remote, TCPInfo: &sockets.TCPInfo{DataSegmentsReceived: segments}}, load.dialect)
		}
		c.addScan(time.Now(), &c.target, found)
		c.after(5 * time.Second)
	}
	return c.findings(&c.target)
}

func TestWhichCallersWithoutReadableRequestsPinAPod(t *testing.T) {
	from := func(kind origin.Caller) origin.Origin { return origin.Origin{Destination: calledPod, Caller: kind} }
	workload, gateway, untraceable := from(origin.Workload), from(origin.PossibleGateway), origin.Origin{Problem: "no severer runs there"}
	scrapes, pool, stream := callerLoad{opaque, 1, 12}, callerLoad{opaque, 4, 0}, callerLoad{opaque, 1, 120}
	pinned, none := callerFindings{hasPinned: true}, callerFindings{}
	for name, c := range map[string]struct {
		origin origin.Origin
		load   callerLoad
		target Target
		want   callerFindings
	}{
		"a quiet proxy with TLS":               {workload, scrapes, Target{hasRoutedService: true}, pinned},
		"a client of a database's pod":         {workload, pool, Target{hasIdentity: true}, none},
		"a gRPC client":                        {workload, callerLoad{cleartextHTTP2, 1, 0}, Target{}, callerFindings{hasHTTP2: true}},
		"a scraper from before the label":      {workload, callerLoad{missedHTTP1, 1, 12}, Target{}, none},
		"a proxy from before the label":        {workload, callerLoad{missedHTTP1, 1, 120}, Target{}, pinned},
		"a Prometheus with TLS":                {gateway, scrapes, Target{}, none},
		"a gateway with a pool":                {gateway, pool, Target{}, pinned},
		"a gateway with one busy connection":   {gateway, stream, Target{}, pinned},
		"a gRPC gateway before a StatefulSet":  {gateway, callerLoad{cleartextHTTP2, 1, 120}, Target{hasIdentity: true}, pinned},
		"a gateway with plain routes":          {gateway, pool, Target{hasRoutedService: true}, none},
		"a gateway with hostNetwork":           {from(origin.Node), pool, Target{}, pinned},
		"a client outside the cluster":         {from(origin.Outside), pool, Target{}, none},
		"a Service's client":                   {origin.Origin{Destination: netip.MustParseAddrPort("10.96.0.1:80")}, pool, Target{}, none},
		"a peer":                               {origin.Origin{Destination: calledPod, Caller: origin.Workload, Owner: "own"}, pool, Target{owner: "own"}, none},
		"any caller of interchangeable pods":   {workload, pool, Target{isInterchangeable: true}, none},
		"a busy caller whose node can't tell":  {untraceable, pool, Target{}, callerFindings{hasPinned: true, problem: untraceable.Problem}},
		"a quiet caller whose node can't tell": {untraceable, scrapes, Target{}, callerFindings{problem: untraceable.Problem}},
	} {
		synctest.Test(t, func(t *testing.T) {
			caller := newOneCaller(c.origin)
			caller.target = c.target
			if got := caller.afterScans(c.load); got != c.want {
				t.Errorf("%s: got %+v, want %+v", name, got, c.want)
			}
		})
	}
}

func TestAScraperStopsPinningOnceItsRequestsAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOneCaller(origin.Origin{Destination: calledPod, Caller: origin.Workload})
		before := c.afterScans(callerLoad{opaque, 1, 4})
		if after := c.afterScans(callerLoad{followedHTTP1, 1, 4}); !before.hasPinned || after.hasPinned {
			t.Errorf("got %+v, and then %+v", before, after)
		}
	})
}

func TestAFullScanFindsAProxyButNotTheKubelet(t *testing.T) {
	for caller, want := range map[string]bool{"10.1.0.7": true, "10.77.0.11": false} {
		synctest.Test(t, func(t *testing.T) {
			pod := &fakePodSockets{info: sockets.TCPInfo{DataSegmentsReceived: 3}}
			for port := range 8 {
				pod.clients = append(pod.clients, fmt.Sprint(caller, ":", 40000+port))
			}
			c := newOneCaller(origin.Origin{Destination: netip.MustParseAddrPort("10.0.0.1:8080"), Caller: origin.Workload})
			w, reported := newTestWatcher(pod)
			c.isActive, w.pinnedCallers, w.target.nodeAddress = false, &c.pinnedCallers, netip.MustParseAddr("10.77.0.11")
			for range 2 {
				w.runDueScans(context.Background(), time.Now())
				pass(backlogFullScanInterval)
			}
			if got := (*reported)[len(*reported)-1].HasPinnedCallers; got != want {
				t.Errorf("with connections from %s, the pod has pinned callers: %t", caller, got)
			}
		})
	}
}
