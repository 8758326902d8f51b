package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// conditionIf returns a condition if it has the given status, and otherwise nil.
func conditionIf(conditions []metav1.Condition, kind string, status metav1.ConditionStatus) *metav1.Condition {
	if c := meta.FindStatusCondition(conditions, kind); c != nil && c.Status == status {
		return c
	}
	return nil
}

func (c *checker) controllerLogsFix() string {
	return fmt.Sprintf("Read the controllers' logs: kubectl logs -n %s -c controller -l 'app.kubernetes.io/component in (controller,server)'", c.SystemNamespace)
}

// explainNotWatched says why Rollcall doesn't know that the working pods are alive.
func (c *checker) explainNotWatched(ctx context.Context, p *v1alpha1.Presence) error {
	conditions := p.Status.Conditions
	if len(conditions) == 0 {
		return c.explainOwnPods(ctx, "No controller writes the status of a new Presence.", pods.ControllerComponent, pods.ServerComponent, pods.EtcdComponent)
	}
	if ready := conditionIf(conditions, v1alpha1.ConditionReady, metav1.ConditionFalse); ready != nil {
		if ready.Reason == v1alpha1.ReasonStoreAway {
			return c.explainOwnPods(ctx, problem.OfCondition(&p.Status, ready).Cause, pods.EtcdComponent, pods.ServerComponent)
		}
		return faultOf(p, ready, c.controllerLogsFix())
	}
	if probe := conditionIf(conditions, v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse); probe != nil && probe.Reason == v1alpha1.ReasonProbeBlocked {
		return c.agentsBlockedFault("The agents can't connect to the pods, although these run.")
	}
	if agents := c.installation.agents; agents.Status.NumberReady < agents.Status.DesiredNumberScheduled {
		return c.explainDaemonSet(ctx, agents, "Too few agents report on the pods.")
	}
	evidence := ""
	if len(p.Status.NotAlive) > 0 {
		evidence = fmt.Sprintf(" Pod %s is %s: %s.", p.Status.NotAlive[0].Name, p.Status.NotAlive[0].State, p.Status.NotAlive[0].Message)
	}
	if p.Status.Reason == v1alpha1.ReasonSuspect {
		return c.agentsBlockedFault("The agents get no answer from the pods." + evidence)
	}
	return &fault{
		cause: "No reports of agents arrive. Something may block their connections to the heartbeat servers or to the Kubernetes API." + evidence,
		fix:   fmt.Sprintf("Allow them in your NetworkPolicies and firewalls. The agents' logs name the address: kubectl logs -n %s -l %s", c.SystemNamespace, pods.AgentSelector),
	}
}

func (c *checker) agentsBlockedFault(symptom string) *fault {
	return &fault{
		cause: symptom + " A NetworkPolicy or a firewall probably blocks the agents.",
		fix: fmt.Sprintf("Allow egress from the agents in namespace %s to all pods, and their ingress in policies that apply to all namespaces. "+
			"For a namespace of your own, kubectl presence network-policy prints the policy.", c.SystemNamespace),
	}
}

// explainNotDetected says why Rollcall doesn't report a pod that hangs.
func (c *checker) explainNotDetected(ctx context.Context, p *v1alpha1.Presence) error {
	if few := conditionIf(p.Status.Conditions, v1alpha1.ConditionFewObservers, metav1.ConditionTrue); few != nil && few.Reason == v1alpha1.ReasonOneSource {
		if err := c.findSevererFault(ctx, confirmingHangs); err != nil {
			return withSymptom("Too few agents observe the pods, so the severer must confirm the hang.", err)
		}
		return faultOf(p, few, c.controllerLogsFix())
	}
	f := &fault{cause: "Pod " + hungPod + " has stopped, and Rollcall doesn't report it.", fix: c.controllerLogsFix()}
	if i := slices.IndexFunc(p.Status.NotAlive, func(m v1alpha1.MemberStatus) bool { return m.Name == hungPod }); i >= 0 {
		f.cause = fmt.Sprintf("Pod %s has stopped, and is only %s: %s.", hungPod, p.Status.NotAlive[i].State, p.Status.NotAlive[i].Message)
		f.fix = "Check that the agents on all nodes work: kubectl describe presence nodes -n " + c.SystemNamespace
	}
	return f
}

// divertingDisabled returns the setting that keeps the installation from diverting the check's Service, or nil.
func (in installation) divertingDisabled() *fault {
	switch {
	case in.hasFlag("observe-only"):
		p := problem.Usual(v1alpha1.ReasonObserveOnly)
		return &fault{cause: p.Cause, fix: p.Fix, isExpected: true}
	case !in.hasFlag("divert-in-slices"):
		return &fault{
			cause: "Rollcall may not change EndpointSlices, so it only protects Services that use the label or the readiness gate.",
			fix:   "Set the Helm values endpointSlices.admission=auto and admissionPolicy.enabled=true.", isDisabled: true,
		}
	}
	return nil
}

