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
	// MaxPageBytes limits how much of a page of metrics is read.
	MaxPageBytes = 64 << 20
	// maxLineBytes is the longest line that is read. Longer ones are skipped.
	maxLineBytes = 64 << 10
)

// MetricsError explains why the metrics don't show whether a server makes progress, and how to fix that. The
// text continues a sentence about the server, such as "its metrics have no …".
type MetricsError string

func (e MetricsError) Error() string { return string(e) }

// Query selects the series to read.
type Query struct{ WaitingGauges, DoneCounters []Selector }

// MetricsReading summarises the selected series of one scrape.
type MetricsReading struct {
	// WaitingSum is the sum of the gauges. Gauges below 0 don't count.
	WaitingSum float64
	// DoneSum is the sum of the counters. DoneFingerprint changes if any counter does. Unlike a sum with
	// rounding errors, the fingerprint doesn't depend on the order of the counters.
	DoneSum         float64
	DoneFingerprint uint64
}

// Read parses a page of metrics in the Prometheus text format or in OpenMetrics. It holds one line at a time,
// and parses only the lines of the selected metrics. The error is a MetricsError if the user must fix
// something.
func (q *Query) Read(page io.Reader) (MetricsReading, error) {
	limited := &io.LimitedReader{R: page, N: MaxPageBytes}
	lines := bufio.NewReaderSize(limited, maxLineBytes)
	s := pageScanner{metrics: make([]selectedMetric, 0, len(q.WaitingGauges)+len(q.DoneCounters))}
	for i := range q.WaitingGauges {
		s.metrics = append(s.metrics, selectedMetric{Selector: &q.WaitingGauges[i], isGauge: true})
	}
	for i := range q.DoneCounters {
		s.metrics = append(s.metrics, selectedMetric{Selector: &q.DoneCounters[i]})
	}
	for inLongLine := false; ; {
		line, err := lines.ReadSlice('\n')
		if !inLongLine && (err == nil || errors.Is(err, io.EOF)) {
			if err := s.parseLine(line); err != nil {
				return MetricsReading{}, err
			}
		}
		switch inLongLine = errors.Is(err, bufio.ErrBufferFull); {
		case err == nil, inLongLine:
		case !errors.Is(err, io.EOF):
			return MetricsReading{}, err
		case limited.N <= 0:
			return MetricsReading{}, MetricsError(fmt.Sprintf("its metrics are longer than %d MiB: set servers.probe.progress.path to a shorter page", MaxPageBytes>>20))
		default:
			return s.MetricsReading, s.checkAllFound()
		}
	}
}

// selectedMetric records what a page contains of one selected metric.
type selectedMetric struct {
	*Selector
	isGauge                                   bool
	hasTypeLine, hasSeries, hasMatchingSeries bool
}

func (m *selectedMetric) specField() string {
	if m.isGauge {
		return "servers.probe.progress.waiting"
	}
	return "servers.probe.progress.done"
}

type pageScanner struct {
	MetricsReading
	metrics []selectedMetric
}

func (s *pageScanner) parseLine(line []byte) error {
	line = bytes.TrimLeft(line, " \t")
	if len(line) == 0 {
		return nil
	}
	switch line[0] {
	case '#':
		return s.parseComment(line[1:])
	case '{':
		// {"my.metric",code="200"} 5
		if name, ok := quotedMetricName(line[1:]); ok {
			for i := range s.metrics {
				if f := &s.metrics[i]; f.name == string(name) {
					s.parseSample(f, line)
				}
			}
		}
		return nil
	}
	for i := range s.metrics {
		f := &s.metrics[i]
		if n := len(f.name); len(line) > n && line[0] == f.name[0] && string(line[:n]) == f.name && (line[n] == '{' || isBlank(line[n])) {
			s.parseSample(f, bytes.TrimLeft(line[n:], " \t"))
		}
	}
	return nil
}

