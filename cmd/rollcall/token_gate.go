package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/utils/lru"

	"github.com/rollcall-dev/rollcall/controllers/guard"
)

// This file guards the HTTP routes that describe other namespaces, such as /metrics. It admits a request from
// inside the pod. Other requests need a token, and RBAC must allow its user to get the path as a nonResourceURL.
//
// It doesn't use the filters of k8s.io/apiserver, because their caches forget a decision while the API server is away.
// That is when users need the metrics most.

const (
	// reviewInterval is how long an admitted token needs no review. A cluster has two parts on each node, and each
	// review takes two requests.
	reviewInterval = 5 * time.Minute
	// maxReviewOutage is how long a token stays admitted after its last review, if no other review gets an answer.
	maxReviewOutage = time.Hour
	// reviewTimeout leaves time for the answer within the 10 s that Prometheus waits.
	reviewTimeout = 3 * time.Second
	// Each address can have one unknown token reviewed per second, after a burst. So a stranger can't flood the API
	// server, and doesn't use up the reviews of others.
	reviewsPerSecond, reviewBurst = 1, 5
	maxReviewedAddresses          = 1024
	// usersPerAPIServer multiplies that allowance for an address that all users share.
	usersPerAPIServer = 50
	// maxGrants fits the severers of 5,000 nodes, each with its current token and its last one.
	maxGrants = 12_000
)

var (
	// errInvalidToken means that the API server doesn't accept a token.
	errInvalidToken = errors.New("the token is invalid or has expired")
	// errForbidden means that RBAC doesn't allow the request.
	errForbidden = errors.New("RBAC doesn't allow this request")

	errNoToken        = errors.New("the request has no bearer token")
	errTooManyReviews = errors.New("this address has sent too many unknown tokens")
)

// reviewFunc asks the API server whether a token allows a verb on a path. Any error except errInvalidToken and
// errForbidden means that it has no answer.
type reviewFunc func(ctx context.Context, token, verb, path string) error

// tokenGate decides about requests. It is safe for concurrent use.
type tokenGate struct {
	review reviewFunc
	log    *slog.Logger
	// isBehindAPIServer means that requests come through the API server's proxy. Their address then says nothing about
	// the user, and can even be localhost, if a mesh's sidecar passes them on.
	isBehindAPIServer bool

	grants   *lru.Cache // the time of the last review that allowed a grant
	limiters *lru.Cache // a *rate.Limiter for each netip.Addr
	warnings rate.Sometimes
}

// grant is a request that a token allows.
type grant struct {
	tokenHash  [sha256.Size]byte
	verb, path string
}

// newTokenGate returns a tokenGate.
func newTokenGate(review reviewFunc, log *slog.Logger) *tokenGate {
	return &tokenGate{review: review, log: log, grants: lru.New(maxGrants), limiters: lru.New(maxReviewedAddresses), warnings: rate.Sometimes{Interval: time.Minute}}
}

// Protect passes the admitted requests on to next, and refuses the others.
func (g *tokenGate) Protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := g.check(r); err != nil {
			refuseRequest(w, r, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// routeToken returns the bearer token of a request, or "".
func routeToken(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

func (g *tokenGate) check(r *http.Request) error {
	remote, _ := netip.ParseAddrPort(r.RemoteAddr) // callers without an address share a limiter
	if guard.IsLocalhost(remote.Addr()) && !g.isBehindAPIServer {
		return nil
	}
	token := routeToken(r)
	if token == "" {
		return errNoToken
	}
	// Without the copy, a grant would keep the request's whole query in memory.
	wanted := grant{sha256.Sum256([]byte(token)), strings.ToLower(r.Method), strings.Clone(r.URL.Path)}
	age := maxReviewOutage
	if reviewedAt, ok := g.grants.Get(wanted); ok {
		age = time.Since(reviewedAt.(time.Time))
	}
	switch {
	case age < reviewInterval:
		return nil
	case age >= maxReviewOutage && !g.limiterOf(remote.Addr()).Allow():
		return errTooManyReviews
	}
	ctx, cancel := context.WithTimeout(r.Context(), reviewTimeout)
	defer cancel()
	err := g.review(ctx, token, wanted.verb, wanted.path)
	switch {
	case err == nil:
		g.grants.Add(wanted, time.Now())
	case errors.Is(err, errInvalidToken), errors.Is(err, errForbidden):
		g.grants.Remove(wanted)
	default:
		g.warnings.Do(func() { g.log.Warn("Can't review a token. Only known tokens are admitted", "error", err) })
		if age < maxReviewOutage {
			return nil
		}
	}
	return err
}

func (g *tokenGate) limiterOf(address netip.Addr) *rate.Limiter {
	if known, ok := g.limiters.Get(address); ok {
		return known.(*rate.Limiter)
	}
	limiter := rate.NewLimiter(reviewsPerSecond, reviewBurst)
	if g.isBehindAPIServer {
		limiter = rate.NewLimiter(usersPerAPIServer*reviewsPerSecond, usersPerAPIServer*reviewBurst)
	}
	g.limiters.Add(address, limiter)
	return limiter
}

// refuseRequest answers with a comment in Prometheus's format, so that no reader takes the text for a metric.
func refuseRequest(w http.ResponseWriter, r *http.Request, cause error) {
	status, fix := http.StatusUnauthorized, fmt.Sprintf("send the token of a ServiceAccount that may %s the nonResourceURL %s", strings.ToLower(r.Method), r.URL.Path)
	switch {
	case errors.Is(cause, errNoToken), errors.Is(cause, errInvalidToken):
		w.Header().Set("WWW-Authenticate", `Bearer realm="rollcall"`)
	case errors.Is(cause, errForbidden):
		status = http.StatusForbidden
	case errors.Is(cause, errTooManyReviews):
		status, fix = http.StatusTooManyRequests, "try again in a second"
	default: // only the log has the details, because strangers can read the answer
		status, cause, fix = http.StatusServiceUnavailable, errors.New("the API server hasn't reviewed the token"), "see this pod's log"
	}
	http.Error(w, fmt.Sprintf("# %v: %s", cause, fix), status)
}
