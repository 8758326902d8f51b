package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const label, gate = v1alpha1.AcceptingLabel, v1alpha1.AcceptingGate

// some is how many names a message contains if there are more.
const some = 3

// Outage says which Services have no endpoints because the pods lack the label, and how to repair
// that. Both results are empty if there is no such Service.
func (d Diversion) Outage() (reason, message string) {
	if len(d.Emptied) == 0 {
		return "", ""
	}
	return v1alpha1.ReasonNoEndpoints, fmt.Sprintf(
		"%s among these %d pods: %s the label %s, and the pods don't have it. Clients can't connect. %s",
		d.services(d.Emptied, "has no endpoints", "have no endpoints"), d.Pods, verb(d.Emptied, "it selects", "they select"), label, d.adopt(d.Emptied))
}

// Say tells whether clients can be moved, with the reason and the message for the condition
// Diverted. If clients can't be moved, the message says what to do.
func (d Diversion) Say() (holds bool, reason, message string) {
	if reason, message = d.Outage(); reason != "" {
		return false, reason, message
	}
	switch {
	case d.Mode == v1alpha1.DivertNone:
		return false, v1alpha1.ReasonNotAsked,
			"Not moving clients: failover.divert is None. Remove this setting."
	case d.Portless != "":
		return false, v1alpha1.ReasonNoPort, fmt.Sprintf(
			"Not probing these servers, and not moving clients: no container has a port named %q. Set servers.port to the port's name or number.", d.Portless)
	case d.Mode == v1alpha1.DivertEndpointSlice:
		return d.saySlices()
	case d.Mode == v1alpha1.DivertReadinessGate:
		return d.sayGates()
	case len(d.Straying) > 0:
		return false, v1alpha1.ReasonNotFollowing, fmt.Sprintf(
			"Not moving clients: %s %s, so clients would reconnect to the failed pod. %s",
			d.services(d.Straying, "doesn't select", "don't select"), label, d.adopt(d.Straying))
	case len(d.Following) == 0 && len(d.Headless) > 0:
		return false, v1alpha1.ReasonNoService, fmt.Sprintf(
			"Not moving clients: headless %s %s, so clients would reconnect to the failed pod. %s",
			d.services(d.Headless, "doesn't select", "don't select"), label, d.adopt(d.Headless))
	case len(d.Following) == 0:
		return false, v1alpha1.ReasonNoService, fmt.Sprintf(
			"Not moving clients: no Service that selects %s routes to servers.port of these pods. Run for the Service that clients use: kubectl presence adopt SERVICE%s", label, d.in())
	}
	if reason, message := d.sayHeld(); reason != "" {
		return false, reason, message
	}
	switch {
	case len(d.Lacking) > 0:
		return false, v1alpha1.ReasonNotLabelled, fmt.Sprintf(
			"%d of %d pods don't have the label %s, for example %s. No client reaches them, and none are moved off them. %s",
			len(d.Lacking), d.Pods, label, firstOf(d.Lacking), d.adopt(d.Following[:1]))
	case len(d.Headless) > 0:
		return true, v1alpha1.ReasonHeadlessService, fmt.Sprintf(
			"Moving clients of %s. But headless %s %s, so its clients reconnect to a failed pod, and wait longer. %s",
			d.services(d.Following, "", ""), d.services(d.Headless, "doesn't select", "don't select"), label, d.adopt(d.Headless))
	default:
		return true, v1alpha1.ReasonDiverted, fmt.Sprintf("%s to a pod that is out of service.", d.services(d.Following, "doesn't route", "don't route"))
	}
}

// sayHeld returns the reason and the message if there are pods whose label must not change.
func (d Diversion) sayHeld() (reason, message string) {
	if len(d.Held) == 0 {
		return "", ""
	}
	return v1alpha1.ReasonLabelInSelector, fmt.Sprintf(
		"Not moving clients off pods of %s: the label %s is in its spec.selector, so it would lose a pod whose label changes, and start another. "+
			"Remove the label from spec.selector, or set failover.divert to ReadinessGate. The steps: kubectl presence adopt %s%s",
		firstOf(slices.Compact(slices.Sorted(maps.Values(d.Held)))), label, d.Following[0], d.in())
}

// useGates is the advice where EndpointSlices don't work.
const useGates = "Set failover.divert to ReadinessGate, and restart the pods."

// saySlices is like Say, for the mode EndpointSlice.
func (d Diversion) saySlices() (holds bool, reason, message string) {
	switch {
	case d.Forbidden:
		return false, v1alpha1.ReasonNoAdmission,
			"Not moving clients: this installation doesn't take pods out of service in EndpointSlices. Set the Helm value endpointSlices.admission=auto."
	case d.AdmissionProblem != "":
		return false, v1alpha1.ReasonNoAdmission, "Not moving clients: " + d.AdmissionProblem +
			". Check the Helm value endpointSlices.admission. With a webhook, the API server must reach the controller's pods."
	case d.Ambient:
		return false, v1alpha1.ReasonNotFollowing,
			"Not moving clients: Istio's ambient mode ignores EndpointSlices, so clients would reconnect to the failed pod. " + useGates
	case len(d.NodeLocal) > 0:
		return false, v1alpha1.ReasonNotFollowing, fmt.Sprintf(
			"Not moving clients: %s internalTrafficPolicy Local, so clients may reconnect to the failed pod. %s",
			d.services(d.NodeLocal, "has", "have"), d.run(`kubectl patch service %s --type merge -p '{"spec":{"internalTrafficPolicy":"Cluster"}}'`, d.NodeLocal))
	case len(d.Following) == 0 && len(d.Straying) == 0:
		return false, v1alpha1.ReasonNoService,
			"Not moving clients: no Service routes to servers.port of these pods. Clients must connect through a Service. A headless Service that gives the pods their DNS names doesn't count."
	}
	holds, reason, message = d.sayReadiness("its endpoints aren't ready")
	if holds && d.AWS {
		message += " The AWS Load Balancer Controller follows this from v2.14, or with --enable-endpoint-slices. Otherwise it still routes to the pod. " + useGates
	}
	return holds, reason, message
}

