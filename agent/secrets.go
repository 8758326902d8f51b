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

	"github.com/rollcall-dev/rollcall/internal/plaintext"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/prober"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// secretEvery is how often the agent reads a Secret that is in use.
	secretEvery = time.Minute
	// secretRetry is the wait before the next attempt if a Secret can't be read, or a server
	// refuses its headers. A random part of up to half of it is added.
	secretRetry = 5 * time.Second
	// secretTimeout limits one attempt.
	secretTimeout = 10 * time.Second
	// secretUnused is how long the agent keeps a Secret after its last use.
	secretUnused = 2 * time.Minute

	// These limits are the same as for headers in a Presence.
	maxSecretHeaders = 16
	maxHeaderName    = 256
	maxHeaderValue   = 4096
)

// GetSecret reads the data of a Secret. Its errors are those of the Kubernetes API.
type GetSecret func(ctx context.Context, name types.NamespacedName) (map[string][]byte, error)

// secrets keeps the headers that probes send from Secrets. It reads only Secrets in use, and reads
// them again about every minute.
type secrets struct {
	get   GetSecret
	log   *slog.Logger
	reads *prometheus.CounterVec
	wake  chan struct{} // another Secret may be due; has room for one element

	mu   sync.Mutex
	held map[types.NamespacedName]*secret
}

// secret is the last known state of a Secret.
type secret struct {
	headers http.Header              // nil if there are none
	none    *probe.InconclusiveError // why there are no headers; nil before the first attempt
	used    time.Time
	readAt  time.Time // when to read it next
}

func newSecrets(get GetSecret, registerer prometheus.Registerer, log *slog.Logger) (*secrets, error) {
	s := &secrets{
		get: get, log: log, wake: make(chan struct{}, 1), held: map[types.NamespacedName]*secret{},
		reads: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_agent_secret_reads_total",
			Help: "Attempts to read a Secret with headers for probes, by outcome.",
		}, []string{"outcome"}),
	}
	for _, outcome := range []string{"read", "refused", "failed"} {
		s.reads.WithLabelValues(outcome)
	}
	return s, registerer.Register(s.reads)
}

// of returns the credentials from a Secret.
func (s *secrets) of(name types.NamespacedName) prober.Credentials { return &credentials{s, name} }

// credentials lets a probe use one Secret.
type credentials struct {
	from *secrets
	name types.NamespacedName
}

// Headers returns the headers to send, or why there are none. Both are nil before the first attempt
// to read the Secret.
func (c *credentials) Headers() (http.Header, *probe.InconclusiveError) {
	s := c.from
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	held, ok := s.held[c.name]
	if !ok {
		held = &secret{readAt: now}
		s.held[c.name] = held
		timing.Wake(s.wake)
	}
	held.used = now
	return held.headers, held.none
}

// RecordRejection makes the agent read the Secret again soon, because a server refused its headers.
func (c *credentials) RecordRejection(code int) *probe.InconclusiveError {
	s := c.from
	s.mu.Lock()
	defer s.mu.Unlock()
	if held, ok := s.held[c.name]; ok {
		// The Secret may have changed since it was last read.
		if soon := time.Now().Add(secretRetry); held.readAt.After(soon) {
			held.readAt = soon
			timing.Wake(s.wake)
		}
	}
	return &probe.InconclusiveError{Reason: fmt.Sprintf("it answers %d to the headers of Secret %s: put a valid credential there", code, c.name)}
}

// run reads Secrets until ctx ends.
func (s *secrets) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		name, at := s.next(time.Now())
		if at.IsZero() {
			timer.Stop()
		} else {
			timer.Reset(time.Until(at))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake: // another Secret may be due earlier
		case <-timer.C:
			if !at.IsZero() {
				s.read(ctx, name)
			}
		}
	}
}

// next returns the Secret to read next, and when. It forgets Secrets that no probe uses. If there
// is nothing to read, at is zero.
func (s *secrets) next(now time.Time) (name types.NamespacedName, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, held := range s.held {
		if now.Sub(held.used) >= secretUnused {
			delete(s.held, n)
			continue
		}
		if at.IsZero() || held.readAt.Before(at) {
			name, at = n, held.readAt
		}
	}
	return name, at
}

// read reads a Secret. If the API doesn't answer, the last known headers stay. If the Secret is
// missing or forbidden, they are dropped.
func (s *secrets) read(ctx context.Context, name types.NamespacedName) {
	ctx, cancel := context.WithTimeout(ctx, secretTimeout)
	data, err := s.get(ctx, name)
	cancel()
	var headers http.Header
	var why string
	outcome, next := "refused", secretRetry+rand.N(secretRetry/2)
	switch {
	case apierrors.IsNotFound(err):
		why = fmt.Sprintf("Secret %s does not exist", name)
	case apierrors.IsForbidden(err):
		why = fmt.Sprintf("no permission to read Secret %s: allow the agents' service account to get it, with a Role in namespace %s", name, name.Namespace)
	case err != nil:
		outcome, why = "failed", fmt.Sprintf("Secret %s can't be read yet", name)
	default:
		if headers, err = headersOf(data); err != nil {
			why = fmt.Sprintf("Secret %s: %v", name, err)
			break
		}
		outcome, next = "read", secretEvery+rand.N(secretEvery/10)
	}
	s.reads.WithLabelValues(outcome).Inc()

	s.mu.Lock()
	defer s.mu.Unlock()
	held, ok := s.held[name]
	if !ok {
		return
	}
	held.readAt = time.Now().Add(next)
	if outcome == "failed" && (held.headers != nil || held.none != nil) {
		s.log.Warn("Can't read a Secret again, still using its last headers", "secret", name, "error", err)
		return
	}
	none := (*probe.InconclusiveError)(nil)
	if why != "" {
		none = &probe.InconclusiveError{Reason: why}
		if held.none == nil || held.none.Reason != why {
			s.log.Warn("Can't use a Secret for probes", "secret", name, "why", why, "error", err)
		}
	}
	held.headers, held.none = headers, none
}

// headerName matches the keys that are valid header names. Presences have the same rule.
var headerName = regexp.MustCompile(`^[-A-Za-z0-9_]+$`)

// headersOf turns the data of a Secret into headers. Its errors contain no values.
func headersOf(data map[string][]byte) (http.Header, error) {
	switch {
	case len(data) == 0:
		return nil, errors.New("it is empty: each key must be the name of a header, such as Authorization")
	case len(data) > maxSecretHeaders:
		return nil, fmt.Errorf("it has %d keys, but probes send at most %d headers from a Secret", len(data), maxSecretHeaders)
	}
	headers := http.Header{}
	for _, key := range slices.Sorted(maps.Keys(data)) {
		text, err := plaintext.Decode(data[key])
		if err != nil {
			return nil, fmt.Errorf("key %q: %w", key, err)
		}
		value := strings.TrimRight(string(text), "\r\n") // files usually end with a line break
		reserved := slices.Contains([]string{"host", "connection", "content-length", "transfer-encoding"}, strings.ToLower(key))
		switch {
		case len(key) > maxHeaderName, reserved, !headerName.MatchString(key):
			return nil, fmt.Errorf("key %q must be the name of a header, and none of Host, Connection, Content-Length and Transfer-Encoding", key)
		case len(value) > maxHeaderValue:
			return nil, fmt.Errorf("key %q: the header has %d bytes, at most %d", key, len(value), maxHeaderValue)
		case strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }):
			return nil, fmt.Errorf("key %q must hold printable ASCII in one line", key)
		}
		headers.Set(key, value)
	}
	return headers, nil
}
