package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
)

const sectionIndent = "  "

func (r *serverReport) formatText(now time.Time) string {
	var b strings.Builder
	if j := r.Judgement; j != nil {
		writeHeadline(&b, j.Server, j.State, formatAge(j.Since, j.At), j.Message)
	} else {
		writeHeadline(&b, r.Server, r.Status.State, formatAge(r.Status.Since, now), r.Status.Message)
	}
	if s := r.stalenessWarning(now); s != "" {
		fmt.Fprintln(&b, s)
	}
	writeHeading(&b, "Evidence")
	if r.Judgement != nil {
		writeEvidence(&b, r.Judgement)
	} else {
		fmt.Fprintln(&b, sectionIndent+"Not available. "+asSentence(capitalize(r.ControllerError)))
		fmt.Fprintln(&b, sectionIndent+"This report uses the Kubernetes API only. If no controller runs, it is as old as the last status change.")
	}
	writeHeading(&b, "What Rollcall does")
	for _, s := range r.describeActions(now) {
		fmt.Fprintln(&b, sectionIndent+s)
	}
	if len(r.Failovers) > 0 {
		writeHeading(&b, "Failovers of its clients")
		rows := [][]string{failoverHeader}
		for i := range r.Failovers {
			rows = append(rows, failoverRow(&r.Failovers[i], now))
		}
		b.WriteString(formatTable(sectionIndent, rows...))
	}
	return b.String()
}

func writeHeading(b *strings.Builder, s string) { fmt.Fprintf(b, "\n%s:\n", s) }

func writeHeadline(b *strings.Builder, server, state, since, message string) {
	fmt.Fprintf(b, "Server %s is %s", escapeLine(server), escapeLine(state))
	if since != "" {
		fmt.Fprintf(b, ", for %s", since)
	}
	fmt.Fprintf(b, ".\n%s\n", asSentence(message))
}

// writeEvidence prints what a controller knows about a server, and what would change the state. The times are those of
// the controller's clock.
func writeEvidence(b *strings.Builder, j *explain.Judgement) {
	e := j.Evidence
	if len(e.Observers) > 0 {
		rows := [][]string{{"OBSERVER", "ZONE", "SAYS", "FOR", "ANSWERS IN", "COUNTS", "DETAIL"}}
		for _, o := range e.Observers {
			counts := "yes"
			if o.Ignored != "" {
				counts = "no: " + o.Ignored
			}
			rows = append(rows, []string{o.Name, dashIfEmpty(o.Zone), dashIfEmpty(o.Says), dashIfEmpty(formatAge(o.Since, j.At)), formatLatency(o.Answer.Duration), counts, o.Detail})
		}
		fmt.Fprintln(b, formatTable(sectionIndent, rows...))
	}
	left := fmt.Sprintf("%d in the last seconds (%d or more are evidence)", e.LeftLate, e.LeftLateLimit)
	if e.LeftLate == 0 {
		left = "none"
	}
	queue := "not reported"
	if e.QueueDelay.Duration > 0 {
		queue = fmt.Sprintf("%v (limit %v)", e.QueueDelay.Duration, e.AnswerTime.Duration)
	}
	node := dashIfEmpty(e.Node)
	if e.NodeState != "" {
		node += ", which is " + e.NodeState
	}
	sessionCount := "unknown"
	if e.Sessions > 0 {
		sessionCount = strconv.Itoa(e.Sessions)
	}
	b.WriteString(formatTable(sectionIndent, []string{"clients that left because of late answers", left},
		[]string{"delay of the server's work queue", queue}, []string{"record in etcd", e.Record},
		[]string{"node", node}, []string{"clients when last healthy", sessionCount}))

	if len(j.Changes) > 0 {
		writeHeading(b, "What would change it")
		for _, s := range j.Changes {
			fmt.Fprintln(b, sectionIndent+escapeLine(s))
		}
	}
}

// stalenessWarning returns why the reported state may be out of date, or "" if it is current.
func (r *serverReport) stalenessWarning(now time.Time) string {
	if j := r.Judgement; j != nil {
		return controllerStalenessWarning(j.Controller, j.Leading || r.hasControllerFlag, j.At, now)
	}
	return asSentence(r.Status.StaleReason)
}

// controllerStalenessWarning returns why a controller's response may be out of date, or "" if it is current.
func controllerStalenessWarning(controller string, isLeader bool, at, now time.Time) string {
	switch {
	case !isLeader:
		return fmt.Sprintf("This comes from controller %s, which isn't the leader. The leader didn't answer.", escapeLine(controller))
	case now.Sub(at) > 10*time.Second:
		return fmt.Sprintf("Controller %s determined this %s ago. It may hang, or your clock and its clock differ.", escapeLine(controller), formatAge(at, now))
	}
	return ""
}

