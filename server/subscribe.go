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

// clientSubscriptions has the subscriptions of one client.
type clientSubscriptions struct {
	window sendWindow
	// writeMu is held while one subscription writes. Each subscription waits until the client has read what
	// the others wrote.
	writeMu sync.Mutex
	// Only the goroutine that calls clientPeer.Feed uses byFilter.
	byFilter map[string]*subscription
}

// handleSubscribe handles SUBSCRIBE, which is also a heartbeat.
func (p *clientPeer) handleSubscribe(frame []byte, m transport.ReadInfo) error {
	sub, err := mqtt.ParseSubscribe(frame, p.version)
	if err != nil {
		return err
	}
	p.countHeartbeat(m, false)
	reasons, text := make([]mqtt.ReasonCode, len(sub.Filters)), ""
	var starts []func()
	for i, f := range sub.Filters {
		var start func()
		var cause refusals.Reason
		reasons[i], cause, start = p.addSubscription(f, sub.SubscriptionID)
		switch {
		case !reasons[i].IsError():
		case text == "": // only the first refusal is explained, because a packet may have thousands of filters
			text = subscribeRefusalDetail(f, reasons[i])
			p.noteDroppedMessage(f.Topic, refusal{cause: cause, reasonCode: reasons[i], detail: text})
		default:
			p.server.refusals.Count(cause)
		}
		if start != nil {
			starts = append(starts, start)
		}
	}
	if p.omitProblemInfo {
		text = ""
	}
	*p.outBuffer = mqtt.AppendSuback(*p.outBuffer, p.version, sub.PacketID, reasons, text, p.maxOutgoingBytes)
	p.flush() // send SUBACK before the subscriptions send any message
	for _, start := range starts {
		start()
	}
	return nil
}

// subscribeRefusalDetail explains why a subscription is refused.
func subscribeRefusalDetail(f mqtt.TopicFilter, reason mqtt.ReasonCode) string {
	switch reason {
	case mqtt.SharedNotSupported:
		return "shared subscriptions are not supported: subscribe to " + wire.TopicPresence + "NAMESPACE/PRESENCE/+"
	case mqtt.NotAuthorized:
		namespace, rest, _ := strings.Cut(strings.TrimPrefix(f.Topic, wire.TopicPresence), "/")
		presence, _, _ := strings.Cut(rest, "/")
		return fmt.Sprintf("missing permission: verb watch on presences/clients %s in namespace %s", truncateTopic(presence), truncateTopic(namespace))
	case mqtt.QuotaExceeded:
		return "too many subscriptions"
	}
	return "only " + wire.TopicPresence + "NAMESPACE/PRESENCE/CLIENT can be subscribed to, with + for all clients"
}

// addSubscription creates a subscription, or refuses it. If start isn't nil, the caller must call it to begin
// sending messages.
func (p *clientPeer) addSubscription(f mqtt.TopicFilter, subscriptionID int) (reason mqtt.ReasonCode, cause refusals.Reason, start func()) {
	if strings.HasPrefix(f.Topic, "$share/") {
		return mqtt.SharedNotSupported, refusals.Filter, nil
	}
	topic := f.Topic
	if parent, ok := strings.CutSuffix(topic, "/#"); ok {
		topic = parent + "/+" // "#" equals "+" here, because the client ID is the last topic level
	}
	namespace, presence, client, ok := wire.ParsePresenceTopic(topic)
	if !ok || client == wire.EndOfClientList {
		return mqtt.TopicFilterInvalid, refusals.Filter, nil
	}
	if !p.mayWatch(namespace, presence) {
		return mqtt.NotAuthorized, refusals.Unauthorized, nil
	}
	granted := mqtt.ReasonCode(min(f.QoS, 1))
	subs := p.ensureSubscriptions()
	if existing := subs.byFilter[f.Topic]; existing != nil {
		existing.setOptions(f, subscriptionID)
		if f.RetainHandling != mqtt.RetainSend {
			return granted, "", nil
		}
		existing.end() // replace the subscription, so that the current state is sent again
		delete(subs.byFilter, f.Topic)
	}
	if len(subs.byFilter) >= wire.MaxSubscriptions {
		return mqtt.QuotaExceeded, refusals.Subscriptions, nil
	}
	if client == wire.AllClients {
		client = ""
	}
	key := p.sessionKey()
	s := &subscription{
		peer: p, clientSubs: subs, topic: watch.Topic{Namespace: namespace, Presence: presence, Client: client},
		principal: p.session.Principal(), subscriberID: key.Client, watchesOwnPresence: key.Namespace == namespace && key.Presence == presence,
	}
	var err error
	if s.membership, err = p.server.watchHub.Subscribe(s.topic); err != nil {
		return mqtt.QuotaExceeded, refusals.Subscriptions, nil
	}
	s.setOptions(f, subscriptionID)
	ctx, cancel := context.WithCancel(p.server.serverContext())
	s.stop = cancel
	subs.byFilter[f.Topic] = s
	p.server.subscriptions.add(s)
	return granted, "", func() {
		p.server.backgroundTasks.Go(func() { s.run(ctx, f.RetainHandling != mqtt.RetainDoNotSend) })
	}
}

