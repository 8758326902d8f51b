package sweep_test

import (
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sweep"
)

// zoneSize is a third of 5,000 nodes.
const zoneSize = 1667

type reports map[string]wire.Suspicion

func (r reports) ReportSweep(node string, s wire.SweepReport) {
	r[node] = wire.Suspicion{State: wire.NodeSweepReportOnly, Sweep: s}
}

func (r reports) ForgetSweep(node string) { delete(r, node) }

func failover(node int, order *v1alpha1.SweepOrder) *v1alpha1.Failover {
	return &v1alpha1.Failover{
		UID:    types.UID(fmt.Sprintf("%036d", node)),
		Spec:   v1alpha1.FailoverSpec{Scope: v1alpha1.ScopeNode, Server: fmt.Sprintf("ip-10-0-100-%d.eu-central-1.compute.internal", node)},
		Status: v1alpha1.FailoverStatus{Node: &v1alpha1.NodeFailoverStatus{Sweep: order}},
	}
}

func batched(renewal, batch int64) *v1alpha1.SweepOrder {
	return &v1alpha1.SweepOrder{Round: 1, Batched: true, RenewsBatch: batch, RenewedAt: metav1.NewMicroTime(time.Unix(renewal, 0))}
}

func passWith(b *sweep.OrderBook, result wire.SweepReport) wire.BatchReport {
	p := b.BeginPass()
	for i := range p.Sweeps {
		p.Sweeps[i].Result = result
	}
	return b.EndPass(p)
}

func TestOnlyAFreshRenewalOfTheBatchServesOtherOrders(t *testing.T) {
	b := sweep.NewOrderBook(reports{})
	for _, step := range []struct {
		name   string
		states []*v1alpha1.Failover
		sweeps int
	}{
		{"the severer starts", []*v1alpha1.Failover{failover(0, batched(1, 7)), failover(1, batched(1, 7)), failover(2, nil), failover(3, &v1alpha1.SweepOrder{})}, 0},
		{"it lists the same Failovers again", []*v1alpha1.Failover{failover(0, batched(1, 7)), failover(1, batched(1, 7))}, 0},
		{"an order is added", []*v1alpha1.Failover{failover(2, batched(2, 0))}, 1},
		{"the batch is renewed", []*v1alpha1.Failover{failover(0, batched(3, 7))}, 3},
		{"no controller runs", nil, 0},
		{"an order is withdrawn before the pass", []*v1alpha1.Failover{failover(0, batched(4, 7)), failover(1, nil)}, 2},
	} {
		for _, fo := range step.states {
			b.Follow(fo)
		}
		if got := len(b.BeginPass().Sweeps); got != step.sweeps {
			t.Errorf("If %s, a pass has %d sweeps, want %d", step.name, got, step.sweeps)
		}
	}
}

func TestWhatASevererReportsOnAZone(t *testing.T) {
	for name, c := range map[string]struct {
		result  wire.SweepReport
		reports int
		want    wire.BatchReport
	}{
		"it finds nothing":      {},
		"it closes connections": {wire.SweepReport{ClosedConnections: 1}, sweep.MaxBatchedReports, wire.BatchReport{OmitsCounts: true}},
		"it deletes flows":      {wire.SweepReport{DeletedConntrackEntries: 1}, sweep.MaxBatchedReports, wire.BatchReport{OmitsCounts: true, NeedsMorePasses: true}},
		"pods answer": {wire.SweepReport{RespondingPodAddresses: 1}, sweep.MaxBatchedReports, wire.BatchReport{
			NeedsMorePasses: true, Problem: "for one of the failed nodes, some pods answer, so their connections stay open",
		}},
		"it can't close": {wire.SweepReport{Detail: "it is denied"}, sweep.MaxBatchedReports, wire.BatchReport{Problem: "for one of the failed nodes, it is denied"}},
	} {
		t.Run(name, func(t *testing.T) {
			sent := reports{}
			b := sweep.NewOrderBook(sent)
			for node := range zoneSize {
				b.Follow(failover(node, batched(1, 0)))
			}
			b.Follow(failover(0, batched(2, 7)))
			c.want.Number = 7
			if got := passWith(b, c.result); got != c.want || len(sent) != c.reports {
				t.Errorf("got %+v and %d reports, want %+v and %d", got, len(sent), c.want, c.reports)
			}
			for node := range zoneSize {
				b.Follow(failover(node, nil))
			}
			if len(sent) > 0 {
				t.Errorf("%d reports stay after their orders", len(sent))
			}
		})
	}
}