// describeActions returns sentences about what Rollcall does with the server, and what prevents it from
// acting.
func (r *serverReport) describeActions(now time.Time) []string {
	at := now
	if r.Judgement != nil {
		at = r.Judgement.At
	}
	sentences := []string{r.describePolicy()}
	if f := r.Frozen; f != nil {
		since := ""
		if s := formatAge(f.Since, at); s != "" {
			since = ", for " + s
		}
		sentences = append(sentences, asSentence(fmt.Sprintf("Failover is stopped (%s%s): %s", f.Reason, since, f.Message)))
	} else if !r.FrozenKnown && r.Judgement == nil && !r.NoController {
		sentences = append(sentences, "Whether failover is stopped is unknown.")
	}
	if r.DivertBlocked != nil {
		sentences = append(sentences, asSentence(fmt.Sprintf("Rollcall can't move clients off this server (%s): %s", r.DivertBlocked.Reason, trimDivertPrefix(r.DivertBlocked.Message))))
	}
	if r.Unbalanced != nil {
		sentences = append(sentences, asSentence(fmt.Sprintf("The connections aren't balanced (%s): %s", r.Unbalanced.Reason, r.Unbalanced.Message)))
	}
	namespace, _, _ := strings.Cut(r.Server, "/")
	for _, object := range r.PausedObjects {
		sentences = append(sentences, fmt.Sprintf("%s is paused. To resume: kubectl presence resume %s -n %s", object, strings.TrimPrefix(object, "presence/"), namespace))
	}
	if j := r.Judgement; j != nil && j.Exempt != "" && (j.Exempt != "Paused" || len(r.PausedObjects) == 0) {
		sentences = append(sentences, fmt.Sprintf("The server is %s. Rollcall takes no action on such servers.", strings.ToLower(j.Exempt)))
	}
	moving := false
	for i := range r.Failovers {
		if fo := &r.Failovers[i]; isInProgress(fo) {
			moving = true
			sentences = append(sentences, describeProgress(fo))
		}
	}
	switch {
	case r.APIError != "":
		return append(sentences, "The Failovers and the pod are unknown: "+asSentence(r.APIError))
	case !moving:
		sentences = append(sentences, "No Failover is moving its clients now.")
	}
	if s := r.describeOutOfService(); s != "" {
		sentences = append(sentences, s)
	}
	return sentences
}

// describePolicy returns a sentence about what Rollcall does if the server fails.
func (r *serverReport) describePolicy() string {
	namespace, presence, _ := strings.Cut(r.Presence, "/")
	stopped := r.Frozen != nil || r.DivertBlocked != nil || len(r.PausedObjects) > 0 || r.Judgement != nil && r.Judgement.Exempt != ""
	switch v1alpha1.FailoverMode(r.Mode) {
	case v1alpha1.ModeAutomatic:
		switch {
		case r.NoController:
			return fmt.Sprintf("Presence %s has the mode Automatic, but the plugin found no controller. If none runs, Rollcall moves no clients.", presence)
		case stopped:
			return fmt.Sprintf("Rollcall starts no failover of this server now, although Presence %s has the mode Automatic. The reason follows.", presence)
		case r.APIError != "":
			return fmt.Sprintf("Presence %s has the mode Automatic: Rollcall moves clients off a server that is Overloaded or Dead, if its Services allow it.", presence)
		}
		return fmt.Sprintf("Presence %s has the mode Automatic: Rollcall moves clients off a server that is Overloaded or Dead.", presence)
	case v1alpha1.ModeAdvise:
		return fmt.Sprintf("Presence %s has the mode Advise: Rollcall records what it would do, and moves no clients. To have them moved, set servers.failover.mode to Automatic: kubectl edit presence %s -n %s",
			presence, presence, namespace)
	case v1alpha1.ModeOff:
		return fmt.Sprintf("Presence %s has the mode Off: Rollcall moves no clients.", presence)
	}
	return fmt.Sprintf("The mode of Presence %s is unknown.", presence)
}

// describeOutOfService returns why the pod gets no new clients, or "" if the pod is in service.
func (r *serverReport) describeOutOfService() string {
	out := "The pod is out of service: its "
	switch {
	case r.Pod == nil:
		return "Its pod is gone."
	case r.Pod.Terminating:
		return "Its pod is being deleted."
	case r.Pod.AcceptingLabel == "false":
		out += "label " + v1alpha1.AcceptingLabel + " is false."
	case r.Pod.ReadinessGate == corev1.ConditionFalse:
		out += "condition " + v1alpha1.AcceptingGate + " is False, so it isn't Ready."
	case len(r.Pod.RemovedFromServices) > 0:
		out += "endpoints aren't ready in the EndpointSlices of " + strings.Join(r.Pod.RemovedFromServices, ", ") + "."
	default:
		return ""
	}
	if r.Pod.DrainFailover != "" {
		namespace, _, _ := strings.Cut(r.Server, "/")
		out += fmt.Sprintf(" To put it back: kubectl delete failover %s -n %s", r.Pod.DrainFailover, namespace)
	}
	return out
}

// describeProgress returns a sentence about the progress of a running Failover.
func describeProgress(fo *v1alpha1.Failover) string {
	switch {
	case failoverState(fo) == v1alpha1.ReasonMoving && mayBeUncounted(fo):
		return fmt.Sprintf("Failover %s is moving its clients. Nobody has counted them yet.", fo.Name)
	case failoverState(fo) == v1alpha1.ReasonMoving:
		return fmt.Sprintf("Failover %s is moving its clients: %d have moved, %d are left.", fo.Name, fo.Status.Moved, fo.Status.Pending)
	case failoverState(fo) == v1alpha1.ReasonNoHeadroom:
		return fmt.Sprintf("Failover %s waits: the other servers have no capacity left. The clients stay connected to this server.", fo.Name)
	default:
		return fmt.Sprintf("Failover %s hasn't moved any clients yet.", fo.Name)
	}
}

func dashIfEmpty(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func formatLatency(d time.Duration) string {
	switch {
	case d <= 0:
		return "-"
	case d < time.Millisecond:
		return d.Round(time.Microsecond).String()
	default:
		return d.Round(time.Millisecond).String()
	}
}
