package databases

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// endlessScript keeps Redis busy until it gets SCRIPT KILL.
const endlessScript = `EVAL "while true do end" 0`

func TestRedisThatRunsAnEndlessScriptHasFailed(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"without a password":                   nil,
		"with a password and the probe's user": {"--requirepass", "secret", "--user", "rollcall", "on", "nopass", "+ping", "+dbsize"},
	} {
		t.Run(name, func(t *testing.T) {
			d, p := startRedis(t, flags...), prober.NewRedisProbe(nil)
			d.checkAcceptsProbes(t, p)
			admin := d.connectToRedis(t)
			d.connectToRedis(t).send(endlessScript)
			d.checkFails(t, p, "BUSY")
			admin.run("SCRIPT KILL")
			harness.Eventually(t, "Redis works again", func() bool { return d.probeOnce(t, p) == nil })
		})
	}
}

func TestRedisWithPasswordAndWithoutTheProbesUser(t *testing.T) {
	t.Parallel()
	d, p := startRedis(t, "--requirepass", "secret"), prober.NewRedisProbe(nil)
	d.checkAcceptsProbes(t, p)
	admin := d.connectToRedis(t)
	if stats := admin.run("INFO stats"); !strings.Contains(stats, "total_error_replies:2\r") {
		t.Errorf("want one refused PING and one refused login, got %s", stats)
	}
	d.checkHangIsDetected(t, p)

	// Redis tells only clients that have logged in that it is busy.
	d.connectToRedis(t).send(endlessScript)
	harness.Eventually(t, "Redis is busy", func() bool { return strings.HasPrefix(admin.run("PING"), "-BUSY") })
	if err := d.probeOnce(t, prober.NewRedisProbe(nil)); err != nil {
		t.Errorf("the probe sees more than the manual says: %v", err)
	}
}

func TestRedisThatLoadsItsDataHasFailed(t *testing.T) {
	t.Parallel()
	d := startRedis(t, "--enable-debug-command", "yes", "--key-load-delay", "10000", "--loading-process-events-interval-bytes", "1024")
	admin := d.connectToRedis(t)
	admin.run("DEBUG POPULATE 20000")
	admin.send("DEBUG RELOAD")
	d.checkFails(t, prober.NewRedisProbe(nil), "LOADING")
}

func TestRedisReplicaWithoutPrimaryHasFailedOnlyIfItRefusesReads(t *testing.T) {
	t.Parallel()
	silentPrimary, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silentPrimary.Close()
	host, port, _ := strings.Cut(silentPrimary.Addr().String(), ":")
	d, p := startRedis(t, "--replicaof", host, port), prober.NewRedisProbe(nil)
	d.checkAcceptsProbes(t, p)
	d.connectToRedis(t).run("CONFIG SET replica-serve-stale-data no")
	d.checkFails(t, p, "MASTERDOWN")
}

func TestRedisThatCannotSaveHasNotFailed(t *testing.T) {
	t.Parallel()
	d, p := startRedis(t, "--save", "3600 1"), prober.NewRedisProbe(nil)
	if err := os.Mkdir(filepath.Join(d.dataDir, "dump.rdb"), 0o700); err != nil { // takes the place of the file
		t.Fatal(err)
	}
	admin := d.connectToRedis(t)
	admin.run("BGSAVE")
	harness.Eventually(t, "Redis refuses PING", func() bool { return strings.HasPrefix(admin.run("PING"), "-MISCONF") })
	d.checkAcceptsProbes(t, p)
	admin.send(endlessScript)
	d.checkFails(t, p, "BUSY")
}

func TestRedisAtItsConnectionLimitHasNotFailed(t *testing.T) {
	t.Parallel()
	d := startRedis(t, "--maxclients", "1")
	d.connectToRedis(t)
	d.checkRefusesProbe(t, prober.NewRedisProbe(nil), "raise maxclients")
}

func startRedis(t *testing.T, flags ...string) *databaseServer {
	t.Helper()
	port, dir := freePort(t), t.TempDir()
	d := startDatabase(t, port, append([]string{
		findProgram(t, "redis-server"), "--bind", "127.0.0.1", "--port", port, "--dir", dir, "--save", "", "--lua-time-limit", "10",
	}, flags...)...)
	d.dataDir = dir
	return d
}

// redisClient is a client that has logged in.
type redisClient struct {
	t       *testing.T
	conn    net.Conn
	answers *bufio.Reader
}

func (d *databaseServer) connectToRedis(t *testing.T) *redisClient {
	t.Helper()
	conn := d.connect(t)
	c := &redisClient{t, conn, bufio.NewReader(conn)}
	c.run("AUTH default secret")
	return c
}

func (c *redisClient) send(command string) {
	c.t.Helper()
	if _, err := io.WriteString(c.conn, command+"\r\n"); err != nil {
		c.t.Fatal(err)
	}
}

// run returns the answer to a command, which must be a line or a string.
func (c *redisClient) run(command string) string {
	c.t.Helper()
	c.send(command)
	line, err := c.answers.ReadString('\n')
	if err != nil {
		c.t.Fatal(err)
	}
	var length int
	if n, _ := fmt.Sscanf(line, "$%d", &length); n == 0 {
		return line
	}
	text := make([]byte, length+len("\r\n"))
	if _, err := io.ReadFull(c.answers, text); err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}
