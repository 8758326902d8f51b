package server

import (
	"context"
	"fmt"
	"slices"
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
	// Only the goroutine that calls clientPeer.Feed uses byKey and filterCount.
	byKey       map[subscriptionKey]*subscription
	filterCount int
}

// find returns the subscription that has a filter, or nil.
func (c *clientSubscriptions) find(f presenceFilter) *subscription {
	if s := c.byKey[f.subscriptionKey]; s != nil {
		if _, ok := s.filters[f.client]; ok {
			return s
		}
	}
	return nil
}

// presenceFilter is a parsed topic filter.
type presenceFilter struct {
	subscriptionKey
	client string // the client or user; empty with a wildcard
}

func parsePresenceFilter(topic string) (f presenceFilter, ok bool) {
	wildcard := byte('+')
	if parent, ok := strings.CutSuffix(topic, "/#"); ok {
		topic, wildcard = parent+"/+", '#' // both match the same, because the client ID is the last topic level
	}
	parse := wire.ParsePresenceTopic
	if strings.HasPrefix(topic, wire.TopicUsers) {
		parse, f.isUsers = wire.ParseUserTopic, true
	}
	f.namespace, f.presence, f.client, ok = parse(topic)
	if f.client == wire.AllClients {
		f.client, f.wildcard = "", wildcard
	}
	f.client = strings.Clone(f.client) // so that a subscription doesn't keep the whole topic in memory
	return f, ok && f.client != wire.EndOfClientList
}

// hasOnlyInvalidName reports whether an invalid filter would be valid with another last level.
func hasOnlyInvalidName(topic string) bool {
	parent, _, _ := strings.CutLast(topic, "/")
	_, ok := parsePresenceFilter(parent + "/+")
	return ok
}

// The refusals of a topic filter.
var (
	sharedFilterRefusal = &refusal{
		cause: refusals.Filter, reasonCode: mqtt.SharedSubscriptionsNotSupported,
		detail: "shared subscriptions are not supported: subscribe to " + wire.TopicPresence + "NAMESPACE/PRESENCE/+",
	}
	invalidFilterRefusal = &refusal{
		cause: refusals.Filter, reasonCode: mqtt.TopicFilterInvalid,
		detail: "only " + wire.TopicPresence + "NAMESPACE/PRESENCE/CLIENT and " + wire.TopicUsers + "NAMESPACE/PRESENCE/USER can be subscribed to, with + for all",
	}
	invalidNameRefusal = &refusal{
		cause: refusals.Filter, reasonCode: mqtt.TopicFilterInvalid,
		detail: "the name at the end of the topic is invalid: percent-encode exactly its bytes other than A-Z a-z 0-9 . _ : - in upper case, such as %40 for @",
	}
	tooManyFiltersRefusal = &refusal{
		cause: refusals.Subscriptions, reasonCode: mqtt.QuotaExceeded,
		detail: fmt.Sprintf("a connection can have %d subscriptions: subscribe to all clients with +, or open another connection", wire.MaxSubscriptions),
	}
	tooManySubscribersRefusal = &refusal{
		cause: refusals.Subscriptions, reasonCode: mqtt.QuotaExceeded,
		detail: "the Presence has too many subscriptions on this server: try another server",
	}
)

var tooManyLargeSubscribesRefusal = &refusal{
	cause: refusals.Busy, reasonCode: mqtt.ServerBusy,
	detail: "too many clients send large SUBSCRIBE packets at once: try again, or send at most 64 KiB in each",
}

// tryTakeLargeSubscribeSlot reports whether the server may go on buffering this client's large packet.
func (p *clientPeer) tryTakeLargeSubscribeSlot() bool {
	x := p.ensureOptionalState()
	if !x.hasLargeSubscribeSlot && p.server.largeSubscribes.Add(1) > maxLargeSubscribes {
		p.server.largeSubscribes.Add(-1)
		return false
	}
	x.hasLargeSubscribeSlot = true
	return true
}

func (p *clientPeer) releaseLargeSubscribeSlot() {
	if x := p.optionalState; x != nil && x.hasLargeSubscribeSlot {
		x.hasLargeSubscribeSlot = false
		p.server.largeSubscribes.Add(-1)
	}
}

// handleSubscribe handles SUBSCRIBE, which is also a heartbeat.
func (p *clientPeer) handleSubscribe(frame []byte, m transport.ReadInfo) error {
	sub, err := mqtt.ParseSubscribe(frame, p.mqttVersion)
	if err != nil {
		return err
	}
	p.countHeartbeat(m, false)
	filters, refused := p.checkFilters(sub.Filters)
	if slices.Contains(refused, nil) {
		subs := p.ensureSubscriptions()
		subs.writeMu.Lock() // send SUBACK before the subscriptions send any message
		defer subs.writeMu.Unlock()
	}
	reasons, text := make([]mqtt.ReasonCode, len(sub.Filters)), ""
	for i, f := range sub.Filters {
		r := refused[i]
		if r == nil {
			r = p.addFilter(filters[i], f, sub.SubscriptionID)
		}
		switch {
		case r == nil:
			reasons[i] = mqtt.ReasonCode(min(f.QoS, 1))
		case text == "": // only the first refusal is explained, because a packet may have thousands of filters
			reasons[i], text = r.reasonCode, r.detail
			p.logDroppedMessage(f.Topic, *r)
		default:
			reasons[i] = r.reasonCode
			p.server.refusalLog.Count(r.cause)
		}
	}
	if p.omitReasonStrings {
		text = ""
	}
	*p.outBuffer = mqtt.AppendSuback(*p.outBuffer, p.mqttVersion, sub.PacketID, reasons, text, p.maxOutgoingPacketBytes)
	p.flush()
	return nil
}

