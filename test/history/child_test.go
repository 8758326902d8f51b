package history

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/process"
)

// childEnvVar makes this test binary a server or a candidate in the leader election, so that a
// test can pause a whole process. Its value is "ENDPOINT NAME INCARNATION" for a server, and
// "leader ENDPOINT NAME" for a candidate. ENDPOINT is that of etcd.
const childEnvVar = "ROLLCALL_HISTORY_CHILD"

func TestMain(m *testing.M) {
	if childArgs := os.Getenv(childEnvVar); childArgs != "" {
		child := runServerProcess
		if strings.HasPrefix(childArgs, leaderChildPrefix) {
			child = runCandidateProcess
		}
		if err := child(context.Background(), strings.Fields(childArgs)); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// spawnChild starts this test binary with a value of childEnvVar. It returns the process, which runs
// until it is killed, and its standard output.
func spawnChild(spawner *process.Spawner, childArgs string) (*process.Process, *os.File, error) {
	read, write, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer write.Close()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childEnvVar+"="+childArgs)
	cmd.Stdout, cmd.Stderr = write, os.Stderr
	p, err := spawner.Start(cmd)
	if err != nil {
		read.Close()
		return nil, nil, err
	}
	return p, read, nil
}

type singlePresence struct{}

// Lookup finds only presenceName. A client that sends a heartbeat every 2 s gets a lease of 3.5 s.
func (singlePresence) Lookup(namespace, name string) (presences.Presence, bool) {
	return presences.Presence{
		Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 10 * time.Second, Grace: 500 * time.Millisecond,
	}, namespace+"/"+name == presenceName
}

const (
	serverNamespace = "rollcall-system"
	presenceName    = "im/phone"
)

type allowAllAuthenticator struct{}

func (allowAllAuthenticator) Authenticate(context.Context, auth.Credentials) (auth.Principal, error) {
	return auth.Principal{Name: "anyone", Rights: auth.Connect}, nil
}

// runServerProcess runs a heartbeat server. It prints the server's address and that of its metrics.
func runServerProcess(ctx context.Context, fields []string) error {
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("ROLLCALL_TEST_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("life", fields[2])
	}
	registry := prometheus.NewRegistry()
	st, err := store.Open(ctx, store.Config{Endpoints: fields[:1], Logger: log, Registerer: registry})
	if err != nil {
		return err
	}
	defer st.Close()
	s, err := server.New(server.Config{
		Name: fields[1], Namespace: serverNamespace, Incarnation: fields[2], Listen: "127.0.0.1:0", Capacity: 1000,
		Store: st, Presences: singlePresence{}, Authenticator: allowAllAuthenticator{}, Logger: log, Registerer: registry,
	})
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	metricsServer := &http.Server{Handler: promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), ReadHeaderTimeout: time.Second}
	go func() { _ = metricsServer.Serve(l) }()
	defer metricsServer.Close()
	fmt.Println(s.Addr(), l.Addr())
	return s.Run(ctx)
}

// serverInstance is one process of a server. A server that is killed and started again has a new instance.
type serverInstance struct {
	id          int
	process     *process.Process
	addr        string
	metricsAddr string
}

// spawnServer starts a server that connects to etcd at endpoint.
func (w *testCluster) spawnServer(endpoint, name string) (*serverInstance, error) {
	l := &serverInstance{id: w.recorder.registerInstance(name)}
	incarnation := w.recorder.incarnation(l.id)
	p, read, err := spawnChild(w.spawner, endpoint+" "+name+" "+incarnation)
	if err != nil {
		return nil, err
	}
	defer read.Close()
	l.process = p
	line, err := bufio.NewReader(read).ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("reading the addresses of %s: %w", incarnation, err)
	}
	if _, err := fmt.Sscan(line, &l.addr, &l.metricsAddr); err != nil {
		return nil, fmt.Errorf("reading the addresses of %s from %q: %w", incarnation, line, err)
	}
	return l, nil
}

// readMetric reads a metric of the server. The name includes the labels.
func (l *serverInstance) readMetric(name string) (float64, error) {
	return process.ScrapeMetric(context.Background(), l.metricsAddr, name)
}
