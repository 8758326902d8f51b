//go:build linux

package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/types"
	kube "sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sweep"
)

const (
	// sweepReportInterval is the shortest time between two reports of a severer on its sweeps.
	sweepReportInterval = time.Second
	// severersWithClients is about how many severers find connections to the pods of one failed node.
	severersWithClients = 20
)

// fakeSweeps imitates the sweepers of all severers, with the product's sweep.OrderBook. They share one watch, and sweep
// in no time.
type fakeSweeps struct {
	groups []*severerGroup

	mu sync.Mutex
	// seen has the Failovers that the severers know. A severer ignores an order in the first version that it sees.
	seen map[types.UID]bool
	// orderedBy has the Failover for each address in an order so far. hasOrder has the Failovers with an order now.
	orderedBy map[string]types.UID
	hasOrder  map[types.UID]bool
}

// severerGroup has the severers with clients of the same failed nodes. They share a Book, to save memory.
type severerGroup struct {
	severers []*fakeAgent
	// hasClientsOf reports whether the severers find connections to the pods of a node.
	hasClientsOf func(node string) bool

	mu   sync.Mutex
	book *sweep.OrderBook
	// reports are those on failed nodes. version counts the changes of reports and batch.
	reports map[string]wire.SweepReport
	batch   wire.BatchReport
	version int
}

func newFakeSweeps(f *fakeFleet) *fakeSweeps {
	s := &fakeSweeps{seen: map[types.UID]bool{}, orderedBy: map[string]types.UID{}, hasOrder: map[types.UID]bool{}}
	count := max(1, f.nodes/severersWithClients)
	for i := range count {
		g := &severerGroup{reports: map[string]wire.SweepReport{}, hasClientsOf: func(node string) bool { return (i+nodeIndexOf(node))%count == 0 }}
		g.book, s.groups = sweep.NewOrderBook(g), append(s.groups, g)
	}
	for _, severer := range f.agents[f.nodes:] {
		if g := s.groups[severer.nodeIndex%count]; !inFailedZone(severer.nodeIndex) {
			g.severers = append(g.severers, severer)
		}
	}
	return s
}

func sweepOrderOf(fo *v1alpha1.Failover) *v1alpha1.SweepOrder {
	if fo.Status.Node == nil {
		return nil
	}
	return fo.Status.Node.Sweep
}

func (s *fakeSweeps) follow(o kube.Object) {
	fo, ok := o.(*v1alpha1.Failover)
	if !ok || fo.Spec.Scope != v1alpha1.ScopeNode {
		return
	}
	for _, g := range s.groups {
		g.mu.Lock()
		g.book.Follow(fo)
		g.mu.Unlock()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	order := sweepOrderOf(fo)
	if order != nil && s.seen[fo.UID] {
		for _, address := range order.Addresses {
			s.orderedBy[address] = fo.UID
		}
	}
	s.seen[fo.UID], s.hasOrder[fo.UID] = true, order != nil
}

// countOrdered returns for how many of the addresses the severers have had an order, and for how many it has ended.
func (s *fakeSweeps) countOrdered(addresses []string) (ordered, ended int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, address := range addresses {
		if uid, found := s.orderedBy[address]; found {
			ordered, ended = ordered+1, ended+oneIf(!s.hasOrder[uid])
		}
	}
	return ordered, ended
}

// run sends the severers' reports until ctx ends.
func (s *fakeSweeps) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, g := range s.groups {
		for _, severer := range g.severers {
			group.Go(func() error { return g.runSeverer(ctx, severer) })
		}
	}
	return group.Wait()
}

func (g *severerGroup) runSeverer(ctx context.Context, severer *fakeAgent) error {
	sent := 0
	for pause := rand.N(sweepReportInterval); sleep(ctx, pause) == nil; pause = sweepReportInterval {
		if severer == g.severers[0] {
			g.runDuePass()
		}
		suspicions, version := g.suspicionsIfNewerThan(sent, nodeName(severer.nodeIndex))
		if version == sent {
			continue
		}
		sent = version
		err := severer.updateReport(ctx, func(r *wire.AgentReport) { r.NodeSuspicions = suspicions })
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

func (g *severerGroup) runDuePass() {
	g.mu.Lock()
	defer g.mu.Unlock()
	pass := g.book.BeginPass()
	for i := range pass.Sweeps {
		if due := &pass.Sweeps[i]; due.Previous.Round == 0 && g.hasClientsOf(due.FailedNode) {
			due.Result.ClosedConnections = connectionsPerPod / severersWithClients
		}
	}
	if batch := g.book.EndPass(pass); pass.Batch != 0 && batch != g.batch {
		g.batch, g.version = batch, g.version+1
	}
}

// ReportSweep is called by the Book, under g.mu.
func (g *severerGroup) ReportSweep(node string, r wire.SweepReport) {
	g.version += oneIf(g.reports[node] != r)
	g.reports[node] = r
}

// ForgetSweep is called by the Book, under g.mu.
func (g *severerGroup) ForgetSweep(node string) {
	delete(g.reports, node)
	g.version++
}

func (g *severerGroup) suspicionsIfNewerThan(version int, ownNode string) (map[string]wire.Suspicion, int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.version == version {
		return nil, version
	}
	all := map[string]wire.Suspicion{ownNode: {State: wire.NodeSweepReportOnly, Sweep: wire.SweepReport{Batch: g.batch}}}
	for node, r := range g.reports {
		all[node] = wire.Suspicion{State: wire.NodeSweepReportOnly, Sweep: r}
	}
	return all, g.version
}
