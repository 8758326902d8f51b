package derivation

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/optout"
)

// Object is a Namespace, a Service, a workload, a pod or a Presence.
type Object interface {
	metav1.Object
	runtime.Object
}

// Notice tells the owner of an object why Rollcall doesn't do what its labels seem to ask for.
type Notice struct {
	Object          Object
	Related         Object // the cause, or nil
	Reason, Message string
}

// noticeKey is equal for notices that would tell a user nothing new.
type noticeKey struct{ subject, message string }

func (n Notice) key() noticeKey {
	if pod, isPod := n.Object.(*corev1.Pod); isPod {
		return noticeKey{revisionOf(pod), n.Message} // one pod stands for all of its template
	}
	return noticeKey{string(n.Object.GetUID()), n.Message}
}

// noticeList collects the notices of one plan.
type noticeList struct {
	found    map[noticeKey]bool
	reported map[noticeKey]bool // those that the last plan has found
	fresh    []Notice
}

func (l *noticeList) add(n Notice) {
	key := n.key()
	if !l.found[key] && !l.reported[key] {
		l.fresh = append(l.fresh, n)
	}
	l.found[key] = true
}

// addMistakes reports the mistakes of source on an object. It joins those with the same reason, because Kubernetes'
// recorder would keep only the first message.
func (l *noticeList) addMistakes(on, source Object, prefix string) {
	byReason := map[string][]string{}
	for _, m := range optout.Mistakes(source) {
		reason := v1alpha1.EventUnknownSpelling
		if m.IsUnknownMode {
			reason = v1alpha1.EventUnknownMode
		}
		byReason[reason] = append(byReason[reason], m.Message)
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		n := Notice{Object: on, Reason: reason, Message: prefix + strings.Join(byReason[reason], " ")}
		if source != on {
			n.Related = source
		}
		l.add(n)
	}
}

// reportLabels reports the labels and annotations in a namespace that don't work as they are written.
func (p *Planner) reportLabels(ns *namespace, selected map[string][]*cohort, notices *noticeList) {
	if ns.object != nil {
		p.reportUnknownInstallation(ns.object, notices)
		if p.cfg.Installation.Owns(ns.object) {
			notices.addMistakes(ns.object, ns.object, "")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(ns.services)) {
		s := ns.services[name]
		p.reportUnknownInstallation(s, notices)
		if !p.cfg.Installation.OwnsName(ns.installationOf(s)) {
			continue
		}
		notices.addMistakes(s, s, "")
		if ns.object != nil && optout.Of(s).Mode == "" && len(selected[serviceSelector(name)]) > 0 {
			notices.addMistakes(s, ns.object, "On the namespace: ")
		}
		for _, c := range selected[serviceSelector(name)] {
			pod := c.anyPod()
			notices.addMistakes(pod, pod, "")
			notices.addMistakes(s, pod, "On pods of this Service: ")
			if workload, name := ns.workloadOf(c); workload != nil {
				notices.addMistakes(workload, workload, "")
				notices.addMistakes(s, workload, "On "+name+": ")
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(ns.presences)) {
		if presence := ns.presences[name]; p.cfg.Installation.Owns(presence) {
			ns.reportOwnPresence(presence, selected[presenceSelector(presence)], notices)
		}
	}
}

// reportUnknownInstallation reports a value of InstallationLabel that names no namespace with pods of Rollcall.
func (p *Planner) reportUnknownInstallation(o Object, notices *noticeList) {
	name := v1alpha1.InstallationOf(o)
	if name == "" || name == p.cfg.Installation.Namespace {
		return
	}
	if ns := p.namespaces[name]; ns != nil {
		for _, pod := range ns.pods.all {
			if isRollcall(pod) {
				return
			}
		}
	}
	notices.add(Notice{Object: o, Reason: v1alpha1.EventUnknownInstallation, Message: fmt.Sprintf(
		"No installation of Rollcall runs in the namespace %s, so none protects these pods. Remove the label %s, or set it to an installation's namespace, such as %s.",
		name, v1alpha1.InstallationLabel, p.cfg.Installation.Namespace)})
}
