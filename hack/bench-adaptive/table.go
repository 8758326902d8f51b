package main

import (
	"fmt"
	"strings"
	"text/tabwriter"
	"time"
)

var statsHeader = []string{"networks", "strategy", "search", "of use after", "never of use", "beats a day", "lost, search", "lost, week", "needless, week", "distance"}

func (r groupResult) statsRow(s int) []string {
	f := r.statsFor(s)
	return []string{
		r.name, strategyNames[s], formatDuration(f.meanSearchTime), formatDuration(f.meanTimeToUsefulInterval), fmt.Sprintf("%d of %d", f.searchesWithoutUsefulInterval, f.searchCount),
		fmt.Sprintf("%.0f", f.heartbeatsPerDay), fmt.Sprintf("%.1f", f.lostConnsPerSearch), fmt.Sprintf("%.1f", f.lostConnsPerWeekAfterSearch),
		fmt.Sprintf("%.1f", f.needlessReconnectsPerWeek), fmt.Sprintf("%.0f %%", 100*f.meanRelativeGapToNATTimeout),
	}
}

var comparisonHeader = []string{"networks", "search", "of use", "beats", "connections lost", "missed"}

// comparisonRow returns a table row that compares the strategy "bisect" with the strategy "mars".
func (r groupResult) comparisonRow() []string {
	m, b := r.statsFor(strategyMars), r.statsFor(strategyBisect)
	missed := strings.Join(r.missedGoals(), ", ")
	if missed == "" {
		missed = "none"
	}
	return []string{
		r.name,
		fmt.Sprintf("%.1f × faster", m.meanSearchTime.Seconds()/b.meanSearchTime.Seconds()),
		fmt.Sprintf("%.1f × faster", m.meanTimeToUsefulInterval.Seconds()/b.meanTimeToUsefulInterval.Seconds()),
		fmt.Sprintf("%.0f %%", 100*b.heartbeatsPerDay/m.heartbeatsPerDay),
		fmt.Sprintf("%d to %d", b.totalLostConnections, m.totalLostConnections),
		missed,
	}
}

var missedGoalsHeader = []string{"networks", "bar", "worlds that miss it", "at most by", "their timeouts"}

// missedGoalRows returns a table row for each goal that the strategy "bisect" misses in at least one network.
func (r groupResult) missedGoalRows() [][]string {
	var all [][]string
	for _, b := range perNetworkGoals {
		worlds, worst := r.networksMissingGoal(b)
		if len(worlds) == 0 {
			continue
		}
		timeouts := "changing"
		if r.hasFixedNATTimeouts {
			shortest, longest := r.fixedNATTimeout(worlds[0]), time.Duration(0)
			for _, w := range worlds {
				shortest, longest = min(shortest, r.fixedNATTimeout(w)), max(longest, r.fixedNATTimeout(w))
			}
			timeouts = fmt.Sprintf("%.0f to %.0f s", shortest.Seconds(), longest.Seconds())
		}
		all = append(all, []string{
			r.name, b.name, fmt.Sprintf("%d of %d", len(worlds), len(r.networks)), fmt.Sprintf("%.1f %%", 100*(worst-1)), timeouts,
		})
	}
	return all
}

// allTableRows returns the rows of all tables.
func allTableRows(results []groupResult) (statsRows, comparisonRows, missedRows [][]string) {
	for _, r := range results {
		for s := range strategyNames {
			statsRows = append(statsRows, r.statsRow(s))
		}
		comparisonRows = append(comparisonRows, r.comparisonRow())
		missedRows = append(missedRows, r.missedGoalRows()...)
	}
	return statsRows, comparisonRows, missedRows
}

func formatFullReport(results []groupResult) string {
	var b strings.Builder
	statsRows, comparisonRows, missedRows := allTableRows(results)
	for _, table := range [][][]string{append([][]string{statsHeader}, statsRows...), append([][]string{comparisonHeader}, comparisonRows...), append([][]string{missedGoalsHeader}, missedRows...)} {
		w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
		for _, row := range table {
			fmt.Fprintln(w, strings.Join(row, "\t"))
		}
		_ = w.Flush() // writing to memory can't fail
		fmt.Fprintln(&b)
	}
	return b.String()
}

// formatDocsTable returns the table for the documentation, which shows only the groups without packet loss.
func formatDocsTable(results []groupResult) string {
	var b strings.Builder
	b.WriteString("| silent connections are dropped after | bisect | mars |\n|---|---|---|\n")
	for _, r := range results {
		if name, ok := strings.CutSuffix(r.name, ", no loss"); ok {
			fmt.Fprintf(&b, "| %s |", name)
			for _, s := range []int{strategyBisect, strategyMars} {
				f := r.statsFor(s)
				fmt.Fprintf(&b, " %s, %.0f |", formatDuration(f.meanSearchTime), f.heartbeatsPerDay)
			}
			b.WriteString("\n")
		}
	}
	return b.String()
}

func formatDuration(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%.1f d", d.Hours()/24)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%.1f h", d.Hours())
	}
	return fmt.Sprintf("%.0f min", d.Minutes())
}
