// Command kubectl-presence is a kubectl plugin for operators of Rollcall. It explains the state of servers,
// finds clients, drains servers, prepares Services for failover and pauses Rollcall for single servers. It
// uses the Kubernetes API. If the API is down, "rollcall pause" can still stop all failovers.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	_ "k8s.io/client-go/plugin/pkg/client/auth" // supports auth-provider in a kubeconfig

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/version"
)

// Exit statuses: exitFailed if the command failed, exitUsage if it was called incorrectly.
const (
	exitFailed = 1
	exitUsage  = 2
)

// defaultSystemNamespace is the namespace that Rollcall is usually installed in.
const defaultSystemNamespace = "rollcall-system"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	os.Exit(run(ctx, os.Args[1:], newPlugin(os.Stdout, os.Stderr)))
}

// run executes a command line and returns the exit status.
func run(ctx context.Context, args []string, p *plugin) int {
	root := p.rootCommand()
	root.SetArgs(args)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	fmt.Fprintln(p.stderr, "error: "+escapeLine(strings.Join(strings.Fields(err.Error()), " ")))
	if errors.As(err, new(commandError)) {
		return exitFailed
	}
	return exitUsage
}

// plugin contains the settings of all commands.
type plugin struct {
	stdout, stderr io.Writer
	// rawStdout is stdout without escaping, for data that isn't text for a terminal.
	rawStdout io.Writer
	// stdin provides the user's confirmations, and recordings named "-".
	stdin     io.Reader
	kubeFlags *genericclioptions.ConfigFlags
	// systemNamespace is the namespace of Rollcall. If controllerURL is empty, the plugin finds the
	// controllers in that namespace, and queries them through the API server.
	systemNamespace, controllerURL string
	// systemNamespaceSet is true if the user has set the flag --system-namespace.
	systemNamespaceSet bool
	now                func() time.Time
	// pollInterval is the time between two checks of a drain or a workload. hintDelay is how long the plugin
	// waits for progress before it prints what may be wrong.
	pollInterval, hintDelay time.Duration
	// settleDelay is how long to wait for Kubernetes to see a change that no status confirms.
	settleDelay time.Duration
}

func newPlugin(out, err io.Writer) *plugin {
	return &plugin{
		stdout: escapingWriter{out}, stderr: escapingWriter{err}, rawStdout: out, kubeFlags: genericclioptions.NewConfigFlags(true), systemNamespace: defaultSystemNamespace,
		stdin: os.Stdin, now: time.Now, pollInterval: 500 * time.Millisecond, hintDelay: 10 * time.Second, settleDelay: 5 * time.Second,
	}
}

func (p *plugin) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "presence",
		Short: "Explain the state of servers, find clients, and move clients off a server",
		Long: `Ask Rollcall why a server has its state and which server a client is connected to.
Move clients off a server, prepare a Service for failover, and pause Rollcall for
single servers. The command ui shows all of this on a web page.`,
		Annotations:   map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl presence"},
		Version:       version.Current().String(),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("no subcommand given: use ui, why, who, drain, adopt, pause, resume, record or replay (see kubectl presence --help)")
		},
	}
	root.CompletionOptions.DisableDefaultCmd = true
	f := root.PersistentFlags()
	p.kubeFlags.AddFlags(f)
	f.StringVar(&p.systemNamespace, "system-namespace", p.systemNamespace, "The `namespace` that Rollcall is installed in. Unless set, a Presence that names its installation takes precedence")
	f.StringVar(&p.controllerURL, "controller", "", "`URL` of a controller's --http address. The plugin then asks this controller directly and not through the API server")
	root.PersistentPreRunE = func(*cobra.Command, []string) error {
		p.systemNamespaceSet = f.Changed("system-namespace")
		if u, err := url.Parse(p.controllerURL); p.controllerURL != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "") {
			return fmt.Errorf("--controller %q is not a URL: write http://host:port", p.controllerURL)
		}
		return nil
	}
	root.AddCommand(p.whyCommand(), p.whoCommand(), p.drainCommand(), p.adoptCommand(), p.pauseCommand(), p.resumeCommand(), p.recordCommand(), p.replayCommand(), p.uiCommand(), version.Command())
	return root
}

// useInstallationOf selects the installation that a Presence belongs to.
func (p *plugin) useInstallationOf(presence *v1alpha1.Presence) {
	if name := v1alpha1.InstallationOf(presence); name != "" && !p.systemNamespaceSet {
		p.systemNamespace = name
	}
}

// exactlyOneArg requires exactly one argument. name describes it in the error message.
func exactlyOneArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return fmt.Errorf("expected one %s, got %d arguments: %s (see --help)", name, len(args), cmd.UseLine())
		}
		return nil
	}
}
