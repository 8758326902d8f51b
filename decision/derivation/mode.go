package derivation

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/optout"
	"github.com/rollcall-dev/rollcall/internal/prestop"
)

// objection is an opt-out that holds for some pods, whichever other Services select them.
type objection struct {
	optout.Choice
	// source is the Service or the workload that opts out. It is nil if the pods themselves do.
	source     Object
	sourceName string // such as "the Service web"
}

// service returns the name of the Service that opts out, or "".
func (o objection) service() string {
	if s, isService := o.source.(*corev1.Service); isService {
		return s.Name
	}
	return ""
}

// objections returns the opt-outs of the pods, their workloads and their Services. Only a Service's own labels count: a
// Service without labels must not undo that another one overrides the namespace.
func (ns *namespace) objections(cohorts []*cohort) (all []objection) {
	add := func(o objection) {
		if o.KeepsClients() && !slices.Contains(all, o) {
			all = append(all, o)
		}
	}
	for _, c := range cohorts {
		for _, selector := range c.selectors {
			if name, isService := strings.CutPrefix(selector, serviceSelector("")); isService {
				add(objection{optout.Of(ns.services[name]), ns.services[name], "the Service " + name})
			}
		}
		if workload, name := ns.workloadOf(c); workload != nil {
			add(objection{optout.Of(workload), workload, name})
		}
		add(objection{Choice: optout.Of(c.anyPod()), sourceName: "some of its pods"})
	}
	return all
}

// workloadOf returns the Deployment or StatefulSet of a cohort, or nil, and its name for a message.
func (ns *namespace) workloadOf(c *cohort) (_ Object, name string) {
	ref := prestop.WorkloadRefOf(c.anyPod())
	return ns.workloads[ref], "the " + ref.Kind + " " + ref.Name
}

// choice returns what the labels of the namespace say.
func (ns *namespace) choice() optout.Choice {
	if ns.object == nil {
		return optout.Choice{}
	}
	return optout.Of(ns.object)
}

// decideMode sets the mode of a candidate's Presence. A Presence has one mode for all its pods, so an opt-out for one
// of them is enough.
func (c *candidate) decideMode(ns *namespace) {
	c.objections = ns.objections(c.cohorts)
	choice := c.asked
	for _, o := range c.objections {
		choice = choice.And(o.Choice)
	}
	c.mode = v1alpha1.ModeAdvise
	if choice.IsAutomatic() || choice.Mode == v1alpha1.ModeOff {
		c.mode = choice.Mode
	}
}

// reportOverruling says why a Service that asks for the mode Automatic doesn't get it.
func (c *candidate) reportOverruling(ns *namespace, notices *noticeList) {
	if c.asked.Mode != v1alpha1.ModeAutomatic {
		return
	}
	if ns.choice().FailoverOff {
		notices.add(Notice{Object: c.Service, Reason: v1alpha1.EventFailoverOff, Message: fmt.Sprintf(
			"Rollcall moves no clients of this Service, because its namespace opts out with %s. To have them moved, remove that key.", v1alpha1.FailoverLabel)})
	}
	for _, o := range c.objections {
		notices.add(o.notice(c.Service, "the Service "+c.Name))
	}
}

// notice reports the objection on the object that it overrules.
func (o objection) notice(overruled Object, name string) Notice {
	n := Notice{Object: overruled, Related: o.source, Reason: v1alpha1.EventModeOverruled}
	key := v1alpha1.ModeLabel + "=" + string(o.Mode)
	if o.Mode != v1alpha1.ModeAdvise && o.Mode != v1alpha1.ModeOff {
		n.Reason, key = v1alpha1.EventFailoverOff, v1alpha1.FailoverLabel+"=Off"
	}
	n.Message = fmt.Sprintf("%s on %s overrules the mode Automatic of %s, so Rollcall moves no clients. An opt-out holds for a pod in all its Services. "+
		"To have the clients moved, remove the opt-out from %[2]s, or use a Service that selects none of these pods.", key, o.sourceName, name)
	return n
}

// overrulingService returns the name of a Service whose mode keeps a user's Presence from acting, or "". The Presence
// replaces the labels of the Service that it names, but not those of the other Services of its pods.
func (ns *namespace) overrulingService(p *v1alpha1.Presence, cohorts []*cohort) string {
	for _, o := range ns.objectionsToOwn(p, cohorts) {
		if overrules(o, p) {
			return o.service()
		}
	}
	return ""
}

// objectionsToOwn returns the Services with the mode Advise or Off whose pods a user's Presence would act on.
// FailoverLabel never applies to such a Presence.
func (ns *namespace) objectionsToOwn(p *v1alpha1.Presence, cohorts []*cohort) []objection {
	s := p.Spec.Servers
	if IsManaged(p) || s.Failover.Mode != v1alpha1.ModeAutomatic && (s.Rebalance == nil || s.Rebalance.Mode != v1alpha1.ModeAutomatic) {
		return nil
	}
	return slices.DeleteFunc(ns.objections(cohorts), func(o objection) bool {
		return o.service() == "" || o.Mode != v1alpha1.ModeAdvise && o.Mode != v1alpha1.ModeOff
	})
}

// overrules is false for a Presence with a selector, which replaces the labels of all Services of its pods.
func overrules(o objection, p *v1alpha1.Presence) bool {
	return p.Spec.Servers.Service != "" && p.Spec.Servers.Service != o.service()
}

// reportOwnPresence says which one wins where a user's Presence and the label of a Service disagree.
func (ns *namespace) reportOwnPresence(p *v1alpha1.Presence, cohorts []*cohort, notices *noticeList) {
	all, isOverruled := ns.objectionsToOwn(p, cohorts), ns.overrulingService(p, cohorts) != ""
	for _, o := range all {
		switch {
		case overrules(o, p):
			notices.add(o.notice(p, "the Presence "+p.Name))
		case !isOverruled:
			notices.add(Notice{Object: o.source, Related: p, Reason: v1alpha1.EventModeOverruled, Message: fmt.Sprintf(
				"The Presence %s overrules the mode %s of the Service %s, so Rollcall can move its clients. To stop that, delete the Presence or change its mode.",
				p.Name, o.Mode, o.service())})
		}
	}
}
