package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Message is one message to a subscriber.
type Message struct {
	// Client is the client that the message is about, or wire.EndOfClientList.
	Client string
	// Payload is a wire.PresenceState, or the client's will.
	Payload []byte
	// IsSnapshot reports that the message is part of the current state, and not a change.
	IsSnapshot bool
	// WillRevision is the etcd revision at which the client went offline, if Payload is the client's MQTT
	// will message. Otherwise it is 0.
	WillRevision int64
}

// Sink receives a subscription's messages. Send may block until there is room. Flush is called when no more
// messages are ready. An error from either method ends Subscription.Stream.
type Sink interface {
	Send(ctx context.Context, m Message) error
	Flush(ctx context.Context) error
}

var errWatchGap = errors.New("changes may have been missed")

// Stream sends the current state if withSnapshot is true, and then every change, until ctx ends or the sink
// fails. After a gap in the store's watch, it sends the current state again.
func (p *Subscription) Stream(ctx context.Context, withSnapshot bool, sink Sink) error {
	pos, err := p.changeLog.endPosition(ctx)
	if err != nil {
		return err
	}
	sentRevision := int64(0) // the sink has all changes up to this revision
	for {
		if withSnapshot {
			if sentRevision, err = p.sendSnapshot(ctx, sink); err != nil {
				return err
			}
		}
		err = p.sendChanges(ctx, pos, sentRevision, sink)
		if !errors.Is(err, errWatchGap) {
			return err
		}
		withSnapshot = true
		historyID := pos.historyID
		if pos, err = p.changeLog.endPosition(ctx); err != nil {
			return err
		}
		if pos.historyID != historyID {
			if err := p.waitAfterEtcdRestore(ctx); err != nil {
				return err
			}
		}
	}
}

// waitAfterEtcdRestore gives the servers time to write their sessions again after etcd was restored from a
// backup.
func (p *Subscription) waitAfterEtcdRestore(ctx context.Context) error {
	p.hub.cfg.Logger.Warn("The store was restored from a backup, subscribers get the current state again soon",
		"presence", p.topic.Namespace+"/"+p.topic.Presence, "after", p.hub.cfg.RestoreDelay)
	return timing.Sleep(ctx, p.hub.cfg.RestoreDelay)
}

// sendChanges sends the changes from pos on, and skips those up to sentRevision.
func (p *Subscription) sendChanges(ctx context.Context, pos logPosition, sentRevision int64, sink Sink) error {
	for {
		changes, next, err := p.changeLog.changesAfter(pos)
		if err != nil {
			return err
		}
		for _, c := range changes {
			if c.Session == nil || c.Revision <= sentRevision || p.topic.Client != "" && c.Key.Client != p.topic.Client {
				continue // the record of an offline client was deleted, so nothing has changed
			}
			if err := sendState(ctx, sink, c.Key.Client, toPresenceState(c.Session, c.Revision), false); err != nil {
				return err
			}
			if c.Session.Offline && c.Session.Will != nil {
				if err := sink.Send(ctx, Message{Client: c.Key.Client, Payload: c.Session.Will, WillRevision: c.Revision}); err != nil {
					return err
				}
			}
		}
		pos = next
		if len(changes) > 0 {
			continue
		}
		if err := sink.Flush(ctx); err != nil {
			return err
		}
		if pos, err = p.changeLog.waitForChange(ctx, pos, p.topic.Client); err != nil {
			return err
		}
	}
}

// sendSnapshot sends the current state and returns its revision.
func (p *Subscription) sendSnapshot(ctx context.Context, sink Sink) (int64, error) {
	if p.topic.Client != "" {
		return p.sendOneClientState(ctx, sink)
	}
	for {
		revision, err := p.sendAllClientStates(ctx, sink)
		var sinkErr *sinkError
		switch {
		case err == nil, ctx.Err() != nil:
			return revision, err
		case errors.As(err, &sinkErr):
			return 0, sinkErr.error
		}
		p.hub.cfg.Logger.Warn("Can't list clients for a subscriber, trying again",
			"presence", p.topic.Namespace+"/"+p.topic.Presence, "error", err)
		if err := timing.Sleep(ctx, listRetryInterval); err != nil {
			return 0, err
		}
	}
}

// sinkError marks an error of the sink, and not of the store.
type sinkError struct{ error }

func (p *Subscription) sendAllClientStates(ctx context.Context, sink Sink) (int64, error) {
	select {
	case p.hub.snapshotSemaphore <- struct{}{}:
		defer func() { <-p.hub.snapshotSemaphore }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	online, waited := 0, time.Duration(0)
	revision, err := p.hub.cfg.Store.ListPresence(ctx, p.topic.Namespace, p.topic.Presence, func(k store.KeyedSession) error {
		if k.Session.Offline {
			return nil
		}
		online++
		startedAt := time.Now()
		err := sendState(ctx, sink, k.Key.Client, toPresenceState(k.Session, k.Revision), true)
		waited += time.Since(startedAt)
		if err == nil && waited > snapshotSendTimeout {
			err = ErrSubscriberTooSlow
		}
		if err != nil {
			return &sinkError{err}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	endOfList := wire.PresenceState{State: wire.StateEndOfList, Revision: revision, OnlineClients: online}
	if err := sendState(ctx, sink, wire.EndOfClientList, endOfList, true); err != nil {
		return 0, &sinkError{err}
	}
	return revision, nil
}

func (p *Subscription) sendOneClientState(ctx context.Context, sink Sink) (int64, error) {
	key := record.SessionKey{Namespace: p.topic.Namespace, Presence: p.topic.Presence, Client: p.topic.Client}
	r, err := p.changeLog.reader.readSession(ctx, key)
	if err != nil {
		return 0, fmt.Errorf("read: %w", err)
	}
	return r.ResponseRevision, sendState(ctx, sink, key.Client, StateOf(r), true)
}

// StateOf returns the state of a client from a read of its record. A client without a readable record is offline.
func StateOf(r store.SessionResult) wire.PresenceState {
	if r.CurrentSession == nil || r.CurrentSession.Incarnation == "" {
		return wire.PresenceState{State: wire.StateOffline, Revision: r.ResponseRevision}
	}
	return toPresenceState(r.CurrentSession, r.Revision)
}

func sendState(ctx context.Context, sink Sink, client string, state wire.PresenceState, isSnapshot bool) error {
	payload, err := json.Marshal(state)
	if err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	return sink.Send(ctx, Message{Client: client, Payload: payload, IsSnapshot: isSnapshot})
}

func toPresenceState(s *record.Session, revision int64) wire.PresenceState {
	state := wire.PresenceState{
		State: wire.StateOnline, Revision: revision, Server: s.Server, Since: s.Since,
		Interval: s.HeartbeatIntervalMillis, Attributes: s.Attributes,
	}
	if s.Offline {
		state.State, state.LastSeen, state.Will = wire.StateOffline, s.LastSeen, s.Will
	}
	return state
}
