package nodes_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sweep"
)

// sweptZone is a cluster in which some nodes have lost their power. Its severers use sweep.OrderBook.
type sweptZone struct {
	*testCluster
	lost     []string
	severers map[string]*zoneSeverer
	// find returns the result of a sweep, and problemOf a severer's problem with all orders.
	find      func(severer, failedNode string) wire.SweepReport
	problemOf map[string]string
	// isStuck selects the status writes that wait in stuck. It may be nil.
	isStuck func(*v1alpha1.Failover) bool
	stuck   []effect.Effect
	// stopped has the keys of the effects that the core has stopped.
	stopped []string

	statusWrites, ordersWritten, etcdWrites, mostReports, reports int
	// sweeps counts those of all severers, by failed node.
	sweeps map[string]int
}

type zoneSeverer struct {
	zone    *sweptZone
	node    string
	book    *sweep.OrderBook
	reports map[string]wire.SweepReport
}

func (s *zoneSeverer) ReportSweep(node string, r wire.SweepReport) {
	old, exists := s.reports[node]
	if exists && old == r {
		return
	}
	if !exists {
		s.zone.reports++
	}
	s.reports[node], s.zone.etcdWrites, s.zone.mostReports = r, s.zone.etcdWrites+1, max(s.zone.mostReports, s.zone.reports)
	s.zone.reportNode(node, wire.KernelObserverName(s.node), wire.Suspicion{State: wire.NodeSweepReportOnly, Sweep: r})
}

func (s *zoneSeverer) ForgetSweep(node string) {
	delete(s.reports, node)
	s.zone.reports, s.zone.etcdWrites = s.zone.reports-1, s.zone.etcdWrites+1
	s.zone.apply(core.SuspicionUpdate{Deleted: []record.SuspicionKey{{Node: node, Reporter: wire.KernelObserverName(s.node)}}})
}

func (s *zoneSeverer) follow(fo *v1alpha1.Failover) {
	if !s.book.Follow(fo.DeepCopy()) {
		return
	}
	pass := s.book.BeginPass()
	pass.Problem = s.zone.problemOf[s.node]
	for i, due := range pass.Sweeps {
		s.zone.sweeps[due.FailedNode]++
		pass.Sweeps[i].Result = s.zone.find(s.node, due.FailedNode)
	}
	if batch := s.book.EndPass(pass); pass.Batch != 0 {
		s.ReportSweep(s.node, wire.SweepReport{Batch: batch})
	}
}

func orderOf(fo *v1alpha1.Failover) *v1alpha1.SweepOrder {
	if fo.Status.Node == nil {
		return nil
	}
	return fo.Status.Node.Sweep
}

// newSweptZone returns a cluster whose last third has just failed.
func newSweptZone(t *testing.T, lost int) *sweptZone {
	z := &sweptZone{
		testCluster: newTestCluster(t, v1alpha1.ModeAutomatic), severers: map[string]*zoneSeverer{}, sweeps: map[string]int{},
		find: func(string, string) wire.SweepReport { return wire.SweepReport{} },
	}
	for i := range 3 * lost {
		node := fmt.Sprint("node-", i)
		z.putNode(node, func(n *corev1.Node) {
			n.Labels = map[string]string{corev1.LabelTopologyZone: fmt.Sprint("zone-", i/lost)}
		})
		z.setSession(node, true)
		z.setSession(wire.KernelObserverName(node), true)
		z.observers = append(z.observers[:i:i], node)
		if i >= 2*lost {
			z.lost = append(z.lost, node)
			continue
		}
		s := &zoneSeverer{zone: z, node: node, reports: map[string]wire.SweepReport{node: {}}}
		s.book, z.severers[node] = sweep.NewOrderBook(s), s
		z.reportNode(node, wire.KernelObserverName(node), wire.Suspicion{State: wire.NodeSweepReportOnly})
	}
	z.deployApp("web", append([]string{"node-0"}, z.lost...)...)
	fake.On(z.Driver, func(_ effect.CreateFailover, r *effect.Result) { z.deliver(r.Failover) })
	fake.On(z.Driver, func(e effect.WriteFailoverStatus, _ *effect.Result) {
		if z.statusWrites++; orderOf(e.Failover) != nil {
			z.ordersWritten++
		}
		z.deliver(e.Failover)
	})
	toFail := z.lost
	z.lost = nil // the controller reads the Leases only once the nodes have failed
	z.run(settleTime)
	z.lost = toFail
	for _, node := range z.lost {
		z.setNodeState(node, false, wire.NodeDead)
	}
	return z
}

