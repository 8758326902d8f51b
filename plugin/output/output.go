// Package output formats tables, sentences, JSON and YAML for a terminal, and escapes untrusted text.
package output

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/printers"
	"sigs.k8s.io/yaml"
)

// Print writes v as JSON if format is "json", and otherwise as YAML.
func Print(w io.Writer, format string, v any) error {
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
		return Failure{Err: err}
	}
	return nil
}

// Table returns rows in aligned columns, as kubectl prints them. Each line starts with indent.
func Table(indent string, rows ...[]string) string {
	var text, out strings.Builder
	t := printers.GetNewTabWriter(&text)
	for _, r := range rows {
		cells := make([]string, len(r))
		for i, cell := range r {
			cells[i] = SingleLine(cell)
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}
	_ = t.Flush() // writes to memory, which can't fail
	for line := range strings.Lines(text.String()) {
		fmt.Fprintln(&out, strings.TrimRight(indent+line, " \n"))
	}
	return out.String()
}

// Age returns how long ago something was, in the format of kubectl.
func Age(at, now time.Time) string {
	if at.IsZero() {
		return ""
	}
	return duration.HumanDuration(max(0, now.Sub(at)))
}

// Sentence escapes control characters in s and appends a period. It omits the period after a kubectl
// command, so that the user can copy the command.
func Sentence(s string) string {
	s = SingleLine(s)
	if s == "" || strings.ContainsAny(s[len(s)-1:], ".!?…") || endsWithKubectlCommand(s) {
		return s
	}
	return s + "."
}

func endsWithKubectlCommand(s string) bool {
	i := strings.LastIndex(s, ": kubectl ")
	return i >= 0 && !strings.Contains(s[i:], ". ")
}

// Capitalize turns a leading ASCII letter into upper case.
func Capitalize(s string) string {
	if s != "" && s[0] >= 'a' && s[0] <= 'z' {
		return string(s[0]-'a'+'A') + s[1:]
	}
	return s
}

// Names, messages and client IDs are untrusted input. Printed unchanged, their control characters could
// manipulate the terminal.

// SingleLine escapes a text so that it stays on one line and can't control the terminal.
func SingleLine(s string) string { return EscapeInvisible(s, "") }

// TerminalSafeWriter escapes control characters other than newline and tab, so that output can't manipulate the
// terminal.
type TerminalSafeWriter struct{ io.Writer }

func (t TerminalSafeWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(t.Writer, EscapeInvisible(string(b), "\n\t")); err != nil {
		return 0, err
	}
	return len(b), nil
}

// EscapeInvisible replaces all invisible characters, except those in allowed, with escape sequences of JSON.
func EscapeInvisible(s, allowed string) string {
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

// DashIfEmpty returns the text of a table's cell.
func DashIfEmpty(s string) string { return cmp.Or(s, "-") }
