package heartbeats

import (
	"bufio"
	"fmt"
	"html"
	"io"
	"slices"
	"strings"
	"time"
)

// Sizes are in pixels.
const (
	plotWidth, plotHeight                 = 960, 420
	plotMarginLeft, plotMarginRight       = 60, 150
	plotMarginTop, plotMarginBottom       = 64, 52
	plotLineHeight                        = 18
	colourBackground, colourText          = "#ffffff", "#24292f"
	colourGrid, colourFailure, colourGrey = "#d8dee4", "#cf222e", "#8c959f"
)

// curveColours is the Okabe-Ito palette, whose colours are distinguishable for colour-blind people.
var curveColours = []string{"#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#b8a800", "#000000"}

// WriteSVG draws the number of clients of each server over time, with the most important events.
func (p *Plot) WriteSVG(out io.Writer) error {
	buf := bufio.NewWriter(out)
	most := 1
	for _, l := range p.clientCounts {
		most = max(most, slices.Max(l))
	}
	rise := yAxisStep(most)
	most += most / 20
	width, height := float64(plotWidth-plotMarginLeft-plotMarginRight), float64(plotHeight-plotMarginTop-plotMarginBottom)
	x := func(at time.Duration) float64 { return plotMarginLeft + width*at.Seconds()/p.duration.Seconds() }
	y := func(n int) float64 { return plotMarginTop + height*(1-float64(n)/float64(most)) }
	text := func(px, py float64, anchor, colour, s string) {
		fmt.Fprintf(buf, `<text x="%.1f" y="%.1f" text-anchor="%s" fill="%s">%s</text>`+"\n", px, py, anchor, colour, html.EscapeString(s))
	}

	fmt.Fprintf(buf, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`+"\n", plotWidth, plotHeight)
	fmt.Fprintf(buf, `<rect width="%d" height="%d" fill="%s"/>`+"\n", plotWidth, plotHeight, colourBackground)
	title, _, _ := strings.Cut(strings.TrimSuffix(p.title, "."), ". ")
	fmt.Fprintf(buf, `<text x="%d" y="22" font-size="15" fill="%s">%s</text>`+"\n", plotMarginLeft, colourText, html.EscapeString(title))

	for n := 0; n <= most; n += rise {
		fmt.Fprintf(buf, `<line x1="%d" x2="%.1f" y1="%.1f" y2="%.1f" stroke="%s"/>`+"\n", plotMarginLeft, plotMarginLeft+width, y(n), y(n), colourGrid)
		text(plotMarginLeft-8, y(n)+4, "end", colourText, fmt.Sprint(n))
	}
	step := timeAxisStep(p.duration)
	for at := time.Duration(0); at <= p.duration; at += step {
		text(x(at), plotMarginTop+height+18, "middle", colourText, at.String())
	}
	text(plotMarginLeft+width/2, plotHeight-12, "middle", colourText, "clients of each server over simulated time")

	for _, f := range p.detectedFailureSpans {
		if f.end < 0 {
			f.end = p.duration
		}
		fmt.Fprintf(buf, `<rect x="%.1f" y="%d" width="%.1f" height="%.1f" fill="%s" fill-opacity="0.07"/>`+"\n",
			x(f.begin), plotMarginTop, max(1, x(f.end)-x(f.begin)), height, colourFailure)
	}
	curve := func(s int, colour string, thick float64) {
		var points strings.Builder
		for i, at := range p.sampleTimes {
			fmt.Fprintf(&points, "%.1f,%.1f ", x(at), y(p.clientCounts[i][s]))
		}
		fmt.Fprintf(buf, `<polyline points="%s" fill="none" stroke="%s" stroke-width="%.1f"/>`+"\n", strings.TrimSpace(points.String()), colour, thick)
	}
	row := 0
	legend := func(colour, name string) {
		py := float64(plotMarginTop + 8 + plotLineHeight*row)
		row++
		fmt.Fprintf(buf, `<line x1="%.1f" x2="%.1f" y1="%.1f" y2="%.1f" stroke="%s" stroke-width="3"/>`+"\n",
			plotMarginLeft+width+14, plotMarginLeft+width+34, py, py, colour)
		text(plotMarginLeft+width+40, py+4, "start", colourText, name)
	}
	named := p.highlightedServers()
	for s := range p.clientCounts[0] {
		if !slices.Contains(named, s) {
			curve(s, colourGrey, 1)
		}
	}
	for n, s := range named {
		curve(s, curveColours[n%len(curveColours)], 2)
		legend(curveColours[n%len(curveColours)], fmt.Sprintf("server-%d", s))
	}
	if len(named) < len(p.clientCounts[0]) {
		legend(colourGrey, "the others")
	}

	// Draw the event labels above the curves, in up to three rows.
	var ends [3]float64 // where the last text in each line ends
	for _, n := range p.labelledNotes() {
		px := x(n.at)
		fmt.Fprintf(buf, `<line x1="%.1f" x2="%.1f" y1="%d" y2="%.1f" stroke="%s" stroke-dasharray="3 3"/>`+"\n",
			px, px, plotMarginTop, plotMarginTop+height, colourGrey)
		line := 0
		for line < len(ends) && px < ends[line] {
			line++
		}
		if line == len(ends) {
			continue // there is no space for the text
		}
		ends[line] = px + 7*float64(len(n.label)) + 8
		text(px+3, float64(plotMarginTop-28+12*line), "start", colourText, n.label)
	}
	fmt.Fprintln(buf, "</svg>")
	return buf.Flush()
}

// highlightedServers returns the servers whose curves get a colour of their own. If there are more servers
// than colours, it returns only servers that lost over half of their clients.
func (p *Plot) highlightedServers() []int {
	var all, fell []int
	for s, before := range p.clientCounts[0] {
		all = append(all, s)
		if slices.ContainsFunc(p.clientCounts, func(l []int) bool { return 2*l[s] < before }) {
			fell = append(fell, s)
		}
	}
	if len(all) <= len(curveColours) {
		return all
	}
	return fell[:min(len(fell), len(curveColours))]
}

// labelledNotes returns the events to draw. It omits an event if the same label was drawn shortly before.
func (p *Plot) labelledNotes() []plotNote {
	var l []plotNote
	for _, n := range p.notes {
		if n.label != "" && !slices.ContainsFunc(l, func(o plotNote) bool { return o.label == n.label && n.at-o.at < p.duration/6 }) {
			l = append(l, n)
		}
	}
	return l
}

// yAxisStep returns a round distance between the grid lines of an axis that goes up to maxValue.
func yAxisStep(maxValue int) int {
	for unit := 1; ; unit *= 10 {
		for _, n := range []int{1, 2, 5} {
			if maxValue <= 6*n*unit {
				return n * unit
			}
		}
	}
}

// timeAxisStep returns the time between two numbers on the time axis.
func timeAxisStep(end time.Duration) time.Duration {
	for _, d := range []time.Duration{time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second, 20 * time.Second, 30 * time.Second, time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour} {
		if end/d <= 12 {
			return d
		}
	}
	return end / 6
}
