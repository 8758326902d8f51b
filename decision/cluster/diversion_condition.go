package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

const acceptingLabel, acceptingGate = v1alpha1.AcceptingLabel, v1alpha1.AcceptingGate

// maxListedNames is how many names a message lists at most.
const maxListedNames = 3

// NoEndpointsProblem returns a problem if some Services have no endpoints, because the pods lack AcceptingLabel.
func (d Diversion) NoEndpointsProblem() problem.Problem {
	empty := d.ServicesWithoutEndpoints
	if len(empty) == 0 {
		return problem.Problem{}
	}
	return problem.Newf(v1alpha1.ReasonNoEndpoints, "%s among these %d pods: %s the label %s, and the pods don't have it. Clients can't connect.",
		d.describeServices(empty, "has no endpoints", "have no endpoints"), d.PodCount, pluralize(empty, "it selects", "they select"), acceptingLabel).
		WithFix(d.adoptCommandHint(empty))
}

// DivertedCondition returns the status of the condition Diverted, and what the condition reports.
func (d Diversion) DivertedCondition() (canDivert bool, _ problem.Problem) {
	if obstacle := d.obstacle(); obstacle.Exists() {
		return false, obstacle
	}
	p := d.coverage()
	p.Cause += d.affinityNote()
	return true, p
}

// obstacle returns why Rollcall can't move the clients of servers.port.
func (d Diversion) obstacle() problem.Problem {
	switch {
	case len(d.ServicesWithoutEndpoints) > 0:
		return d.NoEndpointsProblem()
	case d.DivertMode == v1alpha1.DivertNone:
		return problem.New(v1alpha1.ReasonNotAsked, "The Presence has divert: None, so no pod leaves its Services.")
	case d.UnknownPortName != "":
		return problem.Newf(v1alpha1.ReasonNoPort, "No container has a port named %q, so Rollcall can't probe these servers or move their clients.", d.UnknownPortName)
	case d.DivertMode == v1alpha1.DivertEndpointSlice:
		return cmp.Or(d.endpointSliceObstacle(), d.readinessObstacle())
	case d.DivertMode == v1alpha1.DivertReadinessGate && d.ModeUnavailable:
		return problem.Newf(v1alpha1.ReasonMayNotSetGates,
			"The controller isn't allowed to write the status of pods. New pods with the readiness gate %s never become ready.", acceptingGate)
	case d.DivertMode == v1alpha1.DivertReadinessGate:
		return d.readinessObstacle()
	}
	return d.labelModeObstacle()
}

func (d Diversion) labelModeObstacle() problem.Problem {
	switch unlabelled := d.PodsMissingLabelOrGate; {
	case len(d.UndivertableServices) > 0:
		return problem.Newf(v1alpha1.ReasonNotFollowing, "%s %s, so clients would reconnect to the failed pod.",
			d.describeServices(d.UndivertableServices, "doesn't select", "don't select"), acceptingLabel).
			WithFix(d.adoptCommandHint(d.UndivertableServices))
	case len(d.DivertableServices) == 0 && len(d.HeadlessServices) > 0:
		return problem.Newf(v1alpha1.ReasonNoService, "Headless %s %s, so clients would reconnect to the failed pod.",
			d.describeServices(d.HeadlessServices, "doesn't select", "don't select"), acceptingLabel).
			WithFix(d.adoptCommandHint(d.HeadlessServices))
	case len(d.DivertableServices) == 0:
		return problem.Newf(v1alpha1.ReasonNoService, "No Service that selects %s routes to servers.port of these pods.", acceptingLabel).
			WithFix("Run for the Service that clients use: kubectl presence adopt SERVICE" + d.namespaceFlag())
	case len(d.PodsWithPinnedLabel) > 0:
		workloads := slices.Compact(slices.Sorted(maps.Values(d.PodsWithPinnedLabel)))
		p := problem.Newf(v1alpha1.ReasonLabelInSelector,
			"The label %s is in the spec.selector of %s, so that workload would replace a pod if Rollcall changed the label.", acceptingLabel, abbreviateList(workloads))
		p.Fix += " The steps: kubectl presence adopt " + d.DivertableServices[0] + d.namespaceFlag()
		return p
	case len(unlabelled) > 0:
		return problem.Newf(v1alpha1.ReasonNotLabelled, "%d of %d pods don't have the label %s, for example %s. No client reaches them, and none are moved off them.",
			len(unlabelled), d.PodCount, acceptingLabel, abbreviateList(unlabelled)).
			WithFix(d.adoptCommandHint(d.DivertableServices[:1]))
	}
	return problem.Problem{}
}

