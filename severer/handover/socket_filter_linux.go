package handover

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const (
	// Every discardCheckInterval, the severer looks for socket filters that have discarded data, because a request
	// waits at each. Every IdleCheckInterval, it looks at the sockets of up to MaxHeld other filters, which costs more.
	discardCheckInterval, IdleCheckInterval = 5 * time.Millisecond, 100 * time.Millisecond
	// filterRetryDelay is how long a connection gets no socket filter after one has delayed its data in vain. A
	// terminating pod gets no such rest, because its requests would otherwise fail.
	filterRetryDelay = 10 * time.Second
	// splicesPerRefresh keeps the state of a socket fresh. A splice with an old state fails, and costs as much as another.
	splicesPerRefresh = 16
)

// filtering has the HTTP/1.x connections that the severer splices when their next request arrives. roundMu guards it.
//
// Idle connections wait that way if there are many, because a filter needs no socket and no goroutine.
//
// Busy ones always do. No quick reaction to the end of an answer could splice them. The client must first acknowledge the answer, and a busy
// client does that only with its next request. So a socket filter keeps that request from the application: see
// takeover.SocketFilters. The severer gets the request from the capture, or else when the client's kernel sends it again.
type filtering struct {
	// filters is nil unless watchSocketFilters runs.
	filters *takeover.SocketFilters
	// The keys of the maps are socket cookies. waiting has those of conns whose filters have discarded data.
	conns, waiting map[uint64]*filteredConn
	failedAt       map[uint64]time.Time
	// isCrowded is true if the last Drain had too many connections to splice the idle ones.
	isCrowded bool
	// failure is why watchSocketFilters couldn't splice a connection. The next Drain returns it.
	failure error
}

// filteredConn is a connection with a socket filter.
type filteredConn struct {
	sockets.Socket
	holder takeover.Socket
	order  Order
	// The capture's lock guards recording.
	recording    httpflow.Recording
	hasDiscarded bool
	// wasRefused is true if the discarded data has allowed no splice, and not only because the severer was late.
	wasRefused bool
	// giveUpAt is when the severer leaves the connection to the application.
	giveUpAt time.Time
}

// filterBusy puts socket filters on up to limit of the connections, and returns their cookies. The caller holds roundMu.
func (p *pod) filterBusy(o Order, conns []sockets.Socket, limit int) (filtered []uint64, err error) {
	if p.node.counter.Problem() != nil {
		return nil, nil //nolint:nilerr // without eBPF, busy connections stay, and that problem is reported elsewhere
	}
	if time.Since(p.splicing.failedAt) < filterRetryDelay { // a filter would delay its request in vain
		limit = 0
	}
	err, p.filtering.failure = p.filtering.failure, nil
	maps.DeleteFunc(p.filtering.failedAt, func(_ uint64, at time.Time) bool { return time.Since(at) >= filterRetryDelay })
	for _, s := range conns {
		if len(filtered) >= limit {
			break
		}
		if p.shouldHold(o, s) || !p.mayFilter(o, s) {
			continue
		}
		if filterErr := p.attachSocketFilter(o, s); filterErr == nil {
			filtered = append(filtered, s.Cookie)
		} else if !errors.Is(filterErr, takeover.ErrChanged) {
			err = filterErr
		}
	}
	return filtered, err
}

// discardTimeOf lets a request wait for a busy severer if its pod terminates. Without a splice, the connection would stay,
// and its next request could meet the pod's end.
func discardTimeOf(o Order) time.Duration {
	if o.PodEndsAt.IsZero() {
		return takeover.ShortDiscardTime
	}
	return takeover.LongDiscardTime
}

// mayFilter reports whether the next data of a connection probably follows the answer to an ordinary request.
func (p *pod) mayFilter(o Order, s sockets.Socket) bool {
	var b httpflow.Boundary
	p.withFlows(func(flows *httpflow.Table) { b, _ = flows.Boundary(keyOf(s)) })
	isResting := o.PodEndsAt.IsZero() && !p.filtering.failedAt[s.Cookie].IsZero()
	return s.Inode != 0 && cmp.Or(b.Next.Kind, b.Last) == httpflow.ForService && !b.IsClientSending && !isResting
}

func (p *pod) attachSocketFilter(o Order, s sockets.Socket) (err error) {
	f := &p.filtering
	if f.filters == nil {
		if f.filters, err = takeover.NewSocketFilters(maxFiltered); err != nil {
			return err
		}
		go p.watchSocketFilters()
	}
	c := &filteredConn{Socket: s, order: o, giveUpAt: time.Now().Add(o.MaxHold)}
	if c.holder, err = p.holders.Find(s.Inode); err != nil {
		return err
	}
	// The capture must not read the discarded data before the recording has begun.
	p.withFlows(func(*httpflow.Table) {
		if err = f.filters.Attach(c.holder, s.Cookie, discardTimeOf(o)); err == nil {
			f.conns[s.Cookie], p.tap.filtered[keyOf(s)] = c, c
		}
	})
	return err
}

