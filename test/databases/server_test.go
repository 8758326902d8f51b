package databases

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/process"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// databaseServer is a running database process.
type databaseServer struct {
	*process.Process
	address       string
	probeSourceIP net.IP // nil lets the kernel choose
	logPath       string
	dataDir       string
}

// findProgram returns the path of a program from hack/databases, or from PATH. Without it, the test is
// skipped.
func findProgram(t *testing.T, name string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a database")
	}
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	if path := filepath.Join(root, "bin", "databases", "bin", name); exec.Command(path, "--version").Run() == nil {
		return path
	}
	for _, path := range []string{name, "/usr/sbin/" + name} { // Debian installs servers in /usr/sbin
		if path, err := exec.LookPath(path); err == nil {
			return path
		}
	}
	if strings.HasPrefix(name, "mariadb") {
		t.Skip("MariaDB is missing: run hack/test-packages as root")
	}
	t.Skipf("%s is missing: see the output of make databases", name)
	return ""
}

// runSetupCommand runs a program that creates the files of a database.
func runSetupCommand(t *testing.T, command ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(command, " "), err, out)
	}
}

// readyLogPattern matches the lines that the databases, Caddy, etcd and postgres_exporter log when they listen.
var readyLogPattern = regexp.MustCompile("(?i)ready (to accept|for) connections|serving initial configuration|now serving peer/client/metrics|Listening on\" address")

// startDatabase starts a database that listens on a port, and waits until it is ready. It ends with the test.
func startDatabase(t *testing.T, port string, command ...string) *databaseServer {
	t.Helper()
	d := &databaseServer{address: net.JoinHostPort("127.0.0.1", port), logPath: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(d.logPath)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	spawner := process.NewSpawner()
	t.Cleanup(spawner.Close)
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	if d.Process, err = spawner.Start(cmd); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, command[0]+" is ready", func() bool {
		if !d.IsRunning() {
			t.Fatalf("%s ended: %v\n%s", command[0], d.Err(), d.readLog(t))
		}
		return readyLogPattern.MatchString(d.readLog(t))
	})
	return d
}

// connect opens a connection that lasts until the test ends.
func (d *databaseServer) connect(t *testing.T) net.Conn {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", d.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func (d *databaseServer) readLog(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(d.logPath)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func freePort(t *testing.T) string {
	t.Helper()
	return strconv.Itoa(testport.For(t))
}
