// Package watch streams to subscribers which clients are online. It watches the store once for each Presence
// that has a subscriber. A new subscriber gets the current state from the store, and then every change from a
// log that all subscribers share. So the memory needed doesn't grow with the number of clients.
//
// Subscribers can also watch users. The Hub then keeps the IDs of those users' online devices, once for all
// subscribers.
//
// The package doesn't depend on MQTT, and doesn't authorize subscribers. It sends messages to a Sink.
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
	ReadUsers(ctx context.Context, namespace, presence string, users []string) ([]store.UserSessions, error)
}

// Config configures a Hub. Store and Logger are required.
type Config struct {
	Store Store
	// MaxBufferedChanges is how many changes of a Presence are kept for slow subscribers. A subscriber that
	// falls further behind gets ErrSubscriberTooSlow. The default is 16384.
	MaxBufferedChanges int
	// MaxSubscribers limits the subscriptions to one Presence, and defaults to 1024. MaxWildcardSubscribers
	// limits the subscriptions that cover all clients of a Presence, and defaults to 64.
	MaxSubscribers, MaxWildcardSubscribers int
	// MaxTopics limits the topics of all subscriptions to one Presence together, and defaults to 100,000.
	MaxTopics int
	// RestoreDelay is how long the Hub waits after etcd was restored from a backup before it sends the
	// current state again. The delay gives the servers time to rewrite their sessions. The default is 30 s.
	RestoreDelay time.Duration
	Logger       *slog.Logger
}

func (c *Config) validate() error {
	switch {
	case c.Store == nil, c.Logger == nil:
		return errors.New("watch: Store and Logger are needed")
	case c.MaxBufferedChanges < 0, c.MaxSubscribers < 0, c.MaxWildcardSubscribers < 0, c.MaxTopics < 0, c.RestoreDelay < 0:
		return errors.New("watch: MaxBufferedChanges, MaxSubscribers, MaxWildcardSubscribers, MaxTopics and RestoreDelay must not be negative")
	}
	c.MaxBufferedChanges = cmp.Or(c.MaxBufferedChanges, 1<<14)
	c.MaxSubscribers, c.MaxWildcardSubscribers = cmp.Or(c.MaxSubscribers, 1024), cmp.Or(c.MaxWildcardSubscribers, 64)
	c.MaxTopics = cmp.Or(c.MaxTopics, 100_000)
	c.RestoreDelay = cmp.Or(c.RestoreDelay, 30*time.Second)
	return nil
}

const (
	// maxConcurrentSnapshots is how many subscribers of a Hub may list all clients at the same time.
	maxConcurrentSnapshots = 4
	// snapshotSendTimeout is how long a subscriber may take to receive the current state. It is limited
	// because only a few subscribers can receive the state at a time, and the others wait.
	snapshotSendTimeout = 50 * time.Second
	// maxClientsPerSnapshot is how many single clients a subscription reads at once. It sends changes between two
	// reads, so that it doesn't fall behind.
	maxClientsPerSnapshot = 8 * store.MaxBatchSize
	// listRetryInterval is the time between two attempts to read the store.
	listRetryInterval = time.Second
)

var (
	// ErrTooManySubscribers means that a Presence has too many subscribers.
	ErrTooManySubscribers = errors.New("this Presence has too many subscribers on this server")
	// ErrSubscriberTooSlow means that a subscriber reads its messages too slowly.
	ErrSubscriberTooSlow = errors.New("the subscriber is too far behind")
)

// Hub serves all subscribers of a server. It is safe for concurrent use.
type Hub struct {
	cfg               Config
	snapshotSemaphore chan struct{} // a semaphore of size maxConcurrentSnapshots

	mu   sync.Mutex
	logs map[logKey]*changeLog
}

// logKey identifies a changeLog. Each has its own watch, and its own limits.
type logKey struct {
	namespace, presence string
	kind                logKind
}

type logKind uint8

const (
	clientsLog logKind = iota
	singleUsersLog
	allUsersLog
)

// New returns a Hub without subscribers.
func New(cfg Config) (*Hub, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Hub{cfg: cfg, snapshotSemaphore: make(chan struct{}, maxConcurrentSnapshots), logs: map[logKey]*changeLog{}}, nil
}

// Topic is one client of a Presence, or all clients if Client is empty.
type Topic struct {
	Namespace, Presence, Client string
	// IsUser makes it a topic of users. Client is then a user's name, also in Message and in Subscription's methods.
	IsUser bool
}

func (t Topic) logKey() logKey {
	switch {
	case !t.IsUser:
		return logKey{t.Namespace, t.Presence, clientsLog}
	case t.Client == allClients:
		return logKey{t.Namespace, t.Presence, allUsersLog}
	}
	return logKey{t.Namespace, t.Presence, singleUsersLog}
}

// allClients is the Topic.Client for all clients.
const allClients = ""

// Subscription is one subscriber's registration for all clients of a Presence, or for a set of them. The cost
// of a change doesn't depend on the size of that set. The subscriber must call Close at the end.
type Subscription struct {
	hub       *Hub
	changeLog *changeLog
	topic     Topic // the first topic
	closeOnce sync.Once
	wake      chan struct{}
	*clientSet
}

// Subscribe adds a subscription, or fails with ErrTooManySubscribers.
func (h *Hub) Subscribe(t Topic) (*Subscription, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	key := t.logKey()
	f := h.logs[key]
	if f == nil {
		f = newChangeLog(&h.cfg, key)
		h.logs[key] = f
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.subscriptions) >= h.cfg.MaxSubscribers || t.Client == allClients && len(f.subscriptionsByClient[allClients]) >= h.cfg.MaxWildcardSubscribers {
		return nil, fmt.Errorf("%s/%s: %w", t.Namespace, t.Presence, ErrTooManySubscribers)
	}
	p := &Subscription{hub: h, changeLog: f, topic: t, wake: make(chan struct{}, 1), clientSet: &clientSet{snapshotRevisions: map[string]int64{}}}
	if err := p.addLocked(t.Client); err != nil {
		return nil, err
	}
	f.subscriptions[p] = struct{}{}
	if len(f.subscriptions) == 1 {
		ctx, cancel := context.WithCancel(context.Background())
		f.cancel = cancel
		handleEvents := f.appendEvents
		if t.IsUser {
			handleEvents = f.users.handleEvents
		} else {
			f.runningGoroutines.Go(func() { f.reader.run(ctx) })
		}
		f.runningGoroutines.Go(func() { h.cfg.Store.FollowPresence(ctx, key.namespace, key.presence, handleEvents) })
	}
	return p, nil
}

// Close ends a subscription. After the last one for a Presence, its watch ends.
func (p *Subscription) Close() {
	p.closeOnce.Do(func() {
		h, f := p.hub, p.changeLog
		h.mu.Lock()
		f.mu.Lock()
		for client := range p.snapshotRevisions {
			p.removeLocked(client)
		}
		p.snapshotRevisions = nil
		delete(f.subscriptions, p)
		last := len(f.subscriptions) == 0
		f.mu.Unlock()
		if last {
			delete(h.logs, p.topic.logKey())
		}
		h.mu.Unlock()
		if last {
			f.cancel()
			f.runningGoroutines.Wait()
		}
	})
}

// SubscriberCount returns the number of topics of all open subscriptions.
func (h *Hub) SubscriberCount() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for _, f := range h.logs {
		f.mu.Lock()
		n += f.topicCount
		f.mu.Unlock()
	}
	return n
}
