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

	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// serverChoiceCheckInterval is the average time between checks whether a session should move to a better
	// server.
	serverChoiceCheckInterval = 5 * time.Second
)

// Config configures a Reporter.
type Config struct {
	// Node and Zone are where the observer runs. BootTime is when it started, in Unix nanoseconds.
	Node     string
	Zone     func() string
	BootTime int64
	// Presence is the "namespace/name" of the Presence that tracks nodes. Servers are the addresses of the
	// heartbeat servers to connect to first. If Servers is empty, the first addresses that Endpoints returns
	// are used.
	Presence string
	Servers  []string
	Token    func(context.Context) (string, error)
	// TLS returns the settings for each connection. Nil means plain TCP.
	TLS func() *tls.Config
	// Collector holds the observations to report.
	Collector *report.Collector
	// Endpoints returns the heartbeat servers that are known now. It must not block.
	Endpoints func() []report.ServerEndpoint
	// StallDetector is shared by all loops of the process.
	StallDetector *report.StallDetector

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Reporter sends an observer's reports to two different heartbeat servers, through one MQTT session each.
type Reporter struct {
	cfg          Config
	reportsTotal *prometheus.CounterVec

	mu                 sync.Mutex
	sessions           []*reportSession // both sessions, once Run has started them
	latestReport       encodedReport
	lastAckedReportSeq int64         // sequence number of the newest report that a server has acknowledged
	stateChanged       chan struct{} // closed and replaced when latestReport or lastAckedReportSeq changes
}

// encodedReport is a report that is ready to send.
type encodedReport struct {
	sequenceNumber int64
	encodedAt      time.Time
	payload        []byte
	// changedPods are the pods with a changed observation in this report.
	changedPods map[string]bool
}

// New validates cfg and returns a Reporter. It opens no connection before Run.
func New(cfg Config) (*Reporter, error) {
	if id := cfg.Node + ":0"; !wire.ValidClientID(id) {
		return nil, fmt.Errorf("node name %q is invalid for the client ID %q, which must be at most %d bytes of UTF-8", cfg.Node, id, wire.MaxClientIDBytes)
	}
	r := &Reporter{cfg: cfg, stateChanged: make(chan struct{}), reportsTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_agent_reports_total",
		Help: "Attempts to send a report, by outcome.",
	}, []string{"outcome"})}
	for _, outcome := range []string{"acknowledged", "failed"} {
		r.reportsTotal.WithLabelValues(outcome)
	}
	for _, c := range []prometheus.Collector{r.reportsTotal, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "rollcall_agent_report_sessions",
		Help: "How many of the agent's two sessions for reports are connected.",
	}, func() float64 { return float64(r.ConnectedSessions()) })} {
		if err := cfg.Registerer.Register(c); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// ConnectedSessions returns how many of the two sessions are connected.
func (r *Reporter) ConnectedSessions() int {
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

// Run sends reports until ctx ends. Then it disconnects both sessions gracefully.
func (r *Reporter) Run(ctx context.Context) error {
	if !r.waitForServers(ctx) {
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	defer r.closeSessions()
	pacer := &handshakePacer{stallDetector: r.cfg.StallDetector}
	for n := range 2 {
		s, err := newReportSession(r.cfg, n, pacer, func(address string) bool { return r.shouldSessionAvoidAddress(n, address) })
		if err != nil {
			return errors.Join(fmt.Errorf("report session: %w", err), group.Wait())
		}
		r.mu.Lock()
		r.sessions = append(r.sessions, s)
		r.mu.Unlock()
		group.Go(func() error { r.runSender(ctx, s); return nil })
		if n == 0 {
			// The second session avoids the server of the first, so wait until the first has connected.
			select {
			case <-s.stateChanged:
			case <-time.After(bestServerSearchTimeout):
			case <-ctx.Done():
			}
			s.wakeSender()
		}
	}
	group.Go(func() error { return r.encodeReports(ctx) })
	group.Go(func() error { r.rebalanceSessions(ctx); return nil })
	return group.Wait()
}

// waitForServers waits until servers are known. It returns false if ctx ends first.
func (r *Reporter) waitForServers(ctx context.Context) bool {
	for len(r.cfg.Servers) == 0 {
		for _, p := range r.cfg.Endpoints() {
			r.cfg.Servers = append(r.cfg.Servers, p.Address)
		}
		if len(r.cfg.Servers) > 0 {
			break
		}
		if timing.Sleep(ctx, bestServerSearchTimeout/4) != nil {
			return false
		}
	}
	return true
}

func (r *Reporter) closeSessions() {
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

// encodeReports encodes a new report whenever the Collector's state changes.
func (r *Reporter) encodeReports(ctx context.Context) error {
	for r.waitForObservationChange(ctx) {
		next := wire.AgentReport{Node: r.cfg.Node, Zone: r.cfg.Zone(), BootTime: r.cfg.BootTime}
		changedPods, ok := r.cfg.Collector.TakeReport(&next)
		if !ok {
			continue
		}
		r.mu.Lock()
		next.Seq = r.latestReport.sequenceNumber + 1
		payload, err := json.Marshal(next)
		if err != nil {
			r.mu.Unlock()
			return fmt.Errorf("encode report: %w", err)
		}
		if r.lastAckedReportSeq < r.latestReport.sequenceNumber { // carry over the changes from the previous report, which no server has acknowledged yet
			for podName := range r.latestReport.changedPods {
				changedPods[podName] = true
			}
		}
		r.latestReport = encodedReport{sequenceNumber: next.Seq, encodedAt: time.Now(), payload: payload, changedPods: changedPods}
		r.wakeSendersLocked()
		r.mu.Unlock()
	}
	return nil
}

// waitForObservationChange waits for a change, and then briefly for more changes that can go into the same report. It
// returns false if ctx ends first.
func (r *Reporter) waitForObservationChange(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-r.cfg.Collector.Changed():
		return timing.Sleep(ctx, report.ChangeCoalesceDelay) == nil
	}
}

// wakeSendersLocked wakes up the goroutines that send. The caller holds r.mu.
func (r *Reporter) wakeSendersLocked() {
	close(r.stateChanged)
	r.stateChanged = make(chan struct{})
}

// runSender publishes each report through one session, unless a server has already acknowledged the report.
// The senders of both sessions run at the same time. After a reconnect, runSender sends the latest report
// again.
func (r *Reporter) runSender(ctx context.Context, s *reportSession) {
	resend := false
	for {
		r.mu.Lock()
		latest, acked, changed := r.latestReport, r.lastAckedReportSeq, r.stateChanged
		r.mu.Unlock()
		resend = s.getAndClearNeedsResend() || resend
		if latest.sequenceNumber == 0 {
			resend = false // there is no report yet
		}
		needed := resend || latest.sequenceNumber > acked
		var wait <-chan time.Time
		if needed {
			if d := r.reportSendDelay(s, latest); d > 0 {
				needed, wait = false, time.After(d)
			}
		}
		if !needed {
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-s.stateChanged:
			case <-wait:
			}
			continue
		}
		if r.publishReport(ctx, s, latest) {
			resend = false
			continue
		}
		if timing.Sleep(ctx, rand.N(report.MaxRetryBackoff)) != nil {
			return
		}
	}
}

// publishReport makes one attempt to send a report, and reports whether the server has acknowledged it.
func (r *Reporter) publishReport(ctx context.Context, s *reportSession, encoded encodedReport) bool {
	ctx, cancel := context.WithTimeout(ctx, report.SendTimeout)
	defer cancel()
	if err := s.client.Report(ctx, encoded.payload); err != nil {
		r.reportsTotal.WithLabelValues("failed").Inc()
		r.cfg.Logger.Debug("Report was not acknowledged", "seq", encoded.sequenceNumber, "error", err)
		return false
	}
	r.reportsTotal.WithLabelValues("acknowledged").Inc()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lastAckedReportSeq < encoded.sequenceNumber {
		r.lastAckedReportSeq = encoded.sequenceNumber
		r.wakeSendersLocked()
	}
	return true
}

// reportSendDelay returns how long a session should wait before it sends a report. A report about the
// session's own server is delayed, because the other session sends it at once.
func (r *Reporter) reportSendDelay(s *reportSession, latest encodedReport) time.Duration {
	_, ownServer := s.client.Server()
	if !latest.changedPods[ownServer] {
		return 0
	}
	other := r.otherSession(s)
	if other == nil {
		return 0
	}
	if _, otherServer := other.client.Server(); otherServer == "" || otherServer == ownServer {
		return 0
	}
	return report.ReportToAffectedServerDelay - time.Since(latest.encodedAt)
}

func (r *Reporter) otherSession(s *reportSession) *reportSession {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, o := range r.sessions {
		if o != s {
			return o
		}
	}
	return nil
}

// shouldSessionAvoidAddress reports whether session n should avoid an address.
func (r *Reporter) shouldSessionAvoidAddress(n int, address string) bool {
	endpoints := r.cfg.Endpoints()
	r.mu.Lock()
	var other *reportSession
	if 1-n < len(r.sessions) {
		other = r.sessions[1-n]
	}
	r.mu.Unlock()
	name := ""
	if other != nil {
		name = other.serverName(endpoints)
	}
	return shouldAvoidAddress(address, endpoints, name, r.cfg.Collector.IsServerUnhealthy)
}

// rebalanceSessions moves one of the two MQTT sessions to a better heartbeat server, if both use the same
// server or one uses a server on this node. It moves one session at a time, and only while both are
// connected and the process isn't starved.
func (r *Reporter) rebalanceSessions(ctx context.Context) {
	misplacedChecks := 0 // the number of consecutive checks that found a better server for a session
	for timing.Sleep(ctx, timing.Jitter(serverChoiceCheckInterval, 0.5)) == nil {
		s := r.sessionWithBetterServer()
		if s == nil {
			misplacedChecks = 0
			continue
		}
		misplacedChecks++
		if misplacedChecks >= 2 {
			misplacedChecks = 0
			r.cfg.Logger.Info("Moving a report session to a better server")
			s.moveToOtherServer()
		}
	}
}

func (r *Reporter) sessionWithBetterServer() *reportSession {
	endpoints := r.cfg.Endpoints()
	r.mu.Lock()
	sessions := r.sessions
	r.mu.Unlock()
	if len(sessions) < 2 || r.ConnectedSessions() < 2 || r.cfg.StallDetector.IsStarved(time.Now()) {
		return nil
	}
	for n, s := range sessions {
		_, server := s.client.Server()
		_, other := sessions[1-n].client.Server()
		if hasBetterEndpoint(server, endpoints, other, r.cfg.Collector.IsServerUnhealthy) {
			return s
		}
	}
	return nil
}
