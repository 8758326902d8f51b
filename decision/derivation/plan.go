package derivation

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/internal/optout"
)

// Plan is what differs in one namespace. Until the Planner learns of a change, the next plan has it too, except
// for notices.
type Plan struct {
	// Bequeath comes before Delete, because Kubernetes deletes the Failovers of a Presence with it.
	Bequeath []Bequest
	// Delete, Create and Update are derived Presences.
	Delete, Create []*v1alpha1.Presence
	Update         []Update
	// Read names the pods to read from the API server, for PutSpec. ReadJSON names the Presences for PutJSON. The
	// statuses that depend on them follow in the next plan.
	Read, ReadJSON []string
	Statuses       []Status
	Notices        []Notice
}

// NeedsReads reports whether some statuses wait for objects from the API server.
func (p Plan) NeedsReads() bool { return len(p.Read)+len(p.ReadJSON) > 0 }

// Bequest gives the Failovers of a derived Presence to the user's Presence that replaces it.
type Bequest struct{ From, To *v1alpha1.Presence }

// Update is a change of a derived Presence.
type Update struct {
	// Presence has the fields that Rollcall sets.
	Presence   *v1alpha1.Presence
	MergePatch []byte
}

// Status is the wanted status.fromService of a Presence.
type Status struct {
	Presence *v1alpha1.Presence
	Settings *v1alpha1.ServiceSettings // nil: remove the field
}

// Plan returns the changes that a namespace needs.
func (p *Planner) Plan(name string) (plan Plan) {
	ns := p.namespaces[name]
	if ns == nil {
		return plan
	}
	selected := ns.pods.selectCohorts(p.selectors(ns))
	p.planPresences(&plan, name, selected)
	exists := map[types.UID]bool{}
	for _, key := range slices.Sorted(maps.Keys(ns.presences)) {
		presence := ns.presences[key]
		exists[presence.UID] = true
		if p.cfg.Installation.Owns(presence) && !slices.Contains(plan.Delete, presence) {
			p.planStatus(&plan, presence, selected[serviceSelector(presence.Spec.Servers.Service)])
		}
	}
	maps.DeleteFunc(ns.written, func(uid types.UID, _ *v1alpha1.ServiceSettings) bool { return !exists[uid] })
	maps.DeleteFunc(ns.inheritances, func(uid types.UID, _ inheritance) bool { return !exists[uid] })
	slices.Sort(plan.Read)
	plan.Read = slices.Compact(plan.Read)
	return plan
}

func serviceSelector(service string) string { return "service/" + service }

// presenceSelector returns the name of the selector that finds the pods of a Presence.
func presenceSelector(p *v1alpha1.Presence) string {
	if p.Spec.Servers.Service != "" {
		return serviceSelector(p.Spec.Servers.Service)
	}
	return "presence/" + p.Name
}

// selectors returns the selectors that a plan needs, by name. A Presence's own selector matters only if it can
// take pods from a derived Presence, or overrule the mode of a Service.
func (p *Planner) selectors(ns *namespace) map[string]metav1.LabelSelector {
	all := map[string]metav1.LabelSelector{}
	addService := func(s *corev1.Service) {
		if s != nil && hasPods(s) {
			all[serviceSelector(s.Name)] = metav1.LabelSelector{MatchLabels: podLabels(s)}
		}
	}
	derives := len(p.candidates(ns)) > 0
	hasOptOut := slices.ContainsFunc(slices.Collect(maps.Values(ns.services)), func(s *corev1.Service) bool { return optout.Of(s).KeepsClients() })
	for _, presence := range ns.presences {
		switch servers := presence.Spec.Servers; {
		case servers.Service != "" && p.cfg.Installation.Owns(presence):
			addService(ns.services[servers.Service])
		case servers.Service == "" && (derives || hasOptOut):
			all[presenceSelector(presence)] = servers.Selector
		}
	}
	if derives || len(all) > 0 { // any Service can opt out for the pods of another
		for _, s := range ns.services {
			addService(s)
		}
	}
	return all
}

// planStatus adds the status of one Presence to the plan if it differs, or what to read before.
func (p *Planner) planStatus(plan *Plan, presence *v1alpha1.Presence, cohorts []*cohort) {
	ns := p.namespaces[presence.Namespace]
	var wanted *v1alpha1.ServiceSettings
	if servers := presence.Spec.Servers; servers.Service != "" {
		var specs []*podSpec
		for _, c := range cohorts {
			if c.spec == nil {
				plan.Read = append(plan.Read, c.anyPod().Name)
			} else {
				specs = append(specs, c.spec)
			}
		}
		inherits := p.inherits(ns, presence, cohorts)
		inherited, isRead := ns.inheritances[presence.UID]
		needsJSON := inherits && (!isRead || inherited.generation < presence.Generation)
		if needsJSON {
			plan.ReadJSON = append(plan.ReadJSON, presence.Name)
		}
		if len(specs) < len(cohorts) || needsJSON {
			return
		}
		wanted = settingsOf(servers, ns.services[servers.Service], specs)
		if inherits {
			wanted.LabelSettings = inherited.settings
		}
		wanted.OverruledBy = ns.overrulingService(presence, cohorts)
		if p.cfg.AddsPreStop {
			wanted.PreStop = ns.preStopEligibility(specs)
		}
	}
	if !ns.isWritten(presence, wanted) {
		plan.Statuses = append(plan.Statuses, Status{presence, wanted})
	}
}

// isWritten reports whether a Presence has the settings. A cached Presence lacks what its probe sends. So if the
// probe sends any text, isWritten reports false until this Planner has had the settings written.
func (ns *namespace) isWritten(presence *v1alpha1.Presence, wanted *v1alpha1.ServiceSettings) bool {
	written, hasWritten := ns.written[presence.UID]
	if hasWritten && !equality.Semantic.DeepEqual(written, wanted) {
		return false // the cached Presence may be older than that write
	}
	if wanted == nil {
		return presence.Status.FromService == nil
	}
	hidden := *wanted
	hidden.Probe = cluster.WithoutPasswords(wanted.Probe)
	isKnown := hasWritten || equality.Semantic.DeepEqual(hidden.Probe, wanted.Probe)
	return isKnown && equality.Semantic.DeepEqual(presence.Status.FromService, &hidden)
}
