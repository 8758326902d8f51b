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

const indent = "  "

// text returns a report as text.
func (r *report) text(now time.Time) string {
	var b strings.Builder
	if j := r.Judgement; j != nil {
		lead(&b, j.Server, j.State, age(j.Since, j.At), j.Message)
	} else {
		lead(&b, r.Server, r.Status.State, age(r.Status.Since, now), r.Status.Message)
	}
	if s := r.outdated(now); s != "" {
		fmt.Fprintln(&b, s)
	}
	heading(&b, "Evidence")
	if r.Judgement != nil {
		writeEvidence(&b, r.Judgement)
	} else {
		fmt.Fprintln(&b, indent+"Not available. "+sentence(capital(r.Unasked)))
		fmt.Fprintln(&b, indent+"This report uses the Kubernetes API only. If no controller runs, it is as old as the last status change.")
	}
	heading(&b, "What Rollcall does")
	for _, s := range r.doing(now) {
		fmt.Fprintln(&b, indent+s)
	}
	if len(r.Failovers) > 0 {
		heading(&b, "Failovers of its clients")
		rows := [][]string{failoverHeader}
		for i := range r.Failovers {
			rows = append(rows, failoverRow(&r.Failovers[i], now))
		}
		b.WriteString(table(indent, rows...))
	}
	return b.String()
}

func heading(b *strings.Builder, s string) { fmt.Fprintf(b, "\n%s:\n", s) }

func lead(b *strings.Builder, server, state, since, message string) {
	fmt.Fprintf(b, "Server %s is %s", plain(server), plain(state))
	if since != "" {
		fmt.Fprintf(b, ", for %s", since)
	}
	fmt.Fprintf(b, ".\n%s\n", sentence(message))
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
			rows = append(rows, []string{o.Name, dash(o.Zone), dash(o.Says), dash(age(o.Since, j.At)), took(o.Answer.Duration), counts, o.Detail})
		}
		fmt.Fprintln(b, table(indent, rows...))
	}
	left := fmt.Sprintf("%d in the last seconds (%d or more are evidence)", e.LeftLate, e.LeftLateLimit)
	if e.LeftLate == 0 {
		left = "none"
	}
	queue := "not reported"
	if e.QueueDelay.Duration > 0 {
		queue = fmt.Sprintf("%v (limit %v)", e.QueueDelay.Duration, e.AnswerTime.Duration)
	}
	machine := dash(e.Node)
	if e.NodeState != "" {
		machine += ", which is " + e.NodeState
	}
	held := "unknown"
	if e.Sessions > 0 {
		held = strconv.Itoa(e.Sessions)
	}
	b.WriteString(table(indent, []string{"clients that left because of late answers", left},
		[]string{"delay of the server's work queue", queue}, []string{"record in etcd", e.Record},
		[]string{"node", machine}, []string{"clients when last healthy", held}))

	if len(j.Changes) > 0 {
		heading(b, "What would change it")
		for _, s := range j.Changes {
			fmt.Fprintln(b, indent+plain(s))
		}
	}
}

// outdated says why the state may not be current. It returns "" if it is.
func (r *report) outdated(now time.Time) string {
	if j := r.Judgement; j != nil {
		return outdated(j.Controller, j.Leading || r.chosen, j.At, now)
	}
	return sentence(r.Status.Stale)
}

// outdated says why the answer of a controller may not be current. It returns "" if it is.
func outdated(controller string, leading bool, at, now time.Time) string {
	switch {
	case !leading:
		return fmt.Sprintf("This comes from controller %s, which isn't the leader. The leader didn't answer.", plain(controller))
	case now.Sub(at) > 10*time.Second:
		return fmt.Sprintf("Controller %s determined this %s ago. It may hang, or your clock and its clock differ.", plain(controller), age(at, now))
	}
	return ""
}

