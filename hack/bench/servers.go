//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/process"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// serverUnderTest describes a server to measure.
type serverUnderTest struct {
	name, version string // version is empty for Rollcall
	start         func(context.Context, benchConfig) (*serverProcess, error)
	// newLoadGenerator creates the clients. It is nil if usesUDP is set.
	newLoadGenerator func(address string) (loadGenerator, error)
	// usesUDP reports whether the clients send their heartbeats as datagrams.
	usesUDP bool
	// isOptional means that the server is measured only if -only names it.
	isOptional bool
}

// title returns the server's name and version for the tables of results.
func (s serverUnderTest) title() string { return strings.TrimSpace(s.name + " " + s.version) }

// serverProcess is a running server that is being measured.
type serverProcess struct {
	pid     int
	address string
	stop    func() error
	etcd    *controlplane.Etcd // stores the server's sessions; nil if the server keeps them in memory only
}

// serversToMeasure returns Rollcall and all installed brokers. The servers for plain TCP come first.
func (p benchConfig) serversToMeasure(ctx context.Context) []serverUnderTest {
	all := []serverUnderTest{
		{name: "Rollcall", start: rollcallStartFunc("rollcall"), newLoadGenerator: newTCPLoad},
		serverWithUsers("Rollcall-devices", &userTokens{devicesPerUser: 2}),
		serverWithUsers("Rollcall-users", &userTokens{devicesPerUser: 1}),
		serverWithUsers("Rollcall-groups", &userTokens{devicesPerUser: 1, groupsClaim: "groups"}),
	}
	others := []serverUnderTest{{name: "Rollcall-TLS", start: rollcallStartFunc("rollcall-tls"), newLoadGenerator: newTLSLoad}}
	for _, r := range comparedBrokers {
		plain, secure := r.installedVersions(ctx)
		if len(plain) == 0 {
			fmt.Fprintf(os.Stderr, "%s isn't measured: there is no program %q in $PATH\n", r.name, r.program)
		}
		all, others = append(all, plain...), append(others, secure...)
	}
	all = append(all, mochiServersUnderTest(p.mochiBinary)...)
	return append(append(all, others...), serverUnderTest{name: "Rollcall-UDP", start: rollcallStartFunc("rollcall-udp"), usesUDP: true})
}

// rollcallStartFunc returns a function that starts a heartbeat server with its own etcd, which isn't
// measured. serve is the value of the flag -serve.
func rollcallStartFunc(serve string) func(context.Context, benchConfig) (*serverProcess, error) {
	return func(ctx context.Context, p benchConfig) (*serverProcess, error) {
		s, err := startServerDependencies(ctx)
		if err != nil {
			return nil, err
		}
		r, err := s.startRollcall(ctx, p, serve, "server-0", s.stop)
		if err != nil {
			return nil, errors.Join(err, s.stop())
		}
		r.etcd = s.etcd
		return r, nil
	}
}

// serverDependencies are what heartbeat servers share: an etcd, and a directory with a certificate.
type serverDependencies struct {
	etcd    *controlplane.Etcd
	certDir string
}

func startServerDependencies(ctx context.Context) (*serverDependencies, error) {
	dir, err := os.MkdirTemp("", "rollcall-bench-")
	if err != nil {
		return nil, err
	}
	err = writeSelfSignedCert(dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	etcd, err := controlplane.StartEtcd(ctx, controlplane.EtcdConfig{})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &serverDependencies{etcd, dir}, nil
}

func (s *serverDependencies) stop() error { return errors.Join(s.etcd.Stop(), os.RemoveAll(s.certDir)) }

// startRollcall starts a heartbeat server. onExit is called when the server has ended.
func (s *serverDependencies) startRollcall(ctx context.Context, p benchConfig, serve, name string, onExit func() error) (*serverProcess, error) {
	address, _, err := freeAddress()
	if err != nil {
		return nil, err
	}
	cmd, err := reexecCommand("-serve", serve, "-listen", address, "-etcd", s.etcd.Endpoint(), "-name", name, "-certificate", s.certDir,
		"-loops", strconv.Itoa(p.eventLoops), "-gc-percent", strconv.Itoa(p.gcPercent), "-groups-claim", p.groupsClaim)
	if err != nil {
		return nil, err
	}
	return startServerProcess(ctx, cmd, address, onExit)
}

// reexecCommand returns a command that runs this program again with other arguments.
func reexecCommand(args ...string) (*exec.Cmd, error) {
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return exec.Command(path, args...), nil
}

// startServerProcess starts a server and waits until it accepts connections. onExit is called when the server
// has ended.
func startServerProcess(ctx context.Context, cmd *exec.Cmd, address string, onExit func() error) (*serverProcess, error) {
	cmd.Stderr = os.Stderr
	children := process.NewSpawner()
	stop := func() error {
		children.Close()
		if onExit != nil {
			return onExit()
		}
		return nil
	}
	child, err := children.Start(cmd)
	if err != nil {
		return nil, errors.Join(err, stop())
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var dialer net.Dialer
	for {
		c, err := dialer.DialContext(ctx, "tcp", address)
		if err == nil {
			c.Close()
			return &serverProcess{pid: child.PID(), address: address, stop: stop}, nil
		}
		select {
		case <-child.Done():
			return nil, errors.Join(errors.New("it ended by itself"), child.Err(), stop())
		default:
		}
		if sleep(ctx, 20*time.Millisecond) != nil {
			return nil, errors.Join(err, stop())
		}
	}
}

// freeAddress returns a free loopback address that wasn't used before.
func freeAddress() (string, int, error) {
	port, err := testport.Reserve()
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)), port, err
}
