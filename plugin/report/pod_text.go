package report

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

const sectionIndent = "  "

// FormatText returns the report as a text for people.
func (r *Pod) FormatText(now time.Time) string {
	var b strings.Builder
	r.writeHeadline(&b, now)
	if s := r.StalenessWarning(now); s != "" {
		fmt.Fprintln(&b, s)
	}
	r.writeCause(&b, now)
	r.writeStacks(&b, now)
	writeHeading(&b, "Evidence")
	if r.ControllerJudgement != nil {
		writeEvidence(&b, r.ControllerJudgement)
		if !r.waitsForCallee() { // then only the callee changes its state
			writeSentences(&b, "What would change it", r.ControllerJudgement.Changes)
		}
	} else {
		r.writeStoredEvidence(&b, now)
	}
	writeHeading(&b, "What Rollcall does")
	for _, s := range r.DescribeActions(now) {
		fmt.Fprintln(&b, sectionIndent+s)
	}
	r.writeHangs(&b, now)
	if len(r.Failovers) > 0 {
		writeHeading(&b, "Failovers of its clients")
		rows := [][]string{cluster.FailoverTableHeader}
		for i := range r.Failovers {
			rows = append(rows, cluster.FailoverRow(&r.Failovers[i], now))
		}
		b.WriteString(output.Table(sectionIndent, rows...))
	}
	for i := range r.Failovers {
		writeImpact(&b, &r.Failovers[i], now)
	}
	return b.String()
}

// writeImpact prints what a Failover has done for clients, if that is known.
func writeImpact(b *strings.Builder, fo *v1alpha1.Failover, now time.Time) {
	lines := cluster.DescribeImpact(fo, now)
	if cluster.IsFailoverUndone(fo) {
		lines = append(lines, "The move didn't help them, so Rollcall undid it.")
	}
	if len(lines) == 0 {
		return
	}
	writeHeading(b, fmt.Sprintf("What the clients of all pods got (Failover %s)", output.SingleLine(fo.Name)))
	for _, line := range lines {
		fmt.Fprintln(b, sectionIndent+line)
	}
}

func writeHeading(b *strings.Builder, s string) { fmt.Fprintf(b, "\n%s:\n", s) }

// writeEvidence prints the evidence that a controller has about a pod. Ages are computed with the controller's clock.
func writeEvidence(b *strings.Builder, j *explain.Judgement) {
	e := j.Evidence
	if len(e.Observers) > 0 {
		rows := [][]string{{"OBSERVER", "ZONE", "SAYS", "FOR", "ANSWERS IN", "COUNTS", "DETAIL WHEN REPORTED"}}
		for _, o := range e.Observers {
			counts := "yes"
			if o.Ignored != "" {
				counts = "no: " + o.Ignored
			}
			rows = append(rows, []string{o.Name, output.DashIfEmpty(o.Zone), output.DashIfEmpty(o.Says), output.DashIfEmpty(output.Age(o.Since, j.At)), formatLatency(o.Answer.Duration), counts, o.Detail})
		}
		fmt.Fprintln(b, output.Table(sectionIndent, rows...))
	}
	b.WriteString(output.Table(sectionIndent, otherEvidenceRows(&e)...))
}

// otherEvidenceRows returns the evidence that doesn't come from observers.
func otherEvidenceRows(e *explain.Evidence) [][]string {
	node := output.DashIfEmpty(e.Node)
	if e.NodeState != "" {
		node += ", which is " + e.NodeState
	}
	if e.IsApplication {
		rows := [][]string{{"node", node}}
		if e.Load.AtMost > 0 {
			rows = append(rows, []string{"estimated load", fmt.Sprintf("%d to %d %%", e.Load.AtLeast, e.Load.AtMost)})
		}
		return rows
	}
	left := fmt.Sprintf("%d in the last seconds (%d or more are evidence)", e.LeftLate, e.LeftLateLimit)
	if e.LeftLate == 0 {
		left = "none"
	}
	queue := "not reported"
	if e.QueueDelay.Duration > 0 {
		queue = fmt.Sprintf("%v (limit %v)", e.QueueDelay.Duration, e.AnswerTime.Duration)
	}
	sessionCount := "unknown"
	if e.Sessions > 0 {
		sessionCount = strconv.Itoa(e.Sessions)
	}
	return [][]string{
		{"clients that left because of late answers", left}, {"delay of the server's work queue", queue}, {"record in etcd", e.Record},
		{"node", node}, {"clients when last healthy", sessionCount},
	}
}

// StalenessWarning returns why the reported state may be out of date, or "" if it is current.
func (r *Pod) StalenessWarning(now time.Time) string {
	if j := r.ControllerJudgement; j != nil {
		return ControllerStalenessWarning(j.Controller, j.Leading || r.hasControllerFlag, j.At, now)
	}
	return output.Sentence(r.StateFromPresence.StaleReason)
}