// doing returns sentences about what Rollcall does with the server, and what stops it.
func (r *report) doing(now time.Time) []string {
	at := now
	if r.Judgement != nil {
		at = r.Judgement.At
	}
	l := []string{r.policy()}
	if f := r.Frozen; f != nil {
		since := ""
		if s := age(f.Since, at); s != "" {
			since = ", for " + s
		}
		l = append(l, sentence(fmt.Sprintf("Failover is stopped (%s%s): %s", f.Reason, since, f.Message)))
	} else if !r.FrozenKnown && r.Judgement == nil && !r.Unled {
		l = append(l, "Whether failover is stopped is unknown.")
	}
	if r.Stuck != nil {
		l = append(l, sentence(fmt.Sprintf("Rollcall can't move clients off this server (%s): %s", r.Stuck.Reason, because(r.Stuck.Message))))
	}
	if r.Unbalanced != nil {
		l = append(l, sentence(fmt.Sprintf("The connections aren't balanced (%s): %s", r.Unbalanced.Reason, r.Unbalanced.Message)))
	}
	namespace, _, _ := strings.Cut(r.Server, "/")
	for _, what := range r.Exempt {
		l = append(l, fmt.Sprintf("%s is paused. To resume: kubectl presence resume %s -n %s", what, strings.TrimPrefix(what, "presence/"), namespace))
	}
	if j := r.Judgement; j != nil && j.Exempt != "" && (j.Exempt != "Paused" || len(r.Exempt) == 0) {
		l = append(l, fmt.Sprintf("The server is %s. Rollcall takes no action on such servers.", strings.ToLower(j.Exempt)))
	}
	moving := false
	for i := range r.Failovers {
		if fo := &r.Failovers[i]; open(fo) {
			moving = true
			l = append(l, inProgress(fo))
		}
	}
	switch {
	case r.Unread != "":
		return append(l, "The Failovers and the pod are unknown: "+sentence(r.Unread))
	case !moving:
		l = append(l, "No Failover is moving its clients now.")
	}
	if s := r.service(); s != "" {
		l = append(l, s)
	}
	return l
}

// policy says what Rollcall does if the server fails.
func (r *report) policy() string {
	namespace, presence, _ := strings.Cut(r.Presence, "/")
	stopped := r.Frozen != nil || r.Stuck != nil || len(r.Exempt) > 0 || r.Judgement != nil && r.Judgement.Exempt != ""
	switch v1alpha1.FailoverMode(r.Mode) {
	case v1alpha1.ModeAutomatic:
		switch {
		case r.Unled:
			return fmt.Sprintf("Presence %s has the mode Automatic, but the plugin found no controller. If none runs, Rollcall moves no clients.", presence)
		case stopped:
			return fmt.Sprintf("Rollcall starts no failover of this server now, although Presence %s has the mode Automatic. The reason follows.", presence)
		case r.Unread != "":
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

// service says why the pod gets no new clients. It returns "" if the pod gets them.
func (r *report) service() string {
	out := "The pod is out of service: its "
	switch {
	case r.Pod == nil:
		return "Its pod is gone."
	case r.Pod.Terminating:
		return "Its pod is being deleted."
	case r.Pod.Accepting == "false":
		out += "label " + v1alpha1.AcceptingLabel + " is false."
	case r.Pod.Gate == corev1.ConditionFalse:
		out += "condition " + v1alpha1.AcceptingGate + " is False, so it isn't Ready."
	case len(r.Pod.OutOf) > 0:
		out += "endpoints aren't ready in the EndpointSlices of " + strings.Join(r.Pod.OutOf, ", ") + "."
	default:
		return ""
	}
	if r.Pod.Drained != "" {
		namespace, _, _ := strings.Cut(r.Server, "/")
		out += fmt.Sprintf(" To put it back: kubectl delete failover %s -n %s", r.Pod.Drained, namespace)
	}
	return out
}

// inProgress says how far a Failover is.
func inProgress(fo *v1alpha1.Failover) string {
	switch {
	case state(fo) == v1alpha1.ReasonMoving && uncounted(fo):
		return fmt.Sprintf("Failover %s is moving its clients. Nobody has counted them yet.", fo.Name)
	case state(fo) == v1alpha1.ReasonMoving:
		return fmt.Sprintf("Failover %s is moving its clients: %d have moved, %d are left.", fo.Name, fo.Status.Moved, fo.Status.Pending)
	case state(fo) == v1alpha1.ReasonNoHeadroom:
		return fmt.Sprintf("Failover %s waits: the other servers have no capacity left. The clients stay connected to this server.", fo.Name)
	default:
		return fmt.Sprintf("Failover %s hasn't moved any clients yet.", fo.Name)
	}
}

func dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// took formats the time of an answer.
func took(d time.Duration) string {
	switch {
	case d <= 0:
		return "-"
	case d < time.Millisecond:
		return d.Round(time.Microsecond).String()
	default:
		return d.Round(time.Millisecond).String()
	}
}
