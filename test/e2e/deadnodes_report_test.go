package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// String describes the outage for the test's log.
func (o *outageResult) String() string {
	text := "endpoints gone " + formatWaitTime(o.endpointsRemovedAfter)
	for _, e := range o.impacts {
		text += fmt.Sprintf("; %s %s (%d lost, %d errors)", e.name, formatWaitTime(e.recoveredAfter), len(e.lostToVictim), len(e.failedRequests))
	}
	return text
}

func formatWaitTime(d time.Duration) string {
	if d == notObserved {
		return fmt.Sprintf("> %.0f s", deadNodeWatchDuration.Seconds())
	}
	return formatSeconds(d)
}

func missedMarker(missed bool) string {
	if missed {
		return " **missed**"
	}
	return ""
}

// publishPowerOffs publishes the table of the libraries.
func publishPowerOffs(t *testing.T, all []outagePair) {
	t.Helper()
	if len(all) == 0 {
		return
	}
	rows := [][]string{{"library", "error that the program sees", "with Rollcall: median, worst", "without"}}
	compare := func(maxAllowed time.Duration, metric func(*outageResult) time.Duration) (with, without string) {
		var protected, baseline []time.Duration
		for _, o := range all {
			protected, baseline = append(protected, metric(o.protected)), append(baseline, metric(o.baseline))
		}
		return medianAndWorst(protected) + missedMarker(slices.Max(protected) > maxAllowed), medianAndWorst(baseline)
	}
	for i, l := range clientLibraries {
		with, without := compare(powerOffRecoveryLimit, func(o *outageResult) time.Duration { return o.impacts[i].recoveredAfter })
		rows = append(rows, []string{l.description, mostCommonError(all, i), with, without})
	}
	var others, baselineOthers int
	var back time.Duration
	for _, o := range all {
		others, baselineOthers, back = others+o.protected.lostToOtherPods(), baselineOthers+o.baseline.lostToOtherPods(), max(back, o.protected.endpointsRestoredAfter)
	}
	with, without := compare(powerOffEndpointRemovalLimit, func(o *outageResult) time.Duration { return o.endpointsRemovedAfter })
	rows = append(rows,
		[]string{"*endpoints gone*", "", with, without},
		[]string{"*other connections closed*", "", fmt.Sprint(others) + missedMarker(others > 0), fmt.Sprint(baselineOthers)})
	text := markdownTable(rows) + fmt.Sprintf("\nPower-offs: %d. In every other one, the node had the leading controller. "+
		"Each time is until 90 %% of the dead pod's clients had an answer from another pod. "+
		"With a socket for each lookup, it is until new lookups no longer waited. "+
		"The endpoints were back at most %s%s after the pods were Ready.\n", len(all), formatSeconds(back), missedMarker(back > endpointRestoreLimit))
	publishResults(t, "dead-nodes", text, text)
}

func medianAndWorst(times []time.Duration) string {
	slices.Sort(times)
	median, worst := times[len(times)/2], times[len(times)-1]
	if median == notObserved {
		return formatWaitTime(median)
	}
	return formatWaitTime(median) + ", " + formatWaitTime(worst)
}

// socketAddressPattern matches the addresses in an error, which differ for each client.
var socketAddressPattern = regexp.MustCompile(`( from| to)?( ?(->)?\d+\.\d+\.\d+\.\d+(:\d+)?)+`)

// mostCommonError returns the error that most clients of a library saw with Rollcall when they lost their connection.
func mostCommonError(all []outagePair, library int) string {
	counts := map[string]int{}
	for _, o := range all {
		e := o.protected.impacts[library]
		if e.route == routeNewUDPSocket {
			e.lostToVictim = e.failedRequests
		}
		for _, r := range e.lostToVictim {
			counts[socketAddressPattern.ReplaceAllString(r.Error, "")]++
		}
	}
	texts := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], strings.Compare(a, b)) })
	switch {
	case len(texts) == 0 || len(texts) == 1 && texts[0] == "":
		return "none"
	case texts[0] == "":
		return "usually none, else `" + texts[1] + "`"
	}
	return "`" + texts[0] + "`"
}

// nodeFaultsReport has a row for each fault other than a power-off.
type nodeFaultsReport struct{ rows [][]string }

func (r *nodeFaultsReport) add(t *testing.T, fault string, o outagePair) {
	inside, outside := o.protected.recoveryTimes()
	baseline, _ := o.baseline.recoveryTimes()
	r.rows = append(r.rows, []string{
		fault + missedMarker(t.Failed()), fmt.Sprintf("%s (NodePort: %s)", formatWaitTime(inside), formatWaitTime(outside)), formatWaitTime(baseline), fmt.Sprint(o.protected.lostToOtherPods()), formatSeconds(o.protected.endpointsRestoredAfter),
	})
}

func (r *nodeFaultsReport) addBlips(t *testing.T, all []outagePair) {
	var failed, baselineFailed, closed int
	var back time.Duration
	for _, o := range all {
		failed, baselineFailed, closed, back = failed+o.protected.failedTCPRequests(), baselineFailed+o.baseline.failedTCPRequests(), closed+o.protected.closedTCPConnections(), max(back, o.protected.endpointsRestoredAfter)
	}
	r.rows = append(r.rows, []string{
		fmt.Sprintf("unplugged for %.0f s, %d times%s", blipDuration.Seconds(), len(all), missedMarker(t.Failed())),
		fmt.Sprint(failed, " requests failed"), fmt.Sprint(baselineFailed, " requests failed"), fmt.Sprint(closed), formatSeconds(back),
	})
}

func (r *nodeFaultsReport) publish(t *testing.T) {
	t.Helper()
	if len(r.rows) == 0 {
		return
	}
	head := []string{"fault of the node", "slowest library with Rollcall", "without", "connections closed wrongly", "endpoints back after"}
	text := markdownTable(append([][]string{head}, r.rows...))
	publishResults(t, "node-faults", text, text)
}