func (z *sweptZone) deliver(fo *v1alpha1.Failover) {
	for _, s := range z.severers {
		s.follow(fo)
	}
}

func (z *sweptZone) run(d time.Duration) {
	for end := z.now.Add(d); z.now.Before(end); z.now = z.now.Add(tickInterval) {
		for i := 0; z.now.Nanosecond() == 0 && i < len(z.lost); i++ {
			z.apply(core.LeaseUpdate{Node: z.lost[i], RenewTime: time.Unix(1, 0), ReadStartedAt: z.now})
		}
		if z.core.NextDecisionAt().After(z.now) {
			continue
		}
		d := z.core.Decide(z.now, 0)
		z.stopped = append(z.stopped, d.EffectKeysToStop...)
		for _, e := range d.EffectsToStart {
			if write, ok := e.(effect.WriteFailoverStatus); ok && z.isStuck != nil && z.isStuck(write.Failover) {
				z.stuck = append(z.stuck, e)
			} else {
				z.Execute(e)
			}
		}
	}
}

func (z *sweptZone) runUntilOrdered() {
	z.t.Helper()
	for end := z.now.Add(time.Minute); len(z.sweeps) < len(z.lost); z.run(tickInterval) {
		if z.now.After(end) {
			z.t.Fatalf("Only %d nodes were swept", len(z.sweeps))
		}
	}
}

// keepAnswering makes all rounds last until their limit.
func (z *sweptZone) keepAnswering() {
	z.find = func(severer, _ string) (r wire.SweepReport) {
		if severer == "node-1" {
			r.RespondingPodAddresses = 1
		}
		return r
	}
}

func (z *sweptZone) wantAll(reason, phrase string) {
	z.t.Helper()
	z.wantStates(strings.TrimSpace(strings.Repeat(reason+" ", len(z.lost))))
	for _, fo := range z.failovers(true) {
		if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); !strings.Contains(c.Message, phrase) {
			z.t.Fatalf("Failover %s says %q, want %q", fo.Name, c.Message, phrase)
		}
	}
}

func TestTheSweepOfAZoneCostsWritesInProportionToItsSize(t *testing.T) {
	for _, lost := range []int{5, 20} {
		z := newSweptZone(t, lost)
		z.find = func(severer, failedNode string) (r wire.SweepReport) {
			if severer == "node-1" && z.severers[severer].reports[failedNode].ClosedConnections == 0 {
				r.ClosedConnections = 3
			}
			return r
		}
		z.runUntilOrdered()
		z.run(6 * second)
		z.wantAll("Moved", "and closed 3 connections")
		t.Logf("%d nodes: %d status writes, %d with an order; %d writes to etcd, %d reports at once", lost, z.statusWrites, z.ordersWritten, z.etcdWrites, z.mostReports)
		if renewals := z.ordersWritten - lost; renewals > 5 || z.statusWrites > 3*lost+renewals {
			t.Errorf("%d failed nodes cost %d status writes, with %d renewals", lost, z.statusWrites, renewals)
		}
		if z.mostReports != lost || z.etcdWrites != 2*lost+len(z.severers) {
			t.Errorf("%d failed nodes cost %d reports and %d writes to etcd", lost, z.mostReports, z.etcdWrites)
		}
	}
}

