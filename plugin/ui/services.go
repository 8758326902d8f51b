package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// Roles of a service in a fault.
const (
	roleCause = "cause"
	roleWaits = "waits"
)

// service is the pods of one Presence of pods. It has the name of the Presence if that names no Service.
type service struct {
	// ID is the "namespace/name" of the Presence.
	ID        string `json:"id"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Pods      int    `json:"pods"`
	// Role and Severity are empty unless the service is part of a fault.
	Role     string `json:"role,omitempty"`
	Severity string `json:"level,omitempty"`
	// State is a few words, such as "1 of 3 pods is slow". It is empty if all is well.
	State string `json:"state,omitempty"`
	// WaitsFor has the IDs of the services that hold up its pods.
	WaitsFor []string `json:"waitsFor,omitempty"`
	// Remarks says what is wrong with each pod that the status lists, by the pod's name.
	Remarks map[string]string `json:"remarks,omitempty"`
	// AreHeartbeatServers is true if Rollcall chooses where their clients go. Otherwise a Service does.
	AreHeartbeatServers bool `json:"heartbeats,omitempty"`
	// IsUnreadable is true if the service is only known as the callee of another.
	IsUnreadable bool `json:"unreadable,omitempty"`
}

func serviceName(p *v1alpha1.Presence) string {
	if p.Spec.Servers == nil {
		return p.Name
	}
	return cmp.Or(p.Spec.Servers.Service, p.Name)
}

func serviceTitle(p *v1alpha1.Presence) string { return p.Namespace + "/" + serviceName(p) }

func keyOfCallee(c v1alpha1.Callee) string { return c.Namespace + "/" + c.Presence }

// listServices returns the services that the Presences or the controllers tell of. Either source can be missing,
// because they need different permissions.
func listServices(presences []v1alpha1.Presence, judgedPods []explain.Pod, issues []presenceIssue) []service {
	byID := map[string]*service{}
	for i := range presences {
		if p := &presences[i]; p.Spec.Servers != nil && !isDerivedWithoutPods(p) {
			byID[keyOf(p)] = serviceOf(p)
		}
	}
	for id, count := range countPods(judgedPods) {
		switch s := byID[id]; {
		case s == nil:
			namespace, name, _ := strings.Cut(id, "/")
			byID[id] = &service{ID: id, Namespace: namespace, Name: name, Pods: count.all, State: "unknown"}
		case s.State == "" && count.out == 1:
			s.State = s.describePods(1, "is out of service")
		case s.State == "" && count.out > 1:
			s.State = s.describePods(count.out, "are out of service")
		}
	}
	for i := range presences {
		for _, t := range presences[i].Status.TroubledPods {
			if c := t.WaitsFor; c != nil && byID[keyOfCallee(*c)] == nil {
				id := keyOfCallee(*c)
				byID[id] = &service{ID: id, Namespace: c.Namespace, Name: cmp.Or(c.Service, c.Presence), IsUnreadable: true}
			}
		}
	}
	for _, c := range issues {
		if s := byID[c.PresenceName]; s != nil && c.Severity != severityFailoverBlocked {
			s.Role, s.Severity, s.State = roleCause, c.Severity, cmp.Or(s.State, "has trouble")
		}
	}
	all := make([]service, 0, len(byID))
	for _, s := range byID {
		all = append(all, *s)
	}
	slices.SortFunc(all, func(a, b service) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name), strings.Compare(a.ID, b.ID))
	})
	return all
}

type podCount struct{ all, out int }

func countPods(judgedPods []explain.Pod) map[string]podCount {
	counts := map[string]podCount{}
	for i := range judgedPods {
		count := counts[judgedPods[i].Presence]
		if count.all++; judgedPods[i].Out {
			count.out++
		}
		counts[judgedPods[i].Presence] = count
	}
	return counts
}

func serviceOf(p *v1alpha1.Presence) *service {
	s := &service{ID: keyOf(p), Namespace: p.Namespace, Name: serviceName(p), Pods: int(p.Status.Counts.Members), Remarks: map[string]string{}}
	s.AreHeartbeatServers = p.Resolved().Spec.Servers.Probe.Heartbeats()
	for _, m := range p.Status.NotAlive {
		s.Remarks[m.Name] = "is " + strings.ToLower(m.State)
	}
	var callees []string
	var symptoms []v1alpha1.Symptom // of the culprits
	for _, t := range p.Status.TroubledPods {
		if t.WaitsFor == nil {
			s.Remarks[t.Name], symptoms = report.WordsFor(t.Symptom).Singular, append(symptoms, t.Symptom)
			continue
		}
		callee := cmp.Or(t.WaitsFor.Service, t.WaitsFor.Presence)
		if t.WaitsFor.Namespace != p.Namespace {
			callee = t.WaitsFor.Namespace + "/" + callee
		}
		s.Remarks[t.Name] = "waits for " + cmp.Or(t.WaitsFor.Pod, callee)
		if id := keyOfCallee(*t.WaitsFor); !slices.Contains(s.WaitsFor, id) {
			s.WaitsFor, callees = append(s.WaitsFor, id), append(callees, callee)
		}
	}
	switch {
	case len(symptoms) > 0:
		s.State = s.describePods(len(symptoms), predicateOf(symptoms))
	case len(callees) > 0:
		s.Role, s.Severity, s.State = roleWaits, severitySuspect, "waits for "+strings.Join(callees, ", ")
	case len(p.Status.NotAlive) == 1:
		s.State = s.describePods(1, "isn't alive")
	case len(p.Status.NotAlive) > 1:
		s.State = s.describePods(max(len(p.Status.NotAlive), s.Pods-int(p.Status.Counts.Alive)), "aren't alive")
	case !cluster.IsPresenceReady(p):
		s.State = "unknown"
	case s.Pods == 0:
		s.State = "no pods"
	}
	return s
}

func (s *service) describePods(n int, predicate string) string {
	if s.Pods <= 1 && n == 1 {
		return "its pod " + predicate
	}
	return fmt.Sprintf("%d of %d pods %s", n, max(n, s.Pods), predicate)
}
