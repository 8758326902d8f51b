package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// The values of -engine that name no program.
const autoEngine, noEngine = "auto", "none"

var knownEngines = []string{"docker", "podman", "buildah"}

// An engine is the command of a container engine, such as "docker" or "sudo podman". It is nil if there is none.
type engine []string

// findEngine returns the engine that a user has named. For autoEngine, it returns the first known one that answers.
func findEngine(ctx context.Context, name string) (engine, error) {
	switch e := engine(strings.Fields(name)); {
	case name == noEngine:
		return nil, nil
	case name != autoEngine && len(e) > 0:
		if err := e.try(ctx, "info"); err != nil {
			return nil, fmt.Errorf("%s doesn't answer. Start it, or set ENGINE=%s to write an archive: %w", name, noEngine, err)
		}
		return e, nil
	}
	for _, known := range knownEngines {
		if e := (engine{known}); e.try(ctx, "info") == nil {
			return e, nil
		}
	}
	fmt.Printf("None of %s answers, so the image goes into an archive.\n", strings.Join(knownEngines, ", "))
	return nil, nil
}

func (e engine) String() string { return strings.Join(e, " ") }

// buildCommand returns the subcommand that builds the Dockerfile for any architecture, or nil if the engine has none.
// Docker's legacy builder can't build stages for different architectures.
func (e engine) buildCommand(ctx context.Context) []string {
	switch {
	case e == nil:
		return nil
	case slices.ContainsFunc(e, func(word string) bool { return filepath.Base(word) == "podman" || filepath.Base(word) == "buildah" }):
		// Debian 12's version doesn't tell the Dockerfile its own platform, and would run Go under an emulator.
		return []string{"build", "--build-arg=BUILDER_PLATFORM=linux/" + runtime.GOARCH}
	case e.try(ctx, "buildx", "version") == nil:
		return []string{"buildx", "build", "--load"}
	}
	return nil
}

func (e engine) command(ctx context.Context, args []string) *exec.Cmd {
	return exec.CommandContext(ctx, e[0], slices.Concat(e[1:], args)...)
}

// try runs a subcommand, and shows its output only in the error.
func (e engine) try(ctx context.Context, args ...string) error {
	_, err := e.command(ctx, args).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(failed.Stderr)))
	}
	return err
}

// run prints a subcommand, and runs it in the terminal.
func (e engine) run(ctx context.Context, args ...string) error {
	fmt.Println("+", e, strings.Join(args, " "))
	cmd := e.command(ctx, args)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w", e, args[0], err)
	}
	return nil
}
