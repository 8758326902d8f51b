package sampler

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/handover"
	"github.com/rollcall-dev/rollcall/internal/severer/origin"
	"github.com/rollcall-dev/rollcall/internal/severer/routes"
	"github.com/rollcall-dev/rollcall/internal/severer/sever"
)

const (
	// A caller is traced at once, and again after each delay, which doubles. One address can call the pod both through a
	// Service and directly.
	firstTraceDelay, maxTraceDelay = time.Second, 5 * time.Minute
	// pinnedMemory is how long a caller counts after its last direct call. Its users' sessions outlast a quiet time.
	pinnedMemory = 30 * time.Minute
	// tracePatience is long, because nobody waits for these traces.
	tracePatience = 5 * time.Second
	// minFailedTraces keeps the restart of another severer out of the reports.
	minFailedTraces = 5
	// maxTracedCallers limits the memory for one pod.
	maxTracedCallers = 1024
)

// traceBudget limits the traces of all pods of a node. Each can lead to another severer, and to a review of both tokens.
// Without a limit, that load would grow with the square of the nodes.
type traceBudget struct {
	// routine is for callers that have long come through a Service, and others is for the rest.
	routine, others *rate.Limiter
}

func newTraceBudget() *traceBudget {
	return &traceBudget{routine: rate.NewLimiter(rate.Every(10*time.Second), 10), others: rate.NewLimiter(2, 1000)}
}

func (b *traceBudget) allows(c *tracedCaller, now time.Time) bool {
	if c.delay >= time.Minute && c.directAt.IsZero() {
		return b.routine.AllowN(now, 1)
	}
	return b.others.AllowN(now, 1)
}

// pinnedCallers finds out whether a pod has callers that may keep users on it. The controller must know that before the
// pod leaves its Services, because such a caller may follow the EndpointSlices. A nil pinnedCallers finds none.
type pinnedCallers struct {
	origins sever.Origins
	budget  *traceBudget
	// nodeProblem is origin.Witness.Problem.
	nodeProblem func(context.Context) error
	// listCallers is handover.Node.UserCallers.
	listCallers func(types.UID) []handover.Caller

	mu                       sync.Mutex
	byAddress                map[netip.Addr]*tracedCaller
	isTracing                bool
	updatedAt, nodeCheckedAt time.Time
	ownProblem               string
}

// tracedCaller is an address that has sent the requests of users.
type tracedCaller struct {
	seenAt, tracedAt time.Time
	delay            time.Duration
	// directAt is when it was last found to call the pod's own address. It stays zero for a peer of the pod.
	directAt  time.Time
	isGateway bool
	// seemedOutside is true if it was no pod then. It may have been a new one, whose node nobody knew yet.
	seemedOutside bool
	// isUnknown is true if the last trace has had no result. Some nodes can't trace a connection that has ended.
	isUnknown bool
	// problem has ended each of the last failures traces.
	problem  string
	failures int
}

// update traces the callers that are due, in the background. While clients wait, even short connections can be traced.
func (p *pinnedCallers) update(ctx context.Context, now time.Time, t *Target, doClientsWait bool) {
	if p == nil || t.isInterchangeable {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isTracing || now.Sub(p.updatedAt) < firstTraceDelay {
		return
	}
	p.updatedAt = now
	for address, c := range p.byAddress {
		if now.Sub(c.directAt) >= pinnedMemory {
			c.directAt = time.Time{}
		}
		if c.directAt.IsZero() && now.Sub(c.seenAt) >= maxTraceDelay {
			delete(p.byAddress, address)
		}
	}
	var due []routes.Conn
	for _, caller := range p.listCallers(t.UID) {
		c := p.byAddress[caller.Remote.Addr()]
		if c == nil && len(p.byAddress) >= maxTracedCallers {
			continue
		} else if c == nil {
			c = &tracedCaller{}
			p.byAddress[caller.Remote.Addr()] = c
		}
		c.seenAt = now
		if doClientsWait && c.isUnknown && c.problem == "" || now.Sub(c.tracedAt) >= c.delay && p.budget.allows(c, now) {
			c.tracedAt, c.delay = now, min(max(2*c.delay, firstTraceDelay), maxTraceDelay)
			due = append(due, sever.ConnOf(caller))
		}
	}
	if len(due) > 0 || now.Sub(p.nodeCheckedAt) >= maxTraceDelay {
		p.isTracing, p.nodeCheckedAt = true, now
		go p.trace(ctx, t, due)
	}
}

func (p *pinnedCallers) trace(ctx context.Context, t *Target, conns []routes.Conn) {
	flows := make([]origin.Flow, len(conns))
	for i, c := range conns {
		flows[i] = c.Flow
	}
	found, ownProblem := p.origins.Find(ctx, flows, tracePatience), p.nodeProblem(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isTracing, p.ownProblem = false, ""
	if ownProblem != nil {
		p.ownProblem = ownProblem.Error()
	}
	for i, conn := range conns {
		conn.Origin = found[i]
		p.byAddress[conn.Remote.Addr()].add(conn, t)
	}
}

func (c *tracedCaller) add(conn routes.Conn, t *Target) {
	c.problem = conn.Origin.Problem
	if c.problem == "" {
		c.failures = 0
	} else {
		c.failures++
	}
	c.isUnknown, c.isGateway = !conn.Origin.Destination.IsValid(), c.isGateway || routes.IsGateway(conn)
	isPeer := conn.Origin.Owner != "" && conn.Origin.Owner == t.owner
	switch {
	case conn.Origin.Destination == conn.Local && !isPeer:
		c.directAt, c.seemedOutside = c.tracedAt, conn.Origin.Caller == origin.Outside
	case !c.isUnknown && c.seemedOutside:
		c.directAt, c.isGateway, c.seemedOutside = time.Time{}, false, false
	}
}

// findings returns wire.Observation.HasPinnedCallers and CannotTellOrigins. A caller whose node can't tell is pinned.
func (p *pinnedCallers) findings(t *Target) (hasPinned bool, problem string) {
	if p == nil || t.isInterchangeable {
		return false, ""
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.byAddress {
		isBalanced := c.isGateway && t.hasRoutedService
		hasPinned = hasPinned || !isBalanced && (!c.directAt.IsZero() || c.failures >= minFailedTraces)
		if c.failures >= minFailedTraces {
			problem = max(problem, c.problem) // always the same one, because each change is a report
		}
	}
	if p.ownProblem != "" {
		problem = p.ownProblem
	}
	return hasPinned, problem
}
