package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/presence"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Levels of a concern, the most urgent first.
const (
	levelFailed  = "failed"  // clients can't use a server, or a node is dead
	levelSuspect = "suspect" // a member isn't alive, but hasn't failed
	levelIdle    = "idle"    // nothing is wrong, but something keeps Rollcall from acting on a failure
)

// concern is a problem that the reader should know about.
type concern struct {
	Level    string `json:"level"`
	Presence string `json:"presence"` // "namespace/name"
	// What says what is wrong, Does what Rollcall does about it, and Todo what the reader should do.
	// Todo can end in a command.
	What string `json:"what"`
	Does string `json:"does"`
	Todo string `json:"todo"`
	// Members are the members that aren't alive. Nodes is true if they are nodes.
	Members []v1alpha1.MemberStatus `json:"members,omitempty"`
	Nodes   bool                    `json:"nodes,omitempty"`
}

// concerns returns at most one concern for each Presence, the most urgent first. unled reports whether a
// Presence has no controller.
func concerns(all []v1alpha1.Presence, failovers []v1alpha1.Failover, unled func(*v1alpha1.Presence) bool) []concern {
	list := []concern{}
	for i := range all {
		p := &all[i]
		healthy := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy)
		idle := idleness(p)
		switch {
		case healthy != nil && healthy.Status == metav1.ConditionFalse && accepted(p):
			if unled(p) {
				idle = &concern{What: "There is no controller.", Todo: findController}
			}
			list = append(list, failing(p, healthy, idle, failovers))
		case idle != nil:
			list = append(list, *idle)
		}
	}
	slices.SortStableFunc(list, func(a, b concern) int { return cmp.Compare(urgency(a), urgency(b)) })
	return list
}

func urgency(c concern) int {
	return slices.Index([]string{levelFailed, levelSuspect, levelIdle}, c.Level)
}

// idleness says what keeps Rollcall from acting on a failure. It is nil if nothing does.
func idleness(p *v1alpha1.Presence) *concern {
	c := &concern{Level: levelIdle, Presence: p.Namespace + "/" + p.Name, Does: "Rollcall wouldn't act on a failure."}
	others := slices.DeleteFunc(slices.Clone(p.Status.Conditions), func(c metav1.Condition) bool {
		return c.Type == v1alpha1.ConditionHealthy && c.Status == metav1.ConditionFalse
	})
	reason := presence.Reason(p, others)
	if len(others) == 0 {
		c.What, c.Todo = "Rollcall doesn't watch it yet.", findController
		return c
	}
	setting := "servers.failover.mode"
	if p.Spec.Nodes != nil {
		setting = "nodes.failover.mode"
	}
	change := fmt.Sprintf("To have it act, set %s to Automatic: kubectl edit presence %s -n %s", setting, p.Name, p.Namespace)
	switch r := cmp.Or(reason, rights(p.Status.Reason)); r {
	case "":
		return nil
	case v1alpha1.ReasonModeAdvise:
		c.What, c.Does, c.Todo = "The mode is Advise.", "Rollcall would only say what it would do about a failure.", change
	case v1alpha1.ReasonModeOff:
		c.What, c.Does, c.Todo = "The mode is Off.", "Rollcall only reports states.", change
	case v1alpha1.ReasonMayNotTaint:
		c.What, c.Todo = "The controller isn't allowed to patch nodes, so it can't taint dead ones.", "Set the Helm value controller.taintNodes=true."
	case v1alpha1.ReasonMayNotEvict:
		c.What, c.Todo = "The controller isn't allowed to evict pods, so it can't restart hung ones.", "Set the Helm value controller.evictServers=true."
	case v1alpha1.ReasonPaused:
		c.What, c.Todo = "All of Rollcall is paused.", `To resume, run "rollcall resume" in a controller pod.`
		if _, ok := p.Annotations[v1alpha1.PausedAnnotation]; ok {
			c.What, c.Todo = "Rollcall is paused for this Presence.", fmt.Sprintf("To resume: kubectl presence resume %s -n %s", p.Name, p.Namespace)
		}
	default:
		i := slices.IndexFunc(others, func(c metav1.Condition) bool { return c.Reason == r })
		c.What, c.Todo = remedy(others[i].Message)
		c.Todo = cmp.Or(c.Todo, advice[r])
		switch others[i].Type {
		case v1alpha1.ConditionHealthy, v1alpha1.ConditionKernelAsked, v1alpha1.ConditionBalanced, v1alpha1.ConditionProbeAccepted:
			c.Does = "" // only a part of what Rollcall does is missing, and the message says which
		}
	}
	return c
}

