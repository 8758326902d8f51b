package heartbeats

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/plan"
)

// maxScenarioDuration limits how long a scenario lasts.
const maxScenarioDuration = 31 * 24 * time.Hour

// ParseScenario reads a scenario. Its errors contain the line number.
func ParseScenario(r io.Reader) (*Scenario, error) {
	sc := &Scenario{Cluster: DefaultClusterConfig(), RunCount: 1, Duration: time.Minute}
	lines := bufio.NewScanner(r)
	empty := true
	var at []int // the line number of each step
	for n := 1; lines.Scan(); n++ {
		text := strings.TrimSpace(lines.Text())
		if comment, ok := strings.CutPrefix(text, "#"); ok && sc.Title == "" {
			sc.Title = strings.TrimSpace(comment)
		}
		if text == "" || strings.HasPrefix(text, "#") {
			continue
		}
		empty = false
		if err := sc.parseLine(strings.Fields(text)); err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
		for len(at) < len(sc.Steps) {
			at = append(at, n)
		}
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	if empty {
		return nil, errors.New("the scenario is empty. Describe the cluster (world servers=3), the faults (10s stop server-1 for=20s) and the end (end 60s)")
	}
	if err := sc.Cluster.validate(); err != nil {
		return nil, fmt.Errorf("world: %w", err)
	}
	for i, s := range sc.Steps {
		err := s.validate(&sc.Cluster)
		if err == nil && s.StartAt+s.StartJitter > sc.Duration {
			err = fmt.Errorf("the scenario ends before that, at %v", sc.Duration)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %v %s: %w", at[i], s.StartAt, s.FaultName, err)
		}
	}
	return sc, nil
}

// parseLine reads the words of one line.
func (sc *Scenario) parseLine(f []string) (err error) {
	switch f[0] {
	case "world":
		for _, a := range f[1:] {
			key, value, _ := strings.Cut(a, "=")
			if err := sc.Cluster.setField(key, value); err != nil {
				return fmt.Errorf("%s: %w", a, err)
			}
		}
	case "known":
		if len(f) < 3 {
			return errors.New("known needs a figure and a reason")
		}
		if sc.KnownIssuesByMetric == nil {
			sc.KnownIssuesByMetric = map[string]string{}
		}
		sc.KnownIssuesByMetric[f[1]] = strings.Join(f[2:], " ")
	case "repeat", "end":
		if len(f) != 2 {
			return fmt.Errorf("%s needs one value", f[0])
		}
		if f[0] == "end" {
			sc.Duration, err = parseDuration(f[1])
			if err == nil && (sc.Duration <= 0 || sc.Duration > maxScenarioDuration) {
				err = fmt.Errorf("end %v must be above 0 and at most %v", sc.Duration, maxScenarioDuration)
			}
			return err
		}
		sc.RunCount, err = parseInt(f[1])
		if err == nil && sc.RunCount < 1 {
			err = fmt.Errorf("repeat %d is less than 1", sc.RunCount)
		}
	case "expect":
		var l MetricLimit
		l, err = parseLimit(f[1:])
		sc.Limits = append(sc.Limits, l)
	default:
		var s FaultStep
		s, err = parseStep(f)
		sc.Steps = append(sc.Steps, s)
	}
	return err
}

func parseDuration(s string) (time.Duration, error) {
	d, err := time.ParseDuration(s)
	if err != nil {
		return 0, fmt.Errorf("%q is not a duration like 1.5s", s)
	}
	return d, nil
}

func parseInt(s string) (int, error) {
	n, err := strconv.Atoi(s)
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number", s)
	}
	return n, nil
}

func parseFloat(s string) (float64, error) {
	v, err := strconv.ParseFloat(s, 64)
	if err != nil || math.IsNaN(v) {
		return 0, fmt.Errorf("%q is not a number", s)
	}
	return v, nil
}

// setField sets the field whose name in scenario files is key.
func (s *ClusterConfig) setField(key, value string) (err error) {
	fields := map[string]any{
		"servers": &s.Servers, "nodes": &s.Nodes, "zones": &s.Zones, "clients": &s.Clients, "controllers": &s.Controllers,
		"capacity": &s.MaxClientsPerServer, "processors": &s.SharedCPUCount, "cgroups": &s.ReportCPUThrottling, "tls": &s.TLS,
		"interval": &s.HeartbeatInterval, "ack": &s.AckTimeout, "misses": &s.MaxMissedAcks, "keep": &s.KeepLateConnections, "grace": &s.ClientOfflineGrace,
		"answerTime": &s.OverloadAnswerTime, "mode": &s.FailoverMode, "rate": &s.ClientMovesPerSecond,
	}
	switch f := fields[key].(type) {
	case *int:
		*f, err = parseInt(value)
	case *float64:
		*f, err = parseFloat(value)
	case *bool:
		*f, err = strconv.ParseBool(value)
	case *time.Duration:
		*f, err = parseDuration(value)
	case *plan.FailoverMode:
		*f = plan.FailoverMode(value)
	default:
		err = fmt.Errorf("unknown setting. There are %s", joinKeys(fields))
	}
	return err
}

func parseStep(f []string) (FaultStep, error) {
	s := FaultStep{Args: map[string]string{}}
	if len(f) < 2 {
		return s, fmt.Errorf("%q is not TIME VERB [SUBJECT] [KEY=VALUE…]", strings.Join(f, " "))
	}
	at, spread, random := strings.Cut(f[0], "~")
	var err error
	if s.StartAt, err = parseDuration(at); err != nil {
		return s, fmt.Errorf("a line begins with world, repeat, end, expect, known, or a time: %w", err)
	}
	if random {
		if s.StartJitter, err = parseDuration(spread); err != nil {
			return s, err
		}
	}
	if s.StartAt < 0 || s.StartJitter < 0 {
		return s, fmt.Errorf("%s is negative", f[0])
	}
	s.FaultName = f[1]
	for i, a := range f[2:] {
		key, value, ok := strings.Cut(a, "=")
		switch {
		case ok:
			s.Args[key] = value
		case i == 0:
			s.TargetName = a
		default:
			return s, fmt.Errorf("%q is not KEY=VALUE", a)
		}
	}
	return s, nil
}

func parseLimit(f []string) (MetricLimit, error) {
	l := MetricLimit{SourceText: strings.Join(f, " ")}
	if len(f) != 3 || !slices.Contains([]string{"<=", ">=", "=", "~"}, f[1]) {
		return l, fmt.Errorf("%q is not FIGURE OPERATOR VALUE, with one of the operators <=, >=, = and ~", l.SourceText)
	}
	l.MetricName, l.Operator = f[0], f[1]
	if !slices.Contains(metricNames, l.MetricName) {
		return l, fmt.Errorf("unknown figure %q. There are %s", l.MetricName, strings.Join(metricNames, ", "))
	}
	if d, err := time.ParseDuration(f[2]); err == nil && strings.HasSuffix(f[2], "s") {
		l.Threshold = d.Seconds()
		return l, nil
	}
	v, err := parseFloat(f[2])
	l.Threshold = v
	return l, err
}
