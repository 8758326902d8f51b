package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/presence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// Severities of a presenceIssue, the most urgent first.
const (
	severityFailed          = "failed"  // clients can't use a pod, or a node is dead
	severitySuspect         = "suspect" // a member is slow or not alive, but hasn't failed
	severityFailoverBlocked = "idle"    // all members are alive, but Rollcall wouldn't act on a failure
)

// presenceIssue is a problem with a Presence, which the web page shows at the top.
type presenceIssue struct {
	Severity     string `json:"level"`
	PresenceName string `json:"presence"` // "namespace/name", or the name of a dependency
	// Problem is what is wrong, RollcallAction is what Rollcall does about it, and NextStep is what the user
	// should do. NextStep can end in a command.
	Problem        string `json:"what"`
	RollcallAction string `json:"does"`
	NextStep       string `json:"todo"`
	// Evidence explains a Problem without NotAliveMembers. If RollcallAction is empty, it also says what Rollcall does.
	Evidence string `json:"evidence,omitempty"`
	// NotAliveMembers are the members that aren't alive.
	NotAliveMembers []v1alpha1.MemberStatus `json:"members,omitempty"`
	MembersAreNodes bool                    `json:"nodes,omitempty"`
	// Sufferers are the Presences ("namespace/name") whose pods wait for this one, directly or through others. The
	// direct callers come first.
	Sufferers []string `json:"sufferers,omitempty"`
	// Reason is the API's reason for Problem, or empty. The page merges obstacles with the same one.
	Reason string `json:"reason,omitempty"`

	// settingsNote says where to change a setting that NextStep may name. It begins with a space, or is empty.
	settingsNote string
}

// findIssues returns at most one issue for each Presence, the most urgent first. A Presence whose pods only wait
// for a callee has none: the issue of the culprit names it.
func findIssues(s *cluster.Statuses, now time.Time, lacksController func(*v1alpha1.Presence) bool) []presenceIssue {
	issues, indexes := append([]presenceIssue{}, issuesOfFaults(report.Faults(s, now))...), map[string]int{}
	suffers := map[string]bool{}
	for i, c := range issues {
		indexes[c.PresenceName] = i
		for _, key := range c.Sufferers {
			suffers[key] = true
		}
	}
	for i := range s.Presences {
		p := &s.Presences[i]
		index, hasIssue := indexes[keyOf(p)]
		if !hasIssue && !suffers[keyOf(p)] {
			if c := issueOfConditions(p, s.Failovers); c != nil {
				index, hasIssue, issues = len(issues), true, append(issues, *c)
			}
		}
		if hasIssue && issues[index].Severity != severityFailoverBlocked && lacksController(p) {
			issues[index].RollcallAction, issues[index].NextStep = "Nothing. There is no controller.", checkControllerHint
		}
	}
	slices.SortStableFunc(issues, func(a, b presenceIssue) int {
		return cmp.Or(cmp.Compare(severityRank(a), severityRank(b)), cmp.Compare(len(b.Sufferers), len(a.Sufferers)))
	})
	return issues
}

func keyOf(p *v1alpha1.Presence) string { return p.Namespace + "/" + p.Name }

// issueOfConditions returns what the conditions of a Presence without a fault report, or nil.
func issueOfConditions(p *v1alpha1.Presence, failovers []v1alpha1.Failover) *presenceIssue {
	healthy := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy)
	inactive := failoverBlockedIssue(p)
	switch {
	case healthy != nil && healthy.Status == metav1.ConditionFalse && cluster.IsPresenceAccepted(p):
		return new(unhealthyIssue(p, healthy, inactive, failovers))
	case p.Status.Reason == v1alpha1.ReasonUnreadyWithClients:
		found := problem.OfReason(&p.Status, p.Status.Reason)
		return &presenceIssue{
			Severity: severitySuspect, PresenceName: keyOf(p), Problem: "A pod of " + serviceTitle(p) + " isn't ready, but still has clients",
			Evidence: found.Cause, NextStep: found.Fix + cluster.DerivedSettingsNote(p, found.Reason),
		}
	case inactive == nil, isUsualForDerived(p), inactive.Reason == v1alpha1.ReasonOnlyServer: // a single replica is normal
		return nil
	}
	inactive.RollcallAction = strings.TrimSpace(inactive.RollcallAction + inactive.settingsNote)
	return inactive
}

