package failover

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Each write of an order goes to every severer, and each of their reports is a record in etcd. If many nodes have
// failed, their orders are therefore batched: one renewal serves them all, and each severer confirms them together.

const (
	// MaxUnbatchedNodes is the number of failed nodes up to which each order has its own renewals and reports.
	MaxUnbatchedNodes = 4
	// manyNodesStatusInterval replaces statusWriteInterval for the Failovers of nodes, if more have failed.
	manyNodesStatusInterval = 10 * time.Second
	// batchInterval is the shortest time between two numbers of the batch. Each costs a write to etcd for each severer.
	batchInterval = sweepQuietPeriod
	// maxBatchRenewalWait is how long a renewal of the batch may wait for its write. A later one could renew an order that
	// has become stale since.
	maxBatchRenewalWait = v1alpha1.SeverOrderGood / 2
)

// batchRenewal is the last renewal of the batched orders.
type batchRenewal struct {
	// number is the Unix time of its first use, so that the next leader goes on with higher numbers.
	number    int64
	renewedAt time.Time
	// heldAt is the time of the last decision if a stale order held the renewals back then, and otherwise zero.
	heldAt time.Time
}

// SweepBatch collects the batched orders during one decision. Pass it to each call of StepNode, and then to RenewBatch.
type SweepBatch struct {
	// OwnReports returns each expected severer's report on its own node, sorted by node. It is called at most once.
	OwnReports func() []SevererReport

	ownReports    []SevererReport
	confirmations map[int64]*batchConfirmations // by the number of the batch
	// stored has the Failovers whose batched orders the API server has. A watch delivers these before any later renewal.
	stored []*v1alpha1.Failover
	// hasStaleOrder is true if the API server has a batched order that must not be used any more.
	hasStaleOrder bool
}

// batchConfirmations sums up what the severers say about the orders that one number of the batch covers.
type batchConfirmations struct {
	// unconfirmed and unable are sorted nodes. problem is that of the first in unable.
	unconfirmed, unable          []string
	problem                      string
	omitsCounts, needsMorePasses bool
}

// confirmationsOf looks at the severers once for each number, however many orders there are.
func (b *SweepBatch) confirmationsOf(number, latest int64) *batchConfirmations {
	if b.confirmations == nil {
		b.confirmations, b.ownReports = map[int64]*batchConfirmations{}, b.OwnReports()
	}
	c := b.confirmations[number]
	if c == nil {
		c = &batchConfirmations{}
		b.confirmations[number] = c
		for _, r := range b.ownReports {
			// A number above the latest means that the clock of an earlier leader was ahead.
			c.add(r.Node, r.Batch, r.IsReporting && number <= r.Batch.Number && r.Batch.Number <= latest)
		}
	}
	return c
}

func (c *batchConfirmations) add(node string, r wire.BatchReport, hasConfirmed bool) {
	if !hasConfirmed {
		c.unconfirmed = append(c.unconfirmed, node)
		return
	}
	if r.Problem != "" {
		c.unable, c.problem = append(c.unable, node), cmp.Or(c.problem, r.Problem)
	}
	c.omitsCounts, c.needsMorePasses = c.omitsCounts || r.OmitsCounts, c.needsMorePasses || r.NeedsMorePasses
}

// confirmations returns what the severers say about this round, apart from their reports on the failed node.
func (s *nodeStep) confirmations() *batchConfirmations {
	if s.sweep.Batch == 0 {
		return &batchConfirmations{unconfirmed: s.ExpectedSeverers}
	}
	return s.Batch.confirmationsOf(s.sweep.Batch, s.latestBatch)
}

func sweepOrderOf(status *v1alpha1.FailoverStatus) *v1alpha1.SweepOrder {
	if status.Node == nil {
		return nil
	}
	return status.Node.Sweep
}

// isSameOrder relies on RenewedAt, which is new whenever the terms change.
func isSameOrder(a, b *v1alpha1.SweepOrder) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Round == b.Round && a.RenewedAt.Equal(&b.RenewedAt)
}

// joinBatch ends a step. stored is the Failover as the API server has it. isStale is true if its order holds back all
// renewals.
func (s *nodeStep) joinBatch(stored *v1alpha1.Failover) (isStale bool) {
	have, want := sweepOrderOf(&stored.Status), s.failover.Status.Node.Sweep
	if have == nil || !have.Batched {
		return false
	}
	isStale = !s.allows(have)
	s.Batch.hasStaleOrder = s.Batch.hasStaleOrder || isStale
	if want == nil || !want.Batched {
		return isStale
	}
	if !have.RenewedAt.Equal(&want.RenewedAt) && s.Now.Sub(want.RenewedAt.Time) >= maxBatchRenewalWait {
		want.RenewsBatch = 0
	}
	if have.Round == want.Round && hasSameTerms(have, want) {
		s.Batch.stored = append(s.Batch.stored, stored)
	}
	return isStale
}

