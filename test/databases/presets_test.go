package databases

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func TestCaddyPreset(t *testing.T) {
	t.Parallel()
	silentBackend, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silentBackend.Close()
	port, metricsPort, dir := freePort(t), freePort(t), t.TempDir()
	config := filepath.Join(dir, "Caddyfile")
	text := fmt.Sprintf("{\nadmin off\ndefault_bind 127.0.0.1\nmetrics\n}\n:%s {\nrespond /healthz 200\nreverse_proxy %s\n}\n:%s {\nmetrics\n}\n", port, silentBackend.Addr(), metricsPort)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	d := startDatabase(t, port, "env", "XDG_CONFIG_HOME="+dir, "XDG_DATA_HOME="+dir, findProgram(t, "caddy"), "run", "--config", config)
	m := newPresetReader(t, "caddy", metricsPort)
	checkHealth := func() { d.sendHTTP(t, "GET /healthz", "").Read(make([]byte, 1)) }
	checkHealth()
	m.checkIdle()
	m.checkCountsWork(checkHealth)
	d.sendHTTP(t, "GET /", "")
	m.checkStalled()
}

func TestEtcdPreset(t *testing.T) {
	t.Parallel()
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	programs, err := assets.Find(root)
	if err != nil || testing.Short() {
		t.Skipf("starts etcd (%v)", err)
	}
	ports, peers := []string{freePort(t), freePort(t)}, []string{"http://127.0.0.1:" + freePort(t), "http://127.0.0.1:" + freePort(t)}
	var members []*databaseServer
	for i, name := range []string{"a", "b"} {
		url := "http://127.0.0.1:" + ports[i]
		members = append(members, startDatabase(t, ports[i], filepath.Join(programs, "etcd"), "--name="+name, "--data-dir="+t.TempDir(), "--unsafe-no-fsync",
			"--listen-client-urls="+url, "--advertise-client-urls="+url, "--listen-peer-urls="+peers[i], "--initial-advertise-peer-urls="+peers[i],
			"--initial-cluster=a="+peers[0]+",b="+peers[1]))
	}
	m := newPresetReader(t, "etcd", ports[0])
	put := func() net.Conn { return members[0].sendHTTP(t, "POST /v3/kv/put", `{"key":"YQ=="}`) }
	m.checkIdle()
	m.checkCountsWork(func() { put().Read(make([]byte, 1)) })
	if err := members[1].Pause(); err != nil {
		t.Fatal(err)
	}
	put()
	m.checkStalled()
}

func TestPostgreSQLPreset(t *testing.T) {
	t.Parallel()
	exporter, metricsPort := findProgram(t, "prometheus-postgres-exporter"), freePort(t)
	d := startPostgreSQL(t, "host all all 127.0.0.1/32 trust", "-c", "autovacuum=off")
	admin := d.logInToPostgreSQL(t, "postgres")
	writePostgreSQLMessage(t, admin, "Q", "CREATE DATABASE shop\x00")
	waitForPostgreSQL(t, admin)
	startDatabase(t, metricsPort, "env", "DATA_SOURCE_NAME=postgresql://postgres@"+d.address+"/postgres?sslmode=disable", exporter, "--web.listen-address=127.0.0.1:"+metricsPort)
	m := newPresetReader(t, "postgresql", metricsPort)
	m.checkIdle()
	m.checkCountsWork(func() {
		client := d.logInToPostgreSQL(t, "shop")
		writePostgreSQLMessage(t, client, "Q", "SELECT 1\x00")
		waitForPostgreSQL(t, client)
		client.Close() // PostgreSQL then updates its statistics at once
	})
	writePostgreSQLMessage(t, d.logInToPostgreSQL(t, "shop"), "Q", "SELECT pg_sleep(3600)\x00")
	m.checkStalled()
}

// sendHTTP sends a request, and doesn't wait for the answer.
func (d *databaseServer) sendHTTP(t *testing.T, methodAndPath, body string) net.Conn {
	t.Helper()
	conn := d.connect(t)
	if _, err := fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: test\r\nContent-Length: %d\r\n\r\n%s", methodAndPath, len(body), body); err != nil {
		t.Fatal(err)
	}
	return conn
}

// presetReader reads the metrics of a real server with a preset of the progress probe.
type presetReader struct {
	t     *testing.T
	url   string
	query progress.Query
}

func newPresetReader(t *testing.T, name, port string) *presetReader {
	t.Helper()
	parse := func(texts []string) (selectors []progress.MetricSelector) {
		for _, text := range texts {
			s, err := progress.ParseMetricSelector(text)
			if err != nil {
				t.Fatal(err)
			}
			selectors = append(selectors, s)
		}
		return selectors
	}
	preset := progress.Presets[name]
	return &presetReader{t, "http://127.0.0.1:" + port + "/metrics", progress.Query{WaitingGauges: parse(preset.WaitingWorkSelectors), DoneCounters: parse(preset.WorkDoneSelectors)}}
}

// read waits until the server sends metrics that have everything that the preset names.
func (m *presetReader) read() (reading progress.MetricsReading) {
	m.t.Helper()
	var lastProblem progress.MetricsError
	harness.Eventually(m.t, "the preset finds its metrics", func() bool {
		resp, err := http.Get(m.url)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		reading, err = m.query.Read(resp.Body)
		if problem, ok := errors.AsType[progress.MetricsError](err); ok && problem != lastProblem {
			m.t.Log(problem)
			lastProblem = problem
		}
		return err == nil
	})
	return reading
}

// waitUntilSteady waits until several scrapes in a row show no work done, while requests wait or don't wait.
func (m *presetReader) waitUntilSteady(what string, doRequestsWait bool) {
	m.t.Helper()
	harness.Eventually(m.t, what, func() bool {
		first := m.read()
		return first.WaitingGaugesSum > 0 == doRequestsWait && m.read() == first && m.read() == first
	})
}

func (m *presetReader) checkIdle() {
	m.t.Helper()
	m.waitUntilSteady("no request waits, and scrapes don't count as work", false)
}

func (m *presetReader) checkStalled() {
	m.t.Helper()
	m.waitUntilSteady("a request waits, and no work gets done", true)
}

func (m *presetReader) checkCountsWork(work func()) {
	m.t.Helper()
	before := m.read()
	work()
	harness.Eventually(m.t, "the metrics show the work", func() bool { return m.read().DoneCountersSum > before.DoneCountersSum })
}