func severityRank(c presenceIssue) int {
	return slices.Index([]string{severityFailed, severitySuspect, severityFailoverBlocked}, c.Severity)
}

// failoverBlockedIssue returns an issue if something, such as a pause or the mode Advise, would keep Rollcall
// from acting on a failure. Otherwise it returns nil.
func failoverBlockedIssue(p *v1alpha1.Presence) *presenceIssue {
	c := &presenceIssue{Severity: severityFailoverBlocked, PresenceName: keyOf(p), RollcallAction: "Rollcall wouldn't act on a failure."}
	others := slices.DeleteFunc(slices.Clone(p.Status.Conditions), func(c metav1.Condition) bool {
		return c.Type == v1alpha1.ConditionHealthy && c.Status == metav1.ConditionFalse
	})
	reason := presence.SummaryReason(p, others)
	if len(others) == 0 {
		c.Problem, c.NextStep = "Rollcall doesn't watch it yet.", checkControllerHint
		return c
	}
	if obstacle := problem.Obstacle(&p.Status); obstacle.Exists() && (reason == "" || reason != p.Status.Reason) {
		c.show(obstacle)
		c.settingsNote = cluster.DerivedSettingsNote(p, obstacle.Reason)
		return c
	}
	enableHint := "To have it act, " + cluster.AutomaticModeStep(p.Namespace, p.Name, cluster.DerivedFrom(p))
	if p.Spec.Nodes != nil && p.Name == chartNodePresence {
		enableHint = "To have it act, set the Helm values agent.sever.enabled=true and controller.nodeFailover=Automatic."
	} else if p.Spec.Nodes != nil {
		enableHint = fmt.Sprintf("To have it act, set nodes.failover.mode to Automatic: kubectl edit presence %s -n %s", p.Name, p.Namespace)
	}
	if p.Status.Reason == v1alpha1.ReasonObserveOnly {
		reason = p.Status.Reason // the spec doesn't show it
	}
	reason = cmp.Or(reason, remainingReason(p))
	if reason == "" {
		return nil
	}
	c.show(problem.OfReason(&p.Status, reason))
	const onlySays = "Rollcall would only say what it would do about a failure."
	switch reason {
	case v1alpha1.ReasonObserveOnly:
		c.RollcallAction = onlySays
	case v1alpha1.ReasonModeAdvise:
		c.RollcallAction, c.NextStep = onlySays, enableHint
	case v1alpha1.ReasonModeOff:
		c.RollcallAction, c.NextStep = "Rollcall only reports states.", enableHint
	case v1alpha1.ReasonPaused:
		c.Problem, c.NextStep = "All of Rollcall is paused.", `To resume, run "rollcall resume" in a controller pod.`
		if _, ok := p.Annotations[v1alpha1.PausedAnnotation]; ok {
			c.Problem, c.NextStep = "Rollcall is paused for this Presence.", fmt.Sprintf("To resume: kubectl presence resume %s -n %s", p.Name, p.Namespace)
		}
	default:
		c.settingsNote = cluster.DerivedSettingsNote(p, reason)
	}
	if presence.IsPartlyDiverted(reason) {
		c.RollcallAction = "Rollcall would move the other clients."
	}
	if i := slices.IndexFunc(others, func(c metav1.Condition) bool { return c.Reason == reason }); i >= 0 {
		switch others[i].Type {
		case v1alpha1.ConditionHealthy, v1alpha1.ConditionKernelAsked, v1alpha1.ConditionBalanced, v1alpha1.ConditionProbeAccepted, v1alpha1.ConditionClientsFollow:
			c.RollcallAction = "" // failover still works; the cause names the affected feature
		}
	}
	return c
}

