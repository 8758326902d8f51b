package sever

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// fakeDrainer gives the connections the protocols in turn. A drained connection stays until the test removes it.
type fakeDrainer struct {
	fakeTaker
	fixture   *severFixture
	protocols []handover.Protocol
	// isRefusalHarmless lets it refuse before the deadline.
	isRefusalHarmless bool
	drained, refused  []uint64
	// order is the last one with connections.
	order handover.Order
}

func newDrainFixture(t *testing.T, clients int, protocols ...handover.Protocol) (*severFixture, *fakeDrainer) {
	s := newUnansweredFixture(t, clients)
	d := &fakeDrainer{fixture: s, protocols: protocols}
	s.severer.taker, s.receivers = d, map[uint16]netip.AddrPort{1883: netip.MustParseAddrPort("10.0.0.2:1883")}
	return s, d
}

func (*fakeDrainer) Problem(types.UID) error { return nil }

func (d *fakeDrainer) Protocol(_ types.UID, s sockets.Socket) handover.Protocol {
	if slices.Contains(d.drained, s.Cookie) {
		return handover.DrainingHTTP2
	}
	return d.protocols[int(s.Cookie-1)%len(d.protocols)]
}

func (d *fakeDrainer) Drain(_ context.Context, o handover.Order, conns []sockets.Socket) (drained []uint64, _ error) {
	for _, s := range conns[:min(len(conns), o.Limit)] {
		drained, d.order = append(drained, s.Cookie), o
	}
	d.drained = append(d.drained, drained...)
	return drained, nil
}

func (d *fakeDrainer) Refuse(_ context.Context, _ handover.Order, s sockets.Socket, mayFail bool) (bool, error) {
	if !d.Protocol("", s).IsHTTP2() || !mayFail && !d.isRefusalHarmless {
		return false, nil
	}
	d.refused = append(d.refused, s.Cookie)
	d.remove(s.Cookie)
	return true, nil
}

func (d *fakeDrainer) remove(cookies ...uint64) {
	d.fixture.mu.Lock()
	defer d.fixture.mu.Unlock()
	d.fixture.clients = slices.DeleteFunc(d.fixture.clients, func(c sockets.Socket) bool { return slices.Contains(cookies, c.Cookie) })
}

func (s *severFixture) renewDrainOrder(order v1alpha1.SeverOrder, seconds int) {
	order.Drain.ConnectionsPerSecond = 100
	if !s.failover.Trims() {
		order.After = &metav1.Duration{Duration: 4 * time.Second}
	}
	for range seconds {
		s.renewOrder(order)
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func TestHTTP2IsDrainedAtOnceAndRefusedAtTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := newDrainFixture(t, 12, handover.HTTP2, handover.Other, handover.HTTP1)
		if s.renewDrainOrder(v1alpha1.SeverOrder{}, 2); len(d.drained) != 4 || len(d.refused)+s.closedCount() > 0 || s.severed.Drained != 0 {
			t.Fatalf("before the deadline, %v are drained and %v refused, with the status %+v", d.drained, d.refused, s.severed)
		}
		d.remove(d.drained[0])
		s.renewDrainOrder(v1alpha1.SeverOrder{ClientsPerSecond: 100}, 4)
		if len(d.refused) != 3 || s.closedCount() != 8 || s.severed.Connections != 12 || s.severed.Drained != 1 {
			t.Errorf("after the deadline, %v are refused and %d reset, with the status %+v", d.refused, s.closedCount(), s.severed)
		}
	})
}

func TestARefusalBeforeTheDeadlineNeedsWhatAHandoverNeeds(t *testing.T) {
	for rate, want := range map[int32]int{0: 0, 100: 4} {
		synctest.Test(t, func(t *testing.T) {
			s, d := newDrainFixture(t, 4, handover.HTTP2)
			d.isRefusalHarmless = true
			if s.renewDrainOrder(v1alpha1.SeverOrder{Handover: v1alpha1.HandoverOrder{RequestsPerSecond: rate}}, 3); len(d.refused) != want || int(s.severed.Drained) != want {
				t.Errorf("with %d handovers a second, %v are refused, with the status %+v", rate, d.refused, s.severed)
			}
		})
	}
}

func TestHTTP1IsDrainedOnlyFromAPodThatReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := newDrainFixture(t, 4, handover.HTTP1)
		order := v1alpha1.SeverOrder{Handover: v1alpha1.HandoverOrder{RequestsPerSecond: 100}}
		if s.renewDrainOrder(order, 2); len(d.drained) > 0 {
			t.Fatalf("%v are drained, although their requests would stay unread", d.drained)
		}
		s.updateConns(func(_ int, c *sockets.Socket) { c.ReadQueue, c.TCPInfo.TimeSinceLastSend = 0, 0 })
		if s.renewDrainOrder(order, 2); len(d.drained) != 4 {
			t.Errorf("%v are drained, want all", d.drained)
		}
	})
}

func TestRebalanceResetsOnlyWhatHasNoHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := newDrainFixture(t, 400, handover.HTTP2, handover.HTTP1, handover.UnprovenHTTP2, handover.Other)
		s.setSurplusLimits(0, 400)
		s.renewDrainOrder(v1alpha1.SeverOrder{ClientsPerSecond: 100, Drain: v1alpha1.DrainOrder{ToAnyPod: true}}, 10)
		if len(d.drained) != 200 || s.closedCount() != 100 || s.severed.Connections != 300 || s.severed.Remaining != 100 {
			t.Errorf("%d are drained and %d reset, with the status %+v", len(d.drained), s.closedCount(), s.severed)
		}
		if c := s.lastCondition(); c.reason != v1alpha1.ReasonNoSurplus || c.message[:10] != "100 HTTP/2" {
			t.Errorf("the severer says %+v", c)
		}
	})
}

func TestOnlyAFailedPodThatAnswersNoClientSendsRequestsToTheReceiver(t *testing.T) {
	for name, c := range map[string]struct {
		sinceAnswer, sinceRequest time.Duration
		handovers                 int32
		wantDrained               int
		wantSilent                bool
	}{
		"it answers":                         {0, time.Second, 100, 4, false},
		"it answers, and has no receiver":    {0, time.Second, 0, 0, false},
		"no client waits":                    {5 * time.Second, 6 * time.Second, 100, 4, false},
		"it only reads":                      {time.Minute, 3 * time.Second, 100, 4, true},
		"it only reads, and has no receiver": {time.Minute, 3 * time.Second, 0, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, d := newDrainFixture(t, 4, handover.HTTP1)
			s.updateConns(func(_ int, conn *sockets.Socket) {
				conn.ReadQueue, conn.TCPInfo.TimeSinceLastSend, conn.TCPInfo.TimeSinceLastReceive = 0, c.sinceAnswer, c.sinceRequest
			})
			s.renewDrainOrder(v1alpha1.SeverOrder{Handover: v1alpha1.HandoverOrder{RequestsPerSecond: c.handovers}}, 2)
			if len(d.drained) != c.wantDrained || d.order.SilentPorts[1883] != c.wantSilent {
				t.Errorf("%s: %v are drained, with the silent ports %v", name, d.drained, d.order.SilentPorts)
			}
		})
	}
}
