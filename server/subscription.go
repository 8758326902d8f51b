package server

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/watch"
)

const (
	// writeBatchBytes is how many bytes of messages are written at once. It is less than transport.MaxUnsent,
	// so that the send buffer has room for responses such as PINGRESP.
	writeBatchBytes = 8 << 10
	// slowSubscriberTimeout is how long a subscriber may leave its messages unread.
	slowSubscriberTimeout = 10 * time.Second
	// writeRetryInterval is how often a write is retried while the subscriber hasn't read earlier data.
	writeRetryInterval = 10 * time.Millisecond
)

// subscription is one topic filter of a client. Its goroutine sends the messages.
type subscription struct {
	peer       *clientPeer
	clientSubs *clientSubscriptions // all subscriptions of the same client
	topic      watch.Topic
	membership *watch.Subscription
	stop       context.CancelFunc
	// principal and subscriberID identify the subscriber. watchesOwnPresence reports whether the topic is
	// about the subscriber's own Presence.
	principal, subscriberID string
	watchesOwnPresence      bool

	mu                sync.Mutex // guards the fields below
	qos               byte
	retainAsPublished bool
	subscriptionID    int // the MQTT subscription identifier; 0: none

	// Only the goroutine that sends uses the fields below.

	buf               []byte   // encoded messages that aren't written yet
	bufferedPacketIDs []uint16 // the packet identifiers of the messages in buf
}

func (s *subscription) setOptions(f mqtt.TopicFilter, subscriptionID int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.qos, s.retainAsPublished, s.subscriptionID = min(f.QoS, 1), f.RetainAsPublished, subscriptionID
}

// end cancels the subscription. Once end has returned, the subscription writes nothing more.
func (s *subscription) end() {
	s.clientSubs.writeMu.Lock()
	s.stop()
	s.clientSubs.writeMu.Unlock()
	s.peer.server.subscriptions.remove(s)
}

var errClientGone = errors.New("the client is gone")

// run sends messages until the subscription ends.
func (s *subscription) run(ctx context.Context, sendCurrentState bool) {
	defer s.membership.Close()
	s.finish(ctx, s.membership.Stream(ctx, sendCurrentState, s))
}

// finish releases the packet identifiers of messages that weren't sent. If the subscription has
// failed, it disconnects the client, so that the client doesn't rely on an old state.
func (s *subscription) finish(ctx context.Context, err error) {
	for _, id := range s.bufferedPacketIDs {
		s.clientSubs.window.release(id)
	}
	if ctx.Err() != nil || errors.Is(err, errClientGone) {
		return
	}
	cause, text := refusals.Store, "the store can't be read now: subscribe again"
	if errors.Is(err, watch.ErrSubscriberTooSlow) {
		cause, text = refusals.Slow, "the client reads its messages too slowly"
	}
	s.peer.server.refusals.Count(cause)
	s.peer.logDebugForClient(s.subscriberID, "Subscriber was disconnected", "reason", cause, "error", err)
	s.peer.sendDisconnect(mqtt.ServerDisconnect{Reason: mqtt.QuotaExceeded, ReasonString: text})
}

// Send implements watch.Sink. Messages that follow each other closely are written together.
func (s *subscription) Send(ctx context.Context, m watch.Message) error {
	s.mu.Lock()
	qos, asPublished, subscriptionID := s.qos, s.retainAsPublished, s.subscriptionID
	s.mu.Unlock()
	out := mqtt.ServerPublish{
		Topic:   wire.PresenceTopic(s.topic.Namespace, s.topic.Presence, m.Client),
		Payload: m.Payload, Retain: m.IsSnapshot || asPublished && m.WillRevision == 0, SubscriptionID: subscriptionID,
	}
	if m.WillRevision != 0 {
		out.UserProperties = []mqtt.UserProperty{{Name: wire.PropWill, Value: strconv.FormatInt(m.WillRevision, 10)}}
	}
	if qos > 0 {
		id, ok := s.clientSubs.window.tryAcquire()
		if !ok {
			if err := s.Flush(ctx); err != nil {
				return err
			}
			var err error
			if id, err = s.clientSubs.window.acquire(ctx); err != nil {
				return err
			}
		}
		out.PacketID = id
	}
	var fits bool
	if s.buf, fits = out.Append(s.buf, s.peer.version, s.peer.maxOutgoingBytes); !fits {
		s.peer.server.refusals.Count(refusals.TooLarge)
		s.clientSubs.window.release(out.PacketID)
	} else if qos > 0 {
		s.bufferedPacketIDs = append(s.bufferedPacketIDs, out.PacketID)
	}
	if len(s.buf) >= writeBatchBytes {
		return s.Flush(ctx)
	}
	return nil
}

// Flush writes the buffered messages, once the client has read what was written before.
func (s *subscription) Flush(ctx context.Context) error {
	if len(s.buf) == 0 {
		return nil
	}
	var retry *time.Ticker
	var blockedSince time.Time
	for {
		switch written, err := s.tryWrite(ctx); {
		case err != nil || written:
			return err
		case retry == nil:
			retry, blockedSince = time.NewTicker(writeRetryInterval), time.Now()
			defer retry.Stop()
		case time.Since(blockedSince) > slowSubscriberTimeout:
			return watch.ErrSubscriberTooSlow
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-retry.C:
		}
	}
}

// tryWrite writes the buffered messages if the client has read everything that was written before.
func (s *subscription) tryWrite(ctx context.Context) (written bool, err error) {
	s.clientSubs.writeMu.Lock()
	defer s.clientSubs.writeMu.Unlock()
	switch {
	case ctx.Err() != nil:
		return false, ctx.Err()
	case s.peer.isClosing.Load():
		return false, errClientGone
	case s.peer.link.Unsent() > 0:
		return false, nil
	}
	s.peer.write(s.buf, false)
	s.buf, s.bufferedPacketIDs = s.buf[:0], s.bufferedPacketIDs[:0]
	if cap(s.buf) > 2*writeBatchBytes {
		s.buf = nil
	}
	return true, nil
}
