package report

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// TopFormat says how to print a Top.
type TopFormat struct{ IsWide, AllNamespaces bool }

// Text returns a table of the pods, and the notes below it.
func (f TopFormat) Text(r *Top) string {
	rows := [][]string{f.selectColumns("NAMESPACE",
		[]string{"PRESENCE", "POD", "STATE", "CONNECTIONS", "REQUESTS/S", "FAILED", "P50", "P90", "WAITING"},
		[]string{"ABANDONED", "DROPPED", "ERRORS", "SHED", "NODE", "4XX"})}
	for _, pod := range r.Pods {
		namespace, name, _ := strings.Cut(pod.Name, "/")
		state := pod.State
		if pod.Slow {
			state += ",Slow"
		}
		if pod.OutOfService {
			state += ",OutOfService"
		}
		conns := "-"
		if pod.Connections != nil {
			conns = fmt.Sprint(*pod.Connections)
		}
		usual, wide := formatFigures(pod.Requests)
		rows = append(rows, f.selectColumns(namespace,
			append([]string{path.Base(pod.Presence), name, state, conns}, usual...), append(wide, output.DashIfEmpty(pod.Node), formatRejected(pod.Requests))))
	}
	text := output.Table("", rows...)
	if len(r.Notes) > 0 {
		text += "\n" + strings.Join(r.Notes, "\n") + "\n"
	}
	return text
}

func (f TopFormat) selectColumns(namespace string, usual, wide []string) (row []string) {
	if f.AllNamespaces {
		row = append(row, namespace)
	}
	row = append(row, usual...)
	if f.IsWide {
		row = append(row, wide...)
	}
	return row
}

func formatFigures(s *wire.TrafficSummary) (usual, wide []string) {
	if s == nil {
		return slices.Repeat([]string{"-"}, 5), slices.Repeat([]string{"-"}, 4)
	}
	usual = []string{formatRate(s.PerSecond), formatShare(s.Failed, s.Ended), formatPercentile(s, s.P50Millis), formatPercentile(s, s.P90Millis), fmt.Sprint(s.Waiting)}
	for _, failed := range []uint64{s.Abandoned, s.Dropped, s.Errors, s.Shed} {
		wide = append(wide, formatShare(failed, s.Ended))
	}
	return usual, wide
}

func formatRejected(s *wire.TrafficSummary) string {
	if s == nil {
		return "-"
	}
	return formatShare(s.Rejected, s.Ended)
}

func formatRate(perSecond float64) string {
	if perSecond > 0 && perSecond < 10 {
		return fmt.Sprintf("%.1f", perSecond)
	}
	return fmt.Sprintf("%.0f", perSecond)
}

// formatShare prints 0% only for none, and 100% only for all.
func formatShare(part, all uint64) string {
	switch {
	case all == 0:
		return "-"
	case part > 0 && 100*part < all:
		return "<1%"
	}
	return fmt.Sprintf("%d%%", 100*part/all)
}

func formatPercentile(s *wire.TrafficSummary, millis float64) string {
	switch {
	case s.IsIdle():
		return "-"
	case millis == 0:
		return "unanswered"
	case millis < 1:
		return "<1ms"
	case millis < 1000:
		return fmt.Sprintf("%.0fms", millis)
	}
	return fmt.Sprintf("%.1fs", millis/1000)
}
