//go:build linux

package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// serverResult is the result of one measurement of one server.
type serverResult struct {
	bytesPerConnection                  float64 // resident memory, while the connections are idle
	connectsPerSecond                   float64
	cpuPerConnect                       time.Duration
	cpuNanosPerPing                     float64 // CPU time of the server for each answered PINGREQ
	pingResponsesPerSecond              float64
	latencyP50, latencyP99, latencyP999 time.Duration
}

func (f serverResult) String() string {
	return fmt.Sprintf("%.0f B, %.0f connects/s (%v each), %.2f µs a PINGREQ at %.0f/s, %v %v %v",
		f.bytesPerConnection, f.connectsPerSecond, f.cpuPerConnect.Round(100*time.Nanosecond), f.cpuNanosPerPing/1000, f.pingResponsesPerSecond, f.latencyP50.Round(time.Microsecond), f.latencyP99.Round(time.Microsecond), f.latencyP999.Round(time.Microsecond))
}

// resultSeries has the results of all rounds for one server.
type resultSeries struct {
	server  serverUnderTest
	results []serverResult
}

type tableColumn struct {
	name   string
	value  func(serverResult) float64
	format func(float64) string
}

var resultColumns = []tableColumn{
	{"memory per idle connection", func(f serverResult) float64 { return f.bytesPerConnection }, func(v float64) string { return fmt.Sprintf("%.0f B", v) }},
	{"connects per second", func(f serverResult) float64 { return f.connectsPerSecond }, func(v float64) string { return fmt.Sprintf("%.0f", v) }},
	{"CPU per connect", func(f serverResult) float64 { return float64(f.cpuPerConnect) }, formatMicroseconds},
	{"CPU per PINGREQ", func(f serverResult) float64 { return f.cpuNanosPerPing }, formatMicroseconds},
	{"answered per second", func(f serverResult) float64 { return f.pingResponsesPerSecond }, func(v float64) string { return fmt.Sprintf("%.0f", v) }},
	{"p50", func(f serverResult) float64 { return float64(f.latencyP50) }, formatMicroseconds},
	{"p99", func(f serverResult) float64 { return float64(f.latencyP99) }, formatMicroseconds},
	{"p99.9", func(f serverResult) float64 { return float64(f.latencyP999) }, formatMicroseconds},
}

func formatMicroseconds(ns float64) string { return fmt.Sprintf("%.1f µs", ns/1000) }

// median returns the median, the minimum and the maximum of a column.
func (s *resultSeries) median(c tableColumn) (mid, minimum, maximum float64) {
	var v []float64
	for _, f := range s.results {
		v = append(v, c.value(f))
	}
	slices.Sort(v)
	mid = v[len(v)/2]
	if len(v)%2 == 0 {
		mid = (mid + v[len(v)/2-1]) / 2
	}
	return mid, v[0], v[len(v)-1]
}

func formatTextTable(all []*resultSeries) string {
	var b bytes.Buffer
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(w, "\t")
	for _, s := range all {
		fmt.Fprintf(w, "%s\t", s.server.title())
	}
	fmt.Fprintln(w)
	for _, c := range resultColumns {
		fmt.Fprintf(w, "%s\t", c.name)
		for _, s := range all {
			mid, _, _ := s.median(c)
			fmt.Fprintf(w, "%s\t", c.format(mid))
		}
		fmt.Fprintln(w)
	}
	_ = w.Flush() // writing to memory can't fail
	return b.String()
}

// formatMarkdown returns the table with the medians of all rounds.
func (p benchConfig) formatMarkdown(all []*resultSeries) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, %s; medians of %d rounds.\n\n| |", describeMachine(), time.Now().Format(time.DateOnly), p.rounds)
	for _, s := range all {
		fmt.Fprintf(&b, " %s |", s.server.title())
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(all)) + "\n")
	for _, c := range resultColumns {
		fmt.Fprintf(&b, "| %s |", c.name)
		for _, s := range all {
			mid, _, _ := s.median(c)
			fmt.Fprintf(&b, " %s |", c.format(mid))
		}
		b.WriteString("\n")
	}
	return b.String()
}
