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
func (o *outage) String() string {
	text := "endpoints gone " + waited(o.gone)
	for _, e := range o.effects {
		text += fmt.Sprintf("; %s %s (%d lost, %d errors)", e.name, waited(e.served), len(e.lost), len(e.failed))
	}
	return text
}

func waited(d time.Duration) string {
	if d == notSeen {
		return fmt.Sprintf("> %.0f s", watchFor.Seconds())
	}
	return seconds(d)
}

func missedIf(missed bool) string {
	if missed {
		return " **missed**"
	}
	return ""
}

// publishPowerOffs publishes the table of the libraries.
func publishPowerOffs(t *testing.T, all []outages) {
	t.Helper()
	if len(all) == 0 {
		return
	}
	rows := [][]string{{"library", "error that the program sees", "with Rollcall: median, worst", "without"}}
	compare := func(limit time.Duration, of func(*outage) time.Duration) (with, without string) {
		var watched, twin []time.Duration
		for _, o := range all {
			watched, twin = append(watched, of(o.watched)), append(twin, of(o.twin))
		}
		return medianAndWorst(watched) + missedIf(slices.Max(watched) > limit), medianAndWorst(twin)
	}
	for i, l := range libraries {
		with, without := compare(powerServedWithin, func(o *outage) time.Duration { return o.effects[i].served })
		rows = append(rows, []string{l.what, usualError(all, i), with, without})
	}
	var others, twinOthers int
	var back time.Duration
	for _, o := range all {
		others, twinOthers, back = others+o.watched.others(), twinOthers+o.twin.others(), max(back, o.watched.back)
	}
	with, without := compare(powerGoneWithin, func(o *outage) time.Duration { return o.gone })
	rows = append(rows,
		[]string{"*endpoints gone*", "", with, without},
		[]string{"*other connections closed*", "", fmt.Sprint(others) + missedIf(others > 0), fmt.Sprint(twinOthers)})
	text := table(rows) + fmt.Sprintf("\nPower-offs: %d. In every other one, the node had the leading controller. "+
		"Each time is until 90 %% of the dead pod's clients had an answer from another pod. "+
		"With a socket for each lookup, it is until new lookups no longer waited. "+
		"The endpoints were back at most %s%s after the pods were Ready.\n", len(all), seconds(back), missedIf(back > backWithin))
	publish(t, "dead-nodes", text, text)
}

func medianAndWorst(times []time.Duration) string {
	slices.Sort(times)
	median, worst := times[len(times)/2], times[len(times)-1]
	if median == notSeen {
		return waited(median)
	}
	return waited(median) + ", " + waited(worst)
}

// socketAddresses matches the addresses in an error, which differ for each client.
var socketAddresses = regexp.MustCompile(`( from| to)?( ?(->)?\d+\.\d+\.\d+\.\d+(:\d+)?)+`)

// usualError returns the error that most clients of a library saw with Rollcall when they lost their connection.
func usualError(all []outages, library int) string {
	counts := map[string]int{}
	for _, o := range all {
		e := o.watched.effects[library]
		if e.route == byNewSocket {
			e.lost = e.failed
		}
		for _, r := range e.lost {
			counts[socketAddresses.ReplaceAllString(r.Error, "")]++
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

func (r *nodeFaultsReport) add(t *testing.T, fault string, o outages) {
	inside, outside := o.watched.served()
	twin, _ := o.twin.served()
	r.rows = append(r.rows, []string{
		fault + missedIf(t.Failed()), fmt.Sprintf("%s (NodePort: %s)", waited(inside), waited(outside)), waited(twin), fmt.Sprint(o.watched.others()), seconds(o.watched.back),
	})
}

func (r *nodeFaultsReport) addBlips(t *testing.T, all []outages) {
	var failed, twinFailed, closed int
	var back time.Duration
	for _, o := range all {
		failed, twinFailed, closed, back = failed+o.watched.failed(), twinFailed+o.twin.failed(), closed+o.watched.closed(), max(back, o.watched.back)
	}
	r.rows = append(r.rows, []string{
		fmt.Sprintf("unplugged for %.0f s, %d times%s", blipFor.Seconds(), len(all), missedIf(t.Failed())),
		fmt.Sprint(failed, " requests failed"), fmt.Sprint(twinFailed, " requests failed"), fmt.Sprint(closed), seconds(back),
	})
}

func (r *nodeFaultsReport) publish(t *testing.T) {
	t.Helper()
	if len(r.rows) == 0 {
		return
	}
	head := []string{"fault of the node", "slowest library with Rollcall", "without", "connections closed wrongly", "endpoints back after"}
	text := table(append([][]string{head}, r.rows...))
	publish(t, "node-faults", text, text)
}
