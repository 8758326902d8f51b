package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// secretRefreshInterval is how often the agent reads a Secret that is in use.
	secretRefreshInterval = time.Minute
	// secretRetryDelay is the wait before the next read if a Secret can't be read, or a pod refuses its
	// headers. After a failed read, a jitter of up to 50 % is added.
	secretRetryDelay = 5 * time.Second
	// secretReadTimeout limits one request for a Secret.
	secretReadTimeout = 10 * time.Second
	// secretIdleTTL is how long the agent keeps a Secret after its last use.
	secretIdleTTL = 2 * time.Minute

	// The headers from a Secret have the same limits as the headers in a Presence.
	maxSecretHeaders     = 16
	maxHeaderNameLength  = 256
	maxHeaderValueLength = 4096
)

// GetSecret reads the data of a Secret. Its errors are those of the Kubernetes API.
type GetSecret func(ctx context.Context, name types.NamespacedName) (map[string][]byte, error)

// secretCache caches the Secrets that hold HTTP headers for probes. It reads only the Secrets that are in
// use, and refreshes them about once a minute.
type secretCache struct {
	getSecret  GetSecret
	log        *slog.Logger
	readsTotal *prometheus.CounterVec
	wake       chan struct{} // wake makes the run loop recompute which Secret to read next.

	mu      sync.Mutex
	entries map[types.NamespacedName]*cachedSecret
}

// cachedSecret is the last known state of a Secret.
type cachedSecret struct {
	headers           http.Header              // nil if the Secret is unread or unusable
	unavailableReason *probe.InconclusiveError // why headers is nil; nil before the first attempt to read the Secret
	lastUsedAt        time.Time
	nextReadAt        time.Time
}

func newSecretCache(get GetSecret, registerer prometheus.Registerer, log *slog.Logger) (*secretCache, error) {
	s := &secretCache{
		getSecret: get, log: log, wake: make(chan struct{}, 1), entries: map[types.NamespacedName]*cachedSecret{},
		readsTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_agent_secret_reads_total",
			Help: "Attempts to read a Secret with headers for probes, by outcome.",
		}, []string{"outcome"}),
	}
	for _, outcome := range []string{"read", "refused", "failed"} {
		s.readsTotal.WithLabelValues(outcome)
	}
	return s, registerer.Register(s.readsTotal)
}

// credentialsFor returns the credentials from a Secret.
func (s *secretCache) credentialsFor(name types.NamespacedName) prober.Credentials {
	return &secretCredentials{s, name}
}

// secretCredentials gives a probe the HTTP headers from one Secret.
type secretCredentials struct {
	cache      *secretCache
	secretName types.NamespacedName
}

// Headers returns the headers to send, or why there are none. Both are nil before the first attempt
// to read the Secret.
func (c *secretCredentials) Headers() (http.Header, *probe.InconclusiveError) {
	s := c.cache
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	entry, ok := s.entries[c.secretName]
	if !ok {
		entry = &cachedSecret{nextReadAt: now}
		s.entries[c.secretName] = entry
		timing.Wake(s.wake)
	}
	entry.lastUsedAt = now
	return entry.headers, entry.unavailableReason
}

// RecordAuthFailure records that a pod refused the headers from the Secret, and schedules an early refresh
// of the Secret.
func (c *secretCredentials) RecordAuthFailure(code int) *probe.InconclusiveError {
	s := c.cache
	s.mu.Lock()
	defer s.mu.Unlock()
	if entry, ok := s.entries[c.secretName]; ok {
		// The Secret may have changed since it was last read.
		if soon := time.Now().Add(secretRetryDelay); entry.nextReadAt.After(soon) {
			entry.nextReadAt = soon
			timing.Wake(s.wake)
		}
	}
	return &probe.InconclusiveError{Reason: fmt.Sprintf("it answers %d to the headers of Secret %s: put a valid credential there", code, c.secretName)}
}

// run reads Secrets until ctx ends.
func (s *secretCache) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		name, at := s.nextSecretToRead(time.Now())
		if at.IsZero() {
			timer.Stop()
		} else {
			timer.Reset(time.Until(at))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake: // recompute the wait, because another Secret may now need reading sooner
		case <-timer.C:
			if !at.IsZero() {
				s.refreshSecret(ctx, name)
			}
		}
	}
}

