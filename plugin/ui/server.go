package ui

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Server serves the page on loopback.
type Server struct {
	Port      int // 0: a free one
	NoBrowser bool
	// Namespace is the one that the page begins with. Empty: it follows the worst fault.
	Namespace string
}

// Serve serves the page until the user ends the command.
func (o Server) Serve(ctx context.Context, api http.Handler, stdout, stderr io.Writer) error {
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(o.Port)))
	if err != nil {
		return output.Failuref("can't serve the page: %w. Choose another --port, or leave it out", err)
	}
	web := NewPage(api)
	server := &http.Server{Handler: web, ReadHeaderTimeout: 10 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx }}
	stopped := make(chan error, 1)
	go func() { stopped <- server.Serve(l) }()

	host, choice := l.Addr().String(), ""
	if o.Namespace != "" {
		choice = "&namespace=" + url.QueryEscape(o.Namespace)
	}
	fmt.Fprintf(stdout, "The page is at %s\n", web.URL(host)+choice)
	switch sshConnection := os.Getenv("SSH_CONNECTION"); {
	case sshConnection != "":
		fmt.Fprintf(stdout, "You are logged in over SSH. Run this on your own computer, and open the address there:\n  %s\n", sshTunnelCommand(sshConnection, host))
	case !o.NoBrowser:
		if err := openBrowser(ctx, web.OneTimeURL(host)+choice); err != nil {
			fmt.Fprintf(stderr, "note: no browser was opened (%v). Open the address yourself\n", err)
		}
	}
	fmt.Fprintln(stdout, "Press Ctrl-C to end.")
	select {
	case <-ctx.Done():
		return server.Close()
	case err := <-stopped:
		return output.Failuref("the page has ended: %w", err)
	}
}

// sshTunnelCommand returns an ssh command with which a remote user can forward the web UI's port to their own
// computer. connection is the value of $SSH_CONNECTION.
func sshTunnelCommand(connection, host string) string {
	_, port, _ := net.SplitHostPort(host)
	fields, destination, flags := strings.Fields(connection), "HOST", ""
	if len(fields) == 4 {
		destination = fields[2]
		if fields[3] != "22" {
			flags = " -p " + fields[3]
		}
	}
	if u, err := user.Current(); err == nil {
		destination = u.Username + "@" + destination
	}
	return fmt.Sprintf("ssh -N -L %s:127.0.0.1:%s%s %s", port, port, flags, destination)
}

func openBrowser(ctx context.Context, address string) error {
	program := []string{"xdg-open"}
	switch runtime.GOOS {
	case "darwin":
		program = []string{"open"}
	case "windows":
		program = []string{"rundll32", "url.dll,FileProtocolHandler"}
	default:
		if os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "" {
			return errors.New("this machine has no screen")
		}
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), program[0], append(program[1:], address)...)
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // xdg-open may run as long as the browser does
	return nil
}