// ControllerStalenessWarning returns why a controller's response may be out of date, or "" if it is current.
func ControllerStalenessWarning(controller string, isLeader bool, at, now time.Time) string {
	switch {
	case !isLeader:
		return fmt.Sprintf("This comes from controller %s, which isn't the leader. The leader didn't answer.", output.SingleLine(controller))
	case now.Sub(at) > 10*time.Second:
		return fmt.Sprintf("Controller %s determined this %s ago. It may hang, or your clock and its clock differ.", output.SingleLine(controller), output.Age(at, now))
	}
	return ""
}

// DescribeActions returns sentences about what Rollcall does with the pod, and what prevents it from
// acting.
func (r *Pod) DescribeActions(now time.Time) []string {
	at := now
	if r.ControllerJudgement != nil {
		at = r.ControllerJudgement.At
	}
	sentences := []string{r.describeFailoverPolicy()}
	if r.Trouble != nil && r.Trouble.IsOnTrial {
		sentences = []string{trialSentence}
	}
	if r.onlySuffers() {
		sentences = []string{r.describeWaitingPolicy()}
	}
	// Other stops blame the pods that wait, and their fix can be a restart.
	if f := r.FailoverFreeze; f != nil && (!r.onlySuffers() || f.Reason == v1alpha1.ReasonSharedPeer) {
		since := ""
		if s := output.Age(f.Since, at); s != "" {
			since = ", for " + s
		}
		sentences = append(sentences, output.Sentence(fmt.Sprintf("Failover is stopped (%s%s): %s", f.Reason, since, f.Message)))
	} else if !r.IsFreezeStateKnown && r.ControllerJudgement == nil && !r.NoControllerFound {
		sentences = append(sentences, "Whether failover is stopped is unknown.")
	}
	if r.DivertBlockedReason != nil {
		sentences = append(sentences, output.Sentence(fmt.Sprintf("Rollcall can't move clients off this server (%s): %s", r.DivertBlockedReason.Reason, r.DivertBlockedReason.Message)))
	}
	if r.UnbalancedReason != nil {
		sentences = append(sentences, output.Sentence(fmt.Sprintf("The connections aren't balanced (%s): %s", r.UnbalancedReason.Reason, r.UnbalancedReason.Message)))
	}
	for _, w := range r.Warnings { // no full stop is added, because a message may end in a command
		sentences = append(sentences, fmt.Sprintf("The Presence reports %s: %s", w.Reason, output.SingleLine(w.Message)))
	}
	namespace, _, _ := strings.Cut(r.PodName, "/")
	for _, object := range r.PausedObjects {
		sentences = append(sentences, fmt.Sprintf("%s is paused. To resume: kubectl presence resume %s -n %s", object, strings.TrimPrefix(object, "presence/"), namespace))
	}
	if j := r.ControllerJudgement; j != nil && j.Exempt != "" && (j.Exempt != "Paused" || len(r.PausedObjects) == 0) {
		sentences = append(sentences, fmt.Sprintf("The server is %s. Rollcall takes no action on such servers.", strings.ToLower(j.Exempt)))
	}
	if s := r.describeObstacle(); s != "" {
		sentences = append(sentences, s)
	}
	var clients v1alpha1.ClientAccount
	if r.Trouble != nil {
		clients = r.Trouble.Clients
	}
	if s := cluster.DescribeClients(clients, now); s != "" {
		sentences = append(sentences, s)
	}
	moving := false
	for i := range r.Failovers {
		fo := &r.Failovers[i]
		moving = moving || cluster.IsFailoverInProgress(fo)
		if cluster.IsFailoverInProgress(fo) && clients.Fate == "" {
			sentences = append(sentences, describeFailoverProgress(fo))
		}
		sentences = append(sentences, describeHandoverProblem(fo)...)
	}
	if s := r.describeUndo(now); s != "" {
		sentences = append(sentences, s)
	}
	switch {
	case r.APIError != "":
		return append(sentences, "The Failovers and the pod are unknown: "+output.Sentence(r.APIError))
	case !moving:
		sentences = append(sentences, "No Failover is moving its clients now.")
	}
	if s := r.describeOutOfService(); s != "" {
		sentences = append(sentences, s)
	}
	return sentences
}

func describeHandoverProblem(fo *v1alpha1.Failover) []string {
	if s := fo.Status.Severed; s != nil && s.HandoverProblem != "" {
		return []string{output.Sentence(fmt.Sprintf("Failover %s couldn't hand requests over: %s", fo.Name, s.HandoverProblem))}
	}
	return nil
}

