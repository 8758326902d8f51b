package sweep

import (
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file keeps a severer's orders to close the connections to failed nodes. It decides which orders a pass
// serves, and what the severer reports. It does no I/O.
//
// An order is used once for each renewal, so nothing is closed while no controller runs. If many nodes have failed,
// their orders are batched: one renewal serves them all, and one report confirms them all.

const (
	// MaxBatchedReports is how many failed nodes a severer reports on at a time, if their orders are batched. Each report
	// is a record in etcd.
	MaxBatchedReports = 32
	// maxReports keeps a severer's packet under the 256 KiB that heartbeat servers accept, even if many orders
	// aren't batched.
	maxReports = 256
)

// OrderBook holds the orders of one severer. It isn't safe for concurrent use.
type OrderBook struct {
	reporter Reporter
	jobs     map[types.UID]*orderJob // by Failover
	// dueBatch is the highest RenewsBatch that has arrived since the last pass began, or 0.
	dueBatch int64
	// reports is the number of jobs with isReported.
	reports int
}

// orderJob tracks the sweeps for the Failover of one node.
type orderJob struct {
	failedNode string
	// order is nil if there is none now. isDue is true if no pass has begun since its last renewal.
	order *v1alpha1.SweepOrder
	isDue bool
	// total has the counts of all passes, and the rest of the last one.
	total      wire.SweepReport
	isReported bool
}

// Pass lists the orders for one pass through the node's sockets.
type Pass struct {
	Sweeps []Sweep
	// Batch is not 0 if Sweeps has all batched orders.
	Batch int64
	// Problem is for the caller to set. It is the Detail of a failure that concerns all orders.
	Problem string
}

// Sweep is one order in a Pass.
type Sweep struct {
	FailedNode string
	Order      *v1alpha1.SweepOrder
	// Result is for the caller to set. Previous is the report after the last pass.
	Result, Previous wire.SweepReport
	// IsPostponed is for the caller to set, if it has left the order to a later pass. It must not confirm the batch then.
	IsPostponed bool
}

// NewOrderBook returns an empty OrderBook.
func NewOrderBook(reporter Reporter) *OrderBook {
	return &OrderBook{reporter: reporter, jobs: map[types.UID]*orderJob{}}
}

// Follow receives the current state of a node's Failover, and reports whether that makes a pass due. An order in the
// first state may be stale, so it waits for a renewal.
func (b *OrderBook) Follow(fo *v1alpha1.Failover) (isPassDue bool) {
	if meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing) {
		b.Forget(fo.UID)
		return false
	}
	var order *v1alpha1.SweepOrder
	if fo.Status.Node != nil {
		order = fo.Status.Node.Sweep
	}
	switch j := b.jobs[fo.UID]; {
	case j == nil:
		b.jobs[fo.UID] = &orderJob{failedNode: fo.Spec.Server, order: order, total: wire.SweepReport{FailoverUID: string(fo.UID)}}
	case order == nil:
		if j.order != nil && j.order.Batched {
			b.dropReport(j) // the Failover may go on for long, and others need the room
		}
		j.order, j.isDue = nil, false
	case j.order == nil || !order.RenewedAt.Equal(&j.order.RenewedAt):
		j.order, j.isDue, b.dueBatch = order, true, max(b.dueBatch, order.RenewsBatch)
		return true
	}
	return false
}

// Forget drops a Failover that has ended or was deleted.
func (b *OrderBook) Forget(failover types.UID) {
	if j := b.jobs[failover]; j != nil {
		delete(b.jobs, failover)
		b.dropReport(j)
	}
}

// BeginPass returns the orders that were renewed since the last call.
func (b *OrderBook) BeginPass() Pass {
	p := Pass{Batch: b.dueBatch}
	b.dueBatch = 0
	for _, j := range b.jobs {
		if j.isDue || p.Batch != 0 && j.order != nil && j.order.Batched {
			p.Sweeps, j.isDue = append(p.Sweeps, Sweep{FailedNode: j.failedNode, Order: j.order, Previous: j.total}), false
		}
	}
	return p
}

// Total returns the report after this sweep.
func (s *Sweep) Total() wire.SweepReport {
	total := s.Result
	total.FailoverUID, total.Round = s.Previous.FailoverUID, s.Order.Round
	total.ClosedConnections += s.Previous.ClosedConnections
	total.DeletedConntrackEntries += s.Previous.DeletedConntrackEntries
	return total
}

// EndPass reports the results. If p.Batch isn't 0, the caller must then put the returned value into the report on its
// own node. That value stays the same while nothing happens, and so causes no write to etcd.
func (b *OrderBook) EndPass(p Pass) wire.BatchReport {
	batch, omittedProblem := wire.BatchReport{Number: p.Batch, Problem: p.Problem}, ""
	for i := range p.Sweeps {
		s := &p.Sweeps[i]
		j := b.jobs[types.UID(s.Previous.FailoverUID)]
		if j == nil || s.IsPostponed {
			continue
		}
		j.total = s.Total()
		hasCounts, problem := j.total.ClosedConnections+j.total.DeletedConntrackEntries > 0, s.ownProblem(p)
		switch {
		case !s.Order.Batched:
			b.trySendReport(j, maxReports)
		case j.order == nil || !hasCounts && problem == "":
			b.dropReport(j)
		case !b.trySendReport(j, MaxBatchedReports):
			batch.OmitsCounts = batch.OmitsCounts || hasCounts
			batch.NeedsMorePasses = batch.NeedsMorePasses || s.Result.DeletedConntrackEntries+s.Result.RespondingPodAddresses > 0
			omittedProblem = max(omittedProblem, problem) // the same one in each pass
		}
	}
	if batch.Problem == "" && omittedProblem != "" {
		batch.Problem = "for one of the failed nodes, " + omittedProblem
	}
	return batch
}

// ownProblem says why connections have stayed open, unless the reason concerns all orders.
func (s *Sweep) ownProblem(p Pass) string {
	switch {
	case s.Result.Detail != "" && s.Result.Detail != p.Problem:
		return s.Result.Detail
	case s.Result.RespondingPodAddresses > 0:
		return "some pods answer, so their connections stay open"
	}
	return ""
}

// trySendReport sends the job's totals, unless the job is new and limit jobs are reported already.
func (b *OrderBook) trySendReport(j *orderJob, limit int) bool {
	if !j.isReported {
		if b.reports >= limit {
			return false
		}
		j.isReported = true
		b.reports++
	}
	b.reporter.ReportSweep(j.failedNode, j.total)
	return true
}

func (b *OrderBook) dropReport(j *orderJob) {
	if j.isReported {
		j.isReported = false
		b.reports--
		b.reporter.ForgetSweep(j.failedNode)
	}
}
