package databases

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/probe/prober"
	"github.com/rollcall-dev/rollcall/internal/tls/pki"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// probeCount is how many probe requests a database gets. MySQL blocks clients after 100 incomplete logins.
const probeCount = 110

var insecureTLSConfig = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // the databases sign their certificates themselves

func TestPostgreSQL(t *testing.T) {
	t.Parallel()
	d := startPostgreSQL(t, "host all all 127.0.0.1/32 scram-sha-256")
	d.checkAcceptsProbes(t, prober.NewPostgreSQLProbe(nil))
	d.checkRefusesProbe(t, prober.NewPostgreSQLProbe(insecureTLSConfig), "remove tls")
	d.checkHangIsDetected(t, prober.NewPostgreSQLProbe(nil))
}

func TestPostgreSQLThatRequiresTLS(t *testing.T) {
	t.Parallel()
	d := startPostgreSQL(t, "hostssl all all 127.0.0.1/32 scram-sha-256", "-c", "ssl=on")
	d.checkAcceptsProbes(t, prober.NewPostgreSQLProbe(insecureTLSConfig))
	d.checkRefusesProbe(t, prober.NewPostgreSQLProbe(nil), "set servers.probe.tcp.tls")
}

// startPostgreSQL starts a server with one rule in pg_hba.conf. PostgreSQL refuses to run as root, so root
// starts it in a user namespace.
func startPostgreSQL(t *testing.T, hbaRule string, flags ...string) *databaseServer {
	t.Helper()
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	var commandPrefix []string
	if os.Getuid() == 0 {
		commandPrefix = []string{"unshare", "--user", "--map-user=1000", "--map-group=1000"}
		if exec.Command(commandPrefix[0], append(commandPrefix[1:], "true")...).Run() != nil {
			t.Skip("PostgreSQL refuses to run as root, and this machine has no user namespaces")
		}
	}
	runSetupCommand(t, append(commandPrefix, findProgram(t, "initdb"), "-D", data, "--no-locale", "--no-sync")...)
	if err := os.WriteFile(filepath.Join(data, "pg_hba.conf"), []byte(hbaRule+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	authority, err := pki.NewAuthority("test", pki.ECDSA, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for file, text := range map[string][]byte{"server.crt": authority.Cert, "server.key": authority.Key} {
		if err := os.WriteFile(filepath.Join(data, file), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	port := freePort(t)
	return startDatabase(t, port, append(append(commandPrefix, findProgram(t, "postgres"), "-D", data, "-p", port, "-c", "listen_addresses=127.0.0.1",
		"-c", "unix_socket_directories="), flags...)...)
}

func TestMySQL(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mysqld, data := findProgram(t, "mysqld"), filepath.Join(dir, "data")
	runSetupCommand(t, mysqld, "--no-defaults", "--initialize-insecure", "--user=root", "--datadir="+data)
	d := startMySQL(t, dir, mysqld, "--mysqlx=OFF", "--log-error-verbosity=3")
	d.checkAcceptsProbes(t, &prober.MySQLProbe{})
	d.checkAcceptsProbes(t, &prober.MySQLProbe{TLS: insecureTLSConfig})
	d.checkHangIsDetected(t, &prober.MySQLProbe{})
}

func TestMariaDB(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mariadbd := findProgram(t, "mariadbd")
	runSetupCommand(t, findProgram(t, "mariadb-install-db"), "--no-defaults", "--user=root", "--datadir="+filepath.Join(dir, "data"))
	d := startMySQL(t, dir, mariadbd, "--log-warnings=9")
	d.checkAcceptsProbes(t, &prober.MySQLProbe{})
	d.checkRefusesProbe(t, &prober.MySQLProbe{TLS: insecureTLSConfig}, "remove tls")
	fromOtherHost := *d
	fromOtherHost.probeSourceIP = net.IPv4(127, 0, 0, 2)
	fromOtherHost.checkRefusesProbe(t, &prober.MySQLProbe{}, "create the user")
	d.checkHangIsDetected(t, &prober.MySQLProbe{})
}

// startMySQL starts a server that has a user for the probe.
func startMySQL(t *testing.T, dir, program string, flags ...string) *databaseServer {
	t.Helper()
	create := filepath.Join(dir, "create.sql")
	if err := os.WriteFile(create, []byte("CREATE USER rollcall@'127.0.0.1';\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	port := freePort(t)
	return startDatabase(t, port, append([]string{
		program, "--no-defaults", "--user=root", "--datadir=" + filepath.Join(dir, "data"), "--socket=" + filepath.Join(dir, "socket"),
		"--bind-address=127.0.0.1", "--port=" + port, "--init-file=" + create,
	}, flags...)...)
}

func TestRedisWithPassword(t *testing.T) {
	t.Parallel()
	port := freePort(t)
	d := startDatabase(t, port, findProgram(t, "redis-server"), "--bind", "127.0.0.1", "--port", port, "--save", "", "--requirepass", "secret")
	d.checkAcceptsProbes(t, prober.NewRedisProbe(nil))
	d.checkHangIsDetected(t, prober.NewRedisProbe(nil))
}

func (d *databaseServer) probeOnce(t *testing.T, protocol prober.Protocol) error {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: d.probeSourceIP}}
	conn, err := dialer.DialContext(t.Context(), "tcp", d.address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	sendProbe, err := protocol.Open(t.Context(), conn)
	if err != nil {
		return err
	}
	return sendProbe(t.Context())
}

// checkAcceptsProbes checks that the database accepts many probe requests in a row, and doesn't log each of
// them.
func (d *databaseServer) checkAcceptsProbes(t *testing.T, protocol prober.Protocol) {
	t.Helper()
	before := d.readLog(t)
	for i := range probeCount {
		if err := d.probeOnce(t, protocol); err != nil {
			t.Fatalf("question %d: %v", i+1, err)
		}
	}
	if logged := strings.TrimPrefix(d.readLog(t), before); strings.Count(logged, "\n") >= probeCount {
		t.Errorf("it logs %s", logged)
	}
}

// checkRefusesProbe checks that the database refuses the probe, and that the reason contains the advice.
func (d *databaseServer) checkRefusesProbe(t *testing.T, protocol prober.Protocol, advice string) {
	t.Helper()
	err := d.probeOnce(t, protocol)
	if refusal, ok := errors.AsType[*probe.InconclusiveError](err); !ok || !refusal.ServerAnswered || !strings.Contains(refusal.Reason, advice) {
		t.Errorf("%v; want a refusal with the advice %q", err, advice)
	}
}

// checkHangIsDetected pauses and resumes the database, and checks that the prober detects both.
func (d *databaseServer) checkHangIsDetected(t *testing.T, protocol prober.Protocol) {
	t.Helper()
	metrics, err := prober.NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	var lastResult atomic.Value
	p, err := prober.New(prober.Config{
		Server: "shop/db-0", Address: d.address, Limits: probe.Limits{AnswerTime: 500 * time.Millisecond, Window: time.Second},
		Protocol: protocol, Interval: prober.ServiceProbeInterval(3),
		OnObservation: func(o wire.Observation) { lastResult.Store(o.Result) }, PauseDetector: &pausedetector.Detector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
	})
	if err != nil {
		t.Fatal(err)
	}
	harness.Start(t, p)
	waitForResult := func(want wire.ProbeResult) {
		t.Helper()
		harness.Eventually(t, "the database is "+string(want), func() bool { return lastResult.Load() == want })
	}
	waitForResult(wire.ProbeOK)
	if err := d.Pause(); err != nil {
		t.Fatal(err)
	}
	waitForResult(wire.ProbeHung)
	if err := d.Resume(); err != nil {
		t.Fatal(err)
	}
	waitForResult(wire.ProbeOK)
}
