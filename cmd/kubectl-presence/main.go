// Command kubectl-presence is a kubectl plugin for operators of Rollcall. It explains the state of pods,
// finds clients, drains pods, prepares Services for failover and pauses Rollcall for single pods. It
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

	"github.com/go-logr/logr"
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	_ "k8s.io/client-go/plugin/pkg/client/auth" // supports auth-provider in a kubeconfig
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/rollcall-dev/rollcall/internal/version"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Exit statuses: exitFailed if the command failed, exitUsage if it was called incorrectly.
const (
	exitFailed = 1
	exitUsage  = 2
)

// defaultSystemNamespace is the namespace that Rollcall is usually installed in.
const defaultSystemNamespace = "rollcall-system"

func main() {
	ctrllog.SetLogger(logr.Discard()) // without a logger, a client that is created after 30 s prints a stack trace
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	os.Exit(run(ctx, argsOf(os.Args), newPlugin(os.Stdout, os.Stderr)))
}

// run executes a command line and returns the exit status.
func run(ctx context.Context, args []string, p *plugin) int {
	err := p.execute(ctx, args)
	if err == nil {
		return 0
	}
	fmt.Fprintln(p.stderr, "error: "+output.SingleLine(strings.Join(strings.Fields(err.Error()), " ")))
	if errors.As(err, new(output.Failure)) {
		return exitFailed
	}
	return exitUsage
}

// plugin holds the flags and I/O streams that all subcommands of kubectl presence share.
type plugin struct {
	stdout, stderr io.Writer
	// rawStdout is the standard output without the escaping of control characters. It is used for data such
	// as recordings.
	rawStdout io.Writer
	// stdin is where the plugin reads the user's confirmations. It also reads a recording from here if the
	// file name is "-".
	stdin        io.Reader
	kubeFlags    *genericclioptions.ConfigFlags
	installation cluster.Installation
	now          func() time.Time
	// pollInterval is the time between two checks of a drain or a workload. noProgressHintDelay is how long the plugin
	// waits for progress before it prints what may be wrong.
	pollInterval, noProgressHintDelay time.Duration
	// watchInterval is the time between two outputs of top --watch.
	watchInterval time.Duration
	// changePropagationDelay is how long to wait after a change if no status field shows when Kubernetes has
	// processed it.
	changePropagationDelay time.Duration
}

func newPlugin(out, err io.Writer) *plugin {
	return &plugin{
		stdout: output.TerminalSafeWriter{Writer: out}, stderr: output.TerminalSafeWriter{Writer: err}, rawStdout: out, kubeFlags: genericclioptions.NewConfigFlags(true), installation: cluster.Installation{Namespace: defaultSystemNamespace},
		stdin: os.Stdin, now: time.Now, pollInterval: 500 * time.Millisecond, noProgressHintDelay: 10 * time.Second, changePropagationDelay: 5 * time.Second,
		watchInterval: 5 * time.Second,
	}
}

func (p *plugin) execute(ctx context.Context, args []string) error {
	root := p.rootCommand()
	root.SetArgs(args)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	return root.ExecuteContext(ctx)
}

func (p *plugin) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "presence",
		Short: "Explain the state of servers, find clients, and move clients off a server",
		Long: `Ask Rollcall why a server has its state and which server a client is connected to.
Move clients off a server, prepare a Service for failover, and pause Rollcall for
single servers. The command ui shows all of this on a web page.

You need these permissions:

  why SERVER, who, top, record, replay --now
           list pods and get pods/proxy in Rollcall's namespace. With --controller,
           only top needs them. It also needs list presences.
  drain    create failovers
  pause    patch presences or pods
  ui       list presences and failovers. It shows less without the other permissions.

--controller needs a port forward, or an entry in the Helm value controller.readers.

For shell completion, set up that of kubectl. Then put a link to this program on your
PATH, with the name kubectl_complete-presence.`,
		Annotations:                map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl presence"},
		Version:                    version.Current().String(),
		SilenceErrors:              true,
		SilenceUsage:               true,
		Args:                       noUnknownCommand,
		SuggestionsMinimumDistance: 2,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("no subcommand given: use check, ui, top, hangs, why, who, drain, adopt, network-policy, leftovers, pause, resume, record or replay (see kubectl presence --help)")
		},
	}
	root.CompletionOptions.DisableDefaultCmd = true
	f := root.PersistentFlags()
	p.kubeFlags.AddFlags(f)
	f.StringVar(&p.installation.Namespace, "system-namespace", p.installation.Namespace, "The `namespace` that Rollcall is installed in. Unless set, a Presence that names its installation takes precedence")
	f.StringVar(&p.installation.ControllerURL, "controller", "", "`URL` of a controller's --http address. The plugin then asks this controller directly and not through the API server")
	root.PersistentPreRunE = func(*cobra.Command, []string) error {
		p.installation.HasNamespaceFlag = f.Changed("system-namespace")
		if u, err := url.Parse(p.installation.ControllerURL); p.installation.ControllerURL != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "") {
			return fmt.Errorf("--controller %q is not a URL: write http://host:port", p.installation.ControllerURL)
		}
		return nil
	}
	root.AddCommand(p.checkCommand(), p.topCommand(), p.hangsCommand(), p.whyCommand(), p.findClientCommand(), p.drainCommand(), p.adoptCommand(), p.networkPolicyCommand(), p.leftoversCommand(), p.pauseCommand(), p.resumeCommand(), p.recordCommand(), p.replayCommand(), p.uiCommand(), version.Command())
	p.addCompletions(root)
	return root
}

func (p *plugin) newClusterClient() (*cluster.Client, error) {
	return cluster.NewClient(p.kubeFlags, p.stderr)
}

// noUnknownCommand refuses the arguments of the root command, and suggests a command for a typo.
func noUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	hint := "To list the commands: kubectl presence --help"
	if similar := cmd.SuggestionsFor(args[0]); len(similar) > 0 {
		hint = "Did you mean " + strings.Join(similar, " or ") + "?"
	}
	return fmt.Errorf("unknown command %q. %s", truncateForError(args[0]), hint)
}

// exactlyOneArg returns a cobra validator that requires exactly one argument. name is what the error message
// calls the argument.
func exactlyOneArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return fmt.Errorf("expected one %s, got %d arguments: %s (see --help)", name, len(args), cmd.UseLine())
		}
		return nil
	}
}

func atMostOneArg(name string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) > 1 {
			return fmt.Errorf("expected at most one %s, got %d arguments (see --help)", name, len(args))
		}
		return nil
	}
}

// outputOptions holds the value of the flag -o.
type outputOptions struct{ format string }

func (o *outputOptions) addFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&o.format, "output", "o", "", "json or yaml; empty: a text for people")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if o.format != "" && o.format != "json" && o.format != "yaml" {
			return fmt.Errorf("--output %q is not supported: use json or yaml", o.format)
		}
		return nil
	}
}
