// Package scenario runs the scenario files of the tests in verdict and plan. A file has lines of evidence
// with their times. The lines that begin with ">" are the expected results.
//
//	# A comment.
//	0s    server a observers=n1/zone-1,n2/zone-2
//	1.5s  sees a n1=hung
//	> 1.5s a Suspect …
//
// Consecutive lines with the same time are one step: all of them are applied, and then there is one
// judgement. An empty line or a comment also ends a step.
//
// Each judgement returns when the next one is due. These judgements run between the steps and after the
// last one, until none is due.
//
// `go test -rewrite` replaces the expected results with the present ones.
package scenario

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var rewriteFlag = flag.Bool("rewrite", false, "renew the expected part of scenario files")

// EvidenceLine is one line of evidence.
type EvidenceLine struct {
	At            time.Duration
	Verb, Subject string
	Args          []Arg
}

// Arg is one argument of an EvidenceLine, written as "key=value". A bare "key" has the value "true".
type Arg struct{ Key, Value string }

// Judge is the interface of the code under test. Each scenario file is run with a new Judge.
type Judge interface {
	// Apply adds one line of evidence.
	Apply(EvidenceLine) error
	// Judge evaluates the evidence at the given time. It returns one line for each new result, and the time
	// at which it must be called again, or zero if no call is needed.
	Judge(at time.Duration) (results []string, next time.Duration)
}

// RunAll runs every file that matches the pattern, each with a new judge.
func RunAll(t *testing.T, pattern string, newJudge func() Judge) {
	files, err := filepath.Glob(pattern)
	if err != nil || len(files) == 0 {
		t.Fatalf("no scenario matches %s: %v", pattern, err)
	}
	for _, f := range files {
		t.Run(strings.TrimSuffix(filepath.Base(f), ".txt"), func(t *testing.T) { runFile(t, f, newJudge()) })
	}
}

func runFile(t *testing.T, file string, j Judge) {
	expected, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	got, err := replayFile(expected, j)
	if err != nil {
		t.Fatalf("%s:%v", file, err)
	}
	if bytes.Equal(expected, got) {
		return
	}
	if *rewriteFlag {
		if err := os.WriteFile(file, got, 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	h, g := strings.Split(string(expected), "\n"), strings.Split(string(got), "\n")
	for i := range max(len(h), len(g)) {
		var want, actual string
		if i < len(h) {
			want = h[i]
		}
		if i < len(g) {
			actual = g[i]
		}
		if want != actual {
			t.Fatalf("%s:%d\n want %s\n  got %s\n(go test -rewrite accepts the new result)", file, i+1, want, actual)
		}
	}
}

// replayFile runs a scenario, and returns the text of its file with the expected results replaced by the
// actual ones.
func replayFile(file []byte, j Judge) ([]byte, error) {
	var out bytes.Buffer
	var at, next time.Duration
	pending := false // the present step has lines that aren't judged yet
	judgeAt := func(now time.Duration) {
		var results []string
		results, next = j.Judge(now)
		for _, n := range results {
			fmt.Fprintf(&out, "> %v %s\n", now, n)
		}
		pending = false
	}
	judgeUntil := func(end time.Duration) error {
		for n := 0; next > 0 && next < end; n++ {
			if n > 1000 {
				return fmt.Errorf("the judge never comes to rest (at %v)", next)
			}
			judgeAt(next)
		}
		return nil
	}

	lines := bufio.NewScanner(bytes.NewReader(file))
	for n := 1; lines.Scan(); n++ {
		text := lines.Text()
		switch {
		case strings.HasPrefix(text, ">"):
			continue
		case text == "" || strings.HasPrefix(text, "#"):
			if pending {
				judgeAt(at)
			}
			out.WriteString(text + "\n")
			continue
		}
		l, err := parseLine(text)
		if err != nil {
			return nil, fmt.Errorf("%d: %w", n, err)
		}
		if l.At < at {
			return nil, fmt.Errorf("%d: time goes back", n)
		}
		if l.At > at {
			if pending {
				judgeAt(at)
			}
			if err := judgeUntil(l.At); err != nil {
				return nil, fmt.Errorf("%d: %w", n, err)
			}
		}
		at, pending = l.At, true
		if err := j.Apply(l); err != nil {
			return nil, fmt.Errorf("%d: %w", n, err)
		}
		out.WriteString(text + "\n")
	}
	if pending {
		judgeAt(at)
	}
	err := judgeUntil(1 << 62)
	return out.Bytes(), err
}

func parseLine(text string) (EvidenceLine, error) {
	f := strings.Fields(text)
	if len(f) < 2 {
		return EvidenceLine{}, fmt.Errorf("%q is not TIME VERB [SUBJECT [KEY=VALUE…]]", text)
	}
	at, err := time.ParseDuration(f[0])
	if err != nil {
		return EvidenceLine{}, err
	}
	l := EvidenceLine{At: at, Verb: f[1]}
	for i, a := range f[2:] {
		key, value, ok := strings.Cut(a, "=")
		switch {
		case ok:
			l.Args = append(l.Args, Arg{key, value})
		case i == 0:
			l.Subject = a
		default:
			l.Args = append(l.Args, Arg{key, "true"})
		}
	}
	return l, nil
}