func TestOneRenewalPerSecondServesAllOrdersOfAZone(t *testing.T) {
	for lost, renewalsPerSecond := range map[int]int{failover.MaxUnbatchedNodes: failover.MaxUnbatchedNodes, 12: 1} {
		z := newSweptZone(t, lost)
		z.keepAnswering()
		z.runUntilOrdered()
		z.run(2 * second)
		clear(z.sweeps)
		z.statusWrites, z.etcdWrites = 0, 0
		z.run(10 * second)
		if z.statusWrites != 10*renewalsPerSecond || z.etcdWrites != 0 {
			t.Errorf("%d failed nodes cost %d status writes and %d writes to etcd in 10 s", lost, z.statusWrites, z.etcdWrites)
		}
		for _, node := range z.lost {
			if z.sweeps[node] != 10*len(z.severers) {
				t.Errorf("%d severers have swept %d times for %s in 10 s", len(z.severers), z.sweeps[node], node)
			}
		}
	}
}

func TestTheFailoversOfAZoneSayWhatTheyMayHaveMissed(t *testing.T) {
	for phrase, prepare := range map[string]func(*sweptZone){
		"No severer has reported from node-1 (": func(z *sweptZone) { delete(z.severers, "node-1") },
		"problem on node-1: no table.":          func(z *sweptZone) { z.problemOf = map[string]string{"node-1": "no table"} },
		"Some of the pods answer node-1,":       (*sweptZone).keepAnswering,
		"No severer has reported from node-2 (": func(z *sweptZone) {
			z.severers["node-2"].ReportSweep("node-2", wire.SweepReport{Batch: wire.BatchReport{Number: z.now.Add(time.Hour).Unix()}})
			delete(z.severers, "node-2")
		},
	} {
		t.Run(phrase, func(t *testing.T) {
			z := newSweptZone(t, 6)
			prepare(z)
			z.runUntilOrdered()
			z.run(31 * second)
			z.wantAll("NotCounted", phrase)
		})
	}
}

func TestCountsThatASevererOmitsAreNotCalledComplete(t *testing.T) {
	z := newSweptZone(t, sweep.MaxBatchedReports+1)
	z.find = func(severer, _ string) (r wire.SweepReport) {
		if severer == "node-1" {
			r.ClosedConnections = 1
		}
		return r
	}
	z.runUntilOrdered()
	z.run(6 * second)
	if z.wantAll("Moved", "closed at least"); z.mostReports != sweep.MaxBatchedReports {
		t.Errorf("The severer has had %d reports", z.mostReports)
	}
}

func TestAConfirmationDoesNotCoverAnOrderThatIsWrittenLater(t *testing.T) {
	z := newSweptZone(t, 6)
	late := z.lost[0]
	z.isStuck = func(fo *v1alpha1.Failover) bool { return fo.Spec.Server == late && orderOf(fo) != nil }
	z.run(25 * second)
	if len(z.sweeps) != 5 || len(z.stuck) == 0 || slices.ContainsFunc(z.stuck, func(e effect.Effect) bool { return failover.IsFinished(e.(effect.WriteFailoverStatus).Failover) }) {
		t.Fatalf("%d nodes were swept, and %d writes wait", len(z.sweeps), len(z.stuck))
	}
	delete(z.severers, "node-1") // it has confirmed the other five orders
	z.isStuck = nil
	z.Execute(z.stuck...)
	z.run(30 * second)
	for _, fo := range z.failovers(true) {
		if reason := failover.ProcessingReason(fo); (reason == v1alpha1.ReasonNotCounted) != (fo.Spec.Server == late) {
			t.Errorf("The Failover of %s is %s", fo.Spec.Server, reason)
		}
	}
}

func TestASweepWaitsForTheWriteOfItsOrder(t *testing.T) {
	for _, lost := range []int{2, 6} {
		z := newSweptZone(t, lost)
		z.isStuck = func(fo *v1alpha1.Failover) bool { return orderOf(fo) != nil }
		z.run(2 * time.Minute)
		z.isStuck = nil
		for _, e := range z.stuck {
			z.apply(core.EffectDone{Request: effect.Envelope{Effect: e}, Error: "the queue gives it back"})
		}
		z.runUntilOrdered()
		z.run(9 * second)
		z.wantAll("Moved", "")
	}
}

