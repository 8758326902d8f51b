// Package prober probes servers the way that their clients use them. A Prober probes one
// server. It records what it sees in a probe.Evidence, which then judges the server.
package prober

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// keepAlive makes TCP check idle connections. A probe stops asking when too many questions are
// unanswered. If the server's machine is then reset, it doesn't know the connection any more.
// Without the check, the server would seem to hang forever.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: probe.KeepAliveAfter, Interval: probe.KeepAliveAfter, Count: 3}

// Config says which server to probe, and how. A server is a heartbeat server unless Way is set.
type Config struct {
	// Server is the name, "namespace/pod", and Address where it listens, "host:port".
	Server, Address string
	// Limits come from the server's Presence.
	Limits probe.Limits

	// Way asks a server of another kind. Every is the time in which it asks two questions:
	// see ServiceEvery.
	Way   Way
	Every time.Duration

	// ClientID returns the client ID of session n with a heartbeat server. Sessions that exist
	// at the same time need different IDs.
	ClientID func(n int) string
	// User is the MQTT user name. Token returns the password for each connection; an empty one
	// isn't sent.
	User  string
	Token func(context.Context) (string, error)
	// TLS returns the settings for each connection to a heartbeat server. Nil means plain TCP.
	TLS func() *tls.Config
	// Rotation is how long a session lasts. Tests set it; the default is probe.Rotation.
	Rotation time.Duration

	// Phase is the moment within each interval at which to ask. All probers of heartbeat servers
	// in a process share one, so that the process wakes up once for all of them. Observers of
	// one server should use different ones.
	Phase time.Duration
	// Turn returns when to ask next, if it must not be at the same time as other observers. It
	// replaces Every and Phase. Nil: Every and Phase decide.
	Turn func(now time.Time) time.Time

	// Observe receives what the probe sees: at each question, and at once when something
	// changes. All calls come from one goroutine. It must not block.
	Observe func(wire.Observation)
	// Stall is shared by all loops of the process.
	Stall   *pausedetector.Watch
	Logger  *slog.Logger
	Metrics *Metrics
}

func (c *Config) validate() error {
	if _, _, err := net.SplitHostPort(c.Address); err != nil {
		return fmt.Errorf("address of %s: %w", c.Server, err)
	}
	if c.Rotation == 0 {
		c.Rotation = probe.Rotation
	}
	if c.Way == nil {
		c.Every = probe.Interval
	} else if c.Every < ServiceEvery(1) {
		return fmt.Errorf("%s: one question every %v is more than %d per second", c.Server, c.Every, ServiceRate)
	}
	switch {
	case c.Limits.AnswerTime <= 0 || c.Limits.Window <= 0:
		return fmt.Errorf("limits of %s: answer time %v and window %v must be positive", c.Server, c.Limits.AnswerTime, c.Limits.Window)
	case c.Phase < 0 || c.Phase >= c.Every:
		return fmt.Errorf("phase %v is not within %v", c.Phase, c.Every)
	}
	return nil
}

// Prober probes one server.
type Prober struct {
	cfg    Config
	events chan func(now time.Time) // what connections tell the loop, to run there
	done   chan struct{}            // closed when the loop ends
	wg     sync.WaitGroup

	// The loop owns everything below.

	questions questions
	evidence  *probe.Evidence
	judgement probe.Judgement
	seen      wire.Observation
	news      bool // seen has changed since Observe was last called
}

// questions decides when to connect and to ask. There is one implementation for heartbeat
// servers and one for all others. The loop calls its methods.
type questions interface {
	// begin plans the first question.
	begin(ctx context.Context, now time.Time)
	// due returns when ask must be called next.
	due() time.Time
	// ask does what is due. It reports whether it was time for a question.
	ask(ctx context.Context, now time.Time) bool
	// end closes all connections.
	end()
}

// New checks cfg. It connects to nothing before Run.
func New(cfg Config) (*Prober, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	p := &Prober{cfg: cfg, events: make(chan func(time.Time), 16), done: make(chan struct{})}
	if cfg.Way == nil {
		p.questions = &heartbeats{Prober: p, open: map[int]*session{}}
	} else {
		p.questions = &requests{Prober: p}
	}
	return p, nil
}

// Run probes until ctx ends.
func (p *Prober) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	now := time.Now()
	p.evidence = probe.NewEvidence(now)
	p.questions.begin(ctx, now)
	defer func() {
		cancel()
		p.questions.end()
		close(p.done)
		p.wg.Wait()
		for len(p.events) > 0 { // a new connection that nobody took is closed
			(<-p.events)(time.Now())
		}
	}()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		due := timing.Earliest(p.questions.due(), p.judgement.Next)
		timer.Reset(time.Until(due))
		var event func(time.Time)
		select {
		case <-ctx.Done():
			return nil
		case event = <-p.events:
		case <-timer.C:
		}
		now := time.Now()
		if p.cfg.Stall.Check(due, now) {
			p.cfg.Logger.Debug("Probe loop was stalled", "server", p.cfg.Server, "late", now.Sub(due))
		}
		p.evidence.Stalled(p.cfg.Stall.Last())
		if event != nil {
			event(now)
		}
		p.judge(now, p.questions.ask(ctx, now))
	}
}

// tell runs event in the loop. It returns false if the loop has ended.
func (p *Prober) tell(event func(now time.Time)) bool {
	select {
	case p.events <- event:
		return true
	case <-p.done:
		return false
	}
}

// judge reports the state of the server, if it was time to ask or something has changed.
func (p *Prober) judge(now time.Time, asked bool) {
	before := p.judgement
	p.judgement = p.evidence.Judge(p.cfg.Limits, p.judgement, now)
	j := p.judgement
	if j.Band != before.Band {
		p.cfg.Metrics.bands.WithLabelValues(string(j.Band)).Inc()
		p.cfg.Logger.Info("Probe band changed", "server", p.cfg.Server, "from", before.Band, "to", j.Band, "detail", j.Detail)
	}
	if j.Band == "" || !asked && !p.news && j.Band == before.Band && j.Detail == before.Detail {
		return
	}
	p.news = false
	p.seen.Result, p.seen.Since, p.seen.Detail, p.seen.Address = j.Band, j.Since, j.Detail, p.cfg.Address
	p.seen.HasAnswered = p.cfg.Way != nil && p.evidence.AnsweredInTime()
	p.seen.AnswerMicros = p.evidence.Median(max(p.cfg.Limits.Window, 2*p.cfg.Every, time.Second), now).Microseconds()
	p.cfg.Observe(p.seen)
}