// rights returns the reason if it is about a missing permission of the controller, and otherwise "".
func rights(reason string) string {
	if reason == v1alpha1.ReasonMayNotTaint || reason == v1alpha1.ReasonMayNotEvict {
		return reason
	}
	return ""
}

const findController = "Check that a controller runs: kubectl get pods -A -l " + rollcallLabel

// advice is what to do if the message of a condition doesn't say it.
var advice = map[string]string{
	v1alpha1.ReasonTooManyLost:   "Look for a common cause, such as a zone, a switch or a rollout.",
	v1alpha1.ReasonTooFewHealthy: "Look for overload, or for something that all servers need.",
	v1alpha1.ReasonNoHeadroom:    "Add servers.",
	v1alpha1.ReasonStoreAway:     "Look at Rollcall's etcd: kubectl get pods -A -l " + rollcallLabel,
	v1alpha1.ReasonWarmingUp:     "Wait a few seconds.",
}

// running is the advice for nodes that run, although Rollcall doesn't count them as alive. The keys are reasons of the
// condition Healthy.
var running = map[string]string{
	v1alpha1.ReasonAgentDown: "Look at the agent's pod: kubectl get pods -A -o wide -l " + rollcallLabel + "," + componentLabel + "=agent",
	v1alpha1.ReasonIsolated:  "Open port 7946 between the nodes, for UDP and TCP.",
	v1alpha1.ReasonSilent:    "Check the pod network on the node.",
}

// instruction matches the part of a message that says what to do. Conditions have only one text, so the first word of a
// sentence marks an instruction. A test finds instructions that begin with another word.
var instruction = regexp.MustCompile(`(?:^|\. )((?:Add|Change|Check|Create|List|Recreate|Remove|Run|Set|To)\b.*)$`)

// remedy splits a message into what is wrong and what to do.
func remedy(message string) (wrong, todo string) {
	m := instruction.FindStringSubmatchIndex(message)
	if m == nil {
		return message, ""
	}
	return strings.TrimSpace(message[:m[2]]), message[m[2]:]
}

// failing describes the members of a Presence that aren't alive.
func failing(p *v1alpha1.Presence, healthy *metav1.Condition, idle *concern, failovers []v1alpha1.Failover) concern {
	c := concern{Level: levelSuspect, Presence: p.Namespace + "/" + p.Name, Members: p.Status.NotAlive, Nodes: p.Spec.Nodes != nil}
	n := int(p.Status.Counts.Dead)
	if o := p.Status.Counts.Overloaded; o != nil {
		n += int(*o)
	}
	kind := strings.ToLower(strings.TrimSuffix(cmp.Or(p.Status.Subject, "Members"), "s"))
	bad := slices.DeleteFunc(slices.Clone(p.Status.NotAlive), func(m v1alpha1.MemberStatus) bool { return !verdict.State(m.State).Bad() })
	switch {
	case n > 0:
		c.Level = levelFailed
		c.What = fmt.Sprintf("%d of %d %ss have failed", n, p.Status.Counts.Members, kind)
		if n == 1 && len(bad) == 1 {
			c.What = loner(kind, bad[0])
		}
	case healthy.Reason == v1alpha1.ReasonNoEndpoints, healthy.Reason == v1alpha1.ReasonOrphaned:
		c.Level = levelFailed
		c.What, c.Todo = remedy(healthy.Message)
	case len(c.Members) == 1:
		c.What = loner(kind, c.Members[0])
	default:
		c.What = fmt.Sprintf("%d of %d %ss aren't alive", p.Status.Counts.Members-p.Status.Counts.Alive, p.Status.Counts.Members, kind)
	}
	if fo := nodeFailover(p, failovers); fo != nil {
		c.followNode(p, fo)
	} else if todo, ok := running[healthy.Reason]; ok {
		c.Does, c.Todo = "Nothing. Rollcall acts only on nodes that are dead, frozen or cut off.", todo
	} else {
		c.respond(p, bad, idle, failovers)
	}
	return c
}

