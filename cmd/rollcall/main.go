// Command rollcall is Rollcall in one binary: the heartbeat server, the agent and the severer of a
// node, the controller, and commands for administrators.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"
	_ "golang.org/x/crypto/x509roots/fallback" // public certificate authorities, because the image has no file with them

	"github.com/rollcall-dev/rollcall/internal/version"
)

const (
	exitFailed = 1 // the command has started and failed
	exitUsage  = 2 // the command line or the settings are wrong
)

// memProfileRate is 0, because Go's table for heap profiles takes up to 1.4 MB. Only profiler.go sets it.
var memProfileRate int

func main() {
	runtime.MemProfileRate = memProfileRate
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	os.Exit(run(ctx, os.Args[1:], os.Environ()))
}

// run runs one command and returns the exit status.
func run(ctx context.Context, args, environ []string) int {
	root := rootCommand(environ)
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, "rollcall: "+err.Error())
	if errors.As(err, new(commandError)) {
		return exitFailed
	}
	return exitUsage
}

// commandError is an error in the execution of a command. All other errors are about the command line or the
// settings.
type commandError struct{ error }

func (f commandError) Unwrap() error { return f.error }

func rootCommand(environ []string) *cobra.Command {
	root := &cobra.Command{
		Use:           "rollcall",
		Short:         "Rollcall moves the clients of a hung server to healthy servers",
		Version:       version.Current().String(),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return errors.New("a subcommand is needed: run rollcall --help")
		},
	}
	root.CompletionOptions.DisableDefaultCmd = true
	add := func(group string, c *cobra.Command, components ...*cobra.Command) *cobra.Command {
		c.GroupID = group
		c.Args = cobra.NoArgs
		c.Flags().String("config", "", "read settings from this YAML `file`, with one key per flag. Flags and environment variables take precedence")
		c.PreRunE = func(cmd *cobra.Command, _ []string) error {
			return setFlagsFromEnvAndConfig(cmd.Flags(), environ, components...)
		}
		root.AddCommand(c)
		return c
	}
	const adminGroup, componentGroup, chartGroup, testGroup = "admin", "part", "chart", "trial"
	root.AddGroup(
		&cobra.Group{ID: adminGroup, Title: "For administrators, in a pod of Rollcall:"},
		&cobra.Group{ID: componentGroup, Title: "The parts of Rollcall, which the Helm chart runs:"},
		&cobra.Group{ID: chartGroup, Title: "Jobs and init containers of the Helm chart:"},
		&cobra.Group{ID: testGroup, Title: "Tests of an installation:"},
	)
	components := []*cobra.Command{add(componentGroup, serverCommand()), add(componentGroup, agentCommand()), add(componentGroup, severCommand()), add(componentGroup, controllerCommand())}
	// Administrators run these commands with kubectl exec in Rollcall's pods. The commands must therefore
	// ignore environment variables that are meant for the pod's main process.
	for _, c := range []*cobra.Command{pauseCommand(), resumeCommand(), backupCommand(), restoreCommand()} {
		add(adminGroup, c, components...)
	}
	for _, c := range []*cobra.Command{certificatesCommand(), etcdCommand()} {
		add(chartGroup, c, components...)
	}
	for _, c := range []*cobra.Command{checkCommand(), checkPodCommand(), smokeTestCommand()} {
		add(testGroup, c, components...)
	}
	root.AddCommand(version.Command())
	return root
}
