// Package reporter sends the reports of an agent or a severer to the heartbeat servers. It keeps two MQTT
// sessions with different servers, so that one hung server doesn't delay a report.
package reporter

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/internal/agent/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// placesEvery is the average time between checks whether a session should move.
	placesEvery = 5 * time.Second
)

// Config configures a Reporter.
type Config struct {
	// Node and Zone say where the observer runs. Boot is when it started, in Unix nanoseconds.
	Node string
	Zone func() string
	Boot int64
	// Presence is the Presence of nodes, "namespace/name". Servers are addresses to connect to
	// first. Without them, the first known Places are used.
	Presence string
	Servers  []string
	Token    func(context.Context) (string, error)
	// TLS returns the settings for each connection. Nil means plain TCP.
	TLS func() *tls.Config
	// Board holds what to report.
	Board *report.Collector
	// Places returns the heartbeat servers that are known now. It must not block.
	Places func() []report.ServerEndpoint

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Reporter sends reports through two sessions.
type Reporter struct {
	cfg     Config
	reports *prometheus.CounterVec

	mu       sync.Mutex
	sessions []*session // two after Run has connected them
	latest   sealed
	acked    int64         // number of the newest report that a server has acknowledged
	changed  chan struct{} // closed and replaced when one of the above changes
}

// sealed is an encoded report.
type sealed struct {
	seq     int64
	at      time.Time
	payload []byte
	// about are the servers about which the report has news.
	about map[string]bool
}

// New checks cfg. It connects to nothing before Run.
func New(cfg Config) (*Reporter, error) {
	if id := cfg.Node + ":0"; !wire.ValidClientID(id) {
		return nil, fmt.Errorf("node name %q is invalid for the client ID %q, which must be at most %d bytes of UTF-8", cfg.Node, id, wire.MaxClientIDBytes)
	}
	r := &Reporter{cfg: cfg, changed: make(chan struct{}), reports: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_agent_reports_total",
		Help: "Attempts to send a report, by outcome.",
	}, []string{"outcome"})}
	for _, outcome := range []string{"acknowledged", "failed"} {
		r.reports.WithLabelValues(outcome)
	}
	for _, c := range []prometheus.Collector{r.reports, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "rollcall_agent_report_sessions",
		Help: "How many of the agent's two sessions for reports are connected.",
	}, func() float64 { return float64(r.Connected()) })} {
		if err := cfg.Registerer.Register(c); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// Connected returns how many of the two sessions are connected.
func (r *Reporter) Connected() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for _, s := range r.sessions {
		if address, _ := s.client.Server(); address != "" {
			n++
		}
	}
	return n
}

// Run sends reports until ctx ends. Then it says goodbye on both sessions.
func (r *Reporter) Run(ctx context.Context) error {
	if !r.findServers(ctx) {
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	defer r.goodbye()
	for n := range 2 {
		s, err := newSession(r.cfg, n, func(address string) bool { return r.excluded(n, address) })
		if err != nil {
			return errors.Join(fmt.Errorf("report session: %w", err), group.Wait())
		}
		r.mu.Lock()
		r.sessions = append(r.sessions, s)
		r.mu.Unlock()
		group.Go(func() error { r.send(ctx, s); return nil })
		if n == 0 {
			// The second session avoids the server of the first, so it must know that one.
			select {
			case <-s.changed:
			case <-time.After(homelessFor):
			case <-ctx.Done():
			}
			s.poke()
		}
	}
	group.Go(func() error { return r.seal(ctx) })
	group.Go(func() error { r.settle(ctx); return nil })
	return group.Wait()
}

// findServers waits until servers are known. It returns false if ctx ends first.
func (r *Reporter) findServers(ctx context.Context) bool {
	for len(r.cfg.Servers) == 0 {
		for _, p := range r.cfg.Places() {
			r.cfg.Servers = append(r.cfg.Servers, p.Address)
		}
		if len(r.cfg.Servers) > 0 {
			break
		}
		if timing.Sleep(ctx, homelessFor/4) != nil {
			return false
		}
	}
	return true
}

// goodbye closes both sessions.
func (r *Reporter) goodbye() {
	r.mu.Lock()
	sessions := r.sessions
	r.mu.Unlock()
	var wg sync.WaitGroup
	for _, s := range sessions {
		wg.Go(func() {
			if err := s.client.Close(); err != nil {
				r.cfg.Logger.Debug("Can't say goodbye to a server", "error", err)
			}
		})
	}
	wg.Wait()
}

// seal encodes a report for each change.
func (r *Reporter) seal(ctx context.Context) error {
	for r.awaitChange(ctx) {
		next := wire.AgentReport{Node: r.cfg.Node, Zone: r.cfg.Zone(), BootTime: r.cfg.Boot}
		about, ok := r.cfg.Board.TakeReport(&next)
		if !ok {
			continue
		}
		r.mu.Lock()
		next.Seq = r.latest.seq + 1
		payload, err := json.Marshal(next)
		if err != nil {
			r.mu.Unlock()
			return fmt.Errorf("encode report: %w", err)
		}
		if r.acked < r.latest.seq { // news that no server has received yet remains news
			for server := range r.latest.about {
				about[server] = true
			}
		}
		r.latest = sealed{seq: next.Seq, at: time.Now(), payload: payload, about: about}
		r.tell()
		r.mu.Unlock()
	}
	return nil
}

// awaitChange waits for a change, and then for others that go into the same report. It returns
// false if ctx ends first.
func (r *Reporter) awaitChange(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-r.cfg.Board.Changed():
		return timing.Sleep(ctx, report.CoalesceDelay) == nil
	}
}

