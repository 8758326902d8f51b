package derivation

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/internal/optout"
)

// nameSuffix ends the name of each derived Presence. The name of a Service has no dot, so a Presence that a
// user names after a Service never has the same name.
const nameSuffix = ".derived"

// PresenceName returns the name of the derived Presence of a Service.
func PresenceName(service string) string {
	room := validation.DNS1123LabelMaxLength - len(nameSuffix)
	if len(service) > room {
		sum := sha256.Sum256([]byte(service))
		hash := fmt.Sprintf("-%x", sum[:4])
		service = service[:room-len(hash)] + hash
	}
	return service + nameSuffix
}

// IsDerivedName reports whether a Presence has the kind of name that Rollcall gives to derived ones.
func IsDerivedName(name string) bool { return strings.HasSuffix(name, nameSuffix) }

// IsManaged reports whether Rollcall may change and delete a Presence. The label isn't enough, because a
// user's copy of a derived Presence has it too.
func IsManaged(p *v1alpha1.Presence) bool { return p.IsDerived() && IsDerivedName(p.Name) }

// candidate is a Service that gets a derived Presence, unless its pods opt out or are taken, or no place is left.
type candidate struct {
	*corev1.Service
	asked    optout.Choice      // what the Service and its namespace say
	existing *v1alpha1.Presence // its derived Presence, or nil
	cohorts  []*cohort

	objections []objection
	mode       v1alpha1.FailoverMode // with the objections
	// belongsToOthers is true if a user's Presence or another installation decides about some of the pods.
	belongsToOthers bool
	getsPresence    bool // if it has a place
}

// candidates returns the Services of this installation that Rollcall can use, and that no label turns off.
func (p *Planner) candidates(ns *namespace) (all []candidate) {
	for _, s := range ns.services {
		if c, isCandidate := p.candidateFor(ns, s); isCandidate {
			all = append(all, c)
		}
	}
	return all
}

func (p *Planner) candidateFor(ns *namespace, s *corev1.Service) (_ candidate, isCandidate bool) {
	if !p.cfg.WatchServices || ns.object == nil {
		return candidate{}, false
	}
	asked := optout.Of(s).Within(ns.choice())
	isUsable := s.DeletionTimestamp == nil && serviceProblem(s.Name, s) == ""
	return candidate{Service: s, asked: asked}, isUsable && asked.Mode != v1alpha1.ModeOff && p.cfg.Installation.OwnsName(ns.installationOf(s))
}

// installationOf returns the value of InstallationLabel that applies to a Service.
func (ns *namespace) installationOf(s *corev1.Service) string {
	if own := v1alpha1.InstallationOf(s); own != "" || ns.object == nil {
		return own
	}
	return v1alpha1.InstallationOf(ns.object)
}

// waitsForLabels reports whether the labels of the namespace decide, and haven't arrived yet.
func (p *Planner) waitsForLabels(ns *namespace) bool { return p.cfg.WatchServices && ns.object == nil }

