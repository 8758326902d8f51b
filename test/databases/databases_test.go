package databases

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/report"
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

func TestPostgreSQLThatShutsDownHasFailed(t *testing.T) {
	t.Parallel()
	d := startPostgreSQL(t, "host all all 127.0.0.1/32 trust")
	d.logInToPostgreSQL(t, "postgres") // SIGTERM lets the server wait for this client
	d.signalPostgreSQL(t, syscall.SIGTERM)
	d.checkFails(t, prober.NewPostgreSQLProbe(nil), "shutting down")
}

func TestPostgreSQLAtItsConnectionLimitHasNotFailed(t *testing.T) {
	t.Parallel()
	d := startPostgreSQL(t, "host all all 127.0.0.1/32 trust", "-c", "max_connections=1", "-c", "superuser_reserved_connections=0")
	d.logInToPostgreSQL(t, "postgres")
	d.checkRefusesProbe(t, prober.NewPostgreSQLProbe(nil), "raise max_connections")
}

// logInToPostgreSQL opens a session that lasts until the test ends.
func (d *databaseServer) logInToPostgreSQL(t *testing.T, database string) net.Conn {
	t.Helper()
	conn := d.connect(t)
	startup := "\x00\x03\x00\x00user\x00postgres\x00database\x00" + database + "\x00\x00"
	writePostgreSQLMessage(t, conn, "", startup)
	waitForPostgreSQL(t, conn)
	return conn
}

func writePostgreSQLMessage(t *testing.T, conn net.Conn, kind, body string) {
	t.Helper()
	if _, err := conn.Write(append(binary.BigEndian.AppendUint32([]byte(kind), uint32(4+len(body))), body...)); err != nil {
		t.Fatal(err)
	}
}

// waitForPostgreSQL reads until the server is ready for a query.
func waitForPostgreSQL(t *testing.T, conn net.Conn) {
	t.Helper()
	var got []byte
	for buffer := make([]byte, 1024); !bytes.Contains(got, []byte("Z\x00\x00\x00\x05")); {
		n, err := conn.Read(buffer)
		if got = append(got, buffer[:n]...); err != nil {
			t.Fatalf("%v after %q", err, got)
		}
	}
}

