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

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/progress"
)

// MetricsScraper reads a pod's metrics, as Prometheus does. It never returns an ApplicationError, because
// unusable metrics are no evidence against the pod.
type MetricsScraper struct {
	Address, Path string
	// Credentials and TLS may be nil.
	Credentials Credentials
	TLS         *tls.Config
	Query       progress.Query
	// OnWorkStatus receives the result of each scrape. It must not block.
	OnWorkStatus func(progress.WorkStatus)

	mu            sync.Mutex // guards StallDetector, because two scrapes can overlap
	StallDetector progress.StallDetector
}

// scrapeAcceptHeader lists the formats that package progress reads.
const scrapeAcceptHeader = "text/plain;version=0.0.4,application/openmetrics-text;version=1.0.0;q=0.5,*/*;q=0.1"

// Multiplexes returns false: metrics are read too seldom to keep a connection.
func (s *MetricsScraper) Multiplexes() bool { return false }

// Open sends nothing, except for a TLS handshake.
func (s *MetricsScraper) Open(ctx context.Context, conn net.Conn) (ProbeFunc, error) {
	conn, err := startTLS(ctx, conn, s.TLS, "http/1.1")
	if err != nil {
		return nil, rewriteAdviceForScrape(err)
	}
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.Address+s.Path, http.NoBody)
		if err != nil {
			return &probe.InconclusiveError{Reason: "servers.probe.progress.path is invalid: " + invalidPathAdvice}
		}
		req.Close = true
		req.Header = http.Header{"User-Agent": {userAgent}, "Accept": {scrapeAcceptHeader}, "Accept-Encoding": {"gzip"}}
		if err := addCredentials(req, s.Credentials); err != nil {
			return err
		}
		var request bytes.Buffer // Buffer the request, so that it is sent in a single packet.
		if err := req.Write(&request); err != nil {
			return err
		}
		startedAt := time.Now()
		_, writeErr := conn.Write(request.Bytes())
		page, err := s.readMetricsBody(conn, req)
		if err == nil {
			var work progress.WorkStatus
			if work, err = s.workStatusFromMetrics(page, startedAt); err == nil {
				s.OnWorkStatus(work)
				return nil
			}
		}
		if p, ok := errors.AsType[progress.MetricsError](err); ok {
			return &probe.InconclusiveError{PodAnswered: true, Reason: string(p)}
		}
		return rewriteAdviceForScrape(classifyConnError(conn, withoutEcho(errors.Join(err, writeErr), req)))
	}, nil
}

func (s *MetricsScraper) workStatusFromMetrics(page io.Reader, startedAt time.Time) (progress.WorkStatus, error) {
	readings, err := s.Query.ReadQueues(page)
	if err != nil {
		return progress.WorkStatus{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.StallDetector.JudgeQueues(readings, startedAt, time.Now())
}

// readMetricsBody returns the decompressed body of the response.
func (s *MetricsScraper) readMetricsBody(conn net.Conn, req *http.Request) (io.Reader, error) {
	r := bufio.NewReader(conn)
	if first, err := r.Peek(1); err == nil && first[0] == tlsAlertRecordType && s.TLS == nil {
		return nil, progress.MetricsError("its metrics are behind TLS: set servers.probe.progress.tls")
	}
	resp, err := http.ReadResponse(r, req) //nolint:bodyclose // the caller closes the connection
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, s.errorForStatusCode(resp)
	}
	if resp.Header.Get("Content-Encoding") != "gzip" {
		return resp.Body, nil
	}
	return gzip.NewReader(resp.Body)
}

// errorForStatusCode returns an error that names the setting to change if the pod sends no metrics.
func (s *MetricsScraper) errorForStatusCode(resp *http.Response) error {
	const field = "servers.probe.progress."
	code := resp.StatusCode
	bodyPrefix, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // the body is only used for the advice, so a read error doesn't matter
	advice := "set " + field + "path to the path of its metrics"
	switch {
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		if s.Credentials != nil {
			refused := *s.Credentials.RecordAuthFailure(code)
			refused.PodAnswered = true
			return &refused
		}
		advice = "give a credential in " + field + "headersFrom"
	case code == http.StatusNotFound:
		advice += ", or turn them on in the server"
	case code == http.StatusBadRequest && s.TLS == nil && bytes.Contains(bodyPrefix, []byte("HTTPS")):
		advice = "they are behind TLS. Set " + field + "tls"
	case code >= 300 && code < 400:
		advice = "it redirects" + describeRedirect(resp) + ". S" + advice[1:]
	case code >= 500:
		advice = "look at the server's log"
	}
	return progress.MetricsError(fmt.Sprintf("it answers %s to the request for its metrics: %s", statusLine(code), advice))
}

// rewriteAdviceForScrape rewrites an error to name the settings under servers.probe.progress instead of those
// of the health check.
func rewriteAdviceForScrape(err error) error {
	u, ok := errors.AsType[*probe.InconclusiveError](err)
	if !ok {
		return err
	}
	renamed := *u
	renamed.Reason = strings.NewReplacer("servers.port", "servers.probe.progress.port", "servers.probe", "servers.probe.progress").Replace(u.Reason)
	return &renamed
}

// ScrapesPerSecond is how many times a second all observers together read a pod's metrics.
const ScrapesPerSecond = 1

// NextScrapeAt returns when an observer should next scrape a pod's metrics. The pod's observers take
// turns by wall-clock time: total is their number, and index is the position of this one. stalledAfter is a
// multiple of the scrape interval, so that a scrape happens exactly when the pod has made no progress for
// that long.
func NextScrapeAt(now time.Time, index, total int, stalledAfter time.Duration) time.Time {
	round := scrapeInterval(total, stalledAfter)
	offset := time.Duration(now.UnixNano() % int64(round))
	at := now.Add(round*time.Duration(index)/time.Duration(max(1, total)) - offset) // Time.Truncate isn't used, because it would drop the monotonic clock reading.
	if !at.After(now) {
		at = at.Add(round)
	}
	return at
}

// scrapeInterval returns the time between two scrapes of a pod by the same observer.
func scrapeInterval(observers int, stalledAfter time.Duration) time.Duration {
	shortest := time.Duration(max(1, observers)) * time.Second / ScrapesPerSecond
	return max(shortest, stalledAfter/max(1, stalledAfter/shortest))
}
