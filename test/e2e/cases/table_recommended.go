package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/results"
)

const recommendedTable = "recommended"

const automaticLabel = "rollcall.dev/mode=Automatic"

// labelService is all that the owner of a Service has to do with the recommended values.
var labelService = kubectl("label service web " + automaticLabel)

// recommendedCases have a typical workload, the README's helm install, and one label. The twin differs only by that label,
// so they also show that Rollcall leaves other Services alone. They run alone, because the README quotes their figures.
func recommendedCases() []testCase {
	all := []testCase{
		{
			// A probe of the kubelet can hold up the accept queue for a second.
			// The case lasts until the liveness probe has restarted the pod, after its grace period.
			name: "recommended-hang", server: node, clients: []clients{keptAlive(90), fresh(10)},
			fault: blockedForGood, watch: 75 * time.Second,
			want: []expectation{rescued(hangLimit), lossless, handsOver, leavesWithin(hangLimit)},
		},
		{
			name: "recommended-slow-pod", server: queryingNode, clients: []clients{keptAlive(30), fresh(6)}, fault: slowQueries, watch: slowWatch,
			want: []expectation{relieved(time.Second), lossless, harmless, says(v1alpha1.ReasonSlowAnswers), leavesService, drains, twinKeepsConnections},
		},
		{
			// The newest pod may stay idle beside busy ones. The case lasts until these would count as slow.
			name: "recommended-rollout", server: node.ending(abrupt), fault: rollout, watch: 25 * time.Second,
			clients: []clients{keptAlive(60).withFlags(fmt.Sprintf("-backoff 1s -timeout %v", shortWork+patience))},
			want:    []expectation{lossless, harmless, noIncident, reportsNoSlowPod, asksForNoPreStop, terminatesAsSoon, disturbsTwin},
		},
		{
			name: "recommended-dead-node", server: node, clients: []clients{webSockets(30), keptAlive(30)}, fault: poweredOff, watch: nodeWatch,
			want: []expectation{rescued(deadNodeLimit + time.Second), leavesService, twinKeepsConnections},
		},
	}
	for i := range all {
		c := &all[i]
		c.needs, c.presence, c.weight = recommended, protection{isByLabel: true, isLabelledFirst: true}, heavy
		c.configure = onlyWatched(replacePodsFromBeforeLabel)
		c.server = c.server.times(2).with(httpReadiness, httpLiveness)
		c.server.graceSeconds, c.server.avoidsClientNode = 30, c.fault.chooseNode != nil
	}
	return all
}

var twinKeepsConnections = expectation{"no reset without the label", func(o *outcome) error {
	return unless(o.twin.failed+o.twin.broken == 0, "in the twin, %d requests failed and %d connections broke", o.twin.failed, o.twin.broken)
}}

var recommendedColumns = []string{"failed requests", "broken connections", "served again after", "longest wait", "p90", "p99"}

func recommendedCells(o *outcome) []string {
	cellsOf := func(s sideOutcome) []string {
		cells := []string{fmt.Sprintf("%d of %d", s.failed, s.requests), fmt.Sprint(s.broken), servedText(s.score), seconds(s.longestWait)}
		return append(cells, milliseconds(s.answerTimes.percentile(90)), milliseconds(s.answerTimes.percentile(99)))
	}
	return paired(cellsOf(o.watched), cellsOf(o.twin))
}

// formatRecommended returns the table of recommendedCases, or "" unless all of them were measured.
func formatRecommended(selected []testCase, reports []report) string {
	rows := [][]string{slices.Concat([]string{"case", "fault"}, recommendedColumns, []string{"machine", "result"})}
	var measured []report
	for i, r := range reports {
		for _, cells := range r.Rows[recommendedTable] {
			rows = append(rows, slices.Concat([]string{selected[i].name, selected[i].fault.text}, cells, []string{r.Disturbance.String(), r.resultCell()}))
			measured = append(measured, r)
		}
	}
	if len(measured) < len(recommendedCases()) {
		return ""
	}
	return "Rollcall has the chart's defaults, and the default deadlines. Each pair of figures is **with the label** / without it. " +
		"Each Service has two Node pods without a `preStop` of their own. Their probes for readiness and liveness, and their grace period, have the defaults. In the rollout, a request takes 0.3 s. " + scoreLegend +
		fmt.Sprintf(" The percentiles cover the requests that began at least %.0f s after the fault, so they leave out clients that still wait. ", reliefTime.Seconds()) +
		describeCommits(measured) + "\n\n" + results.Table(rows)
}
