package dispatch

import (
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// maxBulkWrites is how many effects of bulkLane run at a time while the API server refuses none.
	maxBulkWrites = 16
	// minHold and maxHold limit the time that a 429 asks for. The API server asks for 1 s to 32 s.
	minHold, maxHold = time.Second, 32 * time.Second
	// recoveryStep is the time without a 429 after which one more write may run.
	recoveryStep = time.Second
	// warningInterval is the shortest time between two warnings about 429s.
	warningInterval = time.Minute
)

// Throttle notices when the API server refuses writes with the status 429. It then holds the writes that can wait,
// for as long as Retry-After says. Afterwards, half as many run at a time, and one more for each quiet second.
//
// client-go repeats each refused request by itself, and doesn't tell its caller. So a Throttle watches the transport.
type Throttle struct {
	logger *slog.Logger

	mu        sync.Mutex
	heldUntil time.Time
	// limitAfterHold is the number of writes that may run at heldUntil.
	limitAfterHold int
	warnedAt       time.Time
}

// NewThrottle returns a Throttle that has seen no 429.
func NewThrottle(logger *slog.Logger) *Throttle {
	return &Throttle{logger: logger, limitAfterHold: maxBulkWrites}
}

// Wrap is for rest.Config.Wrap.
func (t *Throttle) Wrap(next http.RoundTripper) http.RoundTripper { return watchedTransport{next, t} }

// limit returns how many writes may run now. It is 0 while writes are held.
func (t *Throttle) limit(now time.Time) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Before(t.heldUntil) {
		return 0
	}
	return t.recoveredLimit(now)
}

func (t *Throttle) recoveredLimit(now time.Time) int {
	steps := min(now.Sub(t.heldUntil)/recoveryStep, maxBulkWrites)
	return min(t.limitAfterHold+int(steps), maxBulkWrites)
}

// noteRefusal halves the limit once for each hold, because all writes in progress are refused together.
func (t *Throttle) noteRefusal(now time.Time, retryAfter time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !now.Before(t.heldUntil) {
		t.limitAfterHold = max(1, t.recoveredLimit(now)/2)
	}
	if until := now.Add(min(max(retryAfter, minHold), maxHold)); until.After(t.heldUntil) {
		t.heldUntil = until
	}
	if now.Sub(t.warnedAt) >= warningInterval {
		t.warnedAt = now
		t.logger.Warn("The API server is overloaded. The controller takes pods out of service as usual, but delays statuses, Events and the Failovers of many nodes", "retryAfter", retryAfter)
	}
}

type watchedTransport struct {
	next     http.RoundTripper
	throttle *Throttle
}

// RoundTrip ignores two kinds of 429 that don't mean overload. A read gets one while the API server fills a cache, and
// an eviction if a disruption budget forbids it.
func (w watchedTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := w.next.RoundTrip(request)
	if err == nil && response.StatusCode == http.StatusTooManyRequests && request.Method != http.MethodGet && !strings.HasSuffix(request.URL.Path, "/eviction") {
		seconds, _ := strconv.ParseInt(response.Header.Get("Retry-After"), 10, 32) // without a number, minHold applies
		w.throttle.noteRefusal(time.Now(), time.Duration(seconds)*time.Second)
	}
	return response, err
}

// WrappedRoundTripper lets client-go reach the connections below, for example to close them.
func (w watchedTransport) WrappedRoundTripper() http.RoundTripper { return w.next }
