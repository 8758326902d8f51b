package clients

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// patience is how long anything may take on a busy machine.
const patience = harness.WaitTimeout

// eventually waits until something is true.
var eventually = harness.Eventually

// rules are the Presences of the tests.
type rules map[string]presences.Presence

func (p rules) Lookup(namespace, name string) (presences.Presence, bool) {
	found, ok := p[namespace+"/"+name]
	return found, ok
}

func ofClients(least, most time.Duration) presences.Presence {
	return presences.Presence{Kind: presences.Clients, MinInterval: least, MaxInterval: most, Grace: time.Second}
}

// rollcall is a heartbeat server with its own etcd.
type rollcall struct {
	*server.Server
	store    *store.Store
	registry *prometheus.Registry
	log      *journal
}

// serve runs a server until the test ends. Its only token is "secret".
func serve(t *testing.T, change ...func(*server.Config)) *rollcall {
	t.Helper()
	if testing.Short() {
		t.Skip("needs etcd and the clients that hack/clients installs, and -short asks for none")
	}
	r := &rollcall{registry: prometheus.NewRegistry(), log: &journal{}}
	logger := slog.New(slog.NewTextHandler(r.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	var err error
	r.store, err = store.Open(t.Context(), store.Config{Endpoints: storetest.StartEndpoints(t), Logger: logger, Registerer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.store.Close() })
	config := server.Config{
		Name: "server-0", Namespace: "rollcall-system", Incarnation: "server-0.1", Capacity: 1000,
		Listen: "127.0.0.1:0", ListenWebSocket: "127.0.0.1:0", ListenBeats: "127.0.0.1:0",
		Store: r.store, Authenticator: tokens(t, "secret eve connect,watch"), Logger: logger, Registerer: r.registry,
		Presences: rules{"im/app": ofClients(time.Second, time.Minute), "im/short": ofClients(time.Second, time.Second)},
	}
	for _, c := range change {
		c(&config)
	}
	if r.Server, err = server.New(config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the server's log:\n%s", r.log)
		}
	})
	harness.Start(t, r)
	eventually(t, "the server is ready", func() bool { return r.Ready() == nil })
	return r
}

// tokens returns the Authenticator for a tokens file with these lines.
func tokens(t *testing.T, lines string) auth.Authenticator {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte(lines+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	a, err := auth.ReadTokens(file, false)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// journal collects the log of a server.
type journal struct {
	mu sync.Mutex
	b  strings.Builder
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.b.Write(b)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.b.String()
}

// online returns a client's record, and whether the client is online.
func (r *rollcall) online(t *testing.T, presence, client string) (record.Session, bool) {
	t.Helper()
	got, err := r.store.ReadSessions(t.Context(), []record.SessionKey{{Namespace: "im", Presence: presence, Client: client}})
	if err != nil {
		t.Fatal(err)
	}
	if got[0].Current == nil {
		return record.Session{}, false
	}
	return *got[0].Current, !got[0].Current.Offline
}

// road is a listener of a server. It counts the connections.
type road struct {
	host, port string
	made       atomic.Int32
}

func roadTo(t *testing.T, to net.Addr) *road {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &road{}
	r.host, r.port, _ = net.SplitHostPort(l.Addr().String())
	var open sync.WaitGroup
	t.Cleanup(open.Wait)
	t.Cleanup(func() { l.Close() })
	open.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			r.made.Add(1)
			far, err := net.Dial("tcp", to.String())
			if err != nil {
				near.Close()
				continue
			}
			open.Go(func() { _, _ = io.Copy(far, near); far.Close() })
			open.Go(func() { _, _ = io.Copy(near, far); near.Close() })
		}
	})
	return r
}

// output has the lines that a program prints.
type output struct {
	t     *testing.T
	lines chan string
	all   []string
}

func newOutput(t *testing.T) *output { return &output{t: t, lines: make(chan string, 4096)} }

// says waits for a line that matches.
func (o *output) says(what string) string {
	o.t.Helper()
	wanted, deadline := regexp.MustCompile(what), time.After(patience)
	for {
		select {
		case line, ok := <-o.lines:
			if !ok {
				o.t.Fatalf("the client ended without printing %q: %q", what, o.all)
			}
			o.all = append(o.all, line)
			if wanted.MatchString(line) {
				return line
			}
		case <-deadline:
			o.t.Fatalf("the client didn't print %q, but %q", what, o.all)
		}
	}
}

// run starts a program. It ends with the test at the latest.
func run(t *testing.T, env []string, program string, args ...string) *output {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		t.Fatalf("%s is missing: run hack/clients", program)
	}
	o := newOutput(t)
	cmd := exec.CommandContext(t.Context(), path, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Dir = t.TempDir() // wget writes files
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer close(o.lines)
		for s := bufio.NewScanner(out); s.Scan(); {
			o.lines <- s.Text()
		}
		if err := cmd.Wait(); err != nil {
			o.lines <- "it ended with: " + err.Error()
		} else {
			o.lines <- "it ended well"
		}
	}()
	t.Cleanup(func() {
		for range o.lines { // otherwise a full pipe would keep it from ending
		}
		<-ended
	})
	return o
}

// python runs a script with Debian's Python, which has the libraries from hack/clients.
func python(t *testing.T, script string, args ...string) *output {
	t.Helper()
	return run(t, []string{"PYTHONUNBUFFERED=1"}, "/usr/bin/python3", append([]string{"-c", script}, args...)...)
}

// node runs a script that can import MQTT.js.
func node(t *testing.T, env []string, script string, args ...string) *output {
	t.Helper()
	return run(t, env, "node", append([]string{withModules(t, script)}, args...)...)
}

// withModules writes a script to a directory where it can import MQTT.js.
func withModules(t *testing.T, script string) string {
	t.Helper()
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	modules := filepath.Join(root, "bin", "clients", "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "mqtt")); err != nil {
		t.Fatal("MQTT.js is missing: run hack/clients")
	}
	dir := t.TempDir()
	if err := os.Symlink(modules, filepath.Join(dir, "node_modules")); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "client.mjs")
	if err := os.WriteFile(file, []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// flags returns the flags that mosquitto_sub and similar programs share.
func (r *road) flags(user, password string) []string {
	return []string{"-h", r.host, "-p", r.port, "-u", user, "-P", password}
}

func (r *road) url(scheme string) string { return fmt.Sprintf("%s://%s:%s", scheme, r.host, r.port) }
