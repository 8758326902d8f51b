//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/controllers"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

const (
	// sessionsPerBurst is the number of sessions that start or end at the same time in the burst
	// measurements. The other benchmarks use the same number of clients.
	sessionsPerBurst = 18_000
	// sessionChurnRatioPerMinute is the share of sessions that begin or end in a minute.
	sessionChurnRatioPerMinute = 0.05
	maxConcurrentHTTPRequests  = 16
)

// sessionBench measures the load that a very large number of sessions, such as a million, puts on etcd. It
// starts the sessions over HTTP, because one process can't hold that many connections.
type sessionBench struct {
	benchConfig
	server          *serverProcess
	etcd            *controlplane.Etcd
	client          *http.Client
	startedSessions int
	endedSessions   int
	tableRows       [][2]string
}

// measureSessions begins n sessions on one server, and measures the load of etcd.
func (p benchConfig) measureSessions(ctx context.Context, n int) (err error) {
	etcd, err := controlplane.StartEtcd(ctx, controlplane.EtcdConfig{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, etcd.Stop()) }()
	address, _, err := freeAddress()
	if err != nil {
		return err
	}
	cmd, err := reexecCommand("-serve", "rollcall-http", "-listen", address, "-etcd", etcd.Endpoint(), "-sessions", strconv.Itoa(n))
	if err != nil {
		return err
	}
	server, err := startServerProcess(ctx, cmd, address, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.stop()) }()
	m := &sessionBench{benchConfig: p, server: server, etcd: etcd, client: &http.Client{
		Transport: &http.Transport{MaxIdleConnsPerHost: maxConcurrentHTTPRequests}, Timeout: time.Minute,
	}}
	for _, part := range []func(context.Context, int) error{m.measureSessionCreation, m.measureIdle, m.measureBursts, m.measureChurn, m.measureControllerSync} {
		if err := part(ctx, n); err != nil {
			return err
		}
	}
	table := m.formatMarkdown(n)
	fmt.Print(table)
	if p.markdownOutputPath == "" {
		return nil
	}
	return os.WriteFile(p.markdownOutputPath, []byte(table), 0o644)
}

// sendRequest begins or ends a session. If the server is busy, it tries again.
func (m *sessionBench) sendRequest(ctx context.Context, method string, id int) error {
	for {
		r, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("http://%s/v1/beats/bench/clients/client-%07d?interval=1h", m.server.address, id), http.NoBody)
		if err != nil {
			return err
		}
		resp, err := m.client.Do(r)
		if err != nil {
			return err
		}
		_, _ = io.Copy(io.Discard, resp.Body) // drain the body, so that the connection can be reused
		resp.Body.Close()
		switch resp.StatusCode {
		case http.StatusOK, http.StatusNoContent:
			return nil
		case http.StatusServiceUnavailable:
			if err := sleep(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		default:
			return fmt.Errorf("%s of client %d: %s", method, id, resp.Status)
		}
	}
}

// sendRequests sends one request each for n consecutive client IDs, starting at from.
func (m *sessionBench) sendRequests(ctx context.Context, method string, from, n int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentHTTPRequests)
	var done atomic.Int64
	for i := range n {
		group.Go(func() error {
			if k := done.Add(1); k%100_000 == 0 {
				fmt.Fprintf(os.Stderr, "%d of %d\n", k, n)
			}
			return m.sendRequest(ctx, method, from+i)
		})
	}
	return group.Wait()
}

func (m *sessionBench) startSessions(ctx context.Context, n int) error {
	m.startedSessions += n
	return m.sendRequests(ctx, http.MethodPut, m.startedSessions-n, n)
}

func (m *sessionBench) endSessions(ctx context.Context, n int) error {
	m.endedSessions += n
	return m.sendRequests(ctx, http.MethodDelete, m.endedSessions-n, n)
}

func (m *sessionBench) addRow(name, format string, values ...any) {
	m.tableRows = append(m.tableRows, [2]string{name, fmt.Sprintf(format, values...)})
	fmt.Fprintf(os.Stderr, "%s: %s\n", name, fmt.Sprintf(format, values...))
}

