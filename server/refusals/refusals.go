// Package refusals counts the clients, connections and messages that a heartbeat server refuses. It also logs
// those refusals that will recur until an administrator or a user fixes their cause.
package refusals

import (
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// warningRateLimitPeriod is the shortest time after which the same warning is repeated.
	warningRateLimitPeriod = time.Minute
	// maxWarningsPerPeriod limits how many warnings are logged for one Reason in each warningRateLimitPeriod.
	// The limit is needed because refused clients keep retrying, and any host can connect.
	maxWarningsPerPeriod = 10
)

// Log counts refusals and limits how often they are logged. It is safe for concurrent use.
type Log struct {
	log           *slog.Logger
	refusalsTotal *prometheus.CounterVec

	mu             sync.Mutex
	periodStart    time.Time
	loggedInPeriod map[warningKey]struct{}
	countsByReason map[Reason]*warningCounts
}

// warningKey identifies repetitions of the same warning.
type warningKey struct {
	reason  Reason
	subject string
}

// warningCounts counts the warnings for one Reason: those logged in this period, and those omitted since the
// last logged warning.
type warningCounts struct{ logged, suppressed int }

// New returns a Log whose counters are registered with reg, unless that is nil.
func New(log *slog.Logger, reg prometheus.Registerer) *Log {
	l := &Log{log: log, countsByReason: map[Reason]*warningCounts{}, refusalsTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_server_refusals_total", Help: "Refused clients and dropped messages, by reason.",
	}, []string{"reason"})}
	for _, r := range allReasons {
		l.refusalsTotal.WithLabelValues(string(r))
	}
	if reg != nil {
		reg.MustRegister(l.refusalsTotal)
	}
	return l
}

// Count counts a refusal.
func (l *Log) Count(r Reason) { l.refusalsTotal.WithLabelValues(string(r)).Inc() }

// Closed counts a connection that was closed without an answer.
func (l *Log) Closed(r Reason, remote string, args ...any) {
	l.Count(r)
	l.log.Debug("Connection was refused", append([]any{"reason", r, "remote", remote}, args...)...)
}

// Warner returns a logger with which to warn about a subject, such as a client. It returns nil if the warning
// must be suppressed: the same warning was already logged in the current minute, or too many warnings with
// the same Reason were.
func (l *Log) Warner(r Reason, subject string) *slog.Logger {
	omitted, ok := l.allowWarning(time.Now(), warningKey{r, subject})
	switch {
	case !ok:
		return nil
	case omitted > 0:
		return l.log.With("notLogged", omitted)
	}
	return l.log
}

// allowWarning reports whether a warning may be logged now, and how many with the same Reason were
// omitted before it.
func (l *Log) allowWarning(now time.Time, w warningKey) (omitted int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.periodStart) >= warningRateLimitPeriod {
		l.periodStart, l.loggedInPeriod = now, map[warningKey]struct{}{}
		for _, t := range l.countsByReason {
			t.logged = 0
		}
	}
	t := l.countsByReason[w.reason]
	if t == nil {
		t = &warningCounts{}
		l.countsByReason[w.reason] = t
	}
	if _, isRepeat := l.loggedInPeriod[w]; isRepeat {
		return 0, false
	}
	if t.logged >= maxWarningsPerPeriod {
		t.suppressed++
		return 0, false
	}
	t.logged++
	l.loggedInPeriod[w] = struct{}{}
	omitted, t.suppressed = t.suppressed, 0
	return omitted, true
}