func (c *presenceIssue) show(p problem.Problem) {
	c.Reason, c.Problem, c.NextStep = p.Reason, p.Cause, p.Fix
}

// remainingReason returns a reason that the user should know of although the conditions allow failover, or "".
func remainingReason(p *v1alpha1.Presence) string {
	if reason := cluster.ReasonWithoutCondition(p); reason != "" {
		return reason
	}
	if c := cluster.PartlyDivertedCondition(p); c != nil {
		return c.Reason
	}
	return ""
}

// chartNodePresence is the Presence whose mode the controller keeps at a Helm value, so that it undoes an edit.
const chartNodePresence = "nodes"

const checkControllerHint = "Check that a controller runs: kubectl get pods -A -l " + cluster.RollcallSelector

// runningNodeReasons are the reasons of the condition Healthy for nodes that run, but don't count as alive.
var runningNodeReasons = []string{v1alpha1.ReasonAgentDown, v1alpha1.ReasonIsolated, v1alpha1.ReasonSilent}

// unhealthyIssue returns the issue for a Presence that has members that aren't alive.
func unhealthyIssue(p *v1alpha1.Presence, healthy *metav1.Condition, inactive *presenceIssue, failovers []v1alpha1.Failover) presenceIssue {
	c := presenceIssue{Severity: severitySuspect, PresenceName: keyOf(p), NotAliveMembers: p.Status.NotAlive, MembersAreNodes: p.Spec.Nodes != nil}
	n := int(p.Status.Counts.Dead)
	if o := p.Status.Counts.Overloaded; o != nil {
		n += int(*o)
	}
	kind := strings.ToLower(strings.TrimSuffix(cmp.Or(p.Status.Subject, "Members"), "s"))
	owner := ""
	if p.Spec.Servers != nil {
		owner = " of " + serviceTitle(p)
	}
	failedMembers := slices.DeleteFunc(slices.Clone(p.Status.NotAlive), func(m v1alpha1.MemberStatus) bool { return !verdict.State(m.State).IsFailed() })
	switch {
	case n > 0:
		c.Severity = severityFailed
		c.Problem = fmt.Sprintf("%d of %d %ss%s have failed", n, p.Status.Counts.Members, kind, owner)
		if n == 1 && len(failedMembers) == 1 {
			c.Problem = describeMemberState(kind, owner, failedMembers[0])
		}
	case healthy.Reason == v1alpha1.ReasonNoEndpoints, healthy.Reason == v1alpha1.ReasonOrphaned:
		c.Severity = severityFailed
		c.show(problem.OfCondition(&p.Status, healthy))
	case len(c.NotAliveMembers) == 0 && healthy.Message != "":
		c.show(problem.OfCondition(&p.Status, healthy))
	case len(c.NotAliveMembers) == 1:
		c.Problem = describeMemberState(kind, owner, c.NotAliveMembers[0])
	default:
		c.Problem = fmt.Sprintf("%d of %d %ss%s aren't alive", p.Status.Counts.Members-p.Status.Counts.Alive, p.Status.Counts.Members, kind, owner)
	}
	if fo := activeNodeFailover(p, failovers); fo != nil {
		c.fillFromNodeFailover(p, fo)
	} else if slices.Contains(runningNodeReasons, healthy.Reason) {
		c.RollcallAction, c.NextStep = "Nothing. Rollcall acts only on nodes that are dead, frozen or cut off.", problem.UsualFix(healthy.Reason)
	} else {
		c.setAction(p, inactive)
	}
	return c
}

