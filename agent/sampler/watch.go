package sampler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockethealth"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// A glance looks at the accept queue and at a few connections, which is cheap (see glance). A
	// full look lists all connections of the server. It is expensive, because the kernel searches a
	// table of the whole node. It happens at the start, when a glance finds that something waits,
	// and now and then to count connections.
	//
	// calm is the time between two glances. If a glance found unread data, the next one follows
	// after doubt, because the server may read the data at once. uneasy is the time between full
	// looks while connections or data are waiting for the server.
	calm, doubt, uneasy = time.Second, 200 * time.Millisecond, 500 * time.Millisecond
	// To count connections, the second full look follows countFirst after the first. The time then
	// doubles up to countLate. If all connections of the glances have ended, the next full look
	// follows after countSoon.
	countFirst, countSoon, countLate = 2 * time.Second, 5 * time.Second, 30 * time.Second
	// A count is put off if the number of sockets in the namespace has changed by less than a
	// tenth, and glances have seen the server read within the time lively. It is put off by
	// countSoon at a time, until the last count is countLatest old.
	countLatest, lively = 5 * time.Minute, 15 * time.Second
	// Watches wake up only at multiples of together, because it costs less if several wake up at
	// the same time.
	together = 100 * time.Millisecond
	// glanced is the number of connections in a glance.
	glanced = 8
	// enterAgain is the wait before the next attempt to find a pod's network namespace. It also
	// applies if nothing listens in the namespace, because the pod may have a new one.
	enterAgain = 10 * time.Second
	// refusedAgain is the wait after the kernel has refused a request.
	refusedAgain = time.Minute
	// A new number of connections is reported at most every tellSoon if it differs by at least a
	// tenth and by tellBy. Otherwise it is reported at most every tellLate.
	tellShare, tellBy  = 10, 10
	tellSoon, tellLate = 5 * time.Second, 30 * time.Second

	never time.Duration = math.MaxInt64
)

// namespace is the network namespace of a pod.
type namespace interface {
	List(ctx context.Context, q sockets.Query, each func(sockets.Socket) error) error
	Refresh(ctx context.Context, connections []sockets.Socket, each func(sockets.Socket)) error
	CountInUse() (int, error)
	Close() error
}

// watch observes one server. One goroutine uses it.
type watch struct {
	target Target
	enter  func(ctx context.Context, addresses []netip.Addr) (namespace, error)
	spared func() map[netip.Addr]bool
	// moving reports whether clients of the Presence are being moved. Then all connections are
	// counted every countFirst, and each change is reported.
	moving func() bool
	// doubted reports whether the controller doubts that the server is healthy.
	doubted func() bool
	// awaited reports whether the controller needs this watch to judge the server. wake receives an
	// element when that begins, so that the watch looks at once.
	awaited func() bool
	wake    chan struct{}
	// open opens the cgroups of the pod. It is nil if this node's cgroups can't be read.
	open  func(Target) (cgroups, error)
	tell  func(wire.Observation)
	log   *slog.Logger
	looks func() // counts a full look in the metrics
	// woke is called whenever the watch wakes up. due is when it should have woken up.
	woke func(due, now time.Time)

	strained  strained  // the state of the cgroups
	alarmedAt time.Time // when clients last began to be at risk of being moved; zero if that is over
	socketsAt time.Time // when to look at the sockets next
	ns        namespace // nil if it isn't open
	enteredAt time.Time
	memory    *sockethealth.Tracker
	// worry is the number of full looks that must follow, because connections or data are waiting
	// for the server. After a glance there are two, because the first also counts what the server
	// read before it stopped. countAt is when the next full look follows in any case. countIn is
	// the time between the last full look and countAt.
	worry    int
	countAt  time.Time
	countIn  time.Duration
	lookedAt time.Time // last full look
	inUse    int       // sockets in the namespace at that time; negative if not known
	glance   glance
	// unanswered is how long a question of an observer had waited at the last full look. It is zero
	// if none had.
	unanswered time.Duration
	// said is the last observation that was reported. countedAt is when its number of connections
	// last changed.
	said      wire.Observation
	countedAt time.Time
}

