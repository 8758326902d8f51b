package progress

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// MetricSelector selects series of a metric by its name and labels. It is written as in PromQL, such as
// http_requests_total{code!~"5.."}.
type MetricSelector struct {
	sourceText, metricName string
	matchers               []labelMatcher
}

// labelMatcher compares one label. A missing label has the value "".
type labelMatcher struct {
	label, value string
	pattern      *regexp.Regexp // nil for = and !=, which use value
	isNegated    bool
}

// String returns the text that the MetricSelector was parsed from.
func (s MetricSelector) String() string { return s.sourceText }

// ParseMetricSelector reads a selector.
func ParseMetricSelector(text string) (MetricSelector, error) {
	s := MetricSelector{sourceText: text}
	rest := strings.TrimSpace(text)
	if i := strings.IndexByte(rest, '{'); i >= 0 {
		s.metricName, rest = strings.TrimSpace(rest[:i]), rest[i:]
	} else {
		s.metricName, rest = rest, ""
	}
	if rest != "" {
		if err := s.parseMatchers(rest[1:]); err != nil {
			return MetricSelector{}, fmt.Errorf("%q: %w", text, err)
		}
	} else if strings.ContainsAny(s.metricName, " \t\n\"'`=},") {
		return MetricSelector{}, fmt.Errorf("%q is no name of a metric", text)
	}
	if s.metricName == "" {
		return MetricSelector{}, fmt.Errorf("%q names no metric", text)
	}
	return s, nil
}

// parseMatchers parses the label matchers of a selector. rest is the text after the opening brace.
func (s *MetricSelector) parseMatchers(rest string) error {
	for {
		rest = strings.TrimLeft(rest, " \t\n")
		if after, closed := strings.CutPrefix(rest, "}"); closed {
			if strings.TrimSpace(after) != "" {
				return fmt.Errorf("nothing may follow the closing brace, such as %q", after)
			}
			return nil
		}
		var label, value string
		var err error
		if startsWithQuote(rest) {
			if label, rest, err = unquote(rest); err != nil {
				return err
			}
		} else {
			end := strings.IndexAny(rest, "=!} \t\n,")
			if end <= 0 {
				return errors.New("a label and a value are needed, such as {code=\"200\"}")
			}
			label, rest = rest[:end], rest[end:]
		}
		rest = strings.TrimLeft(rest, " \t\n")
		m := labelMatcher{label: label}
		switch {
		case s.metricName == "" && (rest == "" || rest[0] == ',' || rest[0] == '}'):
			s.metricName = label // This is a quoted metric name, as in {"my.metric", code="200"}.
		case len(rest) < 2:
			return fmt.Errorf("label %s needs a value", label)
		default:
			operator := rest[:1]
			if rest[1] == '=' || rest[1] == '~' {
				operator = rest[:2]
			}
			if rest, err = m.parseOperator(operator, rest); err != nil {
				return err
			}
			if value, rest, err = unquote(rest); err != nil {
				return fmt.Errorf("the value of label %s: %w", label, err)
			}
			if err := m.setValue(value); err != nil {
				return err
			}
			s.matchers = append(s.matchers, m)
		}
		rest = strings.TrimLeft(rest, " \t\n")
		if after, more := strings.CutPrefix(rest, ","); more {
			rest = after
		} else if !strings.HasPrefix(rest, "}") {
			return errors.New("a comma or a closing brace must follow each label")
		}
	}
}

var emptyRegexp = regexp.MustCompile("")

// parseOperator reads one of =, !=, =~ and !~, and returns what follows it.
func (m *labelMatcher) parseOperator(operator, rest string) (string, error) {
	switch operator {
	case "=", "!=", "=~", "!~":
	default:
		return "", fmt.Errorf("one of =, !=, =~ and !~ must follow label %s", m.label)
	}
	m.isNegated = operator[0] == '!'
	if strings.HasSuffix(operator, "~") {
		m.pattern = emptyRegexp
	}
	return strings.TrimLeft(rest[len(operator):], " \t\n"), nil
}

// setValue sets the value to compare with. A pattern must match the whole label, as in PromQL.
func (m *labelMatcher) setValue(value string) (err error) {
	if m.pattern == nil {
		m.value = value
		return nil
	}
	if m.pattern, err = regexp.Compile("^(?s:" + value + ")$"); err != nil {
		return fmt.Errorf("the value of label %s is no regular expression: %w", m.label, err)
	}
	return nil
}

func (m *labelMatcher) matches(value []byte) bool {
	if m.pattern != nil {
		return m.pattern.Match(value) != m.isNegated
	}
	return (string(value) == m.value) != m.isNegated
}

func startsWithQuote(s string) bool { return s != "" && strings.IndexByte("\"'`", s[0]) >= 0 }

// unquote reads a string in any of PromQL's quotes, and returns what follows it.
func unquote(s string) (value, rest string, err error) {
	if !startsWithQuote(s) {
		return "", "", errors.New("it must be in quotes")
	}
	quote, end := s[0], 1
	for ; end < len(s) && s[end] != quote; end++ {
		if s[end] == '\\' && quote != '`' {
			end++
		}
	}
	if end >= len(s) {
		return "", "", errors.New("the closing quote is missing")
	}
	text, rest := s[:end+1], s[end+1:]
	if quote == '\'' { // Convert to double quotes, because strconv.Unquote allows single quotes only around one character.
		text = `"` + strings.NewReplacer(`\'`, `'`, `\\`, `\\`, `"`, `\"`).Replace(text[1:end]) + `"`
	}
	if value, err = strconv.Unquote(text); err != nil {
		return "", "", fmt.Errorf("%s has an escape that isn't known", text)
	}
	return value, rest, nil
}
