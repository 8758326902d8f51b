package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/printers"
	"sigs.k8s.io/yaml"
)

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

// printData writes v as JSON if format is "json", and otherwise as YAML.
func printData(w io.Writer, format string, v any) error {
	raw, err := yaml.Marshal(v)
	if format == "json" {
		var b bytes.Buffer
		e := json.NewEncoder(&b)
		e.SetEscapeHTML(false)
		e.SetIndent("", "    ")
		err = e.Encode(v)
		raw = b.Bytes()
	}
	if err == nil {
		_, err = w.Write(raw)
	}
	if err != nil {
		return commandError{Err: err}
	}
	return nil
}

// formatTable returns rows in aligned columns, as kubectl prints them. Each line starts with indent.
func formatTable(indent string, rows ...[]string) string {
	var text, out strings.Builder
	t := printers.GetNewTabWriter(&text)
	for _, r := range rows {
		cells := make([]string, len(r))
		for i, cell := range r {
			cells[i] = escapeToSingleLine(cell)
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}
	_ = t.Flush() // writes to memory, which can't fail
	for line := range strings.Lines(text.String()) {
		fmt.Fprintln(&out, strings.TrimRight(indent+line, " \n"))
	}
	return out.String()
}

// formatAge returns how long ago something was, in the format of kubectl.
func formatAge(at, now time.Time) string {
	if at.IsZero() {
		return ""
	}
	return duration.HumanDuration(max(0, now.Sub(at)))
}

// asSentence escapes control characters in s and appends a period. It omits the period after a kubectl
// command, so that the user can copy the command.
func asSentence(s string) string {
	s = escapeToSingleLine(s)
	if s == "" || strings.ContainsAny(s[len(s)-1:], ".!?…") || endsWithKubectlCommand(s) {
		return s
	}
	return s + "."
}

func endsWithKubectlCommand(s string) bool {
	i := strings.LastIndex(s, ": kubectl ")
	return i >= 0 && !strings.Contains(s[i:], ". ")
}

func capitalize(s string) string {
	if s != "" && s[0] >= 'a' && s[0] <= 'z' {
		return string(s[0]-'a'+'A') + s[1:]
	}
	return s
}

// Names, messages and client IDs are untrusted input. Printed unchanged, their control characters could
// manipulate the terminal.

// escapeToSingleLine escapes a text so that it stays on one line and can't control the terminal.
func escapeToSingleLine(s string) string { return escapeInvisible(s, "") }

// terminalSafeWriter escapes control characters other than newline and tab, so that output can't manipulate the
// terminal.
type terminalSafeWriter struct{ io.Writer }

func (t terminalSafeWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(t.Writer, escapeInvisible(string(b), "\n\t")); err != nil {
		return 0, err
	}
	return len(b), nil
}

// escapeInvisible replaces all invisible characters, except those in allowed, with escape sequences of JSON.
func escapeInvisible(s, allowed string) string {
	visible := func(r rune) bool { return unicode.IsGraphic(r) || strings.ContainsRune(allowed, r) }
	if utf8.ValidString(s) && strings.IndexFunc(s, func(r rune) bool { return !visible(r) }) < 0 {
		return s
	}
	var b strings.Builder
	for i, r := range s {
		switch _, size := utf8.DecodeRuneInString(s[i:]); {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\u%04x`, s[i])
		case visible(r):
			b.WriteRune(r)
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\t':
			b.WriteString(`\t`)
		case r > 0xffff: // JSON writes such a rune as a UTF-16 surrogate pair
			fmt.Fprintf(&b, `\u%04x\u%04x`, 0xd800+(r-0x10000)>>10, 0xdc00+(r-0x10000)&0x3ff)
		default:
			fmt.Fprintf(&b, `\u%04x`, r)
		}
	}
	return b.String()
}