// run observes the server until ctx ends.
func (w *watch) run(ctx context.Context) {
	w.begin()
	defer w.leave()
	defer w.strained.leave()
	due := meeting(time.Now().Add(together + rand.N(calm))) // the first looks at the servers come at different times
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
			w.socketsAt = time.Time{}
		case <-timer.C: // due says when it should have fired
		}
		now := time.Now()
		w.woke(due, now)
		wait := w.look(ctx, now)
		if wait == never {
			<-ctx.Done()
			return
		}
		due = meeting(time.Now().Add(timing.Jitter(wait, 0.1)))
		timer.Reset(time.Until(due))
	}
}

// meeting returns the last time up to t that is a multiple of together.
func meeting(t time.Time) time.Time { return t.Add(-time.Duration(t.UnixNano() % int64(together))) }

func (w *watch) begin() { w.memory = sockethealth.NewTracker(w.target.Window) }

// look does what is due, reports changes, and returns when to look again.
func (w *watch) look(ctx context.Context, now time.Time) time.Duration {
	soon := w.strain(now)
	w.alarm(now, w.strained.now.NeedsRecheck || w.doubted())
	// The cgroups may need more looks than the sockets. In that case, skip the sockets until they
	// are nearly due.
	if wait := w.socketsAt.Sub(now); soon == never || wait < calm/4 {
		w.socketsAt = now.Add(w.sockets(ctx, now))
	}
	if w.said.Result != "" && (w.said.Pressure.Kind != string(w.strained.now.Kind) || w.said.Load != w.strained.load) {
		w.say(w.said, now)
	}
	return min(soon, w.socketsAt.Sub(now))
}

// sockets looks at the sockets, and returns when to do so again.
func (w *watch) sockets(ctx context.Context, now time.Time) time.Duration {
	if w.target.Refused != "" {
		w.blind(w.target.Refused, now)
		return never
	}
	if w.ns != nil && !now.Before(w.countAt) && w.unchanged(now) {
		w.countAt = now.Add(countSoon)
	}
	awaited := w.awaited()
	if w.ns != nil && !awaited && w.worry == 0 && now.Before(w.countAt) && (now.Sub(w.lookedAt) < countFirst || !w.hurried(now)) {
		had := len(w.glance.chosen)
		wait, err := w.glance.take(ctx, w.ns, w.target.Port, now)
		if err != nil {
			return w.failed(ctx, err, now)
		}
		if soon := now.Add(countSoon); had > 0 && len(w.glance.chosen) == 0 && soon.Before(w.countAt) {
			w.countAt = soon
		}
		if wait > 0 {
			return wait
		}
		w.worry = 2
	}
	f, err := w.find(ctx, now)
	if err != nil {
		return w.failed(ctx, err, now)
	}
	w.found(f, now)
	if w.worry = max(w.worry-1, 0); f.NeedsRecheck {
		w.worry = max(w.worry, 1)
	}
	w.lookedAt, w.inUse = now, w.used()
	w.countIn = min(max(2*w.countIn, countFirst), countLate)
	w.countAt = now.Add(w.countIn)
	switch {
	case f.State == sockethealth.Closed && now.Sub(w.enteredAt) >= enterAgain:
		w.leave()
	case w.worry > 0, awaited:
		return uneasy
	}
	return calm
}

// unchanged reports whether a new count would probably give nearly the same number.
func (w *watch) unchanged(now time.Time) bool {
	if w.countIn < countLate || now.Sub(w.lookedAt) >= countLatest || now.Sub(w.glance.readAt) > lively || w.inUse < 0 {
		return false
	}
	n := w.used()
	return n >= 0 && max(n-w.inUse, w.inUse-n)*tellShare <= w.inUse
}

