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
	// MaxMetricsPageBytes limits how much of a page of metrics is read.
	MaxMetricsPageBytes = 64 << 20
	// maxLineBytes is the longest line that is read. Longer ones are skipped.
	maxLineBytes = 64 << 10
	// maxQueues limits the memory for one pod. A pod with more queues counts as one queue.
	maxQueues = 4096
)

// MetricsError explains why a pod's metrics don't show whether it makes progress, and how to fix that. It
// is shown to users after the name of the pod, so it refers to the pod as "it", as in "its metrics have
// no …".
type MetricsError string

func (e MetricsError) Error() string { return string(e) }

// Query selects the metrics that show a pod's progress: gauges of waiting requests, and counters of
// finished work.
type Query struct {
	WaitingGauges, DoneCounters []MetricSelector
	// QueueLabels are the labels that tell a pod's independent queues apart, such as its models. Empty: the
	// pod has one queue.
	QueueLabels []string
}

// MetricsReading summarises the selected series of one scrape.
type MetricsReading struct {
	// WaitingGaugesSum is the sum of the gauges of waiting requests. Negative gauges are ignored.
	WaitingGaugesSum float64
	// DoneCountersSum is the sum of the counters of finished work. DoneCountersHash changes whenever any of
	// those counters changes. Unlike the floating-point sum, the hash doesn't depend on the order of the
	// counters.
	DoneCountersSum  float64
	DoneCountersHash uint64
}

// Read parses a page of metrics in the Prometheus text format or in OpenMetrics. It holds one line at a time,
// and parses only the lines of the selected metrics. The error is a MetricsError if the user must fix
// something.
func (q *Query) Read(page io.Reader) (MetricsReading, error) {
	s, err := q.parse(page)
	return s.MetricsReading, err
}

// ReadQueues is like Read, but returns a reading for each queue, by its labels. If the page doesn't tell the
// queues apart, there is one reading, with the name "".
func (q *Query) ReadQueues(page io.Reader) (map[string]MetricsReading, error) {
	s, err := q.parse(page)
	if len(s.queues) == 0 {
		return map[string]MetricsReading{"": s.MetricsReading}, err
	}
	return s.queues, err
}

func (q *Query) parse(page io.Reader) (metricsPageParser, error) {
	limited := &io.LimitedReader{R: page, N: MaxMetricsPageBytes}
	lines := bufio.NewReaderSize(limited, maxLineBytes)
	s := metricsPageParser{metrics: make([]selectedMetric, 0, len(q.WaitingGauges)+len(q.DoneCounters))}
	if len(q.QueueLabels) > 0 {
		s.queueLabels, s.queues = q.QueueLabels, map[string]MetricsReading{}
	}
	for i := range q.WaitingGauges {
		s.metrics = append(s.metrics, selectedMetric{MetricSelector: &q.WaitingGauges[i], isGauge: true})
	}
	for i := range q.DoneCounters {
		s.metrics = append(s.metrics, selectedMetric{MetricSelector: &q.DoneCounters[i]})
	}
	for inLongLine := false; ; {
		line, err := lines.ReadSlice('\n')
		if !inLongLine && (err == nil || errors.Is(err, io.EOF)) {
			if err := s.parseLine(line); err != nil {
				return metricsPageParser{}, err
			}
		}
		inLongLine = errors.Is(err, bufio.ErrBufferFull)
		switch {
		case err == nil, inLongLine:
		case !errors.Is(err, io.EOF):
			return metricsPageParser{}, err
		case limited.N <= 0:
			return metricsPageParser{}, MetricsError(fmt.Sprintf("its metrics are longer than %d MiB: set servers.probe.progress.path to a shorter page", MaxMetricsPageBytes>>20))
		default:
			return s, s.checkAllMetricsFound()
		}
	}
}

// selectedMetric records what a page contains of one selected metric.
type selectedMetric struct {
	*MetricSelector
	isGauge                                   bool
	hasTypeLine, hasSeries, hasMatchingSeries bool
}

func (m *selectedMetric) specFieldPath() string {
	if m.isGauge {
		return "servers.probe.progress.waiting"
	}
	return "servers.probe.progress.done"
}

type metricsPageParser struct {
	MetricsReading
	metrics     []selectedMetric
	queueLabels []string
	queues      map[string]MetricsReading // nil if the series can't be told apart
}

