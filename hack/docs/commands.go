package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	// subcommandPattern matches a subcommand in a help text, and usageLinePattern the usage line.
	subcommandPattern = regexp.MustCompile(`(?m)^  ([a-z-]+) +(\S.*)$`)
	usageLinePattern  = regexp.MustCompile(`(?m)^Usage:\n  (.*?)(?: \[flags\])?$`)
)

// commandsTable returns a table of the subcommands of a program in cmd/.
func commandsTable(root string, args []string) (string, error) {
	if len(args) == 0 {
		return "", fmt.Errorf("a program is needed")
	}
	dir, err := os.MkdirTemp("", "docs-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	program := filepath.Join(dir, args[0])
	build := exec.Command("go", "build", "-ldflags=-s", "-o", program, "./cmd/"+args[0])
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building %s: %w\n%s", args[0], err, out)
	}
	help := func(words ...string) (string, error) {
		cmd := exec.Command(program, append(words, "--help")...)
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("%s: %w", cmd, err)
		}
		return string(out), nil
	}
	overview, err := help()
	if err != nil {
		return "", err
	}
	_, overview, _ = strings.Cut(overview, " [command]\n")
	overview, _, _ = strings.Cut(overview, "\nFlags:\n")
	var rows [][]string
	for _, m := range subcommandPattern.FindAllStringSubmatch(overview, -1) {
		if m[1] == "help" {
			continue
		}
		text, err := help(m[1])
		if err != nil {
			return "", err
		}
		use := usageLinePattern.FindStringSubmatch(text)
		if use == nil {
			return "", fmt.Errorf("the help of %s has no usage", m[1])
		}
		rows = append(rows, []string{"`" + use[1] + "`", m[2]})
	}
	return markdownTable([]string{"command", "what it does"}, rows), nil
}
