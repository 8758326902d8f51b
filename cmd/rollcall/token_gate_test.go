package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

const prometheusAddress, stranger = "10.0.0.1:40000", "10.0.0.2:40000"

// statusOf returns the status with which a gate answers a GET request.
func statusOf(g *tokenGate, from, path, token string) int {
	r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
	r.RemoteAddr = from
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	g.Protect(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, r)
	return w.Code
}

// fakeReviews knows the token "good", and gives it the answer in err.
type fakeReviews struct {
	err   error
	count int
}

func (f *fakeReviews) newGate() *tokenGate {
	return newTokenGate(func(_ context.Context, token, _, _ string) error {
		f.count++
		if token != "good" && f.err == nil {
			return errInvalidToken
		}
		return f.err
	}, slog.New(slog.DiscardHandler))
}

func TestOnlyThePodItselfNeedsNoToken(t *testing.T) {
	g := new(fakeReviews).newGate()
	for from, want := range map[string]int{
		"127.0.0.1:1": http.StatusOK, "[::1]:1": http.StatusOK,
		stranger: http.StatusUnauthorized, "127.0.0.6:1": http.StatusUnauthorized, "": http.StatusUnauthorized,
	} {
		if got := statusOf(g, from, "/metrics", ""); got != want {
			t.Errorf("%q gets %d, want %d", from, got, want)
		}
	}
}

func TestAKnownTokenSurvivesAnOutageButNotARevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var api fakeReviews
		g, away := api.newGate(), errors.New("connection refused")
		for _, step := range []struct {
			name        string
			after       time.Duration
			answer      error
			token       string
			want, count int
		}{
			{"the first scrape", 0, nil, "good", http.StatusOK, 1},
			{"the next scrape", time.Minute, nil, "good", http.StatusOK, 1},
			{"in an outage", 30 * time.Minute, away, "good", http.StatusOK, 2},
			{"another token in an outage", 0, away, "other", http.StatusServiceUnavailable, 3},
			{"in a long outage", 30 * time.Minute, away, "good", http.StatusServiceUnavailable, 4},
			{"after the outage", time.Second, nil, "good", http.StatusOK, 5},
			{"after a revocation", reviewInterval, errForbidden, "good", http.StatusForbidden, 6},
			{"in an outage after a revocation", time.Second, away, "good", http.StatusServiceUnavailable, 7},
		} {
			time.Sleep(step.after)
			api.err = step.answer
			if got := statusOf(g, prometheusAddress, "/metrics", step.token); got != step.want || api.count != step.count {
				t.Errorf("%s: got %d after %d reviews, want %d after %d", step.name, got, api.count, step.want, step.count)
			}
		}
	})
}

func TestAStrangerCausesFewReviewsAndBlocksNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var api fakeReviews
		g := api.newGate()
		for i := range 1000 {
			if statusOf(g, stranger, "/metrics", fmt.Sprint("token-", i)) == http.StatusOK {
				t.Fatal("an invalid token is admitted")
			}
		}
		if api.count != reviewBurst {
			t.Errorf("got %d reviews, want %d", api.count, reviewBurst)
		}
		if got := statusOf(g, prometheusAddress, "/metrics", "good"); got != http.StatusOK {
			t.Errorf("Prometheus gets %d", got)
		}
	})
}

func TestTheTokensOfAllNodesNeedOneReviewEach(t *testing.T) {
	const nodes = 5000
	reviews := 0
	g := newTokenGate(func(context.Context, string, string, string) error { reviews++; return nil }, slog.New(slog.DiscardHandler))
	for i := range 2 * nodes {
		node := i % nodes
		statusOf(g, fmt.Sprintf("10.1.%d.%d:40000", node/256, node%256), fmt.Sprint("/nodes?address=", i), fmt.Sprint("token-", node))
	}
	if reviews != nodes {
		t.Errorf("got %d reviews, want %d", reviews, nodes)
	}
}