// signalPostgreSQL sends a signal to the main process only.
func (d *databaseServer) signalPostgreSQL(t *testing.T, signal syscall.Signal) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(d.dataDir, "postmaster.pid"))
	if err != nil {
		t.Fatal(err)
	}
	firstLine, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(firstLine)
	if err != nil {
		t.Fatal(err)
	}
	main, err := os.FindProcess(pid)
	if err == nil {
		err = main.Signal(signal)
	}
	if err != nil {
		t.Fatal(err)
	}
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
	runSetupCommand(t, append(commandPrefix, findProgram(t, "initdb"), "-D", data, "--username=postgres", "--no-locale", "--no-sync")...)
	if err := os.WriteFile(filepath.Join(data, "pg_hba.conf"), []byte(hbaRule+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	authority, err := certificate.NewAuthority("test", certificate.ECDSA, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for file, text := range map[string][]byte{"server.crt": authority.Cert, "server.key": authority.Key} {
		if err := os.WriteFile(filepath.Join(data, file), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	port := freePort(t)
	d := startDatabase(t, port, append(append(commandPrefix, findProgram(t, "postgres"), "-D", data, "-p", port, "-c", "listen_addresses=127.0.0.1",
		"-c", "unix_socket_directories="), flags...)...)
	d.dataDir = data
	return d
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
	d.runMySQLStatement(t, "SET GLOBAL offline_mode=ON")
	d.checkFails(t, &prober.MySQLProbe{}, "offline mode")
}

func TestMariaDB(t *testing.T) {
	t.Parallel()
	d := startMariaDB(t, "--log-warnings=9")
	d.checkAcceptsProbes(t, &prober.MySQLProbe{})
	d.checkRefusesProbe(t, &prober.MySQLProbe{TLS: insecureTLSConfig}, "remove tls")
	fromOtherHost := *d
	fromOtherHost.probeSourceIP = net.IPv4(127, 0, 0, 2)
	fromOtherHost.checkRefusesProbe(t, &prober.MySQLProbe{}, "create the user")
	d.checkHangIsDetected(t, &prober.MySQLProbe{})
}

func TestMariaDBAtItsConnectionLimitHasNotFailed(t *testing.T) {
	t.Parallel()
	d := startMariaDB(t, "--max-connections=10")
	for range 11 { // one more is reserved for administrators
		if _, err := d.connect(t).Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}
	d.checkRefusesProbe(t, &prober.MySQLProbe{}, "raise max_connections")
}

func TestGaleraNodeThatHasLostItsClusterHasFailed(t *testing.T) {
	t.Parallel()
	d := startMariaDB(t, "--wsrep-on", "--wsrep-provider="+findGalera(t), "--wsrep-cluster-address=gcomm://", "--binlog-format=ROW",
		"--wsrep-node-address=127.0.0.1", "--wsrep-provider-options=gcache.size=1M;gmcast.listen_addr=tcp://127.0.0.1:"+freePort(t))
	harness.Eventually(t, "the node is ready", func() bool { return d.probeOnce(t, &prober.MySQLProbe{}) == nil })
	d.runMySQLStatement(t, "SET GLOBAL wsrep_cluster_address=''")
	d.checkFails(t, &prober.MySQLProbe{}, "WSREP has not yet prepared node")
}

// findGalera returns the path of Galera's library. Without it, the test is skipped.
func findGalera(t *testing.T) string {
	t.Helper()
	const path = "/usr/lib/galera/libgalera_smm.so"
	if _, err := os.Stat(path); err != nil {
		t.Skip("Galera is missing: run hack/test-packages as root")
	}
	return path
}

func startMariaDB(t *testing.T, flags ...string) *databaseServer {
	t.Helper()
	dir, mariadbd := t.TempDir(), findProgram(t, "mariadbd")
	// A starting server deletes the temporary tables in its tmpdir, also those of other servers.
	install := []string{findProgram(t, "mariadb-install-db"), "--no-defaults", "--datadir=" + filepath.Join(dir, "data"), "--tmpdir=" + dir}
	if os.Getuid() == 0 {
		install = append(install, "--user=root")
	}
	runSetupCommand(t, install...)
	return startMySQL(t, dir, mariadbd, flags...)
}

// runMySQLStatement runs a statement as the administrator.
func (d *databaseServer) runMySQLStatement(t *testing.T, statement string) {
	t.Helper()
	runSetupCommand(t, findProgram(t, "mariadb"), "--no-defaults", "--user=admin", "--socket="+filepath.Join(d.dataDir, "..", "socket"), "--execute="+statement)
}

// startMySQL starts a server that has a user for the probe, and an administrator.
func startMySQL(t *testing.T, dir, program string, flags ...string) *databaseServer {
	t.Helper()
	create := filepath.Join(dir, "create.sql")
	if err := os.WriteFile(create, []byte("CREATE USER rollcall@'127.0.0.1';\nCREATE USER admin@localhost;\nGRANT ALL ON *.* TO admin@localhost;\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	port := freePort(t)
	d := startDatabase(t, port, append([]string{
		program, "--no-defaults", "--user=root", "--datadir=" + filepath.Join(dir, "data"), "--socket=" + filepath.Join(dir, "socket"),
		"--bind-address=127.0.0.1", "--port=" + port, "--init-file=" + create, "--tmpdir=" + dir,
	}, flags...)...)
	d.dataDir = filepath.Join(dir, "data")
	return d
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
	if refusal, ok := errors.AsType[*probe.InconclusiveError](err); !ok || !refusal.PodAnswered || !strings.Contains(refusal.Reason, advice) {
		t.Errorf("%v; want a refusal with the advice %q", err, advice)
	}
}

// checkFails waits until the database answers the probe with a failure that contains the text.
func (d *databaseServer) checkFails(t *testing.T, protocol prober.Protocol, text string) {
	t.Helper()
	harness.Eventually(t, "the database answers "+text, func() bool {
		failure, ok := errors.AsType[*prober.ApplicationError](d.probeOnce(t, protocol))
		return ok && strings.Contains(failure.Status, text)
	})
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
		Pod: "shop/db-0", Address: d.address, Limits: probe.Limits{MaxAnswerTime: 500 * time.Millisecond, OverloadWindow: time.Second},
		Protocol: protocol, Interval: wire.ServiceProbeInterval(3),
		OnObservation: func(o wire.Observation) { lastResult.Store(o.Result) }, StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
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
