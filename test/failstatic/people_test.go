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
	"github.com/rollcall-dev/rollcall/internal/client/crowd"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	// Steady and patient clients are permanent. Steady ones send heartbeats often. Patient ones
	// send them so rarely that they don't notice a part that is down in between.
	steady, patient = "steady", "patient"
	// Passers connect, stay for 3 s, and disconnect.
	passer = "passer"

	steadyCount, patientCount, passerCount = 60, 15, 10
	steadyInterval, passerInterval         = 5 * time.Second, 2 * time.Second
	// answerWithin is long, so that no client leaves its server because the machine is busy.
	answerWithin = 4 * time.Second
)

// people manages all clients. It compares the server of each client with the client's record in
// etcd.
type people struct {
	t     testing.TB
	base  crowd.Config
	group sync.WaitGroup
	// noMore stops the passers.
	noMore context.CancelFunc

	mu sync.Mutex
	// at is the server of each permanent client, and moves are their moves since the last check.
	at    map[string]string
	moves []crowd.Line
	// recorded is the latest record of each client in etcd. offline describes the records since
	// the last check that mark a permanent client as offline.
	recorded map[string]record.Session
	offline  []string
	passed   map[string]bool // passers that have connected at least once
}

func newPeople(ctx context.Context, t testing.TB, w *installation.Installation, patience time.Duration) *people {
	token, err := os.ReadFile(w.TokenFile())
	if err != nil {
		t.Fatal(err)
	}
	p := &people{
		t: t, at: map[string]string{}, recorded: map[string]record.Session{}, passed: map[string]bool{},
		base: crowd.Config{
			Servers: w.ServerAddresses(), Presence: installation.AppNamespace + "/" + installation.AppPresence,
			Password: strings.TrimSpace(string(token)), AckTimeout: answerWithin,
		},
	}
	events, err := w.Store.WatchSessions(ctx, 0)
	if err != nil {
		t.Fatal(err)
	}
	p.group.Go(func() { p.read(events) })
	p.group.Go(func() { p.stay(ctx, steady, steadyCount, steadyInterval) })
	p.group.Go(func() { p.stay(ctx, patient, patientCount, patience) })
	passing, noMore := context.WithCancel(ctx)
	p.noMore = noMore
	p.group.Go(func() { p.pass(passing) })
	return p
}

// stay runs permanent clients until the context ends.
func (p *people) stay(ctx context.Context, prefix string, count int, interval time.Duration) {
	c := p.base
	c.Prefix, c.Count, c.Interval, c.OnLine = prefix, count, interval, p.moved
	p.run(ctx, c)
}

// pass runs the passers: the same clients connect and disconnect again and again.
func (p *people) pass(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		stay, leave := context.WithTimeout(ctx, 3*time.Second)
		c := p.base
		c.Prefix, c.Count, c.Interval, c.OnLine = fmt.Sprintf("%s-%d", passer, n%5), passerCount, passerInterval, p.came
		p.run(stay, c)
		leave()
	}
}

func (p *people) run(ctx context.Context, cfg crowd.Config) {
	c, err := crowd.New(cfg)
	if err == nil {
		err = c.Run(ctx)
	}
	if err != nil {
		p.t.Errorf("clients %s: %v", cfg.Prefix, err)
	}
}

func (p *people) moved(l crowd.Line) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch l.Kind {
	case client.Moved:
		p.moves = append(p.moves, l)
		fallthrough
	case client.Connected:
		p.at[l.Client] = l.To
	}
}

func (p *people) came(l crowd.Line) {
	if l.Kind == client.Connected || l.Kind == client.Moved {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.passed[l.Client] = true
	}
}

// read keeps recorded up to date.
func (p *people) read(events <-chan store.SessionEvents) {
	for e := range events {
		p.mu.Lock()
		if e.HasGap {
			p.t.Error("The watch missed changes, so a client that was marked as offline may be overlooked")
		}
		for _, c := range e.Changes {
			if c.Key.Namespace != installation.AppNamespace || c.Session == nil {
				continue
			}
			p.recorded[c.Key.Client] = *c.Session
			if c.Session.Offline && !strings.HasPrefix(c.Key.Client, passer) {
				p.offline = append(p.offline, fmt.Sprintf("%s: %+v", c.Key.Client, *c.Session))
			}
		}
		p.mu.Unlock()
	}
}

// present reports whether all permanent clients are connected, and recorded at their server.
func (p *people) present() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for client, server := range p.at {
		if r := p.recorded[client]; r.Offline || r.Server != server {
			return false
		}
	}
	return len(p.at) == steadyCount+patientCount
}

// absent describes the permanent clients that aren't recorded at their server.
func (p *people) absent() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var l []string
	for client, server := range p.at {
		if r := p.recorded[client]; r.Offline || r.Server != server {
			l = append(l, fmt.Sprintf("%s is connected to %s, but recorded as %+v", client, server, r))
		}
	}
	return l
}

// on returns how many permanent clients are connected to a server.
func (p *people) on(server string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, s := range p.at {
		if s == server {
			n++
		}
	}
	return n
}

// judge checks the time since its last call: no permanent client may have been marked as
// offline, or have moved, except from and to the given servers.
func (p *people) judge(row string, servers ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.offline) > 0 {
		p.t.Errorf("%s: %d connected clients were marked as offline: %s", row, len(p.offline), strings.Join(p.offline[:min(5, len(p.offline))], "; "))
	}
	wrong := 0
	for _, l := range p.moves {
		if !slices.Contains(servers, l.From) && !slices.Contains(servers, l.To) {
			wrong++
			if wrong <= 5 {
				p.t.Errorf("%s: %s moved from %s to %s (%s %s)", row, l.Client, l.From, l.To, l.Reason, l.Error)
			}
		}
	}
	p.t.Logf("%s: %d clients moved, %d of them wrongly; %d were wrongly marked as offline", row, len(p.moves), wrong, len(p.offline))
	p.moves, p.offline = nil, nil
}

// left reports whether all passers are recorded as offline.
func (p *people) left() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for client := range p.passed {
		if r, known := p.recorded[client]; known && !r.Offline {
			return false
		}
	}
	return len(p.passed) > 0
}
