package progress

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
)

const (
	// MaxPage limits how much of a page of metrics is read.
	MaxPage = 64 << 20
	// maxLine is the longest line that is read. Longer ones are skipped.
	maxLine = 64 << 10
)

// Problem says why metrics can't tell whether a server gets work done, and how to fix that. It
// continues a sentence about the server, such as "its metrics have no …".
type Problem string

func (p Problem) Error() string { return string(p) }

// Query says which series to read.
type Query struct{ Waiting, Done []Selector }

// Reading is what the selected series of a server said at one time.
type Reading struct {
	// Waiting is the sum of the gauges. Gauges below 0 don't count.
	Waiting float64
	// Done is the sum of the counters. Mark changes if any counter does. Unlike a sum with rounding
	// errors, Mark doesn't depend on the order of the counters.
	Done float64
	Mark uint64
}

// Read reads a page of metrics in the Prometheus text format or in OpenMetrics. It holds one line at
// a time, and looks only at those of the selected metrics. The error is a Problem if a person must
// solve it.
func (q *Query) Read(page io.Reader) (Reading, error) {
	limited := &io.LimitedReader{R: page, N: MaxPage}
	lines := bufio.NewReaderSize(limited, maxLine)
	s := scan{found: make([]found, 0, len(q.Waiting)+len(q.Done))}
	for i := range q.Waiting {
		s.found = append(s.found, found{Selector: &q.Waiting[i], gauge: true})
	}
	for i := range q.Done {
		s.found = append(s.found, found{Selector: &q.Done[i]})
	}
	for rest := false; ; { // rest: the line is the rest of one that was too long
		line, err := lines.ReadSlice('\n')
		if !rest && (err == nil || errors.Is(err, io.EOF)) {
			if err := s.line(line); err != nil {
				return Reading{}, err
			}
		}
		switch rest = errors.Is(err, bufio.ErrBufferFull); {
		case err == nil, rest:
		case !errors.Is(err, io.EOF):
			return Reading{}, err
		case limited.N <= 0:
			return Reading{}, Problem(fmt.Sprintf("its metrics are longer than %d MiB: set servers.probe.progress.path to a shorter page", MaxPage>>20))
		default:
			return s.Reading, s.missing()
		}
	}
}

// found is what a page has of one selected metric.
type found struct {
	*Selector
	gauge                     bool
	declared, exists, matched bool
}

func (f *found) field() string {
	if f.gauge {
		return "servers.probe.progress.waiting"
	}
	return "servers.probe.progress.done"
}

type scan struct {
	Reading
	found []found
}

// line reads one line.
func (s *scan) line(line []byte) error {
	line = bytes.TrimLeft(line, " \t")
	if len(line) == 0 {
		return nil
	}
	switch line[0] {
	case '#':
		return s.comment(line[1:])
	case '{':
		// {"my.metric",code="200"} 5
		if name, ok := quotedName(line[1:]); ok {
			for i := range s.found {
				if f := &s.found[i]; f.name == string(name) {
					s.sample(f, line)
				}
			}
		}
		return nil
	}
	for i := range s.found {
		f := &s.found[i]
		if n := len(f.name); len(line) > n && line[0] == f.name[0] && string(line[:n]) == f.name && (line[n] == '{' || blank(line[n])) {
			s.sample(f, bytes.TrimLeft(line[n:], " \t"))
		}
	}
	return nil
}

// sample reads the labels and the value of a series. It ignores lines that aren't valid.
func (s *scan) sample(f *found, line []byte) {
	f.exists = true
	value := line
	if bytes.HasPrefix(line, []byte("{")) {
		rest, ok := afterLabels(line[1:])
		if !ok {
			return
		}
		value = rest
		for i := range f.matchers {
			if m := &f.matchers[i]; !m.matches(labelOf(line[1:], m.label)) {
				return
			}
		}
	} else {
		for i := range f.matchers {
			if !f.matchers[i].matches(nil) {
				return
			}
		}
	}
	value = bytes.TrimLeft(value, " \t")
	if end := bytes.IndexAny(value, " \t\r\n"); end >= 0 {
		value = value[:end]
	}
	v, err := strconv.ParseFloat(string(value), 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) || bytes.ContainsAny(value, "_pP") {
		return
	}
	f.matched = true
	switch {
	case math.IsNaN(v):
	case f.gauge:
		s.Waiting += max(0, v)
	case v != 0: // a new counter with the value 0 doesn't mean that work was done
		s.Done += v
		s.Mark += mix(math.Float64bits(v))
	}
}