// nextSecretToRead returns the Secret to read next, and when. It also evicts Secrets that no probe uses. If there
// is nothing to read, at is zero.
func (s *secretCache) nextSecretToRead(now time.Time) (name types.NamespacedName, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, entry := range s.entries {
		if now.Sub(entry.lastUsedAt) >= secretIdleTTL {
			delete(s.entries, n)
			continue
		}
		if at.IsZero() || entry.nextReadAt.Before(at) {
			name, at = n, entry.nextReadAt
		}
	}
	return name, at
}

// refreshSecret reads a Secret. If the API doesn't answer, the last known headers stay. If the Secret is
// missing or forbidden, they are dropped.
func (s *secretCache) refreshSecret(ctx context.Context, name types.NamespacedName) {
	ctx, cancel := context.WithTimeout(ctx, secretReadTimeout)
	data, err := s.getSecret(ctx, name)
	cancel()
	var headers http.Header
	var why string
	outcome, next := "refused", secretRetryDelay+rand.N(secretRetryDelay/2)
	switch {
	case apierrors.IsNotFound(err):
		why = fmt.Sprintf("Secret %s does not exist", name)
	case apierrors.IsForbidden(err):
		why = fmt.Sprintf("no permission to read Secret %s: allow the agents' service account to get it, with a Role in namespace %s", name, name.Namespace)
	case err != nil:
		outcome, why = "failed", fmt.Sprintf("Secret %s can't be read yet", name)
	default:
		if headers, err = headersFromSecretData(data); err != nil {
			why = fmt.Sprintf("Secret %s: %v", name, err)
			break
		}
		outcome, next = "read", secretRefreshInterval+rand.N(secretRefreshInterval/10)
	}
	s.readsTotal.WithLabelValues(outcome).Inc()

	s.mu.Lock()
	defer s.mu.Unlock()
	entry, ok := s.entries[name]
	if !ok {
		return
	}
	entry.nextReadAt = time.Now().Add(next)
	if outcome == "failed" && (entry.headers != nil || entry.unavailableReason != nil) {
		s.log.Warn("Can't read a Secret again, still using its last headers", "secret", name, "error", err)
		return
	}
	reason := (*probe.InconclusiveError)(nil)
	if why != "" {
		reason = &probe.InconclusiveError{Reason: why}
		if entry.unavailableReason == nil || entry.unavailableReason.Reason != why {
			s.log.Warn("Can't use a Secret for probes", "secret", name, "why", why, "error", err)
		}
	}
	entry.headers, entry.unavailableReason = headers, reason
}

// headerNamePattern matches the Secret keys that are valid HTTP header names. Headers in a Presence are
// validated by the same rule.
var headerNamePattern = regexp.MustCompile(`^[-A-Za-z0-9_]+$`)

// headersFromSecretData turns the data of a Secret into HTTP headers. Its errors never contain secret values.
func headersFromSecretData(data map[string][]byte) (http.Header, error) {
	switch {
	case len(data) == 0:
		return nil, errors.New("it is empty: each key must be the name of a header, such as Authorization")
	case len(data) > maxSecretHeaders:
		return nil, fmt.Errorf("it has %d keys, but probes send at most %d headers from a Secret", len(data), maxSecretHeaders)
	}
	headers := http.Header{}
	for _, key := range slices.Sorted(maps.Keys(data)) {
		value := strings.TrimRight(string(data[key]), "\r\n") // files usually end with a line break
		reserved := slices.Contains([]string{"host", "connection", "content-length", "transfer-encoding"}, strings.ToLower(key))
		switch {
		case len(key) > maxHeaderNameLength, reserved, !headerNamePattern.MatchString(key):
			return nil, fmt.Errorf("key %q must be the name of a header, and none of Host, Connection, Content-Length and Transfer-Encoding", key)
		case len(value) > maxHeaderValueLength:
			return nil, fmt.Errorf("key %q: the header has %d bytes, at most %d", key, len(value), maxHeaderValueLength)
		case strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }):
			return nil, fmt.Errorf("key %q must hold printable ASCII in one line", key)
		}
		headers.Set(key, value)
	}
	return headers, nil
}