// parseSample reads the labels and the value of a series. It ignores lines that aren't valid.
func (s *pageScanner) parseSample(f *selectedMetric, line []byte) {
	f.hasSeries = true
	value := line
	if bytes.HasPrefix(line, []byte("{")) {
		rest, ok := skipLabels(line[1:])
		if !ok {
			return
		}
		value = rest
		for i := range f.matchers {
			if m := &f.matchers[i]; !m.matches(labelValue(line[1:], m.label)) {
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
	f.hasMatchingSeries = true
	switch {
	case math.IsNaN(v):
	case f.isGauge:
		s.WaitingSum += max(0, v)
	case v != 0: // a new counter with the value 0 doesn't mean that work was done
		s.DoneSum += v
		s.DoneFingerprint += mixHash(math.Float64bits(v))
	}
}

// parseComment checks the declared type of a selected metric. A counter can't show that requests wait,
// because it stays above 0 forever. A gauge is accepted in place of a counter, because many exporters declare
// counters as gauges.
func (s *pageScanner) parseComment(line []byte) error {
	line = bytes.TrimLeft(line, " \t")
	if !bytes.HasPrefix(line, []byte("TYPE")) || len(line) < 5 || !isBlank(line[4]) {
		return nil
	}
	line = bytes.TrimSpace(line[4:])
	end := bytes.LastIndexAny(line, " \t")
	if end < 0 {
		return nil
	}
	name, kind := bytes.Trim(bytes.TrimSpace(line[:end]), `"`), line[end+1:]
	for i := range s.metrics {
		f := &s.metrics[i]
		// In OpenMetrics, the name of a counter lacks the suffix of its series.
		if string(name) != f.name && string(name) != strings.TrimSuffix(f.name, "_total") {
			continue
		}
		f.hasTypeLine = true
		if f.isGauge && string(kind) == "counter" {
			return MetricsError(fmt.Sprintf("%s is a counter, and never falls: set %s to a gauge of the requests that wait", f.name, f.specField()))
		}
	}
	return nil
}

// checkAllFound returns a MetricsError if a selected metric doesn't exist. Without the metric, a working
// server could look stalled. A metric that is declared but has no series yet is accepted.
func (s *pageScanner) checkAllFound() error {
	for i := range s.metrics {
		f := &s.metrics[i]
		switch {
		case f.hasMatchingSeries, f.hasTypeLine && !f.hasSeries:
		case f.hasSeries:
			return MetricsError(fmt.Sprintf("no series of its metrics matches %s: correct the labels in %s", f.text, f.specField()))
		default:
			return MetricsError(fmt.Sprintf("its metrics have no %s: correct %s, or wait if the server creates it with the first request", f.name, f.specField()))
		}
	}
	return nil
}

func isBlank(b byte) bool { return b == ' ' || b == '\t' }

// quotedMetricName returns the metric name from inside the braces of a series, as in
// {"my.metric",code="200"}. The name is the only quoted text there that has no value.
func quotedMetricName(labels []byte) (name []byte, ok bool) {
	for {
		label, _, after, more := cutLabel(labels)
		if !more {
			return name, ok
		}
		if label.isMetricName {
			name, ok = label.unescaped(), true
		}
		labels = after
	}
}

// labelValue returns the value of a label. It is empty if the series doesn't have the label.
func labelValue(labels []byte, name string) []byte {
	for {
		label, value, after, more := cutLabel(labels)
		if !more {
			return nil
		}
		if !label.isMetricName && string(label.unescaped()) == name {
			return value.unescaped()
		}
		labels = after
	}
}

// skipLabels returns what follows the closing brace.
func skipLabels(labels []byte) (rest []byte, ok bool) {
	for {
		_, _, after, more := cutLabel(labels)
		if !more {
			labels = bytes.TrimLeft(labels, " \t")
			return labels[min(1, len(labels)):], len(labels) > 0 && labels[0] == '}'
		}
		labels = after
	}
}

// labelToken is a part of a series: the name or the value of a label.
type labelToken struct {
	text         []byte
	hasEscapes   bool
	isMetricName bool // a quoted name without a value
}

func (t labelToken) unescaped() []byte {
	if !t.hasEscapes {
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
func cutLabel(text []byte) (name, value labelToken, rest []byte, ok bool) {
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
		name, rest = labelToken{text: text[:end]}, text[end:]
	}
	rest = bytes.TrimLeft(rest, " \t")
	switch {
	case len(rest) > 0 && rest[0] == '=':
		if value, rest, ok = cutQuoted(bytes.TrimLeft(rest[1:], " \t")); !ok {
			return name, value, text, false
		}
		rest = bytes.TrimLeft(rest, " \t")
	case text[0] == '"':
		name.isMetricName = true
	default:
		return name, value, text, false
	}
	if len(rest) > 0 && rest[0] == ',' {
		return name, value, rest[1:], true
	}
	return name, value, rest, len(rest) > 0 && rest[0] == '}'
}

// cutQuoted returns the string at the beginning of text.
func cutQuoted(text []byte) (t labelToken, rest []byte, ok bool) {
	if len(text) == 0 || text[0] != '"' {
		return t, text, false
	}
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			t.hasEscapes = true
			i++
		case '"':
			t.text = text[1:i]
			return t, text[i+1:], true
		}
	}
	return t, text, false
}

// mixHash is the finaliser of MurmurHash3. A sum of its results changes if any input does.
func mixHash(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
