package server_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/test/process"
)

// childEtcdEnv names an environment variable. If it is set, this binary runs a server on that etcd endpoint,
// so that a test can stall a whole process.
const childEtcdEnv = "ROLLCALL_TEST_CHILD_OF"

func TestMain(m *testing.M) {
	if endpoint := os.Getenv(childEtcdEnv); endpoint != "" {
		if err := serveAsChild(endpoint); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	flag.Parse()
	if !slices.ContainsFunc(os.Args, func(a string) bool { return strings.HasPrefix(a, "-test.parallel") }) {
		_ = flag.Set("test.parallel", "8") // tests mostly wait, for leases and timers
	}
	goleak.VerifyTestMain(m,
		// etcd's own goroutine.
		goleak.IgnoreAnyFunction("github.com/golang/glog.(*fileSink).flushDaemon"),
	)
}

// childTLSEnv names an environment variable. If it is set, the child also listens for TLS and datagrams. The
// variable contains the files of its certificate and key, one per line.
const childTLSEnv = "ROLLCALL_TEST_CHILD_TLS"

// serveAsChild runs a server until the parent process ends.
func serveAsChild(endpoint string) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("ROLLCALL_TEST_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	st, err := store.Open(ctx, store.Config{Endpoints: []string{endpoint}, Logger: log, Registerer: prometheus.NewRegistry()})
	if err != nil {
		return err
	}
	defer st.Close()
	config := server.Config{
		Name: "child", Namespace: "rollcall-system", Incarnation: "child.1", Listen: "127.0.0.1:0", Capacity: 1000,
		Store: st, Presences: testPresences, Authenticator: passwordAuthenticator{}, Logger: log, Registerer: prometheus.NewRegistry(), Loops: configuredLoops(),
	}
	if cert, key, ok := strings.Cut(os.Getenv(childTLSEnv), "\n"); ok {
		shown, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return err
		}
		config.ListenTLS, config.ListenUDP, config.TLS = "127.0.0.1:0", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{shown}}
	}
	s, err := server.New(config)
	if err != nil {
		return err
	}
	fmt.Println(s.Addr(), s.AddrTLS())
	return s.Run(ctx)
}

// childServer is a server in another process.
type childServer struct {
	t       testing.TB
	addr    string
	tlsAddr string // equal to addr without TLS
	process *os.Process
}

func startChild(t testing.TB, endpoint string, env ...string) *childServer {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(append(os.Environ(), childEtcdEnv+"="+endpoint), env...)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c := &childServer{t: t, process: cmd.Process}
	t.Cleanup(func() {
		c.signal(syscall.SIGCONT)
		in.Close()
		kill := time.AfterFunc(testTimeout, func() { cmd.Process.Kill() })
		defer kill.Stop()
		if err := cmd.Wait(); err != nil {
			t.Errorf("child: %v", err)
		}
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("no output from the child process: %v", err)
	}
	c.addr, c.tlsAddr, _ = strings.Cut(strings.TrimSpace(line), " ")
	return c
}

func (c *childServer) signal(s syscall.Signal) {
	c.t.Helper()
	err := c.process.Signal(s)
	if err == nil && s == syscall.SIGSTOP {
		err = process.WaitUntilStopped(c.process.Pid)
	}
	if err != nil {
		c.t.Errorf("signal the child: %v", err)
	}
}
