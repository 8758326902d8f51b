package prober

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/progress"
)

// Scrape reads a server's metrics, as Prometheus does. It never returns a WrongAnswer: if there are
// no usable metrics, that says nothing about the server.
type Scrape struct {
	Address, Path string
	// Credentials and TLS may be nil.
	Credentials Credentials
	TLS         *tls.Config
	Query       progress.Query
	// Tell receives what each page of metrics says. It must not block.
	Tell func(progress.Work)

	mu   sync.Mutex // a second request may begin while the first is unanswered
	Rule progress.Rule
}

// accepted are the formats that package progress reads.
const accepted = "text/plain;version=0.0.4,application/openmetrics-text;version=1.0.0;q=0.5,*/*;q=0.1"

// Multiplexes returns false: metrics are read too seldom to keep a connection.
func (s *Scrape) Multiplexes() bool { return false }

// Open sends nothing, except for a TLS handshake.
func (s *Scrape) Open(ctx context.Context, conn net.Conn) (Asker, error) {
	conn, err := overTLS(ctx, conn, s.TLS, "http/1.1")
	if err != nil {
		return nil, ofMetrics(err)
	}
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.Address+s.Path, http.NoBody)
		if err != nil {
			return &probe.Unaskable{Why: fmt.Sprintf("servers.probe.progress.path is invalid: %v", err)}
		}
		req.Close = true
		req.Header = http.Header{"User-Agent": {userAgent}, "Accept": {accepted}, "Accept-Encoding": {"gzip"}}
		if err := authorize(req, s.Credentials); err != nil {
			return err
		}
		var question bytes.Buffer // one write sends the question in one packet
		if err := req.Write(&question); err != nil {
			return err
		}
		began := time.Now()
		_, writing := conn.Write(question.Bytes())
		page, err := s.page(conn, req)
		if err == nil {
			var work progress.Work
			if work, err = s.judge(page, began); err == nil {
				s.Tell(work)
				return nil
			}
		}
		if p, ok := errors.AsType[progress.Problem](err); ok {
			return &probe.Unaskable{Answered: true, Why: string(p)}
		}
		return ofMetrics(unanswered(conn, errors.Join(err, writing)))
	}, nil
}

func (s *Scrape) judge(page io.Reader, began time.Time) (progress.Work, error) {
	reading, err := s.Query.Read(page)
	if err != nil {
		return progress.Work{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Rule.Judge(reading, began, time.Now())
}

// page returns the metrics without their compression.
func (s *Scrape) page(conn net.Conn, req *http.Request) (io.Reader, error) {
	r := bufio.NewReader(conn)
	if first, err := r.Peek(1); err == nil && first[0] == tlsAlert && s.TLS == nil {
		return nil, progress.Problem("its metrics are behind TLS: set servers.probe.progress.tls")
	}
	resp, err := http.ReadResponse(r, req) //nolint:bodyclose // the caller closes the connection
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, s.refused(resp)
	}
	if resp.Header.Get("Content-Encoding") != "gzip" {
		return resp.Body, nil
	}
	return gzip.NewReader(resp.Body)
}

// refused says which setting to change if the server sends no metrics.
func (s *Scrape) refused(resp *http.Response) error {
	const field = "servers.probe.progress."
	code := resp.StatusCode
	start, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // only for the advice
	advice := "set " + field + "path to the path of its metrics"
	switch {
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		if s.Credentials != nil {
			refused := *s.Credentials.Refused(code)
			refused.Answered = true
			return &refused
		}
		advice = "give a credential in " + field + "headersFrom"
	case code == http.StatusNotFound:
		advice += ", or turn them on in the server"
	case code == http.StatusBadRequest && s.TLS == nil && bytes.Contains(start, []byte("HTTPS")):
		advice = "they are behind TLS. Set " + field + "tls"
	case code >= 300 && code < 400:
		advice = "it redirects" + target(resp) + ". S" + advice[1:]
	case code >= 500:
		advice = "look at the server's log"
	}
	return progress.Problem(fmt.Sprintf("it answers %s to the request for its metrics: %s", named(code), advice))
}

// ofMetrics lets a message name the settings for metrics instead of those for the health check.
func ofMetrics(err error) error {
	u, ok := errors.AsType[*probe.Unaskable](err)
	if !ok {
		return err
	}
	renamed := *u
	renamed.Why = strings.NewReplacer("servers.port", "servers.probe.progress.port", "servers.probe", "servers.probe.progress").Replace(u.Why)
	return &renamed
}

// ScrapeRate is how many times a second all observers together read a server's metrics.
const ScrapeRate = 1

// ScrapeTurn returns when the nth of several observers reads the metrics next. The observers take
// turns by their clocks. A whole number of rounds is as long as stalledAfter, so each observer reads
// the metrics just when the server has been without progress for that time.
func ScrapeTurn(now time.Time, n, of int, stalledAfter time.Duration) time.Time {
	round := scrapeRound(of, stalledAfter)
	into := time.Duration(now.UnixNano() % int64(round))
	at := now.Add(round*time.Duration(n)/time.Duration(max(1, of)) - into) // Truncate would lose the monotonic clock
	if !at.After(now) {
		at = at.Add(round)
	}
	return at
}

// scrapeRound is the time in which each observer reads the metrics once.
func scrapeRound(observers int, stalledAfter time.Duration) time.Duration {
	shortest := time.Duration(max(1, observers)) * time.Second / ScrapeRate
	return max(shortest, stalledAfter/max(1, stalledAfter/shortest))
}