// explainNotDiverted says why the Service still routes to the hung pod. isAnnotated is true if the controller has
// done its part.
func (c *checker) explainNotDiverted(ctx context.Context, isAnnotated bool) error {
	listenAddress, hasWebhook := findFlag(c.installation.controllerFlags, "webhook-listen")
	switch {
	case isAnnotated && hasWebhook:
		port := listenAddress[strings.LastIndexByte(listenAddress, ':')+1:]
		return &fault{
			cause: "The API server probably doesn't reach Rollcall's webhook on port " + port + " of the controllers' pods, so the hung pod stays in its Service.",
			fix: "If the cluster has the MutatingAdmissionPolicy rollcall-out-of-service, the webhook isn't the cause: run helm upgrade to restore its binding. " +
				"Otherwise open that port from the control plane to the pods, or set the Helm value endpointSlices.webhookPort to an open one. " +
				"If the control plane reaches no pods, as on EKS with an overlay network, run kubectl presence adopt for your Services, or upgrade to Kubernetes 1.36.",
		}
	case isAnnotated:
		return &fault{
			cause: "The API server doesn't apply Rollcall's MutatingAdmissionPolicy, so the hung pod stays in its Service.",
			fix:   "Run helm upgrade to restore the policy, or set the Helm value endpointSlices.admission=Webhook.",
		}
	}
	p := &v1alpha1.Presence{}
	if err := c.get(ctx, appName, p); err != nil {
		return err
	}
	if kernel := conditionIf(p.Status.Conditions, v1alpha1.ConditionKernelAsked, metav1.ConditionFalse); kernel != nil && kernel.Reason == v1alpha1.ReasonOriginsUnknown {
		return faultOf(p, kernel, c.severerLogsFix())
	}
	obstacle := cmp.Or(conditionIf(p.Status.Conditions, v1alpha1.ConditionFrozen, metav1.ConditionTrue), conditionIf(p.Status.Conditions, v1alpha1.ConditionDiverted, metav1.ConditionFalse))
	if obstacle != nil {
		return faultOf(p, obstacle, "Check the nodes, and try again: kubectl describe presence nodes -n "+c.SystemNamespace)
	}
	return &fault{cause: "The controller hasn't changed the Service's EndpointSlice. A role or an admission policy may forbid it.", fix: c.controllerLogsFix()}
}

// printNodeFailover prints what the status says about failures of nodes, which the check can't try. One broken
// node is no fault of the installation, so this only warns.
func (c *checker) printNodeFailover(ctx context.Context) {
	const name = "nodes"
	var p v1alpha1.Presence
	if err := c.API.Get(ctx, client.ObjectKey{Namespace: c.SystemNamespace, Name: evidence.NodesPresenceName}, &p); err != nil {
		c.printLine(markWarning, name, "Can't read the Presence of the nodes: "+err.Error())
		return
	}
	describe := fmt.Sprintf("Run: kubectl describe presence %s -n %s", p.Name, p.Namespace)
	i := slices.IndexFunc(p.Status.Conditions, func(c metav1.Condition) bool { return c.Reason == p.Status.Reason })
	switch reason := p.Status.Reason; {
	case len(p.Status.NotAlive) > 0:
		first := p.Status.NotAlive[0]
		cause := fmt.Sprintf("%d of %d nodes are alive. Node %s is %s: %s", p.Status.Counts.Alive, p.Status.Counts.Members, first.Name, first.State, first.Message)
		c.printFault(markWarning, name, &fault{cause: cause, fix: describe})
	case reason == v1alpha1.ReasonModeAdvise, reason == v1alpha1.ReasonModeOff, reason == v1alpha1.ReasonObserveOnly:
		c.printLine(markOff, name, fmt.Sprintf("all %d are alive. Rollcall wouldn't act on a failed node (%s)", p.Status.Counts.Alive, reason))
	case reason != "" && i >= 0:
		c.printFault(markWarning, name, faultOf(&p, &p.Status.Conditions[i], describe))
	case reason != "" || p.Status.Counts.Alive == 0:
		c.printFault(markWarning, name, &fault{cause: "Rollcall couldn't handle a failed node: " + cmp.Or(reason, "the Presence has no status") + ".", fix: describe})
	default:
		c.printLine(markOK, name, fmt.Sprintf("all %d are alive, and the status names no obstacle to their failover (not tried)", p.Status.Counts.Alive))
	}
}
