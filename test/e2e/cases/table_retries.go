package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/test/results"
)

const retriesTable = "retries"

const (
	// retryWatch lasts until the liveness probe has restarted the pod of the last attempt.
	retryWatch = 55 * time.Second
	// twoPodRounds is how often the cases with two pods run. Most end with both pods blocked, and the phases of the
	// kubelet's probes then change the figures by a quarter.
	twoPodRounds = 3
	// lastRetryAfter is when the client makes its last attempt.
	lastRetryAfter = 10 * time.Second
)

// likeTheLabel has the settings of the recommended values, but decides on the last pod itself.
func likeTheLabel(toLastPod bool) protection {
	return presenceWith("service: web", followSettings,
		fmt.Sprintf("failover: {mode: Automatic, handover: HTTP, handoverToLastPod: %t, onErrors: true, onSlowAnswers: true}", toLastPod))
}

var sparingRival = rival{"sparing", "Rollcall without `handoverToLastPod`", func(c *testCase) { c.presence = likeTheLabel(false) }}

// retryCase has a request that blocks each pod that gets it, until the liveness probe restarts that pod.
func retryCase(name string, pods int, request clients, where string) testCase {
	return testCase{
		name: fmt.Sprintf("retry-%s-of-%d", name, pods), needs: withExtras, server: uvicorn.times(pods).with(httpReadiness, httpLiveness), presence: likeTheLabel(true),
		clients: []clients{request, keptAlive(12).withFlags("-timeout 10s -backoff 1s")},
		fault:   ofPod(fmt.Sprintf("a request blocks one pod of %d, and its client repeats it on %s", pods, where)), watch: retryWatch,
		want: []expectation{bites(9 * time.Second)},
	}
}

// pooledRetryCases have the repeats that reach the hung pod.
func pooledRetryCases() (all []testCase) {
	for _, pods := range []int{2, 3} {
		c := retryCase("pooled", pods, blockingRequest(3, "$WEB_SERVICE_HOST:8080"), "pooled connections to that pod")
		c.want = append(c.want, failsNoMore, handsOver)
		all = append(all, c)
	}
	return all
}

// retryComparisonCases are the cases of `make measure NAME=retries`.
//
// kube-proxy chooses the pod of a new connection at random, and that chance would hide any effect of Rollcall. So there is
// one case for each choice. The sums are comparable if each choice is as likely as in the twin: see staysForRepeats.
func retryComparisonCases() []testCase {
	all := pooledRetryCases()
	for round := range twoPodRounds {
		all = append(all, routedRetryCases(2, fmt.Sprint("-run-", round+1))...)
	}
	all = append(all, routedRetryCases(3, "")...)
	for i := range all {
		all[i].rivals = []rival{sparingRival}
	}
	return all
}

// routedRetryCases returns one case for each pair of pods that the second and the third attempt can reach.
func routedRetryCases(pods int, suffix string) (all []testCase) {
	addresses := []string{podAddresses[straightToVictim], podAddresses[straightToFirstPeer], podAddresses[straightToSecondPeer]}
	for second := range pods {
		for third := range pods {
			c := retryCase("new", pods, blockingRequest(1, addresses[second], addresses[third]), "new connections")
			c.name, c.spareFailovers = fmt.Sprintf("%s-to-1-%d-%d%s", c.name, second+1, third+1, suffix), pods-1
			c.want = append(c.want, staysForRepeats)
			all = append(all, c)
		}
	}
	return all
}

// staysForRepeats demands that the Service can choose the blocked pod for each attempt, as it can in the twin.
var staysForRepeats = expectation{"stays for the repeats", func(o *outcome) error {
	after := o.firstLeftAt.Sub(o.faultAt)
	return unless(o.firstLeftAt.IsZero() || after > lastRetryAfter, "a pod left the Service after %s", seconds(after))
}}

// retryCells returns the failed requests with handoverToLastPod, without it, and in the twin. The restarts follow.
func retryCells(o *outcome) (cells []string) {
	sides := []sideOutcome{o.watched, o.rivals[0], o.twin}
	for _, s := range sides {
		cells = append(cells, strconv.Itoa(s.failed))
	}
	return append(cells, fmt.Sprintf("%d / %d / %d", sides[0].restarts, sides[1].restarts, sides[2].restarts))
}

func formatRetries(selected []testCase, reports []report) string {
	sides := []string{"with `handoverToLastPod`", "without it", "twin"}
	runs := [][]string{slices.Concat([]string{"case"}, sides, []string{"restarts", "machine", "result"})}
	var faults []string
	sums, counts := map[string][3]int{}, map[string]int{}
	for i, r := range reports {
		cells, fault := slices.Repeat([]string{"not measured"}, len(sides)+1), selected[i].fault.text
		if measured := r.Rows[retriesTable]; measured != nil {
			if counts[fault]++; counts[fault] == 1 {
				faults = append(faults, fault)
			}
			cells = measured[0]
			sum := sums[fault]
			for side := range sum {
				failed, _ := strconv.Atoi(cells[side]) // retryCells has written it
				sum[side] += failed
			}
			sums[fault] = sum
		}
		runs = append(runs, slices.Concat([]string{selected[i].name}, cells, []string{r.Disturbance.String(), r.verdictText()}))
	}
	totals := [][]string{slices.Concat([]string{"fault", "runs"}, sides, []string{"more than in the twin"})}
	for _, fault := range faults {
		sum, isWorse := sums[fault], "no"
		if sum[0] > sum[2] {
			isWorse = "**yes**"
		}
		totals = append(totals, slices.Concat([]string{fault}, strings.Fields(fmt.Sprint(counts[fault], sum[0], sum[1], sum[2])), []string{isWorse}))
	}
	return "The figures are failed requests, summed over the runs. One POST blocks each uvicorn pod that gets it. Its client makes three attempts of 5 s. " +
		"Twelve other clients send a POST a second on kept-alive connections, with a timeout of 10 s. " +
		fmt.Sprintf("All pods have Kubernetes' default readiness and liveness probes, and a grace period of 1 s. A run lasts %.0f s. ", retryWatch.Seconds()) +
		"The client calls the pods by their addresses, so Rollcall has `servers.interchangeable` beside the settings of the label. The twin has only the probes.\n\n" + results.Table(totals) +
		"\nThe runs with new connections cover each way in which kube-proxy could route the attempts: `to-1-3-2` means the first, the third and the second pod. " +
		"Such a run passes if no pod has left the Service before the last attempt, so that all ways are as likely as in the twin. " +
		"Each restart is a pod that the request has blocked.\n\n" + results.Table(runs)
}
