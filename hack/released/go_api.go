package main

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/rollcall-dev/rollcall/test/released"
)

// findGoBreaks runs apidiff on the promised packages of two directories. It writes a file into oldDir.
func findGoBreaks(apidiff, oldDir, currentDir string) (breaks []apiBreak, err error) {
	oldAPI := filepath.Join(oldDir, "apidiff.export")
	for _, pkg := range released.GoPackages {
		if _, err := commandOutput(oldDir, apidiff, "-w", oldAPI, "./"+pkg); err != nil {
			return nil, err
		}
		report, err := commandOutput(currentDir, apidiff, "-incompatible", oldAPI, "./"+pkg)
		if err != nil {
			return nil, err
		}
		breaks = append(breaks, parseAPIDiff(pkg, report)...)
	}
	return breaks, nil
}

// parseAPIDiff reads lines such as "- (*Client).Close: removed".
func parseAPIDiff(pkg, report string) (breaks []apiBreak) {
	for line := range strings.Lines(report) {
		subject, change, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "- "), ": ")
		name, _, _ := strings.Cut(subject, ",") // A promoted method is followed by ", method set of T".
		breaks = append(breaks, apiBreak{
			description: "package " + pkg + ": " + change,
			spelling:    strings.NewReplacer("(*", "", ")", "").Replace(name),
		})
	}
	return breaks
}

func commandOutput(dir, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("running %s in %s: %w: %s", cmd, dir, err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