// planPresences adds the changes of derived Presences and the notices to a plan. selected are the cohorts by selector.
func (p *Planner) planPresences(plan *Plan, name string, selected map[string][]*cohort) {
	p.sharePlaces()
	ns := p.namespaces[name]
	if p.waitsForLabels(ns) {
		return
	}
	unwanted, notices := p.derivedPresences(ns), &noticeList{found: map[noticeKey]bool{}, reported: ns.reported}
	p.reportLabels(ns, selected, notices)
	var waiting *corev1.Service
	for _, c := range p.rankedCandidates(ns, selected) {
		if own := ns.ownPresenceOf(c.Name); !c.belongsToOthers || own != nil && own.Spec.Servers.Failover.Mode == "" {
			c.reportOverruling(ns, notices)
		}
		if !c.getsPresence {
			continue
		}
		wanted, template := newPresence(c.Service, ns.installationOf(c.Service), c.mode), p.templateFor(c.mode)
		template.applyToNew(wanted)
		switch {
		case p.places.beyond[cluster.KeyOf(wanted)]:
			waiting = cmp.Or(waiting, c.Service)
		case c.existing == nil:
			plan.Create = append(plan.Create, wanted)
		default:
			delete(unwanted, wanted.Name)
			if !hasModeAndOwner(c.existing, wanted) || !template.isAppliedTo(c.existing) {
				plan.Update = append(plan.Update, Update{wanted, mergePatch(c.existing, wanted)})
			}
			if p.wasEdited(c.existing, c.mode) {
				notices.add(Notice{Object: c.existing, Reason: v1alpha1.EventEditUndone, Message: "Rollcall has undone an edit. The label " + v1alpha1.ModeLabel +
					" sets the mode, and the Helm value controller.derivedSettings sets its own fields. To change these for one Service, create a Presence with servers.service."})
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(unwanted)) {
		plan.Delete = append(plan.Delete, unwanted[key])
		if heir := ns.ownPresenceOf(unwanted[key].Spec.Servers.Service); heir != nil && p.cfg.WatchServices {
			plan.Bequeath = append(plan.Bequeath, Bequest{From: unwanted[key], To: heir})
		}
	}
	if waiting != nil {
		notices.add(Notice{Object: waiting, Reason: v1alpha1.EventTooManyPresences, Message: fmt.Sprintf(
			"Rollcall doesn't watch this Service and maybe others of its namespace, because an installation has at most %d Presences of servers. "+
				"Set the label %s=Off on namespaces or Services whose pods need no protection.", v1alpha1.MaxServerPresences, v1alpha1.ModeLabel)})
	}
	plan.Notices, ns.reported = notices.fresh, notices.found
}

// wasEdited reports whether a user has changed what Rollcall sets in a derived Presence. The annotation shows whether
// the label or the Template has changed instead. Without a Template, it can't show that.
func (p *Planner) wasEdited(derived *v1alpha1.Presence, mode v1alpha1.FailoverMode) bool {
	template := p.templateFor(mode)
	return p.cfg.Template.text != "" && derived.Annotations[v1alpha1.DerivedSettingsAnnotation] == template.text &&
		(derived.Spec.Servers.Failover.Mode != mode || !template.isAppliedTo(derived))
}

// ownPresenceOf returns the user's Presence that applies to a Service, or nil.
func (ns *namespace) ownPresenceOf(service string) (first *v1alpha1.Presence) {
	for _, p := range ns.presences {
		if !IsManaged(p) && p.Spec.Servers.Service == service && (first == nil || v1alpha1.ComparePrecedence(p, first) < 0) {
			first = p
		}
	}
	return first
}

// derivedPresences returns those of this installation, by name.
func (p *Planner) derivedPresences(ns *namespace) map[string]*v1alpha1.Presence {
	all := map[string]*v1alpha1.Presence{}
	for name, presence := range ns.presences {
		if IsManaged(presence) && p.cfg.Installation.Owns(presence) {
			all[name] = presence
		}
	}
	return all
}

// templateFor returns no settings for a Presence that only advises, because some of them apply in any mode. With
// failover.handover, the severer reads the pods' traffic, and rebalance has a mode of its own.
func (p *Planner) templateFor(mode v1alpha1.FailoverMode) Template {
	if mode != v1alpha1.ModeAutomatic {
		return Template{}
	}
	return p.cfg.Template
}

// rankedCandidates returns the candidates in the order of their claim to pods that several of them select, and
// decides which of them get a Presence.
//
// A Service gets its Presence with its first pod, and keeps it without pods. Otherwise a second Service for
// the same pods would get a Presence each time that they are scaled to zero.
func (p *Planner) rankedCandidates(ns *namespace, selected map[string][]*cohort) []candidate {
	all, derived := p.candidates(ns), p.derivedPresences(ns)
	for i := range all {
		c := &all[i]
		c.cohorts = selected[serviceSelector(c.Name)]
		if existing := derived[PresenceName(c.Name)]; existing != nil && existing.Spec.Servers.Service == c.Name {
			c.existing = existing
		}
		c.decideMode(ns)
	}
	all = slices.DeleteFunc(all, func(c candidate) bool { return c.existing == nil && len(c.cohorts) == 0 })
	slices.SortFunc(all, func(a, b candidate) int {
		return cmp.Or(
			trueFirst(a.mode == v1alpha1.ModeAutomatic, b.mode == v1alpha1.ModeAutomatic),
			trueFirst(optout.Of(a.Service).Mode != "", optout.Of(b.Service).Mode != ""),
			trueFirst(servesClients(a.Service), servesClients(b.Service)),
			trueFirst(a.Spec.ClusterIP != corev1.ClusterIPNone, b.Spec.ClusterIP != corev1.ClusterIPNone),
			trueFirst(a.existing != nil, b.existing != nil),
			cmp.Compare(len(podLabels(a.Service)), len(podLabels(b.Service))), // the wider selector covers more pods
			a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	others, taken := p.claimsOfOthers(ns, selected), map[string]bool{}
	for i := range all {
		c := &all[i]
		c.belongsToOthers = c.overlaps(others.taken) || c.existing == nil && c.overlaps(others.takenElsewhere)
		if c.mode != v1alpha1.ModeOff && !c.belongsToOthers && !c.overlaps(taken) {
			taken[serviceSelector(c.Name)] = true
			c.getsPresence = c.existing != nil || ns.presences[PresenceName(c.Name)] == nil // or another Presence has the name
		}
	}
	return all
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// podClaims says, by the name of a selector, what the selector means for the pods that it matches.
type podClaims struct {
	taken map[string]bool // no further Presence may select the pods
	// takenElsewhere are the derived Presences of other installations. They only prevent new Presences. If
	// they also ended existing ones, two installations could delete and create theirs in turn.
	takenElsewhere map[string]bool
}

func (p *Planner) claimsOfOthers(ns *namespace, selected map[string][]*cohort) podClaims {
	claims := podClaims{taken: map[string]bool{}, takenElsewhere: map[string]bool{}}
	for _, presence := range ns.presences {
		if !IsManaged(presence) {
			claims.taken[presenceSelector(presence)] = true
		} else if !p.cfg.Installation.Owns(presence) {
			claims.takenElsewhere[presenceSelector(presence)] = true
		}
	}
	for _, s := range ns.services {
		name := serviceSelector(s.Name)
		isForeign := v1alpha1.InstallationOf(s) != "" && !p.cfg.Installation.Owns(s)
		if isForeign || slices.ContainsFunc(selected[name], func(c *cohort) bool { return isRollcall(c.anyPod()) }) {
			claims.taken[name] = true
		}
	}
	return claims
}

// isRollcall reports whether a pod is a part of any installation of Rollcall.
func isRollcall(pod *corev1.Pod) bool { return pod.Labels["app.kubernetes.io/name"] == "rollcall" }

// overlaps reports whether one of the selectors is the candidate's own, or matches one of its pods.
func (c *candidate) overlaps(selectors map[string]bool) bool {
	return selectors[serviceSelector(c.Name)] || slices.ContainsFunc(c.cohorts, func(pods *cohort) bool {
		return slices.ContainsFunc(pods.selectors, func(name string) bool { return selectors[name] })
	})
}

func newPresence(s *corev1.Service, installation string, mode v1alpha1.FailoverMode) *v1alpha1.Presence {
	p := &v1alpha1.Presence{
		Namespace: s.Namespace, Name: PresenceName(s.Name), Labels: map[string]string{v1alpha1.DerivedLabel: "true"},
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: s.Name, UID: s.UID}},
		Spec:            v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: s.Name, Failover: v1alpha1.FailoverPolicy{Mode: mode}}},
	}
	if installation != "" {
		p.Labels[v1alpha1.InstallationLabel] = installation
	}
	return p
}

func hasModeAndOwner(actual, wanted *v1alpha1.Presence) bool {
	return actual.Spec.Servers.Failover.Mode == wanted.Spec.Servers.Failover.Mode &&
		slices.ContainsFunc(actual.OwnerReferences, func(o metav1.OwnerReference) bool { return o.UID == wanted.OwnerReferences[0].UID })
}
