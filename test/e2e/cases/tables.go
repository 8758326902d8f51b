package main

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/test/results"
)

// The names of the tables in test/results.
const casesTable, rivalsTable, librariesTable = "cases", "rivals", "libraries"

// minLibraries is the number of kinds of clients from which a case compares libraries.
const minLibraries = 4

// addressPattern matches the addresses in Go's errors.
var addressPattern = regexp.MustCompile(` [\d.:]+->[\d.:]+`)

var caseColumns = []string{"case", "fault", "programs", "clients", "deadline"}

var scoreColumns = []string{"failed requests", "broken connections", "lost records", "seconds waited", "served again after", "restarts"}

const scoreLegend = "A wait lasts from a request to the client's next answer, and counts from 1.5 s on. " +
	"*Served again* is the time from the fault until 90 % of the clients that waited had an answer. *Never* means not while the case ran."

func scoreCells(o sideOutcome) []string {
	return []string{fmt.Sprintf("%d of %d", o.failed, o.requests), fmt.Sprint(o.broken), fmt.Sprint(o.lost), fmt.Sprintf("%.0f", o.waited.Seconds()), servedText(o.score), fmt.Sprint(o.restarts)}
}

func servedText(s score) string {
	if s.waited == 0 {
		return "no wait"
	}
	return seconds(s.servedAfter)
}

// paired joins the cells of the watched side with those of the twin.
func paired(watched, twin []string) (cells []string) {
	for i := range watched {
		cells = append(cells, "**"+watched[i]+"** / "+twin[i])
	}
	return cells
}

// rowsOf returns the rows of a case in each table. o is nil if the case didn't run to its end.
func rowsOf(c *testCase, o *outcome) map[string][][]string {
	var programs, kinds []string
	for _, s := range c.servers() {
		programs = append(programs, s.text)
	}
	for _, group := range c.clients {
		kinds = append(kinds, group.text)
	}
	row := []string{c.name, c.fault.text, strings.Join(slices.Compact(programs), ", "), cmp.Or(strings.Join(slices.Compact(kinds), "; "), "none"), c.deadlineText()}
	if o == nil {
		return map[string][][]string{casesTable: {append(row, slices.Repeat([]string{"not measured"}, len(scoreColumns)+2)...)}}
	}
	watched, twin := scoreCells(o.watched), scoreCells(o.twin)
	row = append(row, paired(watched, twin)...)
	rows := map[string][][]string{casesTable: {append(row, fmt.Sprint(len(o.failovers)), cmp.Or(strings.Join(o.reasons, ", "), "nothing"))}}
	addRival := func(text, deadline string, cells []string) {
		rows[rivalsTable] = append(rows[rivalsTable], append([]string{c.fault.text, text, deadline}, cells...))
	}
	if len(c.chain.tiers) > 0 {
		rows[chainsTable] = [][]string{chainRow(c, o)}
	} else if *comparePreStop {
		rows[preStopTable] = [][]string{preStopCells(o)}
	} else if strings.HasPrefix(c.name, recommendedTable+"-") {
		rows[recommendedTable] = [][]string{recommendedCells(o)}
	}
	if *compare {
		rows[handoverTable] = [][]string{comparisonRow(c, o)}
	}
	if *compareRetries {
		rows[retriesTable] = [][]string{retryCells(o)}
	}
	if *compareGRPC {
		rows[grpcTable] = grpcRows(c, o)
	}
	if *compareRollouts {
		rows[rolloutsTable] = [][]string{rolloutCells(o)}
	}
	if *compareCrowds {
		rows[crowdsTable] = [][]string{crowdCells(o)}
	}
	if *compareSlow {
		rows[slowTable] = slowRows(c, o)
	}
	// The table of rivals has no answer times, which are all that leastconn changes.
	if len(c.rivals) > 0 && c.rivals[0].text != leastConnText {
		addRival("**Rollcall**", c.deadlineText(), watched)
		for i, r := range c.rivals {
			addRival(r.text, r.deadlineText(*c), scoreCells(o.rivals[i]))
		}
		addRival("nothing", noDeadline, twin)
	}
	for i, g := range o.watched.groups {
		if len(c.clients) >= minLibraries && c.fault.chooseNode != nil && !c.fault.isOfZone {
			rows[librariesTable] = append(rows[librariesTable], []string{g.text, servedText(g.score), servedText(o.twin.groups[i].score), cmp.Or(addressPattern.ReplaceAllString(g.firstError, ""), "none")})
		}
	}
	return rows
}