// watchSocketFilters runs until no socket filter is left.
func (p *pod) watchSocketFilters() {
	for f, turn, isDone := &p.filtering, 1, false; !isDone; turn++ {
		_ = timing.Sleep(p.lifetime, discardCheckInterval) // checkSocketFilters notices the end
		p.roundMu.Lock()
		p.checkSocketFilters(turn%int(IdleCheckInterval/discardCheckInterval) == 0)
		isDone = len(f.conns) == 0
		if isDone {
			_ = f.filters.Close() // it only closes descriptors
			f.filters = nil
		}
		p.roundMu.Unlock()
	}
}

// checkSocketFilters splices each filtered connection as soon as it can. It also detaches unneeded filters.
func (p *pod) checkSocketFilters(includesIdle bool) {
	f, now := &p.filtering, time.Now()
	isOver := !p.holding.hasOrder() || p.lifetime.Err() != nil
	var due []*filteredConn
	for _, c := range p.filtersToCheck(includesIdle, isOver) {
		if !c.hasDiscarded && f.filters.HasDiscarded(c.Cookie) {
			// A severer that is late can still splice the connection after the filter has expired, while its request runs.
			c.hasDiscarded, c.giveUpAt, f.waiting[c.Cookie] = true, now.Add(discardTimeOf(c.order)+takeover.ShortDiscardTime), c
		}
		if isOver {
			p.detachSocketFilter(c)
		} else if c.hasDiscarded || includesIdle {
			due = append(due, c)
		}
	}
	slices.SortFunc(due, func(a, b *filteredConn) int { return a.giveUpAt.Compare(b.giveUpAt) })
	for some := range slices.Chunk(due, splicesPerRefresh) {
		if isAtLimit := p.spliceFiltered(some); isAtLimit {
			return
		}
	}
}

func (p *pod) spliceFiltered(conns []*filteredConn) (isAtLimit bool) {
	var old []sockets.Socket
	for _, c := range conns {
		old = append(old, c.Socket)
	}
	current, now := map[uint64]sockets.Socket{}, time.Now()
	// After an error, the application keeps the connections that are missing. Drain gets the same error.
	_ = p.diag.Refresh(p.lifetime, old, func(s sockets.Socket) { current[s.Cookie] = s })
	for _, c := range conns {
		s, isOpen := current[c.Cookie]
		if !isOpen {
			p.detachSocketFilter(c)
			continue
		}
		switch err := p.beginSplice(c.order, s, c); {
		case err == nil:
			p.forgetSocketFilter(c)
			continue
		case errors.Is(err, errAtLimit):
			isAtLimit = isAtLimit || c.hasDiscarded && now.Before(c.giveUpAt)
		case errors.Is(err, errNotNow) && c.hasDiscarded && now.Before(c.giveUpAt):
			// The obstacle may last, so let the client's next retransmission pass.
			c.wasRefused, c.giveUpAt = true, timing.Earliest(c.giveUpAt, now.Add(takeover.ShortDiscardTime))
		case !errors.Is(err, errNotNow) && !errors.Is(err, takeover.ErrChanged):
			p.filtering.failure, c.giveUpAt = err, now
		}
		if !now.Before(c.giveUpAt) {
			p.detachSocketFilter(c)
		}
	}
	return isAtLimit
}

// filtersToCheck returns the connections whose clients have sent data. With includesIdle, it adds a random sample of the
// others, which finds closed connections and data that the capture has missed.
func (p *pod) filtersToCheck(includesIdle, needsAll bool) map[uint64]*filteredConn {
	f := &p.filtering
	if needsAll {
		return f.conns
	}
	chosen := maps.Clone(f.waiting)
	p.withFlows(func(*httpflow.Table) {
		for key, c := range p.tap.withData {
			chosen[c.Cookie] = c
			delete(p.tap.withData, key)
		}
	})
	limit := len(chosen) + MaxHeld
	for cookie, c := range f.conns {
		if !includesIdle || len(chosen) == limit {
			break
		}
		chosen[cookie] = c
	}
	return chosen
}

// detachSocketFilter leaves a connection to the application.
func (p *pod) detachSocketFilter(c *filteredConn) {
	p.filtering.filters.Detach(c.holder, c.Cookie)
	if c.wasRefused {
		p.filtering.failedAt[c.Cookie] = time.Now()
	}
	p.forgetSocketFilter(c)
}

func (p *pod) forgetSocketFilter(c *filteredConn) {
	delete(p.filtering.conns, c.Cookie)
	delete(p.filtering.waiting, c.Cookie)
	p.withFlows(func(*httpflow.Table) {
		delete(p.tap.filtered, keyOf(c.Socket))
		delete(p.tap.withData, keyOf(c.Socket))
	})
}
