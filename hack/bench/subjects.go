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
)

// subject is a server to measure.
type subject struct {
	name, version string // version is empty for Rollcall
	start         func(context.Context, plan) (*running, error)
	// load makes the clients; nil: they are pockets.
	load func(address string) (clients, error)
	// udp: the clients send datagrams.
	udp bool
}

// title returns the name for tables.
func (s subject) title() string { return strings.TrimSpace(s.name + " " + s.version) }

// running is a server that is being measured.
type running struct {
	pid     int
	address string
	stop    func() error
	etcd    *controlplane.Etcd // has its sessions; nil: it keeps them in memory only
}

// subjects returns Rollcall, and all peers that are installed. First come the servers for plain TCP.
func (p plan) subjects(ctx context.Context) []subject {
	all := []subject{{name: "Rollcall", start: startRollcall("rollcall"), load: newLoad}}
	others := []subject{{name: "Rollcall-TLS", start: startRollcall("rollcall-tls"), load: newTLSLoad}}
	for _, r := range peers {
		plain, secure := r.found(ctx)
		if len(plain) == 0 {
			fmt.Fprintf(os.Stderr, "%s isn't measured: there is no program %q in $PATH\n", r.name, r.program)
		}
		all, others = append(all, plain...), append(others, secure...)
	}
	all = append(all, mochi(p.mochi)...)
	return append(append(all, others...), subject{name: "Rollcall-UDP", start: startRollcall("rollcall-udp"), udp: true})
}

// startRollcall starts a heartbeat server with its own etcd, which isn't measured. serve is the
// parameter how of serveRollcall.
func startRollcall(serve string) func(context.Context, plan) (*running, error) {
	return func(ctx context.Context, p plan) (*running, error) {
		s, err := newStores(ctx)
		if err != nil {
			return nil, err
		}
		r, err := s.rollcall(ctx, p, serve, "server-0", s.stop)
		if err != nil {
			return nil, errors.Join(err, s.stop())
		}
		r.etcd = s.etcd
		return r, nil
	}
}

// stores are what heartbeat servers have in common: an etcd, and a directory with a certificate.
type stores struct {
	etcd *controlplane.Etcd
	dir  string
}

func newStores(ctx context.Context) (*stores, error) {
	dir, err := os.MkdirTemp("", "rollcall-bench-")
	if err != nil {
		return nil, err
	}
	err = writeSelfSigned(dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	etcd, err := controlplane.StartEtcd(ctx, controlplane.EtcdConfig{})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &stores{etcd, dir}, nil
}

func (s *stores) stop() error { return errors.Join(s.etcd.Stop(), os.RemoveAll(s.dir)) }

// rollcall starts a heartbeat server. after is called when it has ended.
func (s *stores) rollcall(ctx context.Context, p plan, serve, name string, after func() error) (*running, error) {
	address, _, err := freeAddress()
	if err != nil {
		return nil, err
	}
	cmd, err := itself("-serve", serve, "-listen", address, "-etcd", s.etcd.Endpoint(), "-name", name, "-certificate", s.dir,
		"-loops", strconv.Itoa(p.loops), "-gc-percent", strconv.Itoa(p.percent))
	if err != nil {
		return nil, err
	}
	return start(ctx, cmd, address, after)
}

// itself runs this program again as a server.
func itself(args ...string) (*exec.Cmd, error) {
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return exec.Command(path, args...), nil
}

// start starts a server and waits until it accepts connections. after is called when it has
// ended.
func start(ctx context.Context, cmd *exec.Cmd, address string, after func() error) (*running, error) {
	cmd.Stderr = os.Stderr
	children := process.NewSpawner()
	stop := func() error {
		children.Close()
		if after != nil {
			return after()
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
			return &running{pid: child.PID(), address: address, stop: stop}, nil
		}
		select {
		case <-child.Done():
			return nil, errors.Join(errors.New("it ended by itself"), child.Err(), stop())
		default:
		}
		if rest(ctx, 20*time.Millisecond) != nil {
			return nil, errors.Join(err, stop())
		}
	}
}

// freeAddress returns a free loopback address that wasn't used before.
func freeAddress() (string, int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", 0, err
	}
	defer l.Close()
	return l.Addr().String(), l.Addr().(*net.TCPAddr).Port, nil
}