// summary describes a report in one line.
func (r report) summary() string {
	row := r.Rows[casesTable][0][len(caseColumns):]
	text := fmt.Sprintf("failed %s, broken %s, served again %s, Failovers %s", row[0], row[1], row[4], row[6])
	for _, cells := range r.Rows[chainsTable] {
		text += ", p99 back after " + cells[slices.Index(chainColumns, "p99 back after")]
	}
	return strings.ReplaceAll(text, "**", "")
}

// verdictText returns the verdict, with the expectations that don't hold.
func (r report) verdictText() string {
	if len(r.Violations) == 0 {
		return string(r.Verdict)
	}
	return string(r.Verdict) + ": " + strings.Join(slices.Sorted(maps.Keys(r.Violations)), ", ")
}

// resultCell returns the verdict, and the failures before it.
func (r report) resultCell() string {
	if len(r.EarlierVerdicts) == 0 {
		return r.verdictText()
	}
	return fmt.Sprintf("%s (earlier on the same inputs: %s)", r.verdictText(), strings.Join(r.EarlierVerdicts, "; "))
}

// describeCommits says at which commits the cases ran. A resumed run writes its tables at a later commit.
func describeCommits(reports []report) string {
	counts := map[string]int{}
	for _, r := range reports {
		counts[cmp.Or(r.Commit, "unknown")]++
	}
	var parts []string
	for _, commit := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d at commit %s", counts[commit], commit))
	}
	return "Cases measured: " + strings.Join(parts, ", ") + "."
}

// formatTables returns the Markdown of each table, by its name.
func formatTables(reports []report) map[string]string {
	rows := map[string][][]string{
		casesTable:     {slices.Concat(caseColumns, scoreColumns, []string{"Failovers", "the Presence said", "machine", "attempts", "result"})},
		rivalsTable:    {append([]string{"fault", "protected by", "deadline"}, scoreColumns...)},
		librariesTable: {{"client", "served again after", "in the twin", "first error"}},
		chainsTable:    {chainColumns},
	}
	counts := map[verdict]int{}
	for _, r := range reports {
		counts[r.Verdict]++
		rows[casesTable] = append(rows[casesTable], slices.Concat(r.Rows[casesTable][0], []string{r.Disturbance.String(), fmt.Sprint(r.Attempts), r.resultCell()}))
		for _, name := range []string{rivalsTable, librariesTable, chainsTable} {
			rows[name] = append(rows[name], r.Rows[name]...)
		}
	}
	totals := fmt.Sprintf("%d cases: %d passed, %d didn't.", len(reports), counts[passed], len(reports)-counts[passed])
	endOfLegend := scoreLegend + "\n\n" + describeCommits(reports) + "\n\n"
	return map[string]string{
		casesTable:     totals + " Each pair of figures is **with Rollcall** / in the twin. " + deadlineLegend + endOfLegend + results.Table(rows[casesTable]),
		rivalsTable:    "Each fault happens in all copies at the same time. " + deadlineLegend + endOfLegend + results.Table(rows[rivalsTable]),
		librariesTable: "A node loses its power. The libraries have their default settings. " + endOfLegend + results.Table(rows[librariesTable]),
		chainsTable:    chainLegend + describeCommits(reports) + "\n\n" + results.Table(rows[chainsTable]),
	}
}