// endpointSliceObstacle returns why Rollcall can't keep clients away from a failed pod by changing its EndpointSlices.
func (d Diversion) endpointSliceObstacle() problem.Problem {
	switch {
	case d.ModeUnavailable:
		return problem.New(v1alpha1.ReasonNoAdmission, "This installation doesn't take pods out of service in EndpointSlices.")
	case d.AdmissionProblem.Exists():
		return d.AdmissionProblem
	case d.UsesIstioAmbient:
		return problem.New(v1alpha1.ReasonNotFollowing, "Istio's ambient mode ignores EndpointSlices, so clients would reconnect to the failed pod.").
			WithFix("Set failover.divert to ReadinessGate, and restart the pods.")
	case len(d.NodeLocalServices) > 0:
		return problem.Newf(v1alpha1.ReasonNotFollowing, "%s internalTrafficPolicy Local, so clients may reconnect to the failed pod.",
			d.describeServices(d.NodeLocalServices, "has", "have")).
			WithFix(d.formatCommands(`kubectl patch service %s --type merge -p '{"spec":{"internalTrafficPolicy":"Cluster"}}'`, d.NodeLocalServices))
	case len(d.DivertableServices) == 0 && len(d.UndivertableServices) == 0:
		return problem.New(v1alpha1.ReasonNoService,
			"No Service routes to servers.port of these pods. A headless Service that gives the pods their DNS names doesn't count.")
	}
	return problem.Problem{}
}

// readinessObstacle returns the obstacles that the modes EndpointSlice and ReadinessGate share.
func (d Diversion) readinessObstacle() problem.Problem {
	switch ungated := d.PodsMissingLabelOrGate; {
	case len(d.UndivertableServices) > 0:
		return problem.Newf(v1alpha1.ReasonNotFollowing, "%s also to pods that aren't ready, so clients would reconnect to the failed pod.",
			d.describeServices(d.UndivertableServices, "routes", "route")).
			WithFix(d.patchServiceHint(d.UndivertableServices))
	case len(d.DivertableServices) == 0:
		return problem.New(v1alpha1.ReasonNoService, "No Service routes to servers.port of these pods.")
	case len(ungated) > 0:
		p := problem.Newf(v1alpha1.ReasonNotGated, "%d of %d pods don't have the readiness gate %s, for example %s. No clients are moved off them.",
			len(ungated), d.PodCount, acceptingGate, abbreviateList(ungated))
		if d.InjectsReadinessGate {
			p.Cause += " Pods get the gate when they are created."
			return p.WithFix(d.restartPodsHint())
		}
		return p.WithFix("Add conditionType " + acceptingGate + " to spec.readinessGates in the pod template, which restarts the pods. Or set failover.divert to Label.")
	}
	return problem.Problem{}
}

// coverage returns what the condition Diverted reports if there is no obstacle. It names the Services whose clients
// Rollcall can move, and any clients that would still reconnect to a failed pod.
func (d Diversion) coverage() problem.Problem {
	switch {
	case len(d.UndivertableOtherServices) > 0:
		return d.otherPortsProblem()
	case d.DivertMode == v1alpha1.DivertReadinessGate && (d.UsesAWSLoadBalancer || d.UsesGKELoadBalancer):
		return problem.New(v1alpha1.ReasonLoadBalancerNotDiverted, "The load balancers of AWS and GKE keep a pod while its containers are ready, "+
			"so their clients reconnect to a failed pod until their own health check fails.")
	}
	p := d.coverageOfServices()
	if d.DivertMode == v1alpha1.DivertEndpointSlice && d.UsesAWSLoadBalancer {
		p.Cause += " The AWS Load Balancer Controller follows this from v2.14, or with --enable-endpoint-slices. " +
			"Otherwise it still routes to the pod. In that case, set failover.divert to Label."
	}
	return p
}

