// Package servers runs real heartbeat servers and a real etcd for tests. Each server is a process,
// so that a test can suspend, kill or delay it. TestMain must call InitTestMain.
//
// The servers know one Presence, im/android, with intervals from 1 s to 1 min. They accept every
// client, except those with the password "wrong".
package servers

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/process"
)

const (
	// PresenceName is the namespace and name of the only Presence that the test servers know.
	PresenceName = "im/android"
	// Namespace of the servers.
	Namespace = "test"
)

// Incarnation returns the ID under which the process of the named server registers in etcd.
func Incarnation(name string) string { return "uid-" + name + ".1" }

// Config configures a Cluster.
type Config struct {
	// Servers is the number of servers.
	Servers int
	// Hosts are the addresses that the servers listen on. Servers without an entry use 127.0.0.1.
	Hosts []string
	// ConnectRates limit how many clients can connect to each server per second. Servers without an entry use
	// the default.
	ConnectRates []float64
	// Capacity is the number of clients for each server. Zero: 1000.
	Capacity int
	// Grace is the extra time before a silent client is offline. Zero: 20 s, so that no client goes
	// offline only because the machine is busy.
	Grace time.Duration
	// Cert and Key are PEM files. With them the servers use TLS and accept heartbeats by UDP.
	// Empty: plain TCP.
	Cert, Key string
}

// Cluster is a group of servers with their etcd.
type Cluster struct {
	// Store reads what the servers have stored.
	Store   *store.Store
	Servers []*Server
}

// Server is one server process.
type Server struct {
	// Name is "namespace/name". Address is host:port.
	Name, Address string

	t     testing.TB
	cmd   *exec.Cmd
	stdin io.WriteCloser
}

// Start starts a Cluster. It runs until the test ends.
func Start(t testing.TB, c Config) *Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("runs an etcd")
	}
	endpoints := storetest.StartEtcd(t)
	ctx, cancel := context.WithTimeout(context.Background(), harness.WaitTimeout)
	defer cancel()
	st, err := store.Open(ctx, store.Config{Endpoints: endpoints, LeaderTTL: storetest.LongLeaderTTL})
	if err != nil {
		t.Fatalf("open the store: %v", err)
	}
	t.Cleanup(func() { _ = st.Close() })
	s := &Cluster{Store: st}
	for i := range c.Servers {
		cfg := processConfig{Endpoints: endpoints, Name: fmt.Sprint("server-", i), Listen: "127.0.0.1:0", Capacity: c.Capacity, Grace: c.Grace, Cert: c.Cert, Key: c.Key}
		if i < len(c.ConnectRates) {
			cfg.ConnectRate = c.ConnectRates[i]
		}
		if i < len(c.Hosts) {
			cfg.Listen = c.Hosts[i] + ":0"
		}
		cfg.Capacity = cmp.Or(cfg.Capacity, 1000)
		cfg.Grace = cmp.Or(cfg.Grace, 20*time.Second)
		s.Servers = append(s.Servers, startServerProcess(t, cfg))
	}
	return s
}

func startServerProcess(t testing.TB, cfg processConfig) *Server {
	t.Helper()
	value, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Name: Namespace + "/" + cfg.Name, t: t, cmd: exec.Command(os.Args[0])}
	s.cmd.Env = append(os.Environ(), serverConfigEnv+"="+string(value))
	s.cmd.Stderr = os.Stderr
	if s.stdin, err = s.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.cmd.Start(); err != nil {
		t.Fatalf("start a server: %v", err)
	}
	t.Cleanup(func() {
		s.Continue() // resume the process first, because a suspended process can't notice that its stdin was closed
		_ = s.stdin.Close()
		_ = s.cmd.Wait() // an error means that the process was killed
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("%s has not begun to serve: %v", s.Name, err)
	}
	s.Address = strings.TrimSpace(line)
	return s
}

// Addresses returns the addresses of all servers.
func (s *Cluster) Addresses() []string {
	var addresses []string
	for _, srv := range s.Servers {
		addresses = append(addresses, srv.Address)
	}
	return addresses
}

// Stop suspends the process (SIGSTOP), and returns when it is suspended. The kernel still accepts
// connections and acknowledges data for it.
func (s *Server) Stop() {
	s.t.Helper()
	s.signal(syscall.SIGSTOP)
	if err := process.WaitUntilStopped(s.cmd.Process.Pid); err != nil {
		s.t.Error(err)
	}
}

// Continue resumes a suspended process.
func (s *Server) Continue() { s.signal(syscall.SIGCONT) }

// Kill kills the process (SIGKILL).
func (s *Server) Kill() { s.signal(syscall.SIGKILL) }

func (s *Server) signal(sig syscall.Signal) { _ = s.cmd.Process.Signal(sig) } // an error only means that the process has already exited

// Delay delays everything that the server sends by d.
func (s *Server) Delay(d time.Duration) {
	s.t.Helper()
	if _, err := fmt.Fprintln(s.stdin, d); err != nil {
		s.t.Errorf("make %s slow: %v", s.Name, err)
	}
}

// Recorded waits until the store has an online session of the client member on server.
func (s *Cluster) Recorded(t testing.TB, member, server string) {
	t.Helper()
	harness.Eventually(t, member+" is recorded at "+server, func() bool {
		got, err := s.Store.ReadSessions(t.Context(), []record.SessionKey{{Namespace: "im", Presence: "android", Client: member}})
		return err == nil && got[0].CurrentSession != nil && !got[0].CurrentSession.Offline && got[0].CurrentSession.Server == server
	})
}