// comment checks the type of a selected metric. A counter can't say that something waits: it stays
// above 0 forever. The opposite is common, because many exporters declare counters as gauges.
func (s *scan) comment(line []byte) error {
	line = bytes.TrimLeft(line, " \t")
	if !bytes.HasPrefix(line, []byte("TYPE")) || len(line) < 5 || !blank(line[4]) {
		return nil
	}
	line = bytes.TrimSpace(line[4:])
	end := bytes.LastIndexAny(line, " \t")
	if end < 0 {
		return nil
	}
	name, kind := bytes.Trim(bytes.TrimSpace(line[:end]), `"`), line[end+1:]
	for i := range s.found {
		f := &s.found[i]
		// In OpenMetrics, the name of a counter lacks the suffix of its series.
		if string(name) != f.name && string(name) != strings.TrimSuffix(f.name, "_total") {
			continue
		}
		f.declared = true
		if f.gauge && string(kind) == "counter" {
			return Problem(fmt.Sprintf("%s is a counter, and never falls: set %s to a gauge of the requests that wait", f.name, f.field()))
		}
	}
	return nil
}

// missing returns a Problem if a selected metric doesn't exist. Without this metric, a server that
// works could look as if it doesn't. Some servers declare a metric before it has series.
func (s *scan) missing() error {
	for i := range s.found {
		f := &s.found[i]
		switch {
		case f.matched, f.declared && !f.exists:
		case f.exists:
			return Problem(fmt.Sprintf("no series of its metrics matches %s: correct the labels in %s", f.text, f.field()))
		default:
			return Problem(fmt.Sprintf("its metrics have no %s: correct %s, or wait if the server creates it with the first request", f.name, f.field()))
		}
	}
	return nil
}

func blank(b byte) bool { return b == ' ' || b == '\t' }

// quotedName returns the name of the metric if it is in the labels of a series. It is the only quoted
// text without a value there.
func quotedName(labels []byte) (name []byte, ok bool) {
	for {
		label, _, after, more := cutLabel(labels)
		if !more {
			return name, ok
		}
		if label.lone {
			name, ok = label.plain(), true
		}
		labels = after
	}
}

// labelOf returns the value of a label. It is empty if the series doesn't have the label.
func labelOf(labels []byte, name string) []byte {
	for {
		label, value, after, more := cutLabel(labels)
		if !more {
			return nil
		}
		if !label.lone && string(label.plain()) == name {
			return value.plain()
		}
		labels = after
	}
}

// afterLabels returns what follows the closing brace.
func afterLabels(labels []byte) (rest []byte, ok bool) {
	for {
		_, _, after, more := cutLabel(labels)
		if !more {
			labels = bytes.TrimLeft(labels, " \t")
			return labels[min(1, len(labels)):], len(labels) > 0 && labels[0] == '}'
		}
		labels = after
	}
}

// token is a part of a series: the name or the value of a label.
type token struct {
	text    []byte
	escaped bool // text has escapes
	lone    bool // a quoted name without a value: that of the metric
}

// plain returns the text without escapes.
func (t token) plain() []byte {
	if !t.escaped {
		return t.text
	}
	out := make([]byte, 0, len(t.text))
	for i := 0; i < len(t.text); i++ {
		b := t.text[i]
		if b == '\\' && i+1 < len(t.text) {
			if i++; t.text[i] == 'n' {
				b = '\n'
			} else {
				b = t.text[i]
			}
		}
		out = append(out, b)
	}
	return out
}

// cutLabel returns the first label and what follows it. It returns false at the end, or if the text
// isn't valid.
func cutLabel(text []byte) (name, value token, rest []byte, ok bool) {
	text = bytes.TrimLeft(text, " \t")
	if len(text) == 0 || text[0] == '}' {
		return name, value, text, false
	}
	if text[0] == '"' {
		if name, rest, ok = cutQuoted(text); !ok {
			return name, value, text, false
		}
	} else {
		end := bytes.IndexAny(text, "= \t,}\"")
		if end <= 0 {
			return name, value, text, false
		}
		name, rest = token{text: text[:end]}, text[end:]
	}
	rest = bytes.TrimLeft(rest, " \t")
	switch {
	case len(rest) > 0 && rest[0] == '=':
		if value, rest, ok = cutQuoted(bytes.TrimLeft(rest[1:], " \t")); !ok {
			return name, value, text, false
		}
		rest = bytes.TrimLeft(rest, " \t")
	case text[0] == '"':
		name.lone = true
	default:
		return name, value, text, false
	}
	if len(rest) > 0 && rest[0] == ',' {
		return name, value, rest[1:], true
	}
	return name, value, rest, len(rest) > 0 && rest[0] == '}'
}

// cutQuoted returns the string at the beginning of text.
func cutQuoted(text []byte) (t token, rest []byte, ok bool) {
	if len(text) == 0 || text[0] != '"' {
		return t, text, false
	}
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			t.escaped = true
			i++
		case '"':
			t.text = text[1:i]
			return t, text[i+1:], true
		}
	}
	return t, text, false
}

// mix is the last step of MurmurHash3. Sums of its results differ if any of the values does.
func mix(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
