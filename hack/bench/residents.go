//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// backgroundClientCount is the number of clients that are already on the destination server when a
	// migration starts. They send pings throughout the migration.
	backgroundClientCount          = 1000
	backgroundClientPingsPerSecond = 1000
	// firstBackgroundClientID is the lowest ID of the clients that are already on the destination server. It is
	// high enough not to collide with the IDs of the migrating clients.
	firstBackgroundClientID = 500_000
)

// backgroundClientsProcess is a child process that runs the clients that are already on the destination server.
// In the benchmark's own process, the TLS handshakes of the migrating clients would distort their latency.
type backgroundClientsProcess struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
}

func startBackgroundClients(ctx context.Context, server string) (*backgroundClientsProcess, error) {
	cmd, err := reexecCommand("-serve", "residents", "-listen", server)
	if err != nil {
		return nil, err
	}
	cmd = exec.CommandContext(ctx, cmd.Path, cmd.Args[1:]...)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	b := &backgroundClientsProcess{cmd, in, bufio.NewReader(out)}
	if _, err := b.stdout.ReadString('\n'); err != nil { // the child prints a line once its clients are connected
		return nil, errors.Join(fmt.Errorf("connecting the residents: %w", err), in.Close(), cmd.Wait())
	}
	return b, nil
}

// startPinging starts the measurement, and stopAndReadP99 ends it.
func (b *backgroundClientsProcess) startPinging() error {
	_, err := fmt.Fprintln(b.stdin)
	return err
}

func (b *backgroundClientsProcess) stopAndReadP99() (time.Duration, error) {
	err := b.stdin.Close()
	line, readErr := b.stdout.ReadString('\n')
	if err = errors.Join(err, readErr, b.cmd.Wait()); err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(line[:len(line)-1], 10, 64)
	return time.Duration(n), err
}

// runBackgroundClients is the main function of the child process that backgroundClientsProcess controls.
func runBackgroundClients(server string) error {
	l := &tlsLoad{address: server, firstClientID: firstBackgroundClientID, readErr: make(chan error, 1)}
	defer l.close()
	if _, err := l.connect(backgroundClientCount, 50); err != nil {
		return err
	}
	fmt.Println("connected")
	in := bufio.NewReader(os.Stdin)
	if _, err := in.ReadString('\n'); err != nil {
		return err
	}
	var stopped atomic.Bool
	go func() {
		_, _ = in.ReadString('\n') // returns when the parent closes stdin
		stopped.Store(true)
	}()
	var answers []time.Duration
	for !stopped.Load() {
		batch, err := l.ping(backgroundClientPingsPerSecond, 100*time.Millisecond)
		if err != nil {
			return err
		}
		answers = append(answers, batch...)
	}
	fmt.Println(int64(quantile(answers, 0.99)))
	return nil
}