// nodeFailover returns the first Failover of a Presence that keeps the pods of a node out of service, or nil.
func nodeFailover(p *v1alpha1.Presence, failovers []v1alpha1.Failover) *v1alpha1.Failover {
	for i := range failovers {
		fo := &failovers[i]
		if node := fo.Status.Node; fo.Namespace == p.Namespace && fo.Spec.Presence == p.Name && node != nil && node.Pods > 0 && node.ReturnedAt == nil {
			return fo
		}
	}
	return nil
}

// followNode says what the Failover of a node does.
func (c *concern) followNode(p *v1alpha1.Presence, fo *v1alpha1.Failover) {
	c.Level = levelFailed
	if len(c.Members) == 1 {
		cause, _, _ := strings.Cut(fo.Spec.Evidence, ":")
		c.What = strings.Replace(cause, "The node", "Node "+fo.Spec.Server, 1)
	}
	if processing := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); processing != nil {
		c.Does, c.Todo = remedy(processing.Message)
	}
	if p.Spec.Nodes != nil && p.Spec.Nodes.OnDead.Mode == v1alpha1.OnDeadTaint {
		c.Does += " " + taints(p)
	}
	c.Todo = cmp.Or(c.Todo, "Repair or replace node "+fo.Spec.Server+". Its pods return to their Services when it works again.")
}

func taints(p *v1alpha1.Presence) string {
	return fmt.Sprintf("Rollcall taints a node that stays dead for %v. Kubernetes then replaces its pods.", p.Spec.Nodes.OnDead.TaintAfter())
}

// loner says what is wrong with the only member that isn't alive.
func loner(kind string, m v1alpha1.MemberStatus) string {
	is := "is " + strings.ToLower(m.State)
	switch verdict.State(m.State) {
	case verdict.Overloaded:
		is = "doesn't answer in time"
	case verdict.Suspect:
		is = "may have failed"
	case verdict.AgentDown:
		is = "runs, but its agent doesn't work"
	}
	return fmt.Sprintf("%s %s %s", capital(kind), m.Name, is)
}

// respond says what Rollcall does about the members that have failed, and what is left to do.
func (c *concern) respond(p *v1alpha1.Presence, bad []v1alpha1.MemberStatus, idle *concern, failovers []v1alpha1.Failover) {
	moving, moved := 0, 0
	for i := range failovers {
		fo := &failovers[i]
		failed := slices.IndexFunc(bad, func(m v1alpha1.MemberStatus) bool { return m.Name == fo.Spec.Server })
		switch {
		case fo.Namespace != p.Namespace || fo.Spec.Presence != p.Name || failed < 0:
		case open(fo):
			moving++
		case meta.IsStatusConditionTrue(fo.Status.Conditions, v1alpha1.ConditionSucceeded) && !fo.CreationTimestamp.Time.Before(bad[failed].Since.Truncate(time.Second)):
			moved++
		}
	}
	its, it := "its", "the server"
	if len(bad) > 1 {
		its, it = "their", "the servers"
	}
	todo := ""
	switch {
	case p.Spec.Clients != nil:
		c.Does = "The Presence of their servers says whether Rollcall moves them."
	case moving > 0:
		c.Does = fmt.Sprintf("Rollcall is moving %s clients to other servers.", its)
	case moved > 0 && moved >= len(bad):
		c.Does = fmt.Sprintf("%s clients have moved to other servers. Clients come back once %s can serve them again.", capital(its), it)
		todo = fmt.Sprintf("Find out why %s failed. If this lasts, restart the pod.", it)
	case idle != nil:
		c.Does, todo = "Nothing.", idle.Todo
		if idle.What != c.What {
			c.Does += " " + idle.What
		}
	case c.Level == levelSuspect:
		c.Does = "Nothing yet, because the evidence isn't enough to act."
	case p.Spec.Nodes != nil && p.Spec.Nodes.OnDead.Mode == v1alpha1.OnDeadTaint:
		c.Does = taints(p)
	default:
		c.Does = fmt.Sprintf("Rollcall is about to move %s clients.", its)
	}
	c.Todo = cmp.Or(c.Todo, todo)
}
