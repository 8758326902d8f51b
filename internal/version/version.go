// Package version reports from which release of Rollcall a program was built.
package version

import (
	"cmp"
	"fmt"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// number is the version number, which the linker sets in release builds. Other builds use the version from
// Go's build information.
var number string

// Build describes how a program was built.
type Build struct {
	// Version is a release such as v0.2.0, Go's version of a commit, or "dev" if neither is known.
	Version string
	// Commit is empty if Go built the program from a module instead of a Git checkout.
	Commit    string
	GoVersion string
}

// Current describes the running program.
func Current() Build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return buildFromInfo(number, info)
}

func buildFromInfo(number string, info *debug.BuildInfo) Build {
	b := Build{Version: number, GoVersion: info.GoVersion}
	if module := info.Main.Version; module != "(devel)" {
		b.Version = cmp.Or(b.Version, module)
	}
	b.Version = cmp.Or(b.Version, "dev")
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			b.Commit = s.Value
		}
	}
	return b
}

func (b Build) String() string {
	if b.Commit == "" {
		return fmt.Sprintf("%s (%s)", b.Version, b.GoVersion)
	}
	return fmt.Sprintf("%s (commit %s, %s)", b.Version, b.Commit, b.GoVersion)
}

// Command returns the subcommand "version", which prints the same as the flag --version.
func Command() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version, the commit and the version of Go",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s version %s\n", cmd.Root().DisplayName(), Current())
			return err
		},
	}
}