// checkFilters parses and authorizes topic filters. Both results have an element for each filter.
func (p *clientPeer) checkFilters(requested []mqtt.TopicFilter) ([]presenceFilter, []*refusal) {
	filters, refused := make([]presenceFilter, len(requested)), make([]*refusal, len(requested))
	var unauthorized *refusal // shared, because only the first refusal is explained
	for i, request := range requested {
		f, ok := parsePresenceFilter(request.Topic)
		switch {
		case strings.HasPrefix(request.Topic, "$share/"):
			refused[i] = sharedFilterRefusal
		case !ok && hasOnlyInvalidName(request.Topic):
			refused[i] = invalidNameRefusal
		case !ok:
			refused[i] = invalidFilterRefusal
		case i > 0 && filters[i-1].subscriptionKey == f.subscriptionKey, p.mayWatch(f.namespace, f.presence):
			filters[i] = f // only allowed filters are kept, so a run for one Presence needs one check
		case unauthorized != nil:
			refused[i] = unauthorized
		default:
			unauthorized = &refusal{cause: refusals.Unauthorized, reasonCode: mqtt.NotAuthorized, detail: fmt.Sprintf(
				"missing permission: verb watch on presences/clients %s in namespace %s", truncateTopic(f.presence), truncateTopic(f.namespace))}
			refused[i] = unauthorized
		}
	}
	return filters, refused
}

// addFilter subscribes to an authorized filter, or refuses it. The caller holds clientSubscriptions.writeMu.
func (p *clientPeer) addFilter(f presenceFilter, request mqtt.TopicFilter, subscriptionID int) *refusal {
	subs := p.ensureSubscriptions()
	existing := subs.find(f)
	sendCurrentState := request.RetainHandling == mqtt.RetainSendOnSubscribe || existing == nil && request.RetainHandling != mqtt.RetainDoNotSend
	switch {
	case existing == nil && subs.filterCount >= wire.MaxSubscriptions:
		return tooManyFiltersRefusal
	case existing != nil && sendCurrentState && f.wildcard != 0:
		existing.removeFilter(f.client) // the client would mistake the rest of an earlier list for the new one
	}
	s := subs.byKey[f.subscriptionKey]
	if s == nil {
		hubSubscription, err := p.server.watchHub.Subscribe(watch.Topic{Namespace: f.namespace, Presence: f.presence, Client: f.client, IsUser: f.isUsers})
		if err != nil {
			return tooManySubscribersRefusal
		}
		var start func()
		s, start = p.newSubscription(f.subscriptionKey, hubSubscription)
		defer start()
	}
	options := filterOptions{subscriptionID: int32(subscriptionID), qos: min(request.QoS, 1), retainAsPublished: request.RetainAsPublished}
	if err := s.setFilter(f.client, options, sendCurrentState); err != nil {
		return tooManySubscribersRefusal
	}
	return nil
}

// newSubscription registers a subscription without filters. The caller must call start to begin sending messages.
func (p *clientPeer) newSubscription(key subscriptionKey, hubSubscription *watch.Subscription) (s *subscription, start func()) {
	own := p.sessionKey()
	ctx, cancel := context.WithCancel(p.server.serverContext())
	s = &subscription{
		peer: p, clientSubscriptions: p.ensureSubscriptions(), key: key, hubSubscription: hubSubscription, stop: cancel, filters: map[string]filterOptions{},
		principal: p.session.Principal(), clientID: own.Client, watchesOwnPresence: own.Namespace == key.namespace && own.Presence == key.presence,
	}
	s.clientSubscriptions.byKey[key] = s
	p.server.subscriptions.add(s)
	return s, func() { p.server.backgroundTasks.Go(func() { s.run(ctx) }) }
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
		x.subscriptions = &clientSubscriptions{sendWindow: newSendWindow(n), byKey: map[subscriptionKey]*subscription{}}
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
		if p.optionalState != nil && p.optionalState.subscriptions != nil && p.optionalState.subscriptions.unsubscribe(f.Topic) {
			reasons[i] = mqtt.Success
		}
	}
	*p.outBuffer = mqtt.AppendUnsuback(*p.outBuffer, p.mqttVersion, u.PacketID, reasons)
	return nil
}

// unsubscribe removes a topic filter, and reports whether the client had it. Buffered messages may still follow,
// as section 3.10.4 allows.
func (c *clientSubscriptions) unsubscribe(topic string) bool {
	f, ok := parsePresenceFilter(topic)
	s := c.find(f)
	if !ok || s == nil {
		return false
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	s.removeFilter(f.client)
	return true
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
	subs := p.optionalState.subscriptions
	subs.writeMu.Lock()
	defer subs.writeMu.Unlock()
	for _, s := range subs.byKey {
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
