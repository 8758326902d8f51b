package ui

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// callGraph says which services call each other, and what their clients get. Its size doesn't depend on the number of
// pods.
type callGraph struct {
	Calls []call `json:"calls"`
	// Requests has the sums of each service's pods, by its ID. Percentiles can't be added, so they are those of the
	// slowest pod.
	Requests map[string]wire.TrafficSummary `json:"requests"`
	// Notes says why the graph is partial.
	Notes []string `json:"notes"`
	// AskedNodes lets the page ask less often in a large cluster.
	AskedNodes int `json:"askedNodes"`
}

// call has the IDs of two services. From is empty for clients that Rollcall doesn't watch.
type call struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// readCalls asks the severers of all pods, because only a callee's node knows its callers. If there are too many
// nodes, those of namespace come first.
func (d *Backend) readCalls(ctx context.Context, namespace string) (*callGraph, error) {
	snapshot, err := d.recentSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	var inside, outside []explain.Pod
	for _, s := range snapshot.pods() {
		if strings.HasPrefix(s.Name, namespace+"/") {
			inside = append(inside, s)
		} else {
			outside = append(outside, s)
		}
	}
	judgedPods := slices.Concat(inside, outside)
	report, owners := d.askSeverers(ctx, snapshot, judgedPods), ownersOfAddresses(judgedPods)
	var listErr error
	if len(inside) > 0 && owners.lacksFamilyOfCaller(report) {
		var list corev1.PodList
		listErr = d.KubeClient.ListInNamespace(ctx, "pods", namespace, &list)
		owners.addSecondAddresses(inside, list.Items)
	}
	graph := summarizeCalls(report, owners, namespace)
	if listErr != nil {
		graph.Notes = append(graph.Notes, output.Sentence("Calls between the second addresses of pods count as other clients: "+listErr.Error()))
	}
	return graph, nil
}

// addressOwners has the ID of the service that each address belongs to. The ID is empty if several services share the
// address, as pods on the host's network do.
type addressOwners map[netip.Addr]string

func ownersOfAddresses(judgedPods []explain.Pod) addressOwners {
	owners := addressOwners{}
	for i := range judgedPods {
		if address, err := netip.ParseAddr(judgedPods[i].IP); err == nil && judgedPods[i].State != string(verdict.Left) {
			owners.add(address.Unmap(), judgedPods[i].Presence)
		}
	}
	return owners
}

func (o addressOwners) add(address netip.Addr, id string) {
	if other, isKnown := o[address]; isKnown && other != id {
		id = ""
	}
	o[address] = id
}

// lacksFamilyOfCaller reports whether a caller uses an IP family in which no address is known. That happens with dual
// stack, because the controller tells only the primary addresses.
func (o addressOwners) lacksFamilyOfCaller(top *report.Top) bool {
	knownLengths := map[int]bool{}
	for address := range o {
		knownLengths[address.BitLen()] = true
	}
	return slices.ContainsFunc(top.Pods, func(p report.TopPod) bool {
		return slices.ContainsFunc(p.Callers, func(a netip.Addr) bool { return !knownLengths[a.Unmap().BitLen()] })
	})
}

func (o addressOwners) addSecondAddresses(judgedPods []explain.Pod, all []corev1.Pod) {
	idByPod := make(map[string]string, len(judgedPods))
	for i := range judgedPods {
		idByPod[judgedPods[i].Name] = judgedPods[i].Presence
	}
	for i := range all {
		if id := idByPod[pods.NamespacedName(&all[i])]; id != "" && !pods.IsFinished(&all[i]) {
			for _, address := range pods.AddressesOf(&all[i]) {
				o.add(address, id)
			}
		}
	}
}

// summarizeCalls adds up the pods of each service. The notes are about the map of namespace.
func summarizeCalls(report *report.Top, owners addressOwners, namespace string) *callGraph {
	graph := &callGraph{Requests: map[string]wire.TrafficSummary{}, Notes: explainGaps(report.Pods, namespace), AskedNodes: report.AskedNodes}
	calls := map[call]bool{}
	for _, pod := range report.Pods {
		if pod.Requests != nil {
			graph.Requests[pod.Presence] = addRequests(graph.Requests[pod.Presence], *pod.Requests)
		}
		for _, address := range pod.Callers {
			if from := owners[address.Unmap()]; from != pod.Presence {
				calls[call{from, pod.Presence}] = true
			}
		}
	}
	graph.Calls = slices.AppendSeq([]call{}, maps.Keys(calls))
	slices.SortFunc(graph.Calls, func(a, b call) int { return cmp.Or(strings.Compare(a.From, b.From), strings.Compare(a.To, b.To)) })
	return graph
}

func addRequests(sum, pod wire.TrafficSummary) wire.TrafficSummary {
	if sum.Ended == 0 {
		sum.P50Millis, sum.P90Millis = pod.P50Millis, pod.P90Millis
	} else if pod.Ended > 0 {
		sum.P50Millis, sum.P90Millis = slowerOf(sum.P50Millis, pod.P50Millis), slowerOf(sum.P90Millis, pod.P90Millis)
	}
	sum.PerSecond += pod.PerSecond
	sum.Ended += pod.Ended
	sum.Failed += pod.Failed
	sum.Abandoned += pod.Abandoned
	sum.Dropped += pod.Dropped
	sum.Errors += pod.Errors
	sum.Shed += pod.Shed
	sum.Rejected += pod.Rejected
	sum.Waiting += pod.Waiting
	return sum
}

// slowerOf returns the worse of two percentiles. Zero is the worst, because it means that too few got an answer.
func slowerOf(a, b float64) float64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// explainGaps says once for each cause why the map of a namespace may lack calls or requests.
func explainGaps(all []report.TopPod, namespace string) []string {
	notAsked, countByCause := 0, map[string]int{}
	for i := range all {
		switch pod := &all[i]; {
		case pod.IsBeyondMaxNodes():
			notAsked++
		case pod.Missing != "" && !pod.HasNoRequestsToCount() && strings.HasPrefix(pod.Name, namespace+"/"):
			countByCause[pod.Missing]++
		}
	}
	notes := []string{}
	if notAsked > 0 {
		countByCause[fmt.Sprintf("the page asks at most %d nodes, and begins with those of troubled pods and of this namespace", report.DefaultTopNodes)] = notAsked
	}
	for _, cause := range slices.Sorted(maps.Keys(countByCause)) {
		subject := "1 pod"
		if n := countByCause[cause]; n > 1 {
			subject = fmt.Sprintf("%d pods", n)
		}
		notes = append(notes, output.Sentence("The map and the sums are partial. They lack "+subject+": "+cause))
	}
	return notes
}
