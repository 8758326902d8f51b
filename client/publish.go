package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Beat sends a heartbeat with data, and returns when a server has acknowledged it. If the
// connection is lost, it sends the heartbeat again to the next server, so servers can receive it
// twice. It returns an error when ctx ends or a server refuses the heartbeat (*Refusal).
//
// The data is nil or a JSON object. Servers don't store it and don't pass it on. To tell others
// about the client, use SetAttributes.
func (c *Client) Beat(ctx context.Context, data []byte) error {
	if err := checkHeartbeatData(data); err != nil {
		return fmt.Errorf("heartbeat: %w", err)
	}
	return c.publishAndSaveForResend(ctx, wire.TopicHeartbeat, data)
}

// Report sends an agent's report of its probe results to the server. Only Rollcall's own agents use it, and
// they need the permission to report.
func (c *Client) Report(ctx context.Context, report []byte) error {
	return c.publishAndSaveForResend(ctx, wire.TopicReport, report)
}

// reservedHeartbeatKeys are the JSON keys in a heartbeat that change the settings of the session. Programs
// must set them through Config or the Client's methods instead, so that the client knows their values too.
var reservedHeartbeatKeys = []string{"interval", "attributes", "network", "region", "outcomes"}

func checkHeartbeatData(data []byte) error {
	if len(data) == 0 {
		return nil
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal(data, &object); err != nil {
		return fmt.Errorf("data is not a JSON object: %w", err)
	}
	for name := range object {
		if slices.ContainsFunc(reservedHeartbeatKeys, func(s string) bool { return strings.EqualFold(s, name) }) {
			return fmt.Errorf("data: %q is reserved: use Config, SetAttributes or SetPlace instead", name)
		}
	}
	return nil
}

// publishAndSaveForResend publishes a message, and keeps it in the resend buffer once the server has
// acknowledged it.
func (c *Client) publishAndSaveForResend(ctx context.Context, topic string, payload []byte) error {
	err := c.publish(ctx, topic, payload)
	if err == nil {
		c.resendBuffer.add(c.cfg.Clock.Now(), topic, payload)
	}
	return err
}

func (c *Client) publish(ctx context.Context, topic string, payload []byte) error {
	fail := func(err error) error { return fmt.Errorf("publish to %s: %w", topic, err) }
	defer c.ensureTCPOpen()()
	for {
		s, changed, _ := c.connState()
		if s != nil && !s.tcpClosedForUDP.Load() {
			err := s.publishWithHook(ctx, topic, payload, func() {
				if topic == wire.TopicHeartbeat {
					c.postSessionEvent(s, heartbeatPublishedEvent{})
				}
			})
			var refusal *Refusal
			switch {
			case err == nil:
				return nil
			case ctx.Err() != nil, errors.As(err, &refusal), errors.Is(err, ErrTooLarge), errors.Is(err, paho.ErrInvalidArguments):
				return fail(err)
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fail(ctx.Err())
		case <-c.ctx.Done():
			return fail(ErrClosed)
		}
	}
}