func TestAPauseStopsTheWriteOfAnOrderThatStillWaits(t *testing.T) {
	z := newSweptZone(t, 6)
	node := z.lost[0]
	z.isStuck = func(fo *v1alpha1.Failover) bool { return fo.Spec.Server == node && orderOf(fo) != nil }
	z.run(time.Minute)
	if len(z.stuck) != 1 || slices.Contains(z.stopped, z.stuck[0].Key()) {
		t.Fatalf("%d writes wait, and the core has stopped %q", len(z.stuck), z.stopped)
	}
	z.pause(node)
	if z.run(second); !slices.Contains(z.stopped, z.stuck[0].Key()) {
		t.Errorf("The core has stopped %q, want %q", z.stopped, z.stuck[0].Key())
	}
}

func TestNoOrderIsRenewedWhileAWithdrawalWaitsForItsWrite(t *testing.T) {
	for name, withdraw := range map[string]func(z *sweptZone, node string){
		"the node is back":   func(z *sweptZone, node string) { z.setNodeState(node, true, wire.NodeAlive) },
		"the node is paused": (*sweptZone).pause,
	} {
		t.Run(name, func(t *testing.T) {
			z := newSweptZone(t, 6)
			z.keepAnswering()
			z.runUntilOrdered()
			z.run(2 * second)
			node := z.lost[0]
			z.isStuck = func(fo *v1alpha1.Failover) bool { return fo.Spec.Server == node }
			withdraw(z, node)
			clear(z.sweeps)
			if z.run(10 * second); len(z.stuck) == 0 || z.sweeps[node] > 0 {
				t.Fatalf("%d writes wait, and the severers have swept %d times for the node", len(z.stuck), z.sweeps[node])
			}
			z.isStuck = nil
			z.Execute(z.stuck...)
			if z.run(2 * second); !slices.Equal(slices.Sorted(maps.Keys(z.sweeps)), z.lost[1:]) {
				t.Errorf("After the write, the sweeps are %v, want all but %s", z.sweeps, node)
			}
		})
	}
}

func TestARenewalThatWaitsTooLongNoLongerServesOtherOrders(t *testing.T) {
	z := newSweptZone(t, 6)
	z.keepAnswering()
	z.runUntilOrdered()
	z.run(2 * second)
	z.isStuck = func(*v1alpha1.Failover) bool { return true }
	z.run(second)
	first := z.stuck[0]
	z.run(3 * second)
	z.stuck = nil
	z.apply(core.EffectDone{Request: effect.Envelope{Effect: first}, Error: "the queue gives it back"})
	z.run(2 * second)
	i := slices.IndexFunc(z.stuck, func(e effect.Effect) bool { return e.Key() == first.Key() })
	if i < 0 || orderOf(z.stuck[i].(effect.WriteFailoverStatus).Failover).RenewsBatch != 0 {
		t.Errorf("The next attempt is number %d of %+v, want one that renews no batch", i, z.stuck)
	}
}

func TestTheNextLeaderFinishesTheSweepOfAZone(t *testing.T) {
	z := newSweptZone(t, 6)
	z.runUntilOrdered()
	z.run(second)
	z.StartController()
	clear(z.sweeps)
	z.runUntilOrdered()
	z.run(10 * second)
	z.wantAll("Moved", "")
}

func (z *sweptZone) pause(node string) {
	z.putNode(node, func(n *corev1.Node) {
		n.Labels, n.Annotations = map[string]string{corev1.LabelTopologyZone: "zone-2"}, pauseAnnotations
	})
}

func TestAFinalStatusIsQueuedAgainOnceItsStoredOrderIsStale(t *testing.T) {
	z := newSweptZone(t, 6)
	node := z.lost[0]
	z.isStuck = func(fo *v1alpha1.Failover) bool { return fo.Spec.Server == node && failover.IsFinished(fo) }
	z.runUntilOrdered()
	z.run(10 * second)
	if len(z.stuck) != 1 || slices.Contains(z.stopped, z.stuck[0].Key()) {
		t.Fatalf("%d writes wait, and the core has stopped %q", len(z.stuck), z.stopped)
	}
	z.pause(node)
	if z.run(second); !slices.Contains(z.stopped, z.stuck[0].Key()) {
		t.Fatalf("The core has stopped %q, want %q", z.stopped, z.stuck[0].Key())
	}
	z.apply(core.EffectDone{Request: effect.Envelope{Effect: z.stuck[0]}, Error: "the queue gives it back"})
	z.run(second)
	if len(z.stuck) != 2 || z.stuck[0].(effect.WriteFailoverStatus).ReplacesStaleOrder || !z.stuck[1].(effect.WriteFailoverStatus).ReplacesStaleOrder {
		t.Errorf("The writes are %+v, want two, of which the second replaces a stale order", z.stuck)
	}
}