// sayGates is like Say, for the mode ReadinessGate.
func (d Diversion) sayGates() (holds bool, reason, message string) {
	if d.Forbidden {
		return false, v1alpha1.ReasonMayNotSetGates, fmt.Sprintf(
			"Not moving clients: the controller isn't allowed to write the status of pods. New pods with the readiness gate %s never become ready. Set the Helm value controller.readinessGates=true.", gate)
	}
	return d.sayReadiness("the pod isn't ready")
}

// sayReadiness has the cases that the modes EndpointSlice and ReadinessGate share. because says why
// Services don't route to a pod that is out of service.
func (d Diversion) sayReadiness(because string) (holds bool, reason, message string) {
	switch {
	case len(d.Straying) > 0:
		return false, v1alpha1.ReasonNotFollowing, fmt.Sprintf(
			"Not moving clients: %s also to pods that aren't ready, so clients would reconnect to the failed pod. %s",
			d.services(d.Straying, "routes", "route"), d.patch(d.Straying))
	case len(d.Following) == 0:
		return false, v1alpha1.ReasonNoService,
			"Not moving clients: no Service routes to servers.port of these pods. Clients must connect through a Service."
	case len(d.Lacking) > 0 && d.Gating:
		return false, v1alpha1.ReasonNotGated, fmt.Sprintf(
			"%d of %d pods don't have the readiness gate %s, for example %s. No clients are moved off them. Pods get the gate when they are created. %s",
			len(d.Lacking), d.Pods, gate, firstOf(d.Lacking), d.restart())
	case len(d.Lacking) > 0:
		return false, v1alpha1.ReasonNotGated, fmt.Sprintf(
			"Not moving clients off %d of %d pods, for example %s: they don't have the readiness gate %s. Add conditionType %s to spec.readinessGates in the pod template, which restarts the pods. Or set failover.divert to Label.",
			len(d.Lacking), d.Pods, firstOf(d.Lacking), gate, gate)
	case len(d.Headless) > 0:
		return true, v1alpha1.ReasonHeadlessService, fmt.Sprintf(
			"Moving clients of %s. But headless %s also to pods that aren't ready, so its clients reconnect to a failed pod, and wait longer. %s",
			d.services(d.Following, "", ""), d.services(d.Headless, "routes", "route"), d.patch(d.Headless))
	default:
		return true, v1alpha1.ReasonDiverted, fmt.Sprintf(
			"%s to a pod that is out of service, because %s then.", d.services(d.Following, "doesn't route", "don't route"), because)
	}
}

// services returns a phrase that names Services and says what they do. It uses the verb one for a
// single Service, and several for more.
func (d Diversion) services(names []string, one, several string) string {
	var full []string
	for _, name := range names {
		full = append(full, d.Namespace+"/"+name)
	}
	said, does := "Service "+full[0], one
	if len(full) > 1 {
		said, does = "Services "+firstOf(full), several
	}
	return strings.TrimSpace(said + " " + does)
}

func verb(names []string, one, several string) string {
	if len(names) == 1 {
		return one
	}
	return several
}

// adopt returns the commands that make Services select the label. It leaves out Services if there
// are many.
func (d Diversion) adopt(names []string) string {
	return d.run("kubectl presence adopt %s", names)
}

// restart returns the commands that recreate the pods without the readiness gate.
func (d Diversion) restart() string {
	var commands []string
	for _, w := range d.workloads {
		if !slices.ContainsFunc(d.Lacking, func(pod string) bool { return slices.Contains(w.pods, d.Namespace+"/"+pod) }) {
			continue
		}
		switch w.kind {
		case "Deployment", "StatefulSet", "DaemonSet":
			commands = append(commands, fmt.Sprintf("kubectl rollout restart %s/%s", strings.ToLower(w.kind), w.name))
		case "Rollout":
			commands = append(commands, "kubectl argo rollouts restart "+w.name)
		}
	}
	if len(commands) == 0 {
		return "Recreate these pods."
	}
	slices.Sort(commands)
	return d.run("%s", commands)
}

// patch returns the commands that keep Services from routing to pods that aren't ready.
func (d Diversion) patch(names []string) string {
	return d.run(`kubectl patch service %s --type merge -p '{"spec":{"publishNotReadyAddresses":false}}'`, names)
}

func (d Diversion) run(command string, names []string) string {
	var all []string
	for _, name := range names[:min(len(names), some)] {
		all = append(all, fmt.Sprintf(command, name)+d.in())
	}
	return "Run: " + strings.Join(all, "; ")
}

func (d Diversion) in() string {
	if d.Namespace == "" { // there is no pod
		return " -n NAMESPACE"
	}
	return " -n " + d.Namespace
}

// firstOf returns the first names of a list, and how many more there are.
func firstOf(names []string) string {
	if more := len(names) - some; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:some], ", "), more)
	}
	return strings.Join(names, ", ")
}