// allows reports whether all that an order closes may still be closed.
func (s *nodeStep) allows(order *v1alpha1.SweepOrder) bool {
	if s.CancelReason != "" || s.Brake.FailoverStopped || s.Outage.Cause == "" || !s.Outage.Proven || order.Frozen != (s.Outage.Cause == verdict.OutageFrozen) {
		return false
	}
	severable, _ := s.severablePods()
	addresses, _ := addressesOf(severable)
	return containsAll(addresses, order.Addresses) && containsAll(order.Except, truncateAddresses(s.ExemptClusterIPs))
}

// hasSameTerms ignores SilentFor, which grows with time.
func hasSameTerms(a, b *v1alpha1.SweepOrder) bool {
	return slices.Equal(a.Addresses, b.Addresses) && slices.Equal(a.Except, b.Except) && slices.Equal(a.Services, b.Services) && a.Frozen == b.Frozen &&
		slices.Equal(a.SparesWaiting, b.SparesWaiting) && slices.Equal(a.SparesDelivered, b.SparesDelivered) && slices.Equal(a.SparesDirect, b.SparesDirect)
}

// RenewBatch renews all batched orders with one write, if that is due. It renews none while the withdrawal of a stale
// order waits for its write. next is when to decide again.
func (t *Tracker) RenewBatch(now time.Time, b *SweepBatch) (effects []effect.Effect, next time.Time) {
	t.extendSweepsByHeldTime(now, b)
	if len(b.stored) == 0 || b.hasStaleOrder {
		return nil, time.Time{}
	}
	if due := t.batch.renewedAt.Add(sweepInterval); now.Before(due) {
		return nil, due
	}
	carrier := t.longestUnrenewed(b.stored)
	if carrier == nil {
		return nil, time.Time{} // the result of a write causes the next decision
	}
	t.batch.renewedAt = now
	t.numberNewOrders(now, b.stored)
	run := t.runStateOf(carrier)
	run.status = *run.status.DeepCopy()
	run.status.Node.Sweep.RenewedAt, run.status.Node.Sweep.RenewsBatch = cluster.APIMicroTime(now), t.batch.number
	if write, _ := run.statusWriteEffect(carrier, now); write != nil {
		effects = append(effects, *write)
	}
	return effects, now.Add(sweepInterval)
}

// extendSweepsByHeldTime extends each sweep by the time for which renewals were held back, because no severer scans
// meanwhile.
func (t *Tracker) extendSweepsByHeldTime(now time.Time, b *SweepBatch) {
	if !t.batch.heldAt.IsZero() {
		held := now.Sub(t.batch.heldAt)
		for _, fo := range b.stored {
			sweep := &t.runStateOf(fo).sweep
			sweep.StartedAt = timing.Earliest(sweep.StartedAt.Add(held), now)
			sweep.LastFlowFoundAt = timing.Earliest(sweep.LastFlowFoundAt.Add(held), now)
		}
	}
	t.batch.heldAt = time.Time{}
	if b.hasStaleOrder {
		t.batch.heldAt = now
	}
}

// longestUnrenewed chooses the order that carries a renewal, among those without a write in progress. The orders take
// turns, so that one Failover whose writes fail can't stop the renewals of all.
func (t *Tracker) longestUnrenewed(all []*v1alpha1.Failover) (oldest *v1alpha1.Failover) {
	var oldestAt time.Time
	for _, fo := range all {
		run := t.runStateOf(fo)
		at := run.status.Node.Sweep.RenewedAt.Time
		if run.inflightStatus == nil && (oldest == nil || cmp.Or(at.Compare(oldestAt), CompareByName(fo, oldest)) < 0) {
			oldest, oldestAt = fo, at
		}
	}
	return oldest
}

// numberNewOrders gives the batch a new number if it has orders that no number covers yet.
func (t *Tracker) numberNewOrders(now time.Time, stored []*v1alpha1.Failover) {
	if now.Sub(time.Unix(t.batch.number, 0)) < batchInterval {
		return
	}
	for _, fo := range stored {
		if sweep := &t.runStateOf(fo).sweep; sweep.Batch == 0 {
			sweep.Batch, t.batch.number = now.Unix(), now.Unix()
		}
	}
}

func (t *Tracker) runStateOf(fo *v1alpha1.Failover) *failoverRunState {
	return &t.entries[cluster.KeyOf(fo)].runState
}

// keepsBatchedOrder reports whether two statuses have the same batched order. Their counts wait for the next write.
func keepsBatchedOrder(old, updated *v1alpha1.FailoverStatus) bool {
	a, b := sweepOrderOf(old), sweepOrderOf(updated)
	return a != nil && b != nil && a.Batched && b.Batched && a.Round == b.Round && a.RenewsBatch == b.RenewsBatch &&
		a.RenewedAt.Equal(&b.RenewedAt) && hasSameTerms(a, b)
}

// WithdrawsBatchedOrder reports whether old has a batched order, and updated has none or one with other terms.
func WithdrawsBatchedOrder(old, updated *v1alpha1.FailoverStatus) bool {
	a, b := sweepOrderOf(old), sweepOrderOf(updated)
	return a != nil && a.Batched && (b == nil || !hasSameTerms(a, b))
}
