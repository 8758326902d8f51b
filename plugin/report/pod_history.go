package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

const (
	// stacksAnnotation on a Failover names a ConfigMap in the same namespace, with the stacks of the hung pod. The
	// operator in docs/examples/stacks sets it.
	stacksAnnotation = "rollcall.dev/stacks"
	// maxHistoryRows limits the hangs and the Events in the report about a pod.
	maxHistoryRows = 5
)

// savedStacks says where the stacks of a hung pod are.
type savedStacks struct {
	ConfigMap         string    `json:"configMap"`
	Failover          string    `json:"failover"`
	FailoverCreatedAt time.Time `json:"failoverCreatedAt"`
}

type podEvent struct {
	At      time.Time `json:"at"`
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
}

// findSavedStacks returns the stacks of the first Failover that has any, or nil. It ignores an annotation that isn't a
// valid name, because any editor can set it, and the reader pastes it into a shell.
func findSavedStacks(failovers []v1alpha1.Failover) *savedStacks {
	for i := range failovers {
		fo := &failovers[i]
		if name := fo.Annotations[stacksAnnotation]; len(validation.IsDNS1123Subdomain(name)) == 0 {
			return &savedStacks{ConfigMap: name, Failover: fo.Name, FailoverCreatedAt: fo.CreationTimestamp.Time}
		}
	}
	return nil
}

// recentHangs returns the last hangs of a pod, the newest first.
func recentHangs(p *v1alpha1.Presence, pod string) []hangRow {
	all := slices.DeleteFunc(hangsOf(p, time.Time{}).Hangs, func(h hangRow) bool { return h.Server != pod })
	return all[:min(len(all), maxHistoryRows)]
}

// recentEvents returns the last Events, the newest first.
func recentEvents(events []corev1.Event) (all []podEvent) {
	for i := range events {
		e := &events[i]
		at := e.EventTime.Time
		if e.Series != nil {
			at = e.Series.LastObservedTime.Time
		}
		all = append(all, podEvent{At: at, Reason: e.Reason, Message: e.Message})
	}
	slices.SortStableFunc(all, func(a, b podEvent) int { return b.At.Compare(a.At) })
	return all[:min(len(all), maxHistoryRows)]
}

// writeCause prints why the pod hung, according to its newest Failover that says so.
func (r *Pod) writeCause(b *strings.Builder, now time.Time) {
	fo := cluster.NewestWithCause(r.Failovers, func(*v1alpha1.Failover) bool { return true })
	if fo == nil || r.waitsForCallee() {
		return
	}
	heading := "Why it hung"
	if fo.Spec.Reason == v1alpha1.FailoverSlow || fo.Spec.Reason == v1alpha1.FailoverSurplus {
		heading = "Why it was slow"
	}
	writeHeading(b, fmt.Sprintf("%s (Failover %s, %s ago)", heading, fo.Name, output.Age(fo.CreationTimestamp.Time, now)))
	cause := fo.Status.Cause
	advisesThreadDump := cause.Reason == v1alpha1.CauseIdle
	advisesRestart := advisesThreadDump || cause.Reason == v1alpha1.CauseBurnsCPU || cause.Reason == v1alpha1.CauseUnknown
	if advisesThreadDump && r.Stacks != nil && r.Stacks.Failover == fo.Name || advisesRestart && !r.mayStillHang() {
		fmt.Fprintln(b, sectionIndent+output.Sentence(cause.Message))
	} else {
		fmt.Fprintln(b, sectionIndent+cluster.DescribeCause(cause))
	}
	if advisesThreadDump && r.Stacks == nil {
		fmt.Fprintln(b, sectionIndent+"To have the stacks of the next hang saved, see docs/stacks.md.")
	}
}

// mayStillHang is false if the pod is gone, if its last hang has ended, or if it only suffers from a fault elsewhere.
func (r *Pod) mayStillHang() bool {
	switch {
	case r.Pod == nil, r.onlySuffers():
		return false
	case len(r.Hangs) > 0:
		return r.Hangs[0].EndedAt == nil
	}
	return r.Trouble != nil
}

func (r *Pod) writeStacks(b *strings.Builder, now time.Time) {
	if s := r.Stacks; s != nil {
		namespace, _, _ := strings.Cut(r.PodName, "/")
		writeHeading(b, fmt.Sprintf("Where it hung (Failover %s, %s ago)", s.Failover, output.Age(s.FailoverCreatedAt, now)))
		fmt.Fprintf(b, "%sTo read the saved stacks: kubectl get configmap %s -n %s -o jsonpath='{.data.stacks}'\n", sectionIndent, s.ConfigMap, namespace)
	}
}

// writeStoredEvidence prints the evidence that the controller has left in the pod's namespace.
func (r *Pod) writeStoredEvidence(b *strings.Builder, now time.Time) {
	rows := [][]string{{"AGE", "SOURCE", "MESSAGE"}}
	events := r.Events
	if r.waitsForCallee() { // they can quote a cause
		events = nil
	}
	for _, e := range events {
		rows = append(rows, []string{output.Age(e.At, now), "Event " + e.Reason, e.Message})
	}
	for i := range r.Failovers { // they outlive the Events
		fo := &r.Failovers[i]
		isShown := slices.ContainsFunc(events, func(e podEvent) bool { return strings.HasSuffix(e.Message, fo.Spec.Evidence) })
		if fo.Spec.Evidence != "" && !isShown {
			rows = append(rows, []string{output.Age(fo.CreationTimestamp.Time, now), "Failover " + fo.Name, fo.Spec.Evidence})
		}
	}
	if len(rows) > 1 {
		fmt.Fprintln(b, output.Table(sectionIndent, rows...))
	}
	if r.ControllerError != "" {
		fmt.Fprintln(b, sectionIndent+"The observers' current reports are missing. "+output.Sentence(output.Capitalize(r.ControllerError)))
	}
	fmt.Fprintln(b, sectionIndent+"This report uses the Kubernetes API only. If no controller runs, it is as old as the last status change.")
}

func (r *Pod) writeHangs(b *strings.Builder, now time.Time) {
	if len(r.Hangs) == 0 {
		return
	}
	hangs := slices.Clone(r.Hangs)
	if r.waitsForCallee() && hangs[0].EndedAt == nil {
		hangs[0].Cause = &v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer}
	}
	writeHeading(b, "Its last hangs")
	b.WriteString(output.Table(sectionIndent, HangFormat{}.tableRows(hangs, now)...))
}
