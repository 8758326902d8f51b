package handover

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const (
	// minRunningTime is how long a request must have run before its connection is spliced. A quicker answer could meet
	// the switch, and would then wait for a retransmission.
	minRunningTime = 20 * time.Millisecond
	// spliceRetryDelay is how long a pod gets no splice after an error, because each attempt can hold up its round.
	spliceRetryDelay = time.Second
	// routeRenewalInterval lets the IPv6 routes outlast a severer that stands still for maxStall.
	routeRenewalInterval = (takeover.RouteLifetime - maxStall) / 2
)

var errSeveralInterfaces = errors.New("the pod has its addresses on several interfaces")

// splicing has the splices of a pod.
type splicing struct {
	// byCookie has a *splice for the cookies of the application's sockets.
	byCookie sync.Map
	// roundMu guards failure and failedAt.
	failure  error
	failedAt time.Time
}

// splice drains an HTTP/1.x connection of an application that still answers. It passes all bytes on between the client
// and the application's own socket, and adds Connection: close to the next answer. If it can't do that, it steps out
// again.
//
// Conceal hides only the severer's two sockets. The application's socket is measured like any other, and can get a
// reset.
type splice struct {
	exchange
	pod   *pod
	order Order
	link  *takeover.Splice
	key   httpflow.Key
	// began is the last boundary before the splice.
	began httpflow.Boundary

	stateMu sync.Mutex
	state   spliceState
	// received counts the client's bytes since the handshake that the application has got, or is about to get.
	received uint64
	// answered counts the application's bytes up to the end of the last final answer that has passed.
	answered uint64
}

type spliceState uint8

const (
	awaitingAnswer spliceState = iota
	// steppingOut passes all bytes on unchanged, until the splice can be undone.
	steppingOut
	// closing discards the client's further bytes, because it would get no answer to them.
	closing
)

// splicePoint returns errNotNow unless a connection is between two requests, or waits for the first byte of an answer.
// If there is a receiver, an unread request is left to Round.
func splicePoint(o Order, r request) (takeover.Point, error) {
	c, at := podconns.Counters(r.Socket), r.point(0)
	received := c.Read + uint64(c.Unread)
	isBetweenRequests := r.Last == httpflow.ForService && received == r.Read
	isRunning := r.Next.Kind == httpflow.ForService && received == r.Received && !r.IsClientSending && c.SinceReceive >= minRunningTime
	switch {
	case !isBetweenRequests && !isRunning, c.IsQueued, c.HasCallerLeft, c.Written != r.Written, c.Unacknowledged > 0, r.hasMissedPackets(),
		c.Unread > 0 && o.Receivers[r.Local.Port()].IsValid():
		return at, errNotNow
	}
	at.Read, at.ReadSeq = received, r.ClientSeq+uint32(received-r.Read)
	return at, nil
}

// beginSplice splices a connection. filtered is nil unless the connection has a socket filter. The caller holds roundMu.
func (p *pod) beginSplice(o Order, s sockets.Socket, filtered *filteredConn) (err error) {
	r := request{Socket: s}
	var at takeover.Point
	var discarded []byte
	p.withFlows(func(flows *httpflow.Table) {
		r.Boundary, _ = flows.Boundary(keyOf(s)) // splicePoint refuses the zero value
		if at, err = splicePoint(o, r); filtered != nil {
			discarded = filtered.recording.From(at.ReadSeq)
		}
	})
	isIdle := at.Read == r.Read && (filtered == nil || !filtered.hasDiscarded)
	switch {
	case err != nil:
		return err
	case time.Since(p.splicing.failedAt) < spliceRetryDelay:
		return p.splicing.failure
	case isIdle && p.filtering.isCrowded:
		return errNotNow
	}
	old, err := p.findSocket(s.Inode)
	if err != nil {
		return err
	}
	slot := p.reserve(&slot{pod: p, cookie: s.Cookie, bytes: len(discarded), keepsNetwork: true, isSplice: true, isIdle: isIdle})
	if slot == nil {
		return errAtLimit
	}
	at.Discarded = len(discarded)
	link, err := p.newLink(old.Socket, at, slot)
	if err != nil {
		slot.release()
		p.noteSpliceFailure(s, err)
		return err
	}
	if filtered != nil {
		p.filtering.filters.Detach(filtered.holder, s.Cookie)
	}
	x := &splice{
		client: p.node.windows.Limit(link.Client, buffers.Far), app: p.node.windows.Limit(link.App, buffers.Near),
		unread: discarded, maxSilence: maxRelayTime,
		pod: p, order: o, link: link, key: keyOf(s), began: r.Boundary, received: at.Read, answered: r.Written,
	}
	p.splicing.byCookie.Store(s.Cookie, x)
	o.OnTaken()
	go func() {
		defer slot.release()
		defer p.splicing.byCookie.Delete(s.Cookie)
		x.run(old.relays)
		o.OnEnd(ErrNoHandover)
	}()
	return nil
}