func (m *sessionBench) measureSessionCreation(ctx context.Context, n int) error {
	start := time.Now()
	if err := m.startSessions(ctx, n); err != nil {
		return err
	}
	l, since, err := waitForEtcdQuiet(ctx, m.etcd)
	if err != nil {
		return err
	}
	memory, err := residentMemoryBytes(m.server.pid)
	if err != nil {
		return err
	}
	m.addRow("until all were connected and written", "%.0f s, %.0f sessions in a write", since.Sub(start).Seconds(), l.puts/l.revision)
	m.addRow("etcd", "%.0f MB on disk, %.0f MB in memory", l.dbSizeBytes/1e6, l.residentBytes/1e6)
	m.addRow("the server's memory", "%.0f MB, %.0f B per session", float64(memory)/1e6, float64(memory)/float64(n))
	return nil
}

func (m *sessionBench) measureIdle(ctx context.Context, _ int) error {
	const duration = 30 * time.Second
	if err := sleep(ctx, 2*m.delayBeforeMemoryReading); err != nil { // wait until etcd's metrics no longer reflect the last requests
		return err
	}
	before, err := scrapeEtcdMetrics(ctx, m.etcd)
	if err != nil {
		return err
	}
	cpu := processCPUTime(m.server.pid)
	if err := sleep(ctx, duration); err != nil {
		return err
	}
	after, err := scrapeEtcdMetrics(ctx, m.etcd)
	if err != nil {
		return err
	}
	m.addRow("writes to etcd at rest", "%.0f in %v", after.revision-before.revision, duration)
	m.addRow("the server's CPU at rest", "%.2f %% of a core", 100*(processCPUTime(m.server.pid)-cpu).Seconds()/duration.Seconds())
	return nil
}

func (m *sessionBench) measureBursts(ctx context.Context, _ int) error {
	for _, b := range []struct {
		description string
		action      func(context.Context, int) error
	}{{"come", m.startSessions}, {"go", m.endSessions}} {
		before, err := scrapeEtcdMetrics(ctx, m.etcd)
		if err != nil {
			return err
		}
		start := time.Now()
		if err := b.action(ctx, sessionsPerBurst); err != nil {
			return err
		}
		requestTime := time.Since(start)
		after, since, err := waitForEtcdQuiet(ctx, m.etcd)
		if err != nil {
			return err
		}
		m.addRow(fmt.Sprintf("%d %s within %.1f s", sessionsPerBurst, b.description, requestTime.Seconds()), "written %.1f s after the first, in %.0f writes of %.0f records",
			since.Sub(start).Seconds(), after.revision-before.revision, (after.puts-before.puts)/(after.revision-before.revision))
	}
	return nil
}

func (m *sessionBench) measureChurn(ctx context.Context, n int) error {
	const duration = time.Minute
	before, err := scrapeEtcdMetrics(ctx, m.etcd)
	if err != nil {
		return err
	}
	cpu := processCPUTime(m.server.pid)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	perSecond := int(sessionChurnRatioPerMinute * float64(n) / duration.Seconds() / 2)
	start := time.Now()
	for range int(duration.Seconds()) {
		if err := errors.Join(m.startSessions(ctx, perSecond), m.endSessions(ctx, perSecond)); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	took := time.Since(start).Seconds()
	after, err := scrapeEtcdMetrics(ctx, m.etcd)
	if err != nil {
		return err
	}
	m.addRow(fmt.Sprintf("%.0f %% connect or leave in a minute", 100*sessionChurnRatioPerMinute), "%.1f writes per second of %.0f records, etcd: %.0f MB on disk, %.0f MB in memory",
		(after.revision-before.revision)/took, (after.puts-before.puts)/max(after.revision-before.revision, 1), after.dbSizeBytes/1e6, after.residentBytes/1e6)
	m.addRow("the server's CPU meanwhile", "%.1f %% of a core", 100*(processCPUTime(m.server.pid)-cpu).Seconds()/took)
	return nil
}

// measureControllerSync measures how long a newly started controller needs to load its state from etcd.
func (m *sessionBench) measureControllerSync(ctx context.Context, _ int) error {
	ctx, cancel := context.WithCancel(ctx)
	start := time.Now()
	s, err := store.Open(ctx, store.Config{Endpoints: []string{m.etcd.Endpoint()}})
	if err != nil {
		cancel()
		return err
	}
	err = controllers.ReadStore(ctx, s, "bench")
	m.addRow("until a new controller has read everything", "%.2f s", time.Since(start).Seconds())
	cancel()
	return errors.Join(err, s.Close())
}

func (m *sessionBench) formatMarkdown(n int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d sessions; %s, %s.\n\n| | |\n|---|---|\n", n, describeMachine(), time.Now().Format(time.DateOnly))
	for _, r := range m.tableRows {
		fmt.Fprintf(&b, "| %s | %s |\n", r[0], r[1])
	}
	return b.String()
}
