package busy

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/test/installation"
	"github.com/rollcall-dev/rollcall/test/process"
)

const (
	presence     = installation.AppNamespace + "/" + installation.AppPresence
	watcherToken = "token-of-the-watcher"
)

// env is an installation with TLS, and its clients.
type env struct {
	*installation.Installation
	t                         *testing.T
	caFile, certFile, keyFile string
	crowds                    *process.Spawner
	tracker                   *tracker
}

func startEnv(t *testing.T) *env {
	dir := t.TempDir()
	e := &env{t: t, caFile: filepath.Join(dir, "ca.crt"), certFile: filepath.Join(dir, "tls.crt"), keyFile: filepath.Join(dir, "tls.key"), crowds: process.NewSpawner(), tracker: newTracker()}
	authority := certificatetest.New(t, "busy")
	authority.WriteCACert(e.caFile)
	authority.Issue("rollcall", e.certFile, e.keyFile)
	var err error
	e.Installation, err = installation.Start(t.Context(), installation.Config{
		Servers: serverCount, Agents: 3, Controllers: 1, MaxSessionsPerServer: 100_000, BinaryPath: *binary, EditArgs: e.editArgs,
		ClientsSpec: v1alpha1.ClientsSpec{Grace: &metav1.Duration{Duration: grace}, Interval: v1alpha1.IntervalBounds{Min: metav1.Duration{Duration: time.Second}}},
	})
	t.Cleanup(e.Close)
	t.Cleanup(e.crowds.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, e.LogTails())
	}
	e.tracker.watchEtcd(t, e.Etcd.Endpoint())
	e.tracker.watchAsClient(t, e.dialWatcher())
	return e
}

// editArgs turns on TLS for a component, and gives servers the watcher's token.
func (e *env) editArgs(args []string) []string {
	if args[0] != "server" {
		return append(args, e.tlsArgs("")...)
	}
	args[slices.Index(args, "--listen")] = "--tls-listen"
	tokensFile := &args[slices.Index(args, "--tokens")+1]
	tokens, err := os.ReadFile(*tokensFile)
	e.must(err)
	*tokensFile = filepath.Join(e.t.TempDir(), "tokens")
	e.must(os.WriteFile(*tokensFile, append(tokens, watcherToken+" watcher connect,watch\n"...), 0o600))
	return slices.Concat(args, []string{"--listen=", "--tls-cert", e.certFile, "--tls-key", e.keyFile}, e.tlsArgs("peer-"))
}

func (e *env) tlsArgs(prefix string) []string {
	return []string{"--" + prefix + "tls", "--" + prefix + "tls-ca", e.caFile, "--" + prefix + "tls-server-name", "rollcall"}
}

// dialWatcher connects a client that never leaves its server, so that it misses no change.
func (e *env) dialWatcher() *client.Client {
	trusted, err := client.TrustFile(e.caFile)
	e.must(err)
	trusted.ServerName = "rollcall"
	c, err := client.Dial(e.t.Context(), client.Config{Servers: e.ServerAddresses(), Presence: presence, ClientID: watcherID, Password: watcherToken, TLS: trusted, Misses: 1000})
	e.must(err)
	e.t.Cleanup(func() { c.Close() })
	return c
}

// startCrowd starts a process with clients of the Go SDK.
func (e *env) startCrowd(prefix string, count, misses int) *process.Process {
	cmd := exec.Command(*clientsBinary,
		"-prefix", prefix, "-count", strconv.Itoa(count), "-misses", strconv.Itoa(misses), "-interval", interval.String(),
		"-presence", presence, "-servers", strings.Join(e.ServerAddresses(), ","), "-token-file", e.ClientTokenFile(),
		"-tls-ca", e.caFile, "-tls-server-name", "rollcall")
	cmd.Stdout, cmd.Stderr = e.tracker.crowdOutput(e.t), os.Stderr
	p, err := e.crowds.Start(cmd)
	e.must(err)
	return p
}

// schedule says when a server may run. It repeats.
type schedule []struct {
	stopped, running time.Duration
	times            int
}

// makeServersLate applies a schedule to all servers for the time d. The channel is closed when all run again.
func (e *env) makeServersLate(s schedule, d time.Duration) <-chan struct{} {
	ctx, cancel := context.WithTimeout(e.t.Context(), d)
	var servers sync.WaitGroup
	for i := range serverCount {
		p := e.Process(installation.ServerName(i))
		servers.Go(func() {
			// Without the offset, the servers would compete for the processors in their short slices.
			_ = timing.Sleep(ctx, time.Duration(i)*200*time.Millisecond)
			for ctx.Err() == nil {
				s.applyOnce(ctx, e.t, p)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		servers.Wait()
	}()
	return done
}

func (s schedule) applyOnce(ctx context.Context, t *testing.T, p *process.Process) {
	signal := func(sig syscall.Signal, then time.Duration) {
		if err := p.Signal(sig); err != nil {
			t.Error(err)
		}
		_ = timing.Sleep(ctx, then)
	}
	for _, step := range s {
		for i := 0; i < step.times && ctx.Err() == nil; i++ {
			signal(syscall.SIGSTOP, step.stopped)
			signal(syscall.SIGCONT, step.running)
		}
	}
}

func (e *env) waitUntil(at time.Time) {
	e.t.Helper()
	e.must(timing.Sleep(e.t.Context(), time.Until(at)))
}

func (e *env) waitFor(what string, done func() bool) {
	e.t.Helper()
	if err := e.WaitFor(e.t.Context(), what, 3*time.Minute, done); err != nil {
		e.t.Fatalf("%v\nLogs:\n%s", err, e.LogTails())
	}
}

func (e *env) must(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}