// describeFailoverPolicy returns a sentence about what Rollcall does if the pod fails.
func (r *Pod) describeFailoverPolicy() string {
	namespace, presence, _ := strings.Cut(r.PresenceName, "/")
	stopped := r.FailoverFreeze != nil || r.DivertBlockedReason != nil || len(r.PausedObjects) > 0 || r.ControllerJudgement != nil && r.ControllerJudgement.Exempt != ""
	switch v1alpha1.FailoverMode(r.FailoverMode) {
	case v1alpha1.ModeAutomatic:
		switch {
		case r.NoControllerFound:
			return fmt.Sprintf("Presence %s has the mode Automatic, but the plugin found no controller. If none runs, Rollcall moves no clients.", presence)
		case stopped:
			return fmt.Sprintf("Rollcall starts no failover of this server now, although Presence %s has the mode Automatic. The reason follows.", presence)
		case r.APIError != "":
			return fmt.Sprintf("Presence %s has the mode Automatic: Rollcall moves clients off a server that is Overloaded or Dead, if its Services allow it.", presence)
		}
		return fmt.Sprintf("Presence %s has the mode Automatic: Rollcall moves clients off a server that is Overloaded or Dead.", presence)
	case v1alpha1.ModeAdvise:
		if r.IsObservedOnly {
			return fmt.Sprintf("Presence %s has the mode Automatic, but no clients are moved. %s", presence, problem.Usual(v1alpha1.ReasonObserveOnly).Message())
		}
		return fmt.Sprintf("Presence %s has the mode Advise: Rollcall records what it would do, and moves no clients. To have them moved, %s",
			presence, cluster.AutomaticModeStep(namespace, presence, r.DerivedFrom))
	case v1alpha1.ModeOff:
		return fmt.Sprintf("Presence %s has the mode Off: Rollcall moves no clients.", presence)
	}
	return fmt.Sprintf("The mode of Presence %s is unknown.", presence)
}

// describeObstacle says why Rollcall holds back for this pod, or returns "".
func (r *Pod) describeObstacle() string {
	if t := r.Trouble; t != nil && t.HeldBack != "" && !r.onlySuffers() {
		return output.SingleLine(t.HeldBack)
	}
	if j := r.ControllerJudgement; j != nil && j.Obstacle != "" {
		return strings.TrimSpace(output.Sentence("Rollcall holds back: "+j.Obstacle) + " " + output.SingleLine(j.ObstacleFix))
	}
	return ""
}

// describeUndo returns a sentence if the pod's last Failover was undone, and otherwise "".
func (r *Pod) describeUndo(now time.Time) string {
	fo := cluster.LastMoveIfUndone(r.Failovers, func(*v1alpha1.Failover) bool { return true })
	if fo == nil || fo.Status.CompletedAt == nil {
		return ""
	}
	return fmt.Sprintf("Rollcall undid the last move %s ago, because it didn't help the clients (Failover %s).", output.Age(fo.Status.CompletedAt.Time, now), output.SingleLine(fo.Name))
}

// describeOutOfService returns why the pod gets no new clients, or "" if the pod is in service.
func (r *Pod) describeOutOfService() string {
	out := "The pod is out of service: its "
	switch {
	case r.Pod == nil:
		return "Its pod is gone."
	case r.Pod.Terminating:
		return "Its pod is being deleted."
	case r.Pod.AcceptingLabelValue == "false":
		out += "label " + v1alpha1.AcceptingLabel + " is false."
	case r.Pod.ReadinessGateStatus == corev1.ConditionFalse:
		out += "condition " + v1alpha1.AcceptingGate + " is False, so it isn't Ready."
	case len(r.Pod.RemovedFromServices) > 0:
		out += "endpoints aren't ready in the EndpointSlices of " + strings.Join(r.Pod.RemovedFromServices, ", ") + "."
	default:
		return ""
	}
	if r.Pod.DrainFailoverName != "" {
		namespace, _, _ := strings.Cut(r.PodName, "/")
		out += fmt.Sprintf(" To put it back: kubectl delete failover %s -n %s", r.Pod.DrainFailoverName, namespace)
	}
	return out
}

// describeFailoverProgress says how far a running Failover has come, and why connections stay beyond the deadline.
func describeFailoverProgress(fo *v1alpha1.Failover) string {
	severing := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering)
	if severing != nil && slices.Contains([]string{v1alpha1.ReasonRequestsRunning, v1alpha1.ReasonNotDiverted, v1alpha1.ReasonCallersPickedPod}, severing.Reason) {
		return describeClientCounts(fo) + " " + severing.Message
	}
	return describeClientCounts(fo)
}

func describeClientCounts(fo *v1alpha1.Failover) string {
	switch {
	case fo.ClosesStuckConnections():
		return fmt.Sprintf("Failover %s closes only the connections that wait for a hung process: %d have left, %d still wait. The pod stays in service.", fo.Name, fo.Status.Moved, fo.Status.Pending)
	case cluster.FailoverState(fo) == v1alpha1.ReasonMoving && cluster.ClientCountsMayBeUnknown(fo):
		return fmt.Sprintf("Failover %s is moving its clients. Nobody has counted them yet.", fo.Name)
	case cluster.FailoverState(fo) == v1alpha1.ReasonMoving:
		return fmt.Sprintf("Failover %s is moving its clients: %d have moved, %d are left.", fo.Name, fo.Status.Moved, fo.Status.Pending)
	case cluster.FailoverState(fo) == v1alpha1.ReasonNoHeadroom:
		return fmt.Sprintf("Failover %s waits: the other servers have no capacity left. The clients stay connected to this server.", fo.Name)
	default:
		return fmt.Sprintf("Failover %s hasn't moved any clients yet.", fo.Name)
	}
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