func (s *metricsPageParser) parseLine(line []byte) error {
	line = bytes.TrimLeft(line, " \t")
	if len(line) == 0 {
		return nil
	}
	switch line[0] {
	case '#':
		return s.parseComment(line[1:])
	case '{':
		// The metric name is quoted inside the braces, as in {"my.metric",code="200"} 5.
		if name, ok := quotedMetricName(line[1:]); ok {
			for i := range s.metrics {
				if f := &s.metrics[i]; f.metricName == string(name) {
					s.parseSample(f, line)
				}
			}
		}
		return nil
	}
	for i := range s.metrics {
		f := &s.metrics[i]
		if n := len(f.metricName); len(line) > n && line[0] == f.metricName[0] && string(line[:n]) == f.metricName && (line[n] == '{' || isBlank(line[n])) {
			s.parseSample(f, bytes.TrimLeft(line[n:], " \t"))
		}
	}
	return nil
}

// parseSample reads the labels and the value of a series. It ignores lines that aren't valid.
func (s *metricsPageParser) parseSample(f *selectedMetric, line []byte) {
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
	s.MetricsReading = s.withSeries(v, f.isGauge)
	if s.queues == nil {
		return
	}
	if name := queueName(line, s.queueLabels); name != "" && len(s.queues) < maxQueues {
		s.queues[name] = s.queues[name].withSeries(v, f.isGauge)
	} else {
		s.queues = nil
	}
}

// withSeries returns a copy of the reading to which the value of one series is added.
func (r MetricsReading) withSeries(value float64, isGauge bool) MetricsReading {
	switch {
	case math.IsNaN(value):
	case isGauge:
		r.WaitingGaugesSum += max(0, value)
	case value != 0: // Skip counters with the value 0, so that a newly created counter doesn't look like progress.
		r.DoneCountersSum += value
		r.DoneCountersHash += mixHash(math.Float64bits(value))
	}
	return r
}

// queueName returns the given labels of a series, as in model="a", version="1". It returns "" if the series
// lacks one of them.
func queueName(series []byte, labels []string) string {
	parts := make([]string, len(labels))
	for i, label := range labels {
		value := labelValue(bytes.TrimPrefix(series, []byte("{")), label)
		if len(value) == 0 {
			return ""
		}
		parts[i] = fmt.Sprintf("%s=%.256q", label, value)
	}
	return strings.Join(parts, ", ")
}

// parseComment checks the "# TYPE" line of a selected metric. It returns an error if the metric for waiting
// requests is a counter, because a counter never returns to 0. The metric for finished work may be a gauge,
// because many exporters declare their counters as gauges.
func (s *metricsPageParser) parseComment(line []byte) error {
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
		// OpenMetrics omits the suffix "_total" from a counter's name in the TYPE line.
		if string(name) != f.metricName && string(name) != strings.TrimSuffix(f.metricName, "_total") {
			continue
		}
		f.hasTypeLine = true
		if f.isGauge && string(kind) == "counter" {
			return MetricsError(fmt.Sprintf("%s is a counter, and never falls: set %s to a gauge of the requests that wait", f.metricName, f.specFieldPath()))
		}
	}
	return nil
}

// checkAllMetricsFound returns a MetricsError if a selected metric doesn't exist. Without the metric, a working
// pod could look stalled. A metric that is declared but has no series yet is accepted.
func (s *metricsPageParser) checkAllMetricsFound() error {
	for i := range s.metrics {
		f := &s.metrics[i]
		switch {
		case f.hasMatchingSeries, f.hasTypeLine && !f.hasSeries:
		case f.hasSeries:
			return MetricsError(fmt.Sprintf("no series of its metrics matches %s: correct the labels in %s", f.sourceText, f.specFieldPath()))
		default:
			return MetricsError(fmt.Sprintf("its metrics have no %s: correct %s, or wait if the server creates it with the first request", f.metricName, f.specFieldPath()))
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

// skipLabels skips the labels of a series, and returns the text after their closing brace.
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
	isMetricName bool // true for a quoted name that has no value
}

func (t labelToken) unescaped() []byte {
	if !t.hasEscapes {
		return t.text
	}
	out := make([]byte, 0, len(t.text))
	for i := 0; i < len(t.text); i++ {
		b := t.text[i]
		if b == '\\' && i+1 < len(t.text) {
			i++
			if t.text[i] == 'n' {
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

// cutQuoted splits text into the quoted string at its beginning and the rest.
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

// mixHash scrambles the bits of h with the finaliser of MurmurHash3. The results can be added up to get a
// hash that doesn't depend on their order.
func mixHash(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
