package report

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// containedAfter is how old a fault must be to count as handled, if its pod is out of service and no pod waits for it.
// Until then, the pods that have waited for it may still look troubled themselves.
const containedAfter = time.Minute

// Diagnosis is the output of kubectl presence why without a pod.
type Diagnosis struct {
	At time.Time `json:"at"`
	// Namespace is empty for all namespaces.
	Namespace string `json:"namespace,omitempty"`
	// Presences are the only ones of that namespace that the report covers. Empty: all.
	Presences []string `json:"presences,omitempty"`
	// Summary is the first line of the text.
	Summary string `json:"summary"`
	// Faults has the worst fault first.
	Faults []Fault `json:"faults"`
	// Warnings say why the report may be incomplete or out of date, and what is wrong apart from pods.
	Warnings []string `json:"warnings,omitempty"`
	// LastFailover describes the newest Failover that did more than even the load. It is only set without Faults.
	LastFailover string `json:"lastFailover,omitempty"`
}

// Scope is a namespace, or all if that is empty. Presences can narrow it down.
type Scope struct {
	Namespace string
	Presences []string
}

// ForScope finds the root causes of the trouble in a scope.
func ForScope(ctx context.Context, c *cluster.Client, in cluster.Installation, scope Scope, now time.Time) (*Diagnosis, error) {
	s, err := c.ReadStatuses(ctx, scope.Namespace)
	if err != nil {
		return nil, err
	}
	var warnings []string
	if len(s.Presences) > 0 {
		in = in.ForPresence(&s.Presences[0])
		if in.LacksController(ctx, c) {
			warnings = append(warnings, "There is no controller pod in namespace "+in.Namespace+
				", so the statuses may be out of date. If Rollcall is installed in another namespace, set --system-namespace.")
		}
	}
	return diagnose(s, scope, warnings, now), nil
}

// Faults returns the faults of all namespaces, the worst first.
func Faults(s *cluster.Statuses, now time.Time) []Fault { return diagnose(s, Scope{}, nil, now).Faults }

func diagnose(s *cluster.Statuses, scope Scope, warnings []string, now time.Time) *Diagnosis {
	r := &Diagnosis{At: now, Namespace: scope.Namespace, Presences: scope.Presences, Faults: []Fault{}}
	d := faultDescriber{callGraph: newCallGraph(s), home: scope.Namespace, now: now}
	isDescribed := map[*node]bool{}
	for _, n := range d.pods {
		if root := n.root(); r.covers(n.Namespace, n.Presence) && !isDescribed[root] {
			isDescribed[root] = true
			r.Faults = append(r.Faults, d.describe(root))
		}
	}
	slices.SortStableFunc(r.Faults, func(a, b Fault) int { return slices.Compare(a.rank(now), b.rank(now)) })
	r.Warnings = slices.Concat(warnings, r.collectWarnings(d.callGraph))
	if len(r.Faults) > 0 {
		r.Summary = r.Faults[0].Summary
		return r
	}
	r.Summary = r.summarizeWithoutFaults(s.Presences)
	isOfInterest := func(fo *v1alpha1.Failover) bool {
		return r.covers(fo.Namespace, fo.Spec.Presence) && !cluster.OnlyEvensLoad(fo)
	}
	if fo := cluster.NewestFailover(s.Failovers, isOfInterest); fo != nil {
		r.LastFailover = fmt.Sprintf("The last Failover was %s, %s ago, for %s (%s). Its state is %s.", r.nameOf(fo.Namespace, fo.Name),
			output.Age(fo.CreationTimestamp.Time, now), fo.Spec.Server, fo.Spec.Reason, cmp.Or(cluster.FailoverState(fo), v1alpha1.ReasonPending))
	}
	return r
}

func (r *Diagnosis) covers(namespace, presence string) bool {
	return r.Namespace == "" || r.Namespace == namespace && (len(r.Presences) == 0 || slices.Contains(r.Presences, presence))
}

// nameOf returns the name of an object, with its namespace unless that is the report's.
func (r *Diagnosis) nameOf(namespace, name string) string {
	if namespace == r.Namespace {
		return name
	}
	return namespace + "/" + name
}

// rank sorts the worst fault first: one that is current, that still harms clients, with the worst symptom, and with the
// most callers.
func (f *Fault) rank(now time.Time) []int {
	harm := 1
	switch c := f.Culprit; {
	case f.IsStale:
		harm = 3
	case len(f.Callers) > 0:
		harm = 0
	case c.OutOfService && now.Sub(c.Since) >= containedAfter:
		harm = 2
	}
	severity := severityRank(f.Culprit.Symptom)
	if f.Culprit.Symptom == "" {
		severity = severityRank(f.Callers[0].Symptom)
	}
	return []int{harm, severity, -len(f.Callers)}
}

