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
	sendWindow sendWindow
	// writeMu serializes the writes of the client's subscriptions. A subscription writes only after the
	// client has read all earlier data.
	writeMu sync.Mutex
	// Only the goroutine that calls clientPeer.Feed uses byTopicFilter.
	byTopicFilter map[string]*subscription
}

// handleSubscribe handles SUBSCRIBE, which is also a heartbeat.
func (p *clientPeer) handleSubscribe(frame []byte, m transport.ReadInfo) error {
	sub, err := mqtt.ParseSubscribe(frame, p.mqttVersion)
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
			text = subscribeRefusalMessage(f, reasons[i])
			p.logDroppedMessage(f.Topic, refusal{cause: cause, reasonCode: reasons[i], detail: text})
		default:
			p.server.refusalLog.Count(cause)
		}
		if start != nil {
			starts = append(starts, start)
		}
	}
	if p.omitReasonStrings {
		text = ""
	}
	*p.outBuffer = mqtt.AppendSuback(*p.outBuffer, p.mqttVersion, sub.PacketID, reasons, text, p.maxOutgoingPacketBytes)
	p.flush() // send SUBACK before the subscriptions send any message
	for _, start := range starts {
		start()
	}
	return nil
}

// subscribeRefusalMessage explains why a subscription is refused.
func subscribeRefusalMessage(f mqtt.TopicFilter, reason mqtt.ReasonCode) string {
	switch reason {
	case mqtt.SharedSubscriptionsNotSupported:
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
		return mqtt.SharedSubscriptionsNotSupported, refusals.Filter, nil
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
	if existing := subs.byTopicFilter[f.Topic]; existing != nil {
		existing.setOptions(f, subscriptionID)
		if f.RetainHandling != mqtt.RetainSendOnSubscribe {
			return granted, "", nil
		}
		existing.end() // replace the subscription, so that the current state is sent again
		delete(subs.byTopicFilter, f.Topic)
	}
	if len(subs.byTopicFilter) >= wire.MaxSubscriptions {
		return mqtt.QuotaExceeded, refusals.Subscriptions, nil
	}
	if client == wire.AllClients {
		client = ""
	}
	key := p.sessionKey()
	s := &subscription{
		peer: p, clientSubscriptions: subs, topic: watch.Topic{Namespace: namespace, Presence: presence, Client: client},
		principal: p.session.Principal(), clientID: key.Client, watchesOwnPresence: key.Namespace == namespace && key.Presence == presence,
	}
	var err error
	if s.hubSubscription, err = p.server.watchHub.Subscribe(s.topic); err != nil {
		return mqtt.QuotaExceeded, refusals.Subscriptions, nil
	}
	s.setOptions(f, subscriptionID)
	ctx, cancel := context.WithCancel(p.server.serverContext())
	s.stop = cancel
	subs.byTopicFilter[f.Topic] = s
	p.server.subscriptions.add(s)
	return granted, "", func() {
		p.server.backgroundTasks.Go(func() { s.run(ctx, f.RetainHandling != mqtt.RetainDoNotSend) })
	}
}

// mayWatch reports whether the client may watch a Presence. For the client's own Presence, it uses the rights
// that were granted at CONNECT. For any other Presence, it asks the Authenticator.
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

// ensureSubscriptions returns the client's subscription state, and creates it on first use.
func (p *clientPeer) ensureSubscriptions() *clientSubscriptions {
	x := p.ensureOptionalState()
	if x.subscriptions == nil {
		n := maxInFlightMessages
		if x.clientReceiveMaximum > 0 {
			n = min(n, int(x.clientReceiveMaximum))
		}
		x.subscriptions = &clientSubscriptions{sendWindow: newSendWindow(n), byTopicFilter: map[string]*subscription{}}
	}
	return x.subscriptions
}

func (p *clientPeer) handleUnsubscribe(frame []byte, m transport.ReadInfo) error {
	u, err := mqtt.ParseUnsubscribe(frame, p.mqttVersion)
	if err != nil {
		return err
	}
	p.countHeartbeat(m, false)
	reasons := make([]mqtt.ReasonCode, len(u.Filters))
	for i, f := range u.Filters {
		reasons[i] = mqtt.NoSubscriptionExisted
		if p.optionalState == nil || p.optionalState.subscriptions == nil {
			continue
		}
		if s := p.optionalState.subscriptions.byTopicFilter[f.Topic]; s != nil {
			s.end()
			delete(p.optionalState.subscriptions.byTopicFilter, f.Topic)
			reasons[i] = mqtt.Success
		}
	}
	*p.outBuffer = mqtt.AppendUnsuback(*p.outBuffer, p.mqttVersion, u.PacketID, reasons)
	return nil
}

// handlePuback frees the packet identifier that a PUBACK acknowledges. The packet is also a heartbeat.
func (p *clientPeer) handlePuback(frame []byte, m transport.ReadInfo) error {
	id, err := mqtt.ParseAck(frame, p.mqttVersion)
	if err != nil {
		return err
	}
	p.countHeartbeat(m, false)
	if p.optionalState == nil || p.optionalState.subscriptions == nil || !p.optionalState.subscriptions.sendWindow.release(id) {
		return &mqtt.PacketError{Reason: mqtt.ProtocolError, Detail: "a PUBACK of nothing that was sent"}
	}
	return nil
}

// endSubscriptions ends all subscriptions of a client that has disconnected.
func (p *clientPeer) endSubscriptions() {
	if p.optionalState == nil || p.optionalState.subscriptions == nil {
		return
	}
	for _, s := range p.optionalState.subscriptions.byTopicFilter {
		s.end()
	}
}

// subscriptionSet holds all subscriptions of a server.
type subscriptionSet struct {
	mu            sync.Mutex
	subscriptions map[*subscription]struct{}
}

func (w *subscriptionSet) add(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.subscriptions == nil {
		w.subscriptions = map[*subscription]struct{}{}
	}
	w.subscriptions[s] = struct{}{}
}

func (w *subscriptionSet) remove(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.subscriptions, s)
}

func (w *subscriptionSet) list() []*subscription {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := make([]*subscription, 0, len(w.subscriptions))
	for s := range w.subscriptions {
		l = append(l, s)
	}
	return l
}
