// Package watch tells subscribers which clients are online. It watches the store once for each
// Presence that somebody has subscribed to. A new subscriber gets the current state from the
// store, and then every change from a log that all subscribers share. So the memory needed
// doesn't grow with the number of clients.
//
// The package doesn't depend on MQTT, and doesn't check who may subscribe. It sends messages to a
// Sink.
package watch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// Store is what a Hub needs of store.Store.
type Store interface {
	FollowPresence(ctx context.Context, namespace, presence string, f func(store.SessionEvents))
	ListPresence(ctx context.Context, namespace, presence string, each func(store.KeyedSession) error) (int64, error)
	ReadSessions(ctx context.Context, keys []record.SessionKey) ([]store.SessionResult, error)
}

// Config describes a Hub. Store and Logger are needed.
type Config struct {
	Store Store
	// Log is how many changes of a Presence are kept for slow subscribers. Slower ones get
	// ErrBehind; 0: 16384.
	Log int
	// Subscribers limits the subscriptions to one Presence. Listeners limits those that are for
	// all of its clients; 0: 1024 and 64.
	Subscribers, Listeners int
	// Settle is how long the Hub waits after a restore of the store before it sends the
	// current state again. In the meantime, the servers write their sessions; 0: 30 s.
	Settle time.Duration
	Logger *slog.Logger
}

func (c *Config) validate() error {
	switch {
	case c.Store == nil, c.Logger == nil:
		return errors.New("watch: Store and Logger are needed")
	case c.Log < 0, c.Subscribers < 0, c.Listeners < 0, c.Settle < 0:
		return errors.New("watch: Log, Subscribers, Listeners and Settle must not be negative")
	}
	c.Log = cmp.Or(c.Log, 1<<14)
	c.Subscribers, c.Listeners = cmp.Or(c.Subscribers, 1024), cmp.Or(c.Listeners, 64)
	c.Settle = cmp.Or(c.Settle, 30*time.Second)
	return nil
}

const (
	// atOnce is how many subscribers of one Presence may read the current state at the same
	// time.
	atOnce = 4
	// takenWithin is how long a subscriber may take to accept the current state, because others
	// wait for it.
	takenWithin = 50 * time.Second
	// tryEvery is the time between two attempts to read the store.
	tryEvery = time.Second
)

var (
	// ErrFull means that a Presence has too many subscribers.
	ErrFull = errors.New("this Presence has too many subscribers on this server")
	// ErrBehind means that a subscriber reads its messages too slowly.
	ErrBehind = errors.New("the subscriber is too far behind")
)

// Hub serves all subscribers of a server. It is safe for concurrent use.
type Hub struct {
	cfg     Config
	listing chan struct{} // has a value for every subscriber that reads the current state

	mu    sync.Mutex
	feeds map[presence]*feed
}

type presence struct{ namespace, name string }

// New makes a Hub.
func New(cfg Config) (*Hub, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Hub{cfg: cfg, listing: make(chan struct{}, atOnce), feeds: map[presence]*feed{}}, nil
}

// Topic is one client of a Presence, or all clients if Client is empty.
type Topic struct{ Namespace, Presence, Client string }

// Subscription is one subscription. The subscriber must call Leave at the end.
type Subscription struct {
	hub   *Hub
	feed  *feed
	topic Topic
	once  sync.Once
}

// Join adds a subscription, or fails with ErrFull.
func (h *Hub) Join(t Topic) (*Subscription, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	of := presence{t.Namespace, t.Presence}
	f := h.feeds[of]
	if f == nil {
		f = newFeed(h.cfg.Log, h.cfg.Store)
		h.feeds[of] = f
	}
	if f.subscribers >= h.cfg.Subscribers || t.Client == "" && f.listeners >= h.cfg.Listeners {
		return nil, fmt.Errorf("%s/%s: %w", t.Namespace, t.Presence, ErrFull)
	}
	f.subscribers++
	if t.Client == "" {
		f.listeners++
	}
	if f.subscribers == 1 {
		ctx, cancel := context.WithCancel(context.Background())
		f.end = cancel
		f.done.Go(func() { h.cfg.Store.FollowPresence(ctx, of.namespace, of.name, f.take) })
		f.done.Go(func() { f.reader.run(ctx) })
	}
	return &Subscription{hub: h, feed: f, topic: t}, nil
}

// Leave ends a subscription. After the last one for a Presence, its watch ends.
func (p *Subscription) Leave() {
	p.once.Do(func() {
		h, f := p.hub, p.feed
		h.mu.Lock()
		f.subscribers--
		if p.topic.Client == "" {
			f.listeners--
		}
		last := f.subscribers == 0
		if last {
			delete(h.feeds, presence{p.topic.Namespace, p.topic.Presence})
		}
		h.mu.Unlock()
		if last {
			f.end()
			f.done.Wait()
		}
	})
}

// Subscribers returns the number of subscriptions.
func (h *Hub) Subscribers() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for _, f := range h.feeds {
		n += f.subscribers
	}
	return n
}
