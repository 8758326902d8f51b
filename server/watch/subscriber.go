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
	// Client is the client that it is about, or wire.EndOfClientList.
	Client string
	// Payload is a wire.PresenceState, or the client's will.
	Payload []byte
	// Current: this is the current state, and not a change.
	Current bool
	// Will is 0 unless Payload is the client's will. Then it is the revision at which the
	// client went offline.
	Will int64
}

// Sink receives messages. Send may block until there is room. Flush means that no message
// follows for now. After an error, Follow ends.
type Sink interface {
	Send(ctx context.Context, m Message) error
	Flush(ctx context.Context) error
}

var errGap = errors.New("changes may have been missed")

// Follow sends the current state, unless current is false, and then every change, until the
// context ends or the sink fails. After a gap it starts again.
func (p *Subscription) Follow(ctx context.Context, current bool, sink Sink) error {
	at, err := p.feed.now(ctx)
	if err != nil {
		return err
	}
	known := int64(0) // the sink knows all changes up to this revision
	for {
		if current {
			if known, err = p.tell(ctx, sink); err != nil {
				return err
			}
		}
		err = p.changes(ctx, at, known, sink)
		if !errors.Is(err, errGap) {
			return err
		}
		current = true
		history := at.history
		if at, err = p.feed.now(ctx); err != nil {
			return err
		}
		if at.history != history {
			if err := p.settle(ctx); err != nil {
				return err
			}
		}
	}
}

// settle waits until the servers have written their sessions to a restored store.
func (p *Subscription) settle(ctx context.Context) error {
	p.hub.cfg.Logger.Warn("The store was restored from a backup, subscribers get the current state again soon",
		"presence", p.topic.Namespace+"/"+p.topic.Presence, "after", p.hub.cfg.Settle)
	return timing.Sleep(ctx, p.hub.cfg.Settle)
}

// changes sends the changes from a position on, without those up to the revision known.
func (p *Subscription) changes(ctx context.Context, at position, known int64, sink Sink) error {
	for {
		changes, next, err := p.feed.after(at)
		if err != nil {
			return err
		}
		for _, c := range changes {
			if c.Session == nil || c.Revision <= known || p.topic.Client != "" && c.Key.Client != p.topic.Client {
				continue // the record of an offline client was deleted, so nothing has changed
			}
			if err := send(ctx, sink, c.Key.Client, stateOf(c.Session, c.Revision), false); err != nil {
				return err
			}
			if c.Session.Offline && c.Session.Will != nil {
				if err := sink.Send(ctx, Message{Client: c.Key.Client, Payload: c.Session.Will, Will: c.Revision}); err != nil {
					return err
				}
			}
		}
		at = next
		if len(changes) > 0 {
			continue
		}
		if err := sink.Flush(ctx); err != nil {
			return err
		}
		if at, err = p.feed.await(ctx, at, p.topic.Client); err != nil {
			return err
		}
	}
}

// tell sends the current state and returns its revision.
func (p *Subscription) tell(ctx context.Context, sink Sink) (int64, error) {
	if p.topic.Client != "" {
		return p.tellOne(ctx, sink)
	}
	for {
		revision, err := p.tellAll(ctx, sink)
		var of *sinkError
		switch {
		case err == nil, ctx.Err() != nil:
			return revision, err
		case errors.As(err, &of):
			return 0, of.error
		}
		p.hub.cfg.Logger.Warn("Can't list clients for a subscriber, trying again",
			"presence", p.topic.Namespace+"/"+p.topic.Presence, "error", err)
		if err := timing.Sleep(ctx, tryEvery); err != nil {
			return 0, err
		}
	}
}

// sinkError marks an error of the sink, and not of the store.
type sinkError struct{ error }

func (p *Subscription) tellAll(ctx context.Context, sink Sink) (int64, error) {
	select {
	case p.hub.listing <- struct{}{}:
		defer func() { <-p.hub.listing }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	online, waited := 0, time.Duration(0)
	revision, err := p.hub.cfg.Store.ListPresence(ctx, p.topic.Namespace, p.topic.Presence, func(k store.KeyedSession) error {
		if k.Session.Offline {
			return nil
		}
		online++
		begun := time.Now()
		err := send(ctx, sink, k.Key.Client, stateOf(k.Session, k.Revision), true)
		if waited += time.Since(begun); err == nil && waited > takenWithin {
			err = ErrBehind
		}
		if err != nil {
			return &sinkError{err}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	all := wire.PresenceState{State: wire.StateCurrent, Revision: revision, OnlineClients: online}
	if err := send(ctx, sink, wire.EndOfClientList, all, true); err != nil {
		return 0, &sinkError{err}
	}
	return revision, nil
}

func (p *Subscription) tellOne(ctx context.Context, sink Sink) (int64, error) {
	key := record.SessionKey{Namespace: p.topic.Namespace, Presence: p.topic.Presence, Client: p.topic.Client}
	r, err := p.feed.reader.read(ctx, key)
	if err != nil {
		return 0, fmt.Errorf("read: %w", err)
	}
	state := wire.PresenceState{State: wire.StateOffline, Revision: r.AsOfRevision}
	if r.Current != nil && r.Current.Incarnation != "" {
		state = stateOf(r.Current, r.Revision)
	}
	return r.AsOfRevision, send(ctx, sink, key.Client, state, true)
}

func send(ctx context.Context, sink Sink, client string, state wire.PresenceState, current bool) error {
	payload, err := json.Marshal(state)
	if err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	return sink.Send(ctx, Message{Client: client, Payload: payload, Current: current})
}

func stateOf(s *record.Session, revision int64) wire.PresenceState {
	state := wire.PresenceState{
		State: wire.StateOnline, Revision: revision, Server: s.Server, Since: s.Since,
		Interval: s.Interval, Attributes: s.Attributes,
	}
	if s.Offline {
		state.State, state.LastSeen, state.Will = wire.StateOffline, s.LastSeen, s.Will
	}
	return state
}
