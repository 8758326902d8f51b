package main

import (
	"encoding/xml"
	"strings"
	"testing"
)

func TestPlotShowsTheSearchThatThePageDescribes(t *testing.T) {
	svg, err := plotMarsSearch()
	if err != nil {
		t.Fatal(err)
	}
	if err := xml.Unmarshal([]byte(svg), new(struct{})); err != nil {
		t.Error(err)
	}
	const marksInLegend = 1
	if lost := strings.Count(svg, `class="lost"`) - marksInLegend; lost != 2 || !strings.Contains(svg, "stays at 370 s") {
		t.Errorf("client/adaptive/README.md says that the search loses two connections and ends at 370 s:\n%s", svg)
	}
}
