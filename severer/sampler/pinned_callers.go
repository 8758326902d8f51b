package sampler

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sever"
)

const (
	// A caller is traced at once, and again after each delay, which doubles. One address can call the pod both through a
	// Service and directly.
	firstTraceDelay, maxTraceDelay = time.Second, 5 * time.Minute
	// pinnedMemory is how long a caller counts after its last direct call. Its users' sessions outlast a quiet time.
	pinnedMemory = 30 * time.Minute
	// callerRecordLifetime is how long any other caller is remembered. It outlasts the time between two full scans.
	callerRecordLifetime = 2 * maxConnCountAge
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

	mu      sync.Mutex
	callers map[callerKey]*tracedCaller
	// scanned has the connections of the last full scan, until update has had the chance to trace them.
	scanned                  []origin.Flow
	isTracing                bool
	updatedAt, nodeCheckedAt time.Time
	ownProblem               string
}

// callerKey keeps the requests of an address apart from its other connections, which may have taken another way.
type callerKey struct {
	address   netip.Addr
	isScanned bool
}

func keyOf(c routes.Conn) callerKey { return callerKey{c.Remote.Addr(), c.Speech == routes.Opaque} }

// tracedCaller is an address that has sent the requests of users, or that is one of the scannedCallers.
type tracedCaller struct {
	seenAt, tracedAt time.Time
	delay            time.Duration
	// directAt is when it was last found to call the pod's own address, and kind is what it was then. Both stay zero for
	// a peer of the pod. A caller that seemed to be Outside may have been a new pod, whose node nobody knew yet.
	directAt  time.Time
	kind      origin.Caller
	isGateway bool
	// isUnknown is true if the last trace has had no result. Some nodes can't trace a connection that has ended.
	isUnknown bool
	// problem has ended each of the last failures traces.
	problem  string
	failures int
	// dialect and traffic are only set for a scanned caller.
	dialect dialect
	traffic callerTraffic
}

func (p *pinnedCallers) isNeeded(t *Target) bool { return p != nil && !t.isInterchangeable }

// see returns the record of a caller, or nil if there are too many.
func (p *pinnedCallers) see(now time.Time, key callerKey) *tracedCaller {
	c := p.callers[key]
	if c == nil && len(p.callers) >= maxTracedCallers {
		return nil
	} else if c == nil {
		c = &tracedCaller{}
		p.callers[key] = c
	}
	c.seenAt = now
	return c
}

// addScan adds the callers of a full scan. The next update traces new ones at once, because the pod may hang already.
func (p *pinnedCallers) addScan(now time.Time, t *Target, found scannedCallers) {
	if !p.isNeeded(t) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.scanned = nil
	for address, scanned := range found {
		key := callerKey{address, true}
		if scanned.connections == 0 {
			if c := p.callers[key]; c != nil {
				c.dialect = followedHTTP1
			}
		} else if c := p.see(now, key); c != nil {
			c.dialect, p.scanned = scanned.dialect, append(p.scanned, scanned.flow)
			c.traffic.add(now, scanned)
			if c.tracedAt.IsZero() {
				p.updatedAt = time.Time{}
			}
		}
	}
}

// update traces the callers that are due, in the background. While clients wait, even short connections can be traced.
func (p *pinnedCallers) update(ctx context.Context, now time.Time, t *Target, doClientsWait bool) {
	if !p.isNeeded(t) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isTracing || now.Sub(p.updatedAt) < firstTraceDelay {
		return
	}
	p.updatedAt = now
	p.forgetOld(now)
	var due []routes.Conn
	for _, conn := range p.takeConns(t) {
		c := p.see(now, keyOf(conn))
		if c != nil && (doClientsWait && c.isUnknown && c.problem == "" || now.Sub(c.tracedAt) >= c.delay && p.budget.allows(c, now)) {
			c.tracedAt, c.delay = now, min(max(2*c.delay, firstTraceDelay), maxTraceDelay)
			due = append(due, conn)
		}
	}
	if len(due) > 0 || now.Sub(p.nodeCheckedAt) >= maxTraceDelay {
		p.isTracing, p.nodeCheckedAt = true, now
		go p.trace(ctx, t, due)
	}
}

func (p *pinnedCallers) forgetOld(now time.Time) {
	for key, c := range p.callers {
		if now.Sub(c.directAt) >= pinnedMemory {
			c.directAt, c.kind = time.Time{}, ""
		}
		if now.Sub(c.traffic.busyAt) >= pinnedMemory {
			c.traffic.busyAt = time.Time{}
		}
		if c.directAt.IsZero() && now.Sub(c.seenAt) >= callerRecordLifetime {
			delete(p.callers, key)
		}
	}
}

// takeConns returns one connection of each current caller.
func (p *pinnedCallers) takeConns(t *Target) (conns []routes.Conn) {
	for _, caller := range p.listCallers(t.UID) {
		conns = append(conns, sever.ConnOf(caller))
	}
	for _, flow := range p.scanned {
		conns = append(conns, routes.Conn{Flow: flow, Speech: routes.Opaque})
	}
	p.scanned = nil
	return conns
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
		p.callers[keyOf(conn)].add(conn, t)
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
		c.directAt, c.kind = c.tracedAt, conn.Origin.Caller
	case !c.isUnknown && c.kind == origin.Outside:
		c.directAt, c.kind, c.isGateway = time.Time{}, "", false
	}
}

// mayKeepUsers reports whether a caller would move its users if the pod left its Services. A caller whose node can't tell
// counts as one that has picked the pod.
func (c *tracedCaller) mayKeepUsers(key callerKey, t *Target) bool {
	isBusy := !c.traffic.busyAt.IsZero()
	switch {
	case c.directAt.IsZero() && c.failures < minFailedTraces:
		return false
	case !key.isScanned:
		return !c.isGateway || !t.hasRoutedService
	case c.kind == origin.Outside:
		return false // a load balancer outside the cluster looks like any client that reaches the pod without NAT
	case c.kind == origin.Workload && t.hasIdentity:
		return false // without the API server, it finds the pod by a DNS name, which the pod keeps
	case c.kind == origin.Workload:
		return isBusy || c.dialect >= cleartextHTTP2
	}
	// A Prometheus or an operator has a connection to the API server too, and any kubelet has a node's address.
	return isBusy && (c.kind == "" || !t.hasRoutedService)
}

// callerFindings has the fields of wire.Observation that pinnedCallers sets.
type callerFindings struct {
	hasPinned, hasHTTP2 bool
	problem             string
}

func (p *pinnedCallers) findings(t *Target) (f callerFindings) {
	if !p.isNeeded(t) {
		return f
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, c := range p.callers {
		switch {
		case !c.mayKeepUsers(key, t):
		case c.dialect == cleartextHTTP2 && c.kind != "" && !t.hasIdentity:
			f.hasHTTP2 = true
		default:
			f.hasPinned = true
		}
		if c.failures >= minFailedTraces {
			f.problem = max(f.problem, c.problem) // always the same one, because each change is a report
		}
	}
	if p.ownProblem != "" {
		f.problem = p.ownProblem
	}
	return f
}