// tell wakes up the goroutines that send. The caller holds r.mu.
func (r *Reporter) tell() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// send publishes reports through one session, unless a server has already acknowledged them. Both
// sessions try at the same time. A server that has just accepted the session receives the whole
// report again.
func (r *Reporter) send(ctx context.Context, s *session) {
	again := false
	for {
		r.mu.Lock()
		latest, acked, changed := r.latest, r.acked, r.changed
		r.mu.Unlock()
		again = s.takeFresh() || again
		if latest.seq == 0 {
			again = false // there is no report yet
		}
		needed := again || latest.seq > acked
		var wait <-chan time.Time
		if needed {
			if d := r.yields(s, latest); d > 0 {
				needed, wait = false, time.After(d)
			}
		}
		if !needed {
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-s.changed:
			case <-wait:
			}
			continue
		}
		if r.publish(ctx, s, latest) {
			again = false
			continue
		}
		if timing.Sleep(ctx, rand.N(report.MaxRetryBackoff)) != nil {
			return
		}
	}
}

// publish sends a report once. It returns whether the server has acknowledged it.
func (r *Reporter) publish(ctx context.Context, s *session, encoded sealed) bool {
	ctx, cancel := context.WithTimeout(ctx, report.SendTimeout)
	defer cancel()
	if err := s.client.Report(ctx, encoded.payload); err != nil {
		r.reports.WithLabelValues("failed").Inc()
		r.cfg.Logger.Debug("Report was not acknowledged", "seq", encoded.seq, "error", err)
		return false
	}
	r.reports.WithLabelValues("acknowledged").Inc()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.acked < encoded.seq {
		r.acked = encoded.seq
		r.tell()
	}
	return true
}

// yields returns how long a session waits before it sends a report about its own server. The other
// session sends it at once.
func (r *Reporter) yields(s *session, latest sealed) time.Duration {
	_, mine := s.client.Server()
	if !latest.about[mine] {
		return 0
	}
	other := r.other(s)
	if other == nil {
		return 0
	}
	if _, theirs := other.client.Server(); theirs == "" || theirs == mine {
		return 0
	}
	return report.SameServerDelay - time.Since(latest.at)
}

func (r *Reporter) other(s *session) *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, o := range r.sessions {
		if o != s {
			return o
		}
	}
	return nil
}

// excluded reports whether session n should avoid an address.
func (r *Reporter) excluded(n int, address string) bool {
	places := r.cfg.Places()
	r.mu.Lock()
	var other *session
	if 1-n < len(r.sessions) {
		other = r.sessions[1-n]
	}
	r.mu.Unlock()
	name := ""
	if other != nil {
		name = other.server(places)
	}
	return excluded(address, places, name, r.cfg.Board.IsUnhealthy)
}

// settle moves a session if both are on the same server, or if one is on this node, and there is a
// better place. It moves one at a time, and only while both are connected.
func (r *Reporter) settle(ctx context.Context) {
	wrong := 0 // number of checks in a row with this result
	for timing.Sleep(ctx, timing.Jitter(placesEvery, 0.5)) == nil {
		s := r.misplaced()
		if s == nil {
			wrong = 0
			continue
		}
		if wrong++; wrong >= 2 {
			wrong = 0
			r.cfg.Logger.Info("Moving a report session to a better server")
			s.move()
		}
	}
}

func (r *Reporter) misplaced() *session {
	places := r.cfg.Places()
	r.mu.Lock()
	sessions := r.sessions
	r.mu.Unlock()
	if len(sessions) < 2 || r.Connected() < 2 {
		return nil
	}
	for n, s := range sessions {
		_, mine := s.client.Server()
		_, other := sessions[1-n].client.Server()
		if misplaced(mine, places, other, r.cfg.Board.IsUnhealthy) {
			return s
		}
	}
	return nil
}