func (d Diversion) coverageOfServices() problem.Problem {
	var because string
	switch d.DivertMode {
	case v1alpha1.DivertEndpointSlice:
		because = ", because its endpoints aren't ready then"
	case v1alpha1.DivertReadinessGate:
		because = ", because the pod isn't ready then"
	}
	if len(d.HeadlessServices) == 0 {
		return problem.Newf(v1alpha1.ReasonDiverted, "%s to a pod that is out of service%s.",
			d.describeServices(d.DivertableServices, "doesn't route", "don't route"), because)
	}
	headless := d.describeServices(d.HeadlessServices, "routes", "route") + " also to pods that aren't ready"
	fix := d.patchServiceHint(d.HeadlessServices)
	if d.UsesAcceptingLabel() {
		headless = d.describeServices(d.HeadlessServices, "doesn't select", "don't select") + " " + acceptingLabel
		fix = d.adoptCommandHint(d.HeadlessServices)
	}
	return problem.Newf(v1alpha1.ReasonHeadlessService, "Moving clients of %s. But headless %s, so its clients reconnect to a failed pod, and wait longer.",
		d.describeServices(d.DivertableServices, "", ""), headless).WithFix(fix)
}

// describeServices returns a phrase that lists Services, followed by the singular or the plural form of a
// verb.
func (d Diversion) describeServices(names []string, singular, plural string) string {
	var qualified []string
	for _, name := range names {
		qualified = append(qualified, d.Namespace+"/"+name)
	}
	subject, verb := "Service "+qualified[0], singular
	if len(qualified) > 1 {
		subject, verb = "Services "+abbreviateList(qualified), plural
	}
	return strings.TrimSpace(subject + " " + verb)
}

func pluralize(names []string, singular, plural string) string {
	if len(names) == 1 {
		return singular
	}
	return plural
}

// adoptCommandHint returns the kubectl commands that add AcceptingLabel to the selectors of the given
// Services, for at most maxListedNames of them.
func (d Diversion) adoptCommandHint(names []string) string {
	return d.formatCommands("kubectl presence adopt %s", names)
}

// restartPodsHint returns the kubectl commands that restart the workloads whose pods lack the readiness gate.
func (d Diversion) restartPodsHint() string {
	var commands []string
	for _, w := range d.workloads {
		if !slices.ContainsFunc(d.PodsMissingLabelOrGate, func(pod string) bool { return slices.Contains(w.pods, d.Namespace+"/"+pod) }) {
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
	return d.formatCommands("%s", commands)
}

// patchServiceHint returns the kubectl commands that turn off publishNotReadyAddresses on the given Services.
func (d Diversion) patchServiceHint(names []string) string {
	return d.formatCommands(`kubectl patch service %s --type merge -p '{"spec":{"publishNotReadyAddresses":false}}'`, names)
}

func (d Diversion) formatCommands(command string, names []string) string {
	var all []string
	for _, name := range names[:min(len(names), maxListedNames)] {
		all = append(all, fmt.Sprintf(command, name)+d.namespaceFlag())
	}
	return "Run: " + strings.Join(all, "; ")
}

func (d Diversion) namespaceFlag() string {
	if d.Namespace == "" { // without pods, the namespace isn't known
		return " -n NAMESPACE"
	}
	return " -n " + d.Namespace
}

// abbreviateList returns the first names of a list, and how many more there are.
func abbreviateList(names []string) string {
	if omitted := len(names) - maxListedNames; omitted > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListedNames], ", "), omitted)
	}
	return strings.Join(names, ", ")
}