func TestTheTimeWithoutRenewalsDoesNotCountTowardARound(t *testing.T) {
	z := newSweptZone(t, 6)
	z.keepAnswering()
	z.runUntilOrdered()
	z.run(2 * second)
	z.isStuck = func(fo *v1alpha1.Failover) bool { return fo.Spec.Server == z.lost[0] }
	z.pause(z.lost[0])
	z.run(time.Minute)
	z.isStuck = nil
	z.Execute(z.stuck...)
	clear(z.sweeps)
	z.run(time.Minute)
	if passes := z.sweeps[z.lost[1]] / len(z.severers); passes < 26 || passes > 30 {
		t.Errorf("%d passes have followed the withdrawal, want the rest of the round's 30", passes)
	}
}

func TestAnOrderThatIsStoredAlthoughItsWriteFailedIsWithdrawn(t *testing.T) {
	z := newSweptZone(t, 6)
	z.keepAnswering()
	node := z.lost[0]
	z.isStuck = func(fo *v1alpha1.Failover) bool { return fo.Spec.Server == node && orderOf(fo) != nil }
	for end := z.now.Add(time.Minute); len(z.stuck) == 0 && z.now.Before(end); {
		z.run(second)
	}
	z.pause(node)
	z.run(second)
	z.apply(core.EffectDone{Request: effect.Envelope{Effect: z.stuck[0]}, Error: "context canceled"})
	z.run(second)
	late := z.API.UpdateAsController(z.stuck[0].(effect.WriteFailoverStatus).Failover)
	z.apply(core.ObjectUpdate{Failover: late})
	z.run(second)
	clear(z.sweeps)
	z.run(2 * second)
	if order := orderOf(z.API.Failovers[late.UID]); order != nil || !slices.Equal(slices.Sorted(maps.Keys(z.sweeps)), z.lost[1:]) {
		t.Errorf("The paused node has the order %+v, and the sweeps are %v", order, z.sweeps)
	}
}

func TestTheNextLeadersRoundBeginsWithTheWriteOfItsOrder(t *testing.T) {
	z := newSweptZone(t, 6)
	z.runUntilOrdered()
	z.run(second)
	z.StartController()
	z.isStuck = func(*v1alpha1.Failover) bool { return true }
	z.run(2 * time.Minute)
	z.isStuck = nil
	clear(z.sweeps)
	for _, e := range z.stuck {
		z.apply(core.EffectDone{Request: effect.Envelope{Effect: e}, Error: "the queue gives it back"})
	}
	z.run(12 * second)
	if z.wantAll("Moved", ""); len(z.sweeps) != len(z.lost) {
		t.Errorf("After the writes, the sweeps are %v", z.sweeps)
	}
}

func TestANodeThatFailsBesideOldOutagesIsNotBatched(t *testing.T) {
	z := newSweptZone(t, 6)
	last := z.lost[0]
	z.setNodeState(last, true, wire.NodeAlive)
	z.run(11 * time.Minute)
	var got []bool
	z.isStuck = func(fo *v1alpha1.Failover) bool {
		if fo.Spec.Server == last && orderOf(fo) != nil {
			got = append(got, orderOf(fo).Batched)
		}
		return false
	}
	z.setNodeState(last, false, wire.NodeDead)
	if z.run(time.Minute); len(got) == 0 || slices.Contains(got, true) {
		t.Errorf("The node's orders are batched: %v, want some orders and none batched", got)
	}
}
