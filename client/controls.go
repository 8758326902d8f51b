package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// NetworkChanged reports that the device has switched to another network. The client drops its connection,
// which can no longer work, and reconnects, trying the same server first. network is the name of the new
// network, or empty if it is unknown. The strategy in Config.Heartbeat stores what it learns under that name.
func (c *Client) NetworkChanged(network string) {
	if len(network) > adaptive.MaxNetworkName {
		network = ""
	}
	c.postEvent(networkChangedEvent{network})
}

// Foreground reports that the program is in use. The client sends a heartbeat at once, and then
// every Config.Interval. With a Config.Heartbeat, it uses the shortest interval of that strategy.
func (c *Client) Foreground() { c.postEvent(foregroundEvent{true}) }

// Background reports that the program isn't in use any more. Clients start in the foreground. With
// a Config.Heartbeat they start in the background.
func (c *Client) Background() { c.postEvent(foregroundEvent{false}) }

// Wake reports that the device slept, or that its screen was turned on. The client sends a
// heartbeat, or connects at once. Answers that were due in the meantime don't count as late.
func (c *Client) Wake() { c.postEvent(deviceWakeEvent{}) }

// Move makes the client connect to another server, and avoid the current one for Config.AvoidFor.
func (c *Client) Move() { c.postEvent(serverSwitchRequestedEvent{}) }

func (c *Client) postEvent(event any) {
	select {
	case c.loopInbox <- loopMessage{nil, event}:
	case <-c.ctx.Done():
	}
}

// Heartbeat returns what the strategy Config.Heartbeat has learned. Store it, and set it as
// Config.HeartbeatState in the next process. You can call it after Close.
func (c *Client) Heartbeat() adaptive.State {
	answer := make(chan adaptive.State, 1)
	select {
	case c.loopInbox <- loopMessage{nil, strategyStateRequest(answer)}:
		return <-answer
	case <-c.ctx.Done():
	}
	<-c.loopDone // Wait only for the loop, not for OnEvent, because OnEvent may be the caller.
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.finalHeartbeatState
}

// SetAttributes replaces the attributes of the client, which watchers see. It returns when a server has
// accepted them or ctx ends. In both cases the client also sends them to its next servers. A server publishes
// the latest attributes at most every 10 s.
func (c *Client) SetAttributes(ctx context.Context, attributes map[string]string) error {
	if err := checkAttributes(attributes); err != nil {
		return fmt.Errorf("attributes: %w", err)
	}
	attributes = maps.Clone(attributes)
	if attributes == nil {
		attributes = map[string]string{}
	}
	c.mu.Lock()
	c.attributes = attributes
	c.attributesVersion++
	c.mu.Unlock()
	// Bypass the resend buffer, because resending these attributes later could overwrite newer ones.
	return c.publish(ctx, wire.TopicHeartbeat, encodeAttributes(attributes))
}

// maxAttributesJSONBytes is the maximum size of the attributes as JSON, in bytes. A server accepts 4 KiB
// from a client, and the topic and the signature need some of that.
const maxAttributesJSONBytes = 3 << 10

// checkAttributes returns an error if a server would refuse the attributes.
func checkAttributes(attributes map[string]string) error {
	if err := wire.CheckAttributes(attributes); err != nil {
		return err
	}
	// JSON replaces each byte of invalid UTF-8 with three, so also check what the server will decode.
	payload := encodeAttributes(attributes)
	var decoded attributesPayload
	if err := json.Unmarshal(payload, &decoded); err != nil {
		return err
	}
	if err := wire.CheckAttributes(decoded.Attributes); err != nil {
		return fmt.Errorf("with invalid UTF-8 replaced: %w", err)
	}
	if n := len(payload); n > maxAttributesJSONBytes {
		return fmt.Errorf("%d bytes as JSON, and the maximum is %d: control characters, <, > and & take six bytes each", n, maxAttributesJSONBytes)
	}
	return nil
}

type attributesPayload struct {
	Attributes map[string]string `json:"attributes"`
}

// encodeAttributes returns the payload of a heartbeat with attributes.
func encodeAttributes(attributes map[string]string) []byte {
	payload, _ := json.Marshal(attributesPayload{attributes}) // encoding a map of strings can't fail
	return payload
}

// restoreSessionState sends the client's subscriptions and attributes to a new server, and resends the
// messages in the resend buffer.
func (l *eventLoop) restoreSessionState(s *session) {
	if l.watchRegistry.hasSubscriptions() {
		l.startSubscriptionSync(s)
	}
	toResend := l.resendBuffer.takeAll(l.connLostAt)
	if attributes, _ := l.currentAttributes(); attributes == nil && len(toResend) == 0 {
		return
	}
	release := l.keepTCPOpen()
	l.wg.Go(func() {
		defer release()
		l.sendAttributes(s)
		for _, p := range toResend {
			if err := s.publish(s.ctx, p.topic, p.payload); err != nil {
				l.cfg.Logger.Debug("Could not send a message again", "topic", p.topic, "error", err)
				continue
			}
			l.metrics.messagesResent.Inc()
			l.resendBuffer.add(l.cfg.Clock.Now(), p.topic, p.payload)
		}
	})
}

// sendAttributes sends the attributes to a server. It repeats this if SetAttributes was called meanwhile.
func (c *Client) sendAttributes(s *session) {
	for sentVersion := uint64(0); s.ctx.Err() == nil; {
		attributes, version := c.currentAttributes()
		if attributes == nil || version == sentVersion {
			return
		}
		if err := s.publish(s.ctx, wire.TopicHeartbeat, encodeAttributes(attributes)); err != nil {
			c.cfg.Logger.Debug("Could not send attributes", "error", err)
			return
		}
		sentVersion = version
	}
}

func (c *Client) currentAttributes() (attributes map[string]string, version uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attributes, c.attributesVersion
}

// sendInterval tells the server the client's new heartbeat interval.
func (l *eventLoop) sendInterval(s *session, d sendIntervalAction) {
	l.metrics.intervalChanges.Inc()
	err := s.publish(s.ctx, wire.TopicKeepAlive, fmt.Appendf(nil, "%d", d.seconds))
	// Only report a refusal if the new interval is longer. The server may also refuse a shorter one, for
	// example because the signature arrived late. The client then uses the shorter interval anyway, because
	// extra heartbeats do no harm and retrying might never end.
	if _, refused := errors.AsType[*Refusal](err); refused && d.seconds > d.previousSeconds {
		l.postSessionEvent(s, intervalRefusedEvent{d.previousSeconds})
	}
}
