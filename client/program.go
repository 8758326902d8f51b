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

// NetworkChanged reports that the device is on another network. The client drops its connection,
// because it can't work any more, and connects again, to the same server first. Config.Heartbeat
// remembers what it learned under the network's name. Empty: the name is unknown.
func (c *Client) NetworkChanged(network string) {
	if len(network) > adaptive.MaxNetworkName {
		network = ""
	}
	c.say(changed{network})
}

// Foreground reports that the program is in use. The client sends a heartbeat at once, and then
// every Config.Interval. With a Config.Heartbeat, it uses the shortest interval of that strategy.
func (c *Client) Foreground() { c.say(seen{true}) }

// Background reports that the program isn't in use any more. Clients start in the foreground. With
// a Config.Heartbeat they start in the background.
func (c *Client) Background() { c.say(seen{false}) }

// Wake reports that the device slept, or that its screen was turned on. The client sends a
// heartbeat, or connects at once. Answers that were due in the meantime don't count as late.
func (c *Client) Wake() { c.say(woken{}) }

// Move makes the client connect to another server, and avoid the current one for Config.AvoidFor.
func (c *Client) Move() { c.say(moveRequested{}) }

func (c *Client) say(event any) {
	select {
	case c.inbox <- news{nil, event}:
	case <-c.ctx.Done():
	}
}

// Heartbeat returns what Config.Heartbeat has learned. Store it, and set it as
// Config.HeartbeatState in the next process. You can call it after Close.
func (c *Client) Heartbeat() adaptive.State {
	answer := make(chan adaptive.State, 1)
	select {
	case c.inbox <- news{nil, asked(answer)}:
		return <-answer
	case <-c.ctx.Done():
	}
	<-c.ended // doesn't wait for OnEvent, which may call this method
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.heartbeat
}

// SetAttributes replaces the attributes of the client, which watchers see. It returns when a server
// has accepted them or ctx ends. In both cases the client also tells its next servers. A server
// publishes the latest attributes at most every 10 s.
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
	c.version++
	c.mu.Unlock()
	// Config.Resend must not repeat attributes: newer ones may have been set since.
	return c.publish(ctx, wire.TopicHeartbeat, description(attributes))
}

// maxDescription is the maximum size of the attributes as JSON, in bytes. A server accepts 4 KiB
// from a client, and the topic and the signature need some of that.
const maxDescription = 3 << 10

// checkAttributes returns an error if a server would refuse the attributes.
func checkAttributes(attributes map[string]string) error {
	if err := wire.CheckAttributes(attributes); err != nil {
		return err
	}
	if n := len(description(attributes)); n > maxDescription {
		return fmt.Errorf("%d bytes as JSON, and the maximum is %d: control characters, <, > and & take six bytes each", n, maxDescription)
	}
	return nil
}

// description returns the payload of a heartbeat with attributes.
func description(attributes map[string]string) []byte {
	payload, _ := json.Marshal(struct { // a map of strings always has a JSON form
		Attributes map[string]string `json:"attributes"`
	}{attributes})
	return payload
}

// adopted tells a new server what the client watches and its attributes, and repeats the data of
// Config.Resend.
func (l *loop) adopted(s *session) {
	if l.watches.any() {
		l.watch(s)
	}
	again := l.recent.take(l.lostAt)
	if attributes, _ := l.described(); attributes == nil && len(again) == 0 {
		return
	}
	release := l.hold()
	l.wg.Go(func() {
		defer release()
		l.describe(s)
		for _, p := range again {
			if err := s.publish(s.life, p.topic, p.payload); err != nil {
				l.cfg.Logger.Debug("Could not send a message again", "topic", p.topic, "error", err)
				continue
			}
			l.metrics.resent.Inc()
			l.recent.add(l.cfg.Clock.Now(), p.topic, p.payload)
		}
	})
}

// describe sends the attributes to a server. It repeats this if SetAttributes was called meanwhile.
func (c *Client) describe(s *session) {
	for told := uint64(0); s.life.Err() == nil; {
		attributes, version := c.described()
		if attributes == nil || version == told {
			return
		}
		if err := s.publish(s.life, wire.TopicHeartbeat, description(attributes)); err != nil {
			c.cfg.Logger.Debug("Could not send attributes", "error", err)
			return
		}
		told = version
	}
}

func (c *Client) described() (attributes map[string]string, version uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attributes, c.version
}

// declare tells the server a new interval.
func (l *loop) declare(s *session, d declare) {
	l.metrics.changes.Inc()
	err := s.publish(s.life, wire.TopicKeepAlive, fmt.Appendf(nil, "%d", d.seconds))
	// The client keeps a shorter interval even if the server refuses it, for example because the
	// signature was late. Extra heartbeats do no harm, and asking again might never end.
	if _, refused := errors.AsType[*Refusal](err); refused && d.seconds > d.held {
		l.hear(s, declined{d.held})
	}
}
