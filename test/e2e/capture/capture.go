// Package capture proves from tcpdump's output that a server received nothing on a TCP connection.
//
// It reads only the segments that the server sends. An incoming segment proves nothing: a firewall may drop it after
// tcpdump has seen it, or TCP may hold it back behind a lost one. But each outgoing segment acknowledges all bytes that
// have arrived in order. So if two of them acknowledge the same byte, nothing has reached the server between them.
// A capture that misses segments can only shorten such a silence.
package capture

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
)

// Command returns the command that prints the segments from a server's IP address and port.
func Command(serverIP string, port int) []string {
	filter := fmt.Sprintf("tcp and src host %s and src port %d", serverIP, port)
	return []string{"tcpdump", "-i", "any", "-n", "-tt", "-s", "160", "--immediate-mode", "--absolute-tcp-sequence-numbers", filter}
}

// Start starts a process that runs Command. stop ends it and returns its output. You may call stop more than once.
func Start(cmd *exec.Cmd) (stop func() (string, error), err error) {
	var output, messages bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &messages
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start tcpdump: %w", err)
	}
	return sync.OnceValues(func() (string, error) {
		if err := errors.Join(cmd.Process.Signal(os.Interrupt), cmd.Wait()); err != nil {
			return "", fmt.Errorf("tcpdump: %w: %s", err, &messages)
		}
		return output.String(), nil
	}), nil
}