func (p *pod) noteSpliceFailure(s sockets.Socket, err error) {
	if errors.Is(err, takeover.ErrMultipath) {
		p.withFlows(func(flows *httpflow.Table) { flows.Forget(keyOf(s)) })
	} else if !errors.Is(err, takeover.ErrChanged) {
		p.splicing.failure, p.splicing.failedAt = err, time.Now()
	}
}

func (p *pod) newLink(old takeover.Socket, at takeover.Point, slot *slot) (_ *takeover.Splice, err error) {
	spare := takeover.SpliceSockets{Interface: p.tap.interfaceIndex}
	if spare.Interface == 0 {
		return nil, errSeveralInterfaces
	}
	if err := p.renewRoutes(httpflow.Key{Local: at.Local, Remote: at.Remote}); err != nil {
		return nil, err
	}
	for _, fd := range []*int{&spare.Client, &spare.App} {
		if *fd, err = p.newSockets.takeTCP(at.Remote); err != nil {
			return nil, err
		}
		defer unix.Close(*fd)
		slot.concealSockets(socketCookie(*fd))
	}
	return takeover.NewSplice(old, spare, at)
}

// renewRoutes gives the splice of an IPv6 connection its routes for another takeover.RouteLifetime.
func (p *pod) renewRoutes(k httpflow.Key) error {
	if k.Local.Addr().Is4() {
		return nil
	}
	netlink, err := p.newSockets.take(unix.AF_NETLINK, unix.SOCK_RAW)
	if err != nil {
		return err
	}
	defer unix.Close(netlink)
	return errors.Join(takeover.RouteThroughLoopback(netlink, k.Local.Addr()), takeover.RouteThroughLoopback(netlink, k.Remote.Addr()))
}

// spliceOf returns nil if a socket of the application isn't spliced.
func (p *pod) spliceOf(s sockets.Socket) *splice {
	found, _ := p.splicing.byCookie.Load(s.Cookie)
	x, _ := found.(*splice)
	return x
}

