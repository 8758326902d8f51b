package server

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/transport"
	"github.com/rollcall-dev/rollcall/server/watch"
)

// subscriptions has the subscriptions of one client.
type subscriptions struct {
	window window
	// writing is locked while one subscription writes. Each one waits until the client has taken
	// what the others wrote.
	writing sync.Mutex
	// all has the subscriptions by filter. It belongs to the goroutine that calls peer.Feed.
	all map[string]*subscription
}

// subscribed handles SUBSCRIBE, which is also a heartbeat.
func (p *peer) subscribed(frame []byte, m transport.Moment) error {
	sub, err := mqtt.ParseSubscribe(frame, p.version)
	if err != nil {
		return err
	}
	p.beat(m, false)
	reasons, text := make([]mqtt.Reason, len(sub.Filters)), ""
	var begin []func()
	for i, f := range sub.Filters {
		var start func()
		var why refusals.Reason
		reasons[i], why, start = p.subscribe(f, sub.SubscriptionID)
		switch {
		case !reasons[i].Failed():
		case text == "": // only the first is explained, because a packet may have thousands
			text = whyNot(f, reasons[i])
			p.dropped(f.Topic, refusal{why: why, reason: reasons[i], detail: text})
		default:
			p.s.refusals.Count(why)
		}
		if start != nil {
			begin = append(begin, start)
		}
	}
	if p.quiet {
		text = ""
	}
	*p.out = mqtt.AppendSuback(*p.out, p.version, sub.PacketID, reasons, text, p.limit)
	p.flush() // messages come after SUBACK
	for _, start := range begin {
		start()
	}
	return nil
}

// whyNot explains why a subscription is refused.
func whyNot(f mqtt.Filter, reason mqtt.Reason) string {
	switch reason {
	case mqtt.SharedNotSupported:
		return "shared subscriptions are not supported: subscribe to " + wire.TopicPresence + "NAMESPACE/PRESENCE/+"
	case mqtt.NotAuthorized:
		namespace, rest, _ := strings.Cut(strings.TrimPrefix(f.Topic, wire.TopicPresence), "/")
		presence, _, _ := strings.Cut(rest, "/")
		return fmt.Sprintf("missing permission: verb watch on presences/clients %s in namespace %s", shortened(presence), shortened(namespace))
	case mqtt.QuotaExceeded:
		return "too many subscriptions"
	}
	return "only " + wire.TopicPresence + "NAMESPACE/PRESENCE/CLIENT can be subscribed to, with + for all clients"
}

// subscribe makes a subscription, or refuses it. start, unless it is nil, begins to send
// messages.
func (p *peer) subscribe(f mqtt.Filter, identifier int) (reason mqtt.Reason, why refusals.Reason, start func()) {
	if strings.HasPrefix(f.Topic, "$share/") {
		return mqtt.SharedNotSupported, refusals.Filter, nil
	}
	topic := f.Topic
	if above, ok := strings.CutSuffix(topic, "/#"); ok {
		topic = above + "/+" // there are no levels below a client
	}
	namespace, presence, client, ok := wire.ParsePresenceTopic(topic)
	if !ok || client == wire.EndOfClientList {
		return mqtt.TopicFilterInvalid, refusals.Filter, nil
	}
	if !p.mayWatch(namespace, presence) {
		return mqtt.NotAuthorized, refusals.Unauthorized, nil
	}
	granted := mqtt.Reason(min(f.QoS, 1))
	subs := p.watching()
	if held := subs.all[f.Topic]; held != nil {
		held.options(f, identifier)
		if f.Current != mqtt.RetainSend {
			return granted, "", nil
		}
		held.end() // a new subscription sends the current state again
		delete(subs.all, f.Topic)
	}
	if len(subs.all) >= wire.MaxSubscriptions {
		return mqtt.QuotaExceeded, refusals.Subscriptions, nil
	}
	if client == wire.AllClients {
		client = ""
	}
	key := p.key()
	s := &subscription{
		p: p, subs: subs, topic: watch.Topic{Namespace: namespace, Presence: presence, Client: client},
		principal: p.session.Principal(), client: key.Client, own: key.Namespace == namespace && key.Presence == presence,
	}
	var err error
	if s.place, err = p.s.hub.Join(s.topic); err != nil {
		return mqtt.QuotaExceeded, refusals.Subscriptions, nil
	}
	s.options(f, identifier)
	ctx, cancel := context.WithCancel(p.s.ctx())
	s.stop = cancel
	subs.all[f.Topic] = s
	p.s.watchers.add(s)
	return granted, "", func() {
		p.s.background.Go(func() { s.run(ctx, f.Current != mqtt.RetainDoNotSend) })
	}
}