func (r *Diagnosis) summarizeWithoutFaults(presences []v1alpha1.Presence) string {
	scope := "namespace " + r.Namespace
	if r.Namespace == "" {
		scope = "the cluster"
	} else if len(r.Presences) > 0 {
		scope = "Presence " + strings.Join(r.Presences, ", ") + " of " + scope
	}
	pods, watching := 0, 0
	for i := range presences {
		if p := &presences[i]; r.covers(p.Namespace, p.Name) && p.Spec.Servers != nil && cluster.IsPresenceAccepted(p) && p.Status.Counts.Members > 0 {
			pods, watching = pods+int(p.Status.Counts.Members), watching+1
		}
	}
	switch {
	case len(r.Warnings) > 0:
		return "Rollcall names no faulty pod in " + scope + ", but there are warnings."
	case watching > 0:
		return fmt.Sprintf("All is well in %s: Rollcall watches %s of %s, and sees no fault.", scope, countOf(pods, "pod"), countOf(watching, "Service"))
	case len(presences) > 0:
		return "Rollcall watches no pod in " + scope + ". To list its Presences: kubectl get presence " + r.namespaceFlag()
	case r.Namespace == "":
		return "Rollcall watches no pod, because the cluster has no Presence. To write one, see: kubectl explain presence.spec.servers"
	}
	return "Rollcall watches no pod in " + scope + ", which has no Presence. To look everywhere: kubectl presence why -A"
}

func (r *Diagnosis) namespaceFlag() string {
	if r.Namespace == "" {
		return "-A"
	}
	return "-n " + r.Namespace
}

// collectWarnings returns one warning for each reason, because an outage of Rollcall affects all Presences alike.
func (r *Diagnosis) collectWarnings(g *callGraph) (warnings []string) {
	type group struct {
		first   *v1alpha1.Presence
		message string
		others  int
	}
	var groups []*group
	byReason := map[string]*group{}
	hasTrouble := map[*v1alpha1.Presence]bool{}
	for _, n := range g.pods {
		hasTrouble[n.presence] = true
	}
	for i := range g.Presences {
		p := &g.Presences[i]
		switch w := findWarning(p, hasTrouble[p]); {
		case w == nil, p.Namespace == r.Namespace && !r.covers(p.Namespace, p.Name):
		case byReason[w.Reason] != nil:
			byReason[w.Reason].others++
		default:
			byReason[w.Reason] = &group{first: p, message: w.Message}
			groups = append(groups, byReason[w.Reason])
		}
	}
	for _, same := range groups {
		name := r.nameOf(same.first.Namespace, same.first.Name)
		if same.others > 0 {
			name += fmt.Sprintf(" and %d more", same.others)
		}
		warnings = append(warnings, "Presence "+name+": "+same.message)
	}
	return warnings
}

// findWarning returns what the faults don't say about a Presence, or nil.
func findWarning(p *v1alpha1.Presence, hasTrouble bool) *conditionSummary {
	find := func(kind string) *metav1.Condition { return meta.FindStatusCondition(p.Status.Conditions, kind) }
	of := func(c *metav1.Condition, what string) *conditionSummary {
		return &conditionSummary{Reason: c.Reason, Message: fmt.Sprintf("%s (%s). %s", what, c.Reason, c.Message)}
	}
	accepted, ready, healthy := find(v1alpha1.ConditionAccepted), find(v1alpha1.ConditionReady), find(v1alpha1.ConditionHealthy)
	switch {
	case !cluster.IsPresenceAccepted(p):
		if p.IsDerived() && (accepted.Reason == v1alpha1.ReasonConflict || accepted.Reason == v1alpha1.ReasonServiceUnusable) {
			return nil // another Presence watches its pods, or its Service selects none
		}
		return of(accepted, "not in effect")
	case ready == nil:
		return &conditionSummary{Reason: "NoStatus", Message: "no status yet. A controller writes it within seconds, if one runs."}
	case ready.Status != metav1.ConditionTrue:
		return of(ready, "the status is out of date")
	case cmp.Or(p.Status.ObservedGeneration, p.Generation) < p.Generation:
		return &conditionSummary{Reason: "OldGeneration", Message: "the status is older than the spec. If this lasts, check that a controller runs."}
	case len(p.Status.TroubledPods) >= v1alpha1.MaxTroubledPods:
		return &conditionSummary{Reason: "Truncated", Message: fmt.Sprintf("the status lists only %d troubled pods, so there may be more.", v1alpha1.MaxTroubledPods)}
	case healthy != nil && healthy.Reason == v1alpha1.ReasonUnreadyWithClients:
		return of(healthy, "a pod keeps its clients")
	case hasTrouble || healthy == nil || healthy.Status == metav1.ConditionTrue || healthy.Reason == v1alpha1.ReasonCannotAct:
		return nil
	case healthy.Reason == v1alpha1.ReasonNoMembers && p.IsDerived(): // scaled to zero
		return nil
	}
	return of(healthy, "not known to be healthy")
}
