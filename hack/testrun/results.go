package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// An event is a line of `go test -json`. `go doc cmd/test2json` describes it.
type event struct {
	Action     string
	Package    string
	ImportPath string // takes the place of Package in the output of the compiler and the linker
	Test       string // empty if the event is about the whole package
	Output     string
}

// A packageResult holds what the tests of one package did.
type packageResult struct {
	name      string
	hasFailed bool
	output    []event
	isFine    map[string]bool // by test: it has passed or was skipped
	skips     []skip
}

// readResults reads the output of `go test -json`, and calls onResult whenever a package has ended.
func readResults(events io.Reader, onResult func(*packageResult)) error {
	packages := map[string]*packageResult{}
	for decoder := json.NewDecoder(events); ; {
		var e event
		if err := decoder.Decode(&e); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("reading the results: %w", err)
		}
		name := e.Package + e.ImportPath
		if packages[name] == nil {
			packages[name] = &packageResult{name: name, isFine: map[string]bool{}}
		}
		if hasEnded := packages[name].record(e); hasEnded {
			onResult(packages[name])
			delete(packages, name)
		}
	}
}

func (p *packageResult) record(e event) (hasEnded bool) {
	switch e.Action {
	case "output", "build-output":
		p.output = append(p.output, e)
	case "fail", "build-fail":
		p.hasFailed = true
		return e.Test == ""
	case "pass", "skip":
		if e.Test == "" {
			return true
		}
		p.isFine[e.Test] = true
		if e.Action == "skip" {
			p.skips = append(p.skips, skip{importPath: p.name, test: e.Test, reason: p.lastMessage(e.Test)})
		}
	}
	return false
}

// messagePattern matches the first line that t.Log or t.Skip prints.
var messagePattern = regexp.MustCompile(`^ +\S+\.go:\d+: (.+)`)

func (p *packageResult) lastMessage(test string) string {
	for _, e := range slices.Backward(p.output) {
		if e.Test != test {
			continue
		}
		if match := messagePattern.FindStringSubmatch(e.Output); match != nil {
			return match[1]
		}
	}
	return "the test gives no reason"
}

// lastLine returns the line that begins with "ok", "FAIL" or "?".
func (p *packageResult) lastLine() string {
	if len(p.output) == 0 {
		return ""
	}
	return p.output[len(p.output)-1].Output
}

func (p *packageResult) isCached() bool { return strings.Contains(p.lastLine(), "\t(cached)") }

// shortOutput returns one line for a package that has passed. Otherwise it returns the output of the tests that
// have failed or never ended, and the output that belongs to no test.
func (p *packageResult) shortOutput() string {
	if !p.hasFailed {
		return p.lastLine()
	}
	var text strings.Builder
	for _, e := range p.output {
		if !p.isFine[e.Test] {
			text.WriteString(e.Output)
		}
	}
	return text.String()
}