// run returns when the connection has ended, or the splice is undone.
func (x *splice) run(relays context.Context) {
	ctx, cancel := context.WithCancel(x.pod.lifetime)
	defer cancel()
	// An application may exit as soon as it has written its answer, which still has to pass.
	defer context.AfterFunc(relays, func() { time.AfterFunc(CloseGrace, cancel) })()
	defer x.enforceLimits(ctx)()
	go x.supervise(ctx)
	var upload sync.WaitGroup
	defer upload.Wait()
	upload.Go(x.passRequests)
	if x.passAnswers() != nil {
		x.close()
		return
	}
	x.passEnd(nil)
	x.finishClient()
	// The application gets the time to close its end, because it would otherwise see a reset.
	_ = copyAll(io.Discard, x.app) // the client has its answer
	// The client can come back from the same port. A socket in TIME_WAIT would then prevent its next splice for a minute.
	inner := sockets.Path{Source: x.key.Remote, Destination: x.key.Local}
	_ = x.pod.diag.EndTimeWait(inner, takeover.LoopbackInterface, x.link.AppCookie) // that is rare, so an old kernel's error does little harm
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func (x *splice) passRequests() {
	_, err := x.reader(io.MultiReader(bytes.NewReader(x.unread), x.client)).WriteTo(writerFunc(func(data []byte) (int, error) {
		if x.admit(len(data)) {
			_, _ = x.app.Write(data) // the application may have answered before it closed, so passAnswers decides
		}
		return len(data), nil
	}))
	x.passEnd(err)
	// The client has probably left, and a hung application would keep the slot.
	x.restartSilenceTimer(max(x.order.MaxHold, CloseGrace))
}

// admit reports whether the application gets the client's next bytes.
func (x *splice) admit(count int) bool {
	x.stateMu.Lock()
	defer x.stateMu.Unlock()
	if x.state != closing {
		x.received += uint64(count)
	}
	return x.state != closing
}

// passAnswers returns after the last answer, or when the application has closed the connection.
func (x *splice) passAnswers() error {
	for in, written := x.reader(x.app), x.began.Written; ; {
		head, readErr := readHead(in)
		written += uint64(len(head))
		answer, role := x.judgeAnswer(head, written)
		switch role {
		case lastAnswer:
			return copyMessage(x.client, withConnectionClose(head), in, answer.BodyLength)
		case earlierAnswer:
			if err := copyMessage(x.client, head, in, answer.BodyLength); err != nil {
				return err
			}
			written += uint64(answer.BodyLength)
			continue
		case otherData:
		}
		switch _, err := x.client.Write(head); {
		case err != nil:
			return err
		case readErr != nil && !errors.Is(readErr, io.EOF) && !errors.Is(readErr, httpflow.ErrNotPlain):
			return readErr
		case !answer.IsInterim:
			return copyAll(x.client, in)
		}
	}
}

// answerRole says what a splice does with a message of the application.
type answerRole uint8

const (
	// otherData passes unchanged. Unless it is an interim answer, so does all that follows.
	otherData answerRole = iota
	// earlierAnswer passes unchanged, because the client has pipelined another request.
	earlierAnswer
	lastAnswer
)

// judgeAnswer decides whether the connection can end with an answer. The capture must prove that the application has
// exactly one whole request left. A second one would run, and its answer would be lost. written counts the application's
// bytes up to the end of the head.
func (x *splice) judgeAnswer(head []byte, written uint64) (httpflow.Response, answerRole) {
	x.stateMu.Lock()
	defer x.stateMu.Unlock()
	var b httpflow.Boundary
	x.pod.withFlows(func(flows *httpflow.Table) { b, _ = flows.Boundary(x.key) })
	answer, err := b.Next.ParseResponse(head)
	// Until the capture has seen the earlier answers leave, b.Next is another answer's request.
	isKnown := err == nil && b.Next.Kind != 0 && b.Written == x.answered && !answer.NeedsConnection
	switch {
	case x.state != awaitingAnswer || answer.IsInterim:
	case isKnown && b.IsPipelining && answer.BodyLength >= 0:
		x.answered = written + uint64(answer.BodyLength)
		return answer, earlierAnswer
	case isKnown && !b.IsClientSending && b.Received == x.received:
		x.state = closing
		return answer, lastAnswer
	default:
		x.state = steppingOut
	}
	return answer, otherData
}

// supervise ends a splice that has waited for too long, or is no longer wanted.
func (x *splice) supervise(ctx context.Context) {
	for beganAt, routedAt := time.Now(), time.Now(); timing.Sleep(ctx, IdleCheckInterval) == nil; {
		if time.Since(routedAt) >= routeRenewalInterval && x.pod.renewRoutes(x.key) == nil {
			routedAt = time.Now()
		}
		isOverdue, isWanted := time.Since(beganAt) > x.order.MaxHold, x.pod.holding.hasOrder()
		if isOverdue || !isWanted && x.order.ClosesIdle {
			x.closeIfIdle()
		}
		if isOverdue || !isWanted || x.isSteppingOut() {
			x.stepOut()
		}
	}
}

// closeIfIdle closes a connection without a request. To each end, it looks as if the other had done that.
func (x *splice) closeIfIdle() {
	x.stateMu.Lock()
	defer x.stateMu.Unlock()
	if x.state == awaitingAnswer && x.received == x.began.Read && len(x.unread) == 0 {
		x.state = closing
		x.sendFIN()
		x.restartSilenceTimer(CloseGrace)
		x.passEnd(nil)
	}
}

func (x *splice) isSteppingOut() bool {
	x.stateMu.Lock()
	defer x.stateMu.Unlock()
	return x.state == steppingOut
}

// stepOut leaves the connection to the application, unless its last answer has begun.
func (x *splice) stepOut() {
	x.stateMu.Lock()
	defer x.stateMu.Unlock()
	if x.state != closing {
		x.state = steppingOut
		_ = x.link.Undo() // supervise tries again
	}
}
