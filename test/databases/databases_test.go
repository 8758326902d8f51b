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

// often is how many questions a database gets. MySQL blocks clients after 100 incomplete logins.
const often = 110

var encrypted = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // the databases sign their certificates themselves

func TestPostgreSQL(t *testing.T) {
	t.Parallel()
	d := postgreSQL(t, "host all all 127.0.0.1/32 scram-sha-256")
	d.answers(t, prober.NewPostgreSQLProbe(nil))
	d.refuses(t, prober.NewPostgreSQLProbe(encrypted), "remove tls")
	d.hangs(t, prober.NewPostgreSQLProbe(nil))
}

func TestPostgreSQLThatRequiresTLS(t *testing.T) {
	t.Parallel()
	d := postgreSQL(t, "hostssl all all 127.0.0.1/32 scram-sha-256", "-c", "ssl=on")
	d.answers(t, prober.NewPostgreSQLProbe(encrypted))
	d.refuses(t, prober.NewPostgreSQLProbe(nil), "set servers.probe.tcp.tls")
}

// postgreSQL starts a server with a rule for clients. It refuses to run as root.
func postgreSQL(t *testing.T, rule string, flags ...string) *database {
	t.Helper()
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	var as []string
	if os.Getuid() == 0 {
		as = []string{"unshare", "--user", "--map-user=1000", "--map-group=1000"}
		if exec.Command(as[0], append(as[1:], "true")...).Run() != nil {
			t.Skip("PostgreSQL refuses to run as root, and this machine has no user namespaces")
		}
	}
	prepare(t, append(as, program(t, "initdb"), "-D", data, "--no-locale", "--no-sync")...)
	if err := os.WriteFile(filepath.Join(data, "pg_hba.conf"), []byte(rule+"\n"), 0o600); err != nil {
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
	return run(t, port, append(append(as, program(t, "postgres"), "-D", data, "-p", port, "-c", "listen_addresses=127.0.0.1",
		"-c", "unix_socket_directories="), flags...)...)
}

func TestMySQL(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mysqld, data := program(t, "mysqld"), filepath.Join(dir, "data")
	prepare(t, mysqld, "--no-defaults", "--initialize-insecure", "--user=root", "--datadir="+data)
	d := mySQL(t, dir, mysqld, "--mysqlx=OFF", "--log-error-verbosity=3")
	d.answers(t, &prober.MySQLProbe{})
	d.answers(t, &prober.MySQLProbe{TLS: encrypted})
	d.hangs(t, &prober.MySQLProbe{})
}

func TestMariaDB(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mariadbd := program(t, "mariadbd")
	prepare(t, program(t, "mariadb-install-db"), "--no-defaults", "--user=root", "--datadir="+filepath.Join(dir, "data"))
	d := mySQL(t, dir, mariadbd, "--log-warnings=9")
	d.answers(t, &prober.MySQLProbe{})
	d.refuses(t, &prober.MySQLProbe{TLS: encrypted}, "remove tls")
	stranger := *d
	stranger.from = net.IPv4(127, 0, 0, 2)
	stranger.refuses(t, &prober.MySQLProbe{}, "create the user")
	d.hangs(t, &prober.MySQLProbe{})
}

// mySQL starts a server that has a user for the probe.
func mySQL(t *testing.T, dir, program string, flags ...string) *database {
	t.Helper()
	create := filepath.Join(dir, "create.sql")
	if err := os.WriteFile(create, []byte("CREATE USER rollcall@'127.0.0.1';\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	port := freePort(t)
	return run(t, port, append([]string{
		program, "--no-defaults", "--user=root", "--datadir=" + filepath.Join(dir, "data"), "--socket=" + filepath.Join(dir, "socket"),
		"--bind-address=127.0.0.1", "--port=" + port, "--init-file=" + create,
	}, flags...)...)
}

func TestRedisWithPassword(t *testing.T) {
	t.Parallel()
	port := freePort(t)
	d := run(t, port, program(t, "redis-server"), "--bind", "127.0.0.1", "--port", port, "--save", "", "--requirepass", "secret")
	d.answers(t, prober.NewRedisProbe(nil))
	d.hangs(t, prober.NewRedisProbe(nil))
}

func (d *database) ask(t *testing.T, way prober.Protocol) error {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: d.from}}
	conn, err := dialer.DialContext(t.Context(), "tcp", d.address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ask, err := way.Open(t.Context(), conn)
	if err != nil {
		return err
	}
	return ask(t.Context())
}

// answers checks that the database accepts the probe again and again, and doesn't log each question.
func (d *database) answers(t *testing.T, way prober.Protocol) {
	t.Helper()
	before := d.logged(t)
	for i := range often {
		if err := d.ask(t, way); err != nil {
			t.Fatalf("question %d: %v", i+1, err)
		}
	}
	if logged := strings.TrimPrefix(d.logged(t), before); strings.Count(logged, "\n") >= often {
		t.Errorf("it logs %s", logged)
	}
}

// refuses checks that the database refuses the probe, and that the reason says what to do.
func (d *database) refuses(t *testing.T, way prober.Protocol, advice string) {
	t.Helper()
	err := d.ask(t, way)
	if refusal, ok := errors.AsType[*probe.InconclusiveError](err); !ok || !refusal.ServerAnswered || !strings.Contains(refusal.Reason, advice) {
		t.Errorf("%v; want a refusal with the advice %q", err, advice)
	}
}

// hangs stops the database, and checks that Rollcall notices, also when it goes on.
func (d *database) hangs(t *testing.T, way prober.Protocol) {
	t.Helper()
	metrics, err := prober.NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	var band atomic.Value
	p, err := prober.New(prober.Config{
		Server: "shop/db-0", Address: d.address, Limits: probe.Limits{AnswerTime: 500 * time.Millisecond, Window: time.Second},
		Protocol: way, Interval: prober.ServiceInterval(3),
		Observe: func(o wire.Observation) { band.Store(o.Result) }, PauseDetector: &pausedetector.Detector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
	})
	if err != nil {
		t.Fatal(err)
	}
	harness.Start(t, p)
	is := func(want wire.ProbeResult) {
		t.Helper()
		harness.Eventually(t, "the database is "+string(want), func() bool { return band.Load() == want })
	}
	is(wire.ProbeOK)
	if err := d.Pause(); err != nil {
		t.Fatal(err)
	}
	is(wire.ProbeHung)
	if err := d.Resume(); err != nil {
		t.Fatal(err)
	}
	is(wire.ProbeOK)
}