// mayWatch reports whether the client may watch a Presence. For its own Presence the rights
// from CONNECT count, for others the Authenticator decides.
func (p *clientPeer) mayWatch(namespace, presence string) bool {
	found, known := p.server.cfg.Presences.Lookup(namespace, presence)
	if !known || found.Foreign {
		return false
	}
	if key := p.sessionKey(); key.Namespace == namespace && key.Presence == presence {
		return p.rights.Has(auth.Watch)
	}
	w, ok := p.server.cfg.Authenticator.(auth.Watchers)
	return ok && w.MayWatch(namespace, presence, p.session.Principal())
}

// ensureSubscriptions returns the client's subscriptions, which it creates if needed.
func (p *clientPeer) ensureSubscriptions() *clientSubscriptions {
	x := p.ensureExtras()
	if x.subscriptions == nil {
		n := maxInFlightMessages
		if x.receiveMaximum > 0 {
			n = min(n, int(x.receiveMaximum))
		}
		x.subscriptions = &clientSubscriptions{window: newSendWindow(n), byFilter: map[string]*subscription{}}
	}
	return x.subscriptions
}

func (p *clientPeer) handleUnsubscribe(frame []byte, m transport.ReadInfo) error {
	u, err := mqtt.ParseUnsubscribe(frame, p.version)
	if err != nil {
		return err
	}
	p.countHeartbeat(m, false)
	reasons := make([]mqtt.ReasonCode, len(u.Filters))
	for i, f := range u.Filters {
		reasons[i] = mqtt.NoSubscriptionExisted
		if p.extras == nil || p.extras.subscriptions == nil {
			continue
		}
		if s := p.extras.subscriptions.byFilter[f.Topic]; s != nil {
			s.end()
			delete(p.extras.subscriptions.byFilter, f.Topic)
			reasons[i] = mqtt.Success
		}
	}
	*p.outBuffer = mqtt.AppendUnsuback(*p.outBuffer, p.version, u.PacketID, reasons)
	return nil
}

// handlePuback frees the packet identifier that a PUBACK acknowledges. The packet is also a heartbeat.
func (p *clientPeer) handlePuback(frame []byte, m transport.ReadInfo) error {
	id, err := mqtt.ParseAck(frame, p.version)
	if err != nil {
		return err
	}
	p.countHeartbeat(m, false)
	if p.extras == nil || p.extras.subscriptions == nil || !p.extras.subscriptions.window.release(id) {
		return &mqtt.PacketError{Reason: mqtt.ProtocolError, Detail: "a PUBACK of nothing that was sent"}
	}
	return nil
}

// endSubscriptions ends all subscriptions of a client that has disconnected.
func (p *clientPeer) endSubscriptions() {
	if p.extras == nil || p.extras.subscriptions == nil {
		return
	}
	for _, s := range p.extras.subscriptions.byFilter {
		s.end()
	}
}

// subscriptionSet holds all subscriptions of a server.
type subscriptionSet struct {
	mu      sync.Mutex
	members map[*subscription]struct{}
}

func (w *subscriptionSet) add(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.members == nil {
		w.members = map[*subscription]struct{}{}
	}
	w.members[s] = struct{}{}
}

func (w *subscriptionSet) remove(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.members, s)
}

func (w *subscriptionSet) list() []*subscription {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := make([]*subscription, 0, len(w.members))
	for s := range w.members {
		l = append(l, s)
	}
	return l
}
