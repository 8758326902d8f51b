package failstatic

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/test/crowd"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	// These are prefixes of client IDs. Frequent and infrequent clients are permanent. Frequent clients send
	// heartbeats often. Infrequent clients send them so rarely that they don't notice a component that is
	// down in between.
	frequentPrefix, infrequentPrefix = "steady", "patient"
	// Transient clients connect, stay for 3 s, and disconnect.
	transientPrefix = "passer"

	frequentClientCount, infrequentClientCount, transientClientCount = 60, 15, 10
	frequentInterval, transientInterval                              = 5 * time.Second, 2 * time.Second
	// ackTimeout is long, so that no client leaves its server because the machine is busy.
	ackTimeout = 4 * time.Second
)

// clientTracker runs all simulated clients. It compares the server of each client with the client's record in
// etcd.
type clientTracker struct {
	t          testing.TB
	baseConfig crowd.Config
	wg         sync.WaitGroup
	// stopTransient stops the transient clients.
	stopTransient context.CancelFunc

	mu sync.Mutex
	// serverByClient has the server of each permanent client. moves are the moves of these clients since the
	// last check.
	serverByClient map[string]string
	moves          []crowd.Line
	// sessionByClient has the latest record of each client in etcd. wronglyOffline describes the records
	// since the last check that mark a permanent client as offline.
	sessionByClient map[string]record.Session
	wronglyOffline  []string
	seenTransient   map[string]bool // transient clients that have connected at least once
}

func newClientTracker(ctx context.Context, t testing.TB, inst *installation.Installation, infrequentInterval time.Duration) *clientTracker {
	token, err := os.ReadFile(inst.ClientTokenFile())
	if err != nil {
		t.Fatal(err)
	}
	p := &clientTracker{
		t: t, serverByClient: map[string]string{}, sessionByClient: map[string]record.Session{}, seenTransient: map[string]bool{},
		baseConfig: crowd.Config{
			Servers: inst.ServerAddresses(), Presence: installation.AppNamespace + "/" + installation.AppPresence,
			Password: strings.TrimSpace(string(token)), AckTimeout: ackTimeout,
		},
	}
	events, err := inst.Store.WatchSessions(ctx, 0)
	if err != nil {
		t.Fatal(err)
	}
	p.wg.Go(func() { p.trackSessions(events) })
	p.wg.Go(func() { p.runPermanent(ctx, frequentPrefix, frequentClientCount, frequentInterval) })
	p.wg.Go(func() { p.runPermanent(ctx, infrequentPrefix, infrequentClientCount, infrequentInterval) })
	transientCtx, stopTransient := context.WithCancel(ctx)
	p.stopTransient = stopTransient
	p.wg.Go(func() { p.runTransient(transientCtx) })
	return p
}

// runPermanent runs permanent clients until the context ends.
func (p *clientTracker) runPermanent(ctx context.Context, prefix string, count int, interval time.Duration) {
	c := p.baseConfig
	c.Prefix, c.Count, c.Interval, c.OnLine = prefix, count, interval, p.onPermanentEvent
	p.runClients(ctx, c)
}

// runTransient connects and disconnects the same clients again and again, until the context ends.
func (p *clientTracker) runTransient(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		roundCtx, cancel := context.WithTimeout(ctx, 3*time.Second)
		c := p.baseConfig
		c.Prefix, c.Count, c.Interval, c.OnLine = fmt.Sprintf("%s-%d", transientPrefix, n%5), transientClientCount, transientInterval, p.onTransientEvent
		p.runClients(roundCtx, c)
		cancel()
	}
}

func (p *clientTracker) runClients(ctx context.Context, cfg crowd.Config) {
	c, err := crowd.New(cfg)
	if err == nil {
		err = c.Run(ctx)
	}
	if err != nil {
		p.t.Errorf("clients %s: %v", cfg.Prefix, err)
	}
}

func (p *clientTracker) onPermanentEvent(l crowd.Line) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch l.Kind {
	case client.Moved:
		p.moves = append(p.moves, l)
		fallthrough
	case client.Connected:
		p.serverByClient[l.Client] = l.To
	}
}

func (p *clientTracker) onTransientEvent(l crowd.Line) {
	if l.Kind == client.Connected || l.Kind == client.Moved {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.seenTransient[l.Client] = true
	}
}

// trackSessions keeps sessionByClient and wronglyOffline up to date.
func (p *clientTracker) trackSessions(events <-chan store.SessionEvents) {
	for e := range events {
		p.mu.Lock()
		if e.MayHaveMissedChanges {
			p.t.Error("The watch missed changes, so a client that was marked as offline may be overlooked")
		}
		for _, c := range e.Changes {
			if c.Key.Namespace != installation.AppNamespace || c.Session == nil {
				continue
			}
			p.sessionByClient[c.Key.Client] = *c.Session
			if c.Session.Offline && !strings.HasPrefix(c.Key.Client, transientPrefix) {
				p.wronglyOffline = append(p.wronglyOffline, fmt.Sprintf("%s: %+v", c.Key.Client, *c.Session))
			}
		}
		p.mu.Unlock()
	}
}

// areAllRecorded reports whether all permanent clients are connected, and recorded at their server.
func (p *clientTracker) areAllRecorded() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for client, server := range p.serverByClient {
		if r := p.sessionByClient[client]; r.Offline || r.Server != server {
			return false
		}
	}
	return len(p.serverByClient) == frequentClientCount+infrequentClientCount
}

// describeMismatches describes the permanent clients that aren't recorded at their server.
func (p *clientTracker) describeMismatches() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var l []string
	for client, server := range p.serverByClient {
		if r := p.sessionByClient[client]; r.Offline || r.Server != server {
			l = append(l, fmt.Sprintf("%s is connected to %s, but recorded as %+v", client, server, r))
		}
	}
	return l
}

// clientsOnServer returns how many permanent clients are connected to a server.
func (p *clientTracker) clientsOnServer(server string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, s := range p.serverByClient {
		if s == server {
			n++
		}
	}
	return n
}

// checkUndisturbed checks what has happened since its last call: no permanent client may have been marked as
// offline, or have moved, except from and to the given servers.
func (p *clientTracker) checkUndisturbed(caseName string, servers ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.wronglyOffline) > 0 {
		p.t.Errorf("%s: %d connected clients were marked as offline: %s", caseName, len(p.wronglyOffline), strings.Join(p.wronglyOffline[:min(5, len(p.wronglyOffline))], "; "))
	}
	wrong := 0
	for _, l := range p.moves {
		if !slices.Contains(servers, l.From) && !slices.Contains(servers, l.To) {
			wrong++
			if wrong <= 5 {
				p.t.Errorf("%s: %s moved from %s to %s (%s %s)", caseName, l.Client, l.From, l.To, l.Reason, l.Error)
			}
		}
	}
	p.t.Logf("%s: %d clients moved, %d of them wrongly; %d were wrongly marked as offline", caseName, len(p.moves), wrong, len(p.wronglyOffline))
	p.moves, p.wronglyOffline = nil, nil
}

// areTransientOffline reports whether etcd records all transient clients as offline.
func (p *clientTracker) areTransientOffline() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for client := range p.seenTransient {
		if r, known := p.sessionByClient[client]; known && !r.Offline {
			return false
		}
	}
	return len(p.seenTransient) > 0
}
