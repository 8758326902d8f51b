// Command soak runs Rollcall for hours beside software that we didn't write. hack/e2e starts it on the lab.
//
// Rollcall has the recommended values. Each program runs in a namespace with the label for the mode Automatic, and in a
// twin that Rollcall ignores. The servers go through their usual operations, and Rollcall's pods restart. No server
// hangs. So the soak fails if Rollcall resets a connection, or if clients see more errors than in the twin. It also fails
// if a pod with sessions gets a Failover, or if Rollcall's memory, descriptors or goroutines grow.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rollcall-dev/rollcall/test/results"
)

const (
	systemNamespace = "rollcall-system"
	// fullLength is how long each program runs for the published table. Its last round adds a few minutes.
	fullLength = 28 * time.Minute
)

var length = flag.Duration("each", fullLength, "how long each program runs at least")

func main() {
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: soak [FLAG...] [PROGRAM...]\nOnly a run without arguments replaces the table in test/results.")
		flag.PrintDefaults()
	}
	flag.Parse()
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	if cancel(); err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	selected, err := selectGroups(flag.Args())
	if err != nil {
		return err
	}
	r := newReport()
	for _, group := range selected {
		if err := soakGroup(ctx, group, r); err != nil {
			r.addProblem(err)
			fmt.Println(r.format())
			return err
		}
	}
	fmt.Println(r.format())
	if flag.NArg() == 0 && *length == fullLength {
		err = results.Write("soak", "make measure NAME=soak", r.format())
	}
	return errors.Join(err, r.check())
}

// selectGroups returns the groups with only the named programs. Without names, it returns all.
func selectGroups(names []string) (selected [][]program, err error) {
	if len(names) == 0 {
		return groups, nil
	}
	for _, name := range names {
		if !slices.ContainsFunc(slices.Concat(groups...), func(p program) bool { return p.name == name }) {
			return nil, fmt.Errorf("no program is named %s. test/e2e/soak/programs.go lists them", name)
		}
	}
	for _, group := range groups {
		group = slices.DeleteFunc(slices.Clone(group), func(p program) bool { return !slices.Contains(names, p.name) })
		if len(group) > 0 {
			selected = append(selected, group)
		}
	}
	return selected, nil
}

func logf(format string, args ...any) {
	fmt.Println(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// kubectlWithInput splits its arguments at spaces, and returns what kubectl prints.
func kubectlWithInput(ctx context.Context, input, arguments string) (string, error) {
	var problems strings.Builder
	cmd := exec.CommandContext(ctx, "kubectl", strings.Fields(arguments)...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &problems
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("kubectl %s: %w: %s", arguments, err, strings.TrimSpace(string(out)+problems.String()))
	}
	return string(out), nil
}

func kubectl(ctx context.Context, format string, args ...any) error {
	_, err := kubectlWithInput(ctx, "", fmt.Sprintf(format, args...))
	return err
}

// get reads what `kubectl get` finds into an object or a list.
func get(ctx context.Context, into any, format string, args ...any) error {
	out, err := kubectlWithInput(ctx, "", "get -o json "+fmt.Sprintf(format, args...))
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), into)
}
