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
	// residentClients is how many clients are already on the destination server of a migration. They ping all
	// the time.
	residentClients  = 1000
	residentPingRate = 1000 // pings per second
	// firstResidentID keeps the IDs of resident clients apart from those of migrating clients.
	firstResidentID = 500_000
)

// residentProcess runs the resident clients in a process of their own. Otherwise their answers would wait for
// the handshakes of the migrating clients.
type residentProcess struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
}

func startResidents(ctx context.Context, server string) (*residentProcess, error) {
	cmd, err := selfCommand("-serve", "residents", "-listen", server)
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
	b := &residentProcess{cmd, in, bufio.NewReader(out)}
	if _, err := b.stdout.ReadString('\n'); err != nil { // the child prints a line once its clients are connected
		return nil, errors.Join(fmt.Errorf("connecting the residents: %w", err), in.Close(), cmd.Wait())
	}
	return b, nil
}

// startPinging starts the measurement, and stopAndReadP99 ends it.
func (b *residentProcess) startPinging() error {
	_, err := fmt.Fprintln(b.stdin)
	return err
}

func (b *residentProcess) stopAndReadP99() (time.Duration, error) {
	err := b.stdin.Close()
	line, readErr := b.stdout.ReadString('\n')
	if err = errors.Join(err, readErr, b.cmd.Wait()); err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(line[:len(line)-1], 10, 64)
	return time.Duration(n), err
}

// runResidentProcess is the main function of the child process that residentProcess controls.
func runResidentProcess(server string) error {
	l := &tlsLoad{address: server, firstClientID: firstResidentID, readErr: make(chan error, 1)}
	defer l.close()
	if _, err := l.connect(residentClients, 50); err != nil {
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
		batch, err := l.ping(residentPingRate, 100*time.Millisecond)
		if err != nil {
			return err
		}
		answers = append(answers, batch...)
	}
	fmt.Println(int64(quantile(answers, 0.99)))
	return nil
}