// used returns the number of sockets in the namespace, or -1 if it isn't known.
func (w *watch) used() int {
	n, err := w.ns.CountInUse()
	if err != nil {
		return -1 // counts are then never put off
	}
	return n
}

// failed reports why the sampler can't observe the server. It returns when to try again.
func (w *watch) failed(ctx context.Context, err error, now time.Time) time.Duration {
	if ctx.Err() != nil {
		return never
	}
	w.leave()
	w.blind(err.Error(), now)
	if errors.Is(err, sockets.ErrNotPermitted) || errors.Is(err, sockets.ErrUnsupported) {
		return refusedAgain
	}
	return enterAgain
}

func (w *watch) leave() {
	if w.ns != nil {
		_ = w.ns.Close() // nothing was written
	}
	w.ns = nil
	w.begin() // the next namespace may belong to another process
}

// find takes a full look.
func (w *watch) find(ctx context.Context, now time.Time) (sockethealth.ScanResult, error) {
	if w.ns == nil {
		ns, err := w.enter(ctx, w.target.Addresses)
		if err != nil {
			return sockethealth.ScanResult{}, err
		}
		w.ns, w.enteredAt = ns, now
	}
	w.looks()
	l := w.memory.StartScan(now)
	// The listening sockets are found quickly. Connections need one search per IP version, and most
	// servers use only one.
	var families []sockets.Family
	err := w.ns.List(ctx, sockets.Query{LocalPort: w.target.Port, States: []sockets.State{sockets.Listen}}, func(s sockets.Socket) error {
		if !slices.Contains(families, s.Family()) {
			families = append(families, s.Family())
		}
		q := s.AcceptQueue()
		l.AddSocket(sockethealth.Socket{IsListening: true, ID: s.Cookie, Local: s.Local, AcceptQueueLength: q.Length, AcceptQueueLimit: q.Limit})
		return nil
	})
	if err != nil {
		return sockethealth.ScanResult{}, err
	}
	w.glance = glance{families: families}
	if len(families) == 0 {
		return l.Finish(), nil
	}
	spared := w.spared()
	w.unanswered = 0
	q := sockets.Query{LocalPort: w.target.Port, Families: families, States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	err = w.ns.List(ctx, q, func(s sockets.Socket) error {
		if s.Info != nil {
			observer := spared[s.Remote.Addr().WithZone("")]
			w.glance.consider(s, observer)
			if observer && (s.Info.BytesAcked == 0 || s.Info.SinceSent >= s.Info.SinceReceived) {
				w.unanswered = max(w.unanswered, s.Info.SinceReceived)
			}
		}
		l.AddSocket(seen(s, w.client(s, spared)))
		return nil
	})
	if err != nil {
		return sockethealth.ScanResult{}, err
	}
	return l.Finish(), nil
}

// seen converts a connection for internal/severer/sockethealth.
func seen(s sockets.Socket, client bool) sockethealth.Socket {
	o := sockethealth.Socket{ID: s.Cookie, IsAccepted: s.Inode != 0, IsFromClient: client && s.State == sockets.Established}
	if s.Info == nil { // it isn't known what the server has read
		return o
	}
	o.BytesReceived, o.BytesUnread, o.SinceReceived = s.Info.BytesReceived, s.ReadQueue, s.Info.SinceReceived
	if s.State == sockets.CloseWait && o.BytesUnread > 0 {
		// The kernel counts the end of a connection as a byte. A server may leave it unread: some
		// keep connections that they no longer need.
		o.BytesReceived, o.BytesUnread = o.BytesReceived-min(o.BytesReceived, 1), o.BytesUnread-1
	}
	return o
}

// client reports whether a connection is from a client, and not from an observer or from the pod
// itself.
func (w *watch) client(s sockets.Socket, spared map[netip.Addr]bool) bool {
	remote := s.Remote.Addr().WithZone("")
	return !remote.IsLoopback() && !spared[remote] && !slices.Contains(w.target.Addresses, remote)
}

// bands translates the words of internal/severer/sockethealth. Idle and reading servers are both healthy, and
// change between the two all the time.
var bands = map[sockethealth.State]wire.ProbeResult{
	sockethealth.Idle: wire.ProbeOK, sockethealth.Reading: wire.ProbeOK,
	sockethealth.Busy: wire.ProbeWorkersBusy, sockethealth.QueueFull: wire.ProbeAcceptQueueFull, sockethealth.Unread: wire.ProbeInputUnread, sockethealth.Closed: wire.ProbePortClosed,
}

func (w *watch) found(f sockethealth.ScanResult, now time.Time) {
	o := w.observation(bands[f.State], f.Detail)
	if o.Result == wire.ProbeOK && w.unanswered >= w.target.Silence && w.awaited() {
		o.Result = wire.ProbeUnanswered
		o.Detail = fmt.Sprintf("the server has sent nothing since a probe arrived %v ago", w.unanswered.Round(100*time.Millisecond))
	}
	count := f.ClientConnections
	if was := w.said.Connections; was != nil && !w.moving() && !worthTelling(*was, count, now.Sub(w.countedAt)) {
		count = *was
	}
	o.Connections = &count
	if w.said.Connections == nil || *w.said.Connections != count {
		w.countedAt = now
	}
	w.say(o, now)
}

// worthTelling reports whether to report a new number of connections. since is the time since the
// last one was reported.
func worthTelling(told, count int, since time.Duration) bool {
	change := max(told-count, count-told)
	return since >= tellLate || since >= tellSoon && change >= tellBy && change*tellShare >= told
}

// alarm records whether clients may have to be moved soon.
func (w *watch) alarm(now time.Time, on bool) {
	if on && w.alarmedAt.IsZero() {
		w.alarmedAt = now
	} else if !on && now.Sub(w.alarmedAt) >= countLate {
		w.alarmedAt = time.Time{}
	}
}

// hurried reports whether to count all connections every countFirst. This is the case while clients
// are moved. It is also the case for a moment when they may have to be, so that a Failover starts
// with a correct number.
func (w *watch) hurried(now time.Time) bool {
	return w.moving() || !w.alarmedAt.IsZero() && now.Sub(w.alarmedAt) < countSoon
}

func (w *watch) blind(why string, now time.Time) {
	w.say(w.observation(wire.ProbeSocketsUnreadable, why), now)
}

func (w *watch) observation(band wire.ProbeResult, detail string) wire.Observation {
	o := wire.Observation{Result: band, Detail: detail, Incarnation: string(w.target.UID)}
	if len(w.target.Addresses) > 0 {
		o.Address = net.JoinHostPort(w.target.Addresses[0].String(), strconv.Itoa(int(w.target.Port)))
	}
	return o
}

// say reports an observation, and logs changes.
func (w *watch) say(o wire.Observation, now time.Time) {
	o.Pressure, o.Load = wire.ResourcePressure{}, w.strained.load
	if s := w.strained.now; s.Kind != "" {
		o.Pressure = wire.ResourcePressure{Kind: string(s.Kind), Detail: s.String()}
	}
	if o.Pressure.Kind != w.said.Pressure.Kind {
		w.log.Info("What keeps a server from running changed", "server", w.target.Server, "kind", o.Pressure.Kind, "detail", o.Pressure.Detail)
	}
	changed := o.Result != w.said.Result
	o.Since = w.said.Since
	if changed || o.Result == wire.ProbeSocketsUnreadable && o.Detail != w.said.Detail {
		o.Since = now
	}
	if changed && (o.Result != wire.ProbeOK || w.said.Result != "") {
		w.log.Info("What the kernel reports on a server changed", "server", w.target.Server, "word", o.Result, "detail", o.Detail)
	}
	w.said = o
	w.tell(o)
}
