package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericclioptions"

	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/exit"
	"github.com/rollcall-dev/rollcall/cmd/kubectl-presence/page"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// uiOptions serves the page on loopback.
type uiOptions struct {
	port      int // 0: a free one
	noBrowser bool
}

func (p *plugin) uiCommand() *cobra.Command {
	var o uiOptions
	cmd := &cobra.Command{
		Use:   "ui [RECORDING]",
		Short: "Open a web page that shows what is wrong, and what Rollcall does about it",
		Long: `Serve a web page on this machine, and open it in your browser. The page shows all
Presences, servers and nodes, explains their states, and can run the commands drain,
pause, resume and adopt.

The page uses your kubeconfig, so it can do what you may do. Only programs that know its
address can use it. It makes no requests to the internet.

With a RECORDING from "kubectl presence record", the page shows that instead, and needs
no cluster.

Over SSH, the command prints how to reach the page from your computer.`,
		Example: `  kubectl presence ui
  kubectl presence ui incident.jsonl`,
		Args: atMostOneArg("recording"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.port < 0 || o.port > 65535 {
				return fmt.Errorf("--port %d is not a port: use 1 to 65535, or 0 for a free one", o.port)
			}
			d := p.newUIHandler(inheritedFlags(cmd))
			var err error
			if len(args) == 1 {
				var r *replay.Recording
				r, err = p.readRecording(args[0])
				d.recordingFile, d.recordingCache = filepath.Base(args[0]), &recordingCache{load: func(context.Context) (*replay.Recording, error) { return r, nil }}
			} else {
				d.kubeClient, err = p.newClusterClient()
				d.recordingCache = &recordingCache{load: p.downloadRecentRecording, ttl: recordingCacheTTL}
			}
			if err != nil {
				return err
			}
			return o.serve(cmd.Context(), d.newMux(), p.stdout, p.stderr)
		},
	}
	cmd.Flags().IntVar(&o.port, "port", 0, "The port on this machine. 0: a free one")
	cmd.Flags().BoolVar(&o.noBrowser, "no-browser", false, "Don't open a browser, only print the address")
	return cmd
}

// newUIHandler returns a back end for the page that runs commands with these flags, each on a copy of the plugin.
func (p *plugin) newUIHandler(clusterFlags []string) *uiHandler {
	runCommand := func(ctx context.Context, args []string, out, err io.Writer) error {
		q := *p
		q.kubeFlags, q.stdout, q.stderr, q.stdin = genericclioptions.NewConfigFlags(true), out, err, strings.NewReader("")
		return q.execute(ctx, slices.Concat(args, clusterFlags))
	}
	return &uiHandler{installation: p.installation, now: p.now, runCommand: runCommand, clusterFlags: clusterFlags}
}

// inheritedFlags returns the global flags that the user has set, such as --context. The web UI passes them on
// to the commands that it runs.
func inheritedFlags(cmd *cobra.Command) []string {
	var flags []string
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Changed || f.Name == "namespace" { // the page passes a namespace with each command
			return
		}
		values := []string{f.Value.String()}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values = list.GetSlice()
		}
		for _, v := range values {
			flags = append(flags, "--"+f.Name+"="+v)
		}
	})
	return flags
}

// serve serves the page until the user ends the command.
func (o uiOptions) serve(ctx context.Context, api http.Handler, stdout, stderr io.Writer) error {
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(o.port)))
	if err != nil {
		return exit.Failuref("can't serve the page: %w. Choose another --port, or leave it out", err)
	}
	web := page.New(api)
	server := &http.Server{Handler: web, ReadHeaderTimeout: 10 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx }}
	stopped := make(chan error, 1)
	go func() { stopped <- server.Serve(l) }()

	host := l.Addr().String()
	fmt.Fprintf(stdout, "The page is at %s\n", web.URL(host))
	switch sshConnection := os.Getenv("SSH_CONNECTION"); {
	case sshConnection != "":
		fmt.Fprintf(stdout, "You are logged in over SSH. Run this on your own computer, and open the address there:\n  %s\n", sshTunnelCommand(sshConnection, host))
	case !o.noBrowser:
		if err := openBrowser(ctx, web.OnceURL(host)); err != nil {
			fmt.Fprintf(stderr, "note: no browser was opened (%v). Open the address yourself\n", err)
		}
	}
	fmt.Fprintln(stdout, "Press Ctrl-C to end.")
	select {
	case <-ctx.Done():
		return server.Close()
	case err := <-stopped:
		return exit.Failuref("the page has ended: %w", err)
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