// mayWatch reports whether the client may watch a Presence. For its own Presence the rights
// from CONNECT count, for others the Authenticator decides.
func (p *peer) mayWatch(namespace, presence string) bool {
	found, known := p.s.cfg.Presences.Lookup(namespace, presence)
	if !known || found.Foreign {
		return false
	}
	if key := p.key(); key.Namespace == namespace && key.Presence == presence {
		return p.rights.Has(auth.Watch)
	}
	w, ok := p.s.cfg.Authenticator.(auth.Watchers)
	return ok && w.MayWatch(namespace, presence, p.session.Principal())
}

// watching returns the client's subscriptions, which it creates if needed.
func (p *peer) watching() *subscriptions {
	x := p.extra()
	if x.subscriptions == nil {
		n := maxInFlight
		if x.takes > 0 {
			n = min(n, int(x.takes))
		}
		x.subscriptions = &subscriptions{window: newWindow(n), all: map[string]*subscription{}}
	}
	return x.subscriptions
}

// unsubscribed handles UNSUBSCRIBE.
func (p *peer) unsubscribed(frame []byte, m transport.Moment) error {
	u, err := mqtt.ParseUnsubscribe(frame, p.version)
	if err != nil {
		return err
	}
	p.beat(m, false)
	reasons := make([]mqtt.Reason, len(u.Filters))
	for i, f := range u.Filters {
		reasons[i] = mqtt.NoSubscriptionExisted
		if p.more == nil || p.more.subscriptions == nil {
			continue
		}
		if s := p.more.subscriptions.all[f.Topic]; s != nil {
			s.end()
			delete(p.more.subscriptions.all, f.Topic)
			reasons[i] = mqtt.Success
		}
	}
	*p.out = mqtt.AppendUnsuback(*p.out, p.version, u.PacketID, reasons)
	return nil
}

// acknowledged handles PUBACK.
func (p *peer) acknowledged(frame []byte, m transport.Moment) error {
	id, err := mqtt.ParseAck(frame, p.version)
	if err != nil {
		return err
	}
	p.beat(m, false)
	if p.more == nil || p.more.subscriptions == nil || !p.more.subscriptions.window.release(id) {
		return &mqtt.Error{Reason: mqtt.ProtocolError, Detail: "a PUBACK of nothing that was sent"}
	}
	return nil
}

// unwatch ends all subscriptions of a client that has disconnected.
func (p *peer) unwatch() {
	if p.more == nil || p.more.subscriptions == nil {
		return
	}
	for _, s := range p.more.subscriptions.all {
		s.end()
	}
}

// watchers are all subscriptions of a server.
type watchers struct {
	mu  sync.Mutex
	all map[*subscription]struct{}
}

func (w *watchers) add(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all == nil {
		w.all = map[*subscription]struct{}{}
	}
	w.all[s] = struct{}{}
}

func (w *watchers) remove(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.all, s)
}

func (w *watchers) list() []*subscription {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := make([]*subscription, 0, len(w.all))
	for s := range w.all {
		l = append(l, s)
	}
	return l
}