// activeNodeFailover returns the first Failover of a Presence that keeps the pods of a node out of service, or nil.
func activeNodeFailover(p *v1alpha1.Presence, failovers []v1alpha1.Failover) *v1alpha1.Failover {
	for i := range failovers {
		fo := &failovers[i]
		if node := fo.Status.Node; fo.Namespace == p.Namespace && fo.Spec.Presence == p.Name && node != nil && node.Pods > 0 && node.ReturnedAt == nil {
			return fo
		}
	}
	return nil
}

// fillFromNodeFailover sets the issue's severity and texts from the Failover that handles a failed node.
func (c *presenceIssue) fillFromNodeFailover(p *v1alpha1.Presence, fo *v1alpha1.Failover) {
	c.Severity = severityFailed
	if len(c.NotAliveMembers) == 1 && c.NotAliveMembers[0].Name == fo.Spec.Server {
		c.Problem = describeOutage(fo, verdict.State(c.NotAliveMembers[0].State))
	}
	if processing := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); processing != nil {
		c.RollcallAction = processing.Message
	}
	if p.Spec.Nodes != nil && p.Spec.Nodes.OnDead.Mode == v1alpha1.OnDeadTaint {
		c.RollcallAction += " " + describeTaintPolicy(p)
	}
	c.NextStep = cmp.Or(c.NextStep, "Repair or replace node "+fo.Spec.Server+". Its pods return to their Services when it works again.")
}

// describeOutage says how the node of a Failover has failed. state is the node's present state.
func describeOutage(fo *v1alpha1.Failover, state verdict.State) string {
	var cause verdict.OutageCause
	switch {
	case state == verdict.Dead:
		cause = verdict.OutageDead
	case fo.Spec.Reason == v1alpha1.FailoverOverloaded:
		cause = verdict.OutageFrozen
	case state == verdict.Isolated:
		cause = verdict.OutageCutOff
	default:
		return fmt.Sprintf("Node %s has failed, and doesn't work again yet", fo.Spec.Server)
	}
	return fmt.Sprintf("Node %s is %s", fo.Spec.Server, cause)
}

func describeTaintPolicy(p *v1alpha1.Presence) string {
	return fmt.Sprintf("Rollcall taints a node that stays dead for %v. Kubernetes then replaces its pods.", p.Spec.Nodes.OnDead.TaintAfter())
}

// describeMemberState returns the state of one member as a sentence, such as "Server web-1 of shop/web may have
// failed". owner begins with a space, or is empty.
func describeMemberState(kind, owner string, m v1alpha1.MemberStatus) string {
	predicate := "is " + strings.ToLower(m.State)
	switch verdict.State(m.State) {
	case verdict.Overloaded:
		predicate = "doesn't answer in time, or fails requests"
	case verdict.Suspect:
		predicate = "may have failed"
	case verdict.AgentDown:
		predicate = "runs, but its agent doesn't work"
	}
	return fmt.Sprintf("%s %s%s %s", output.Capitalize(kind), m.Name, owner, predicate)
}

// setAction fills in what Rollcall does about members that no fault and no Failover of a node covers.
func (c *presenceIssue) setAction(p *v1alpha1.Presence, inactive *presenceIssue) {
	switch {
	case p.Spec.Clients != nil:
		c.RollcallAction = "The Presence of their servers says whether Rollcall moves them."
	case inactive != nil:
		c.RollcallAction, c.NextStep = "Nothing.", cmp.Or(c.NextStep, inactive.NextStep)
		if inactive.Problem != c.Problem {
			c.RollcallAction += " " + inactive.Problem
		}
		c.RollcallAction += inactive.settingsNote
	case c.Severity == severitySuspect:
		c.RollcallAction = "Nothing yet, because the evidence isn't enough to act."
	case p.Spec.Nodes != nil && p.Spec.Nodes.OnDead.Mode == v1alpha1.OnDeadTaint:
		c.RollcallAction = describeTaintPolicy(p)
	case p.Spec.Servers != nil:
		c.RollcallAction = "The status doesn't say what happens to the clients. Look at the Failovers."
	default:
		c.RollcallAction = "No Failover moves clients now."
	}
}
