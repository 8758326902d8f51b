package servers

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// serverConfigEnv is the environment variable that makes the test binary run as a server. It contains a
// processConfig as JSON.
const serverConfigEnv = "ROLLCALL_TEST_SERVER"

// processConfig configures a server process.
type processConfig struct {
	Endpoints   []string
	Name        string
	Listen      string
	ConnectRate float64
	Capacity    int
	Grace       time.Duration
	Cert, Key   string
}

// InitTestMain must be called first in TestMain. If Start has launched this process as a heartbeat server, it serves
// until stdin is closed, and never returns. Otherwise it parses the flags.
func InitTestMain() {
	value := os.Getenv(serverConfigEnv)
	if value == "" {
		setDefaultParallelism()
		return
	}
	if err := runServer(value); err != nil {
		fmt.Fprintln(os.Stderr, "server:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// setDefaultParallelism runs six tests at the same time, unless the flag -parallel is set. Tests with servers
// wait most of the time, so Go's default, the number of processors, is too low.
func setDefaultParallelism() {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		_ = flag.Set("test.parallel", "6")
	}
}

func runServer(configJSON string) error {
	var cfg processConfig
	if err := json.Unmarshal([]byte(configJSON), &cfg); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	st, err := store.Open(ctx, store.Config{Endpoints: cfg.Endpoints})
	if err != nil {
		return err
	}
	defer func() { _ = st.Close() }() // an error doesn't matter when the process ends
	faults := transport.NewFaults()
	config := server.Config{
		Name: cfg.Name, Namespace: Namespace, Incarnation: Incarnation(cfg.Name), Listen: cfg.Listen, Capacity: cfg.Capacity,
		ConnectRate: cfg.ConnectRate, ConnectBurst: int(cfg.ConnectRate / 10),
		Store: st, Presences: fakePresences{cfg.Grace}, Authenticator: fakeAuthenticator{}, Faults: faults, Logger: slog.New(slog.DiscardHandler),
	}
	if cfg.Cert != "" {
		cert, err := tls.LoadX509KeyPair(cfg.Cert, cfg.Key)
		if err != nil {
			return err
		}
		config.Listen, config.ListenTLS, config.ListenUDP = "", cfg.Listen, cfg.Listen
		config.TLS = &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{cert}}
	}
	s, err := server.New(config)
	if err != nil {
		return err
	}
	go readAnswerDelaysFromStdin(faults, stop)
	go func() {
		for tick := time.NewTicker(10 * time.Millisecond); s.Ready() != nil; <-tick.C {
		}
		fmt.Println(s.Addr())
	}()
	if err := s.Run(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	return nil
}

// readAnswerDelaysFromStdin reads delays for answers from the standard input, one per line, until it ends.
func readAnswerDelaysFromStdin(f *transport.Faults, stop func()) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if d, err := time.ParseDuration(lines.Text()); err == nil {
			f.SetAnswerDelay(d)
		}
	}
	stop()
}

// fakePresences contains only the Presence im/android.
type fakePresences struct{ clientOfflineGrace time.Duration }

func (p fakePresences) Lookup(namespace, name string) (presences.Presence, bool) {
	return presences.Presence{Kind: presences.Clients, MinInterval: time.Second, MaxInterval: time.Minute, Grace: p.clientOfflineGrace},
		namespace == "im" && name == "android"
}

// fakeAuthenticator lets every client connect and watch, except with the password "wrong". The password
// "user:NAME" proves a user.
type fakeAuthenticator struct{}

func (fakeAuthenticator) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	if string(c.Password) == "wrong" {
		return auth.Principal{}, auth.ErrCredentials
	}
	name, ok := strings.CutPrefix(string(c.Password), "user:")
	if !ok {
		name = "test"
	}
	return auth.Principal{Name: name, Rights: auth.Connect | auth.Watch}, nil
}
