package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// severerDuty is what a step needs from the severer. Each duty needs a severer that runs, and sees the pod's sockets.
type severerDuty struct {
	// needsReports is true if the controller must get the severer's reports.
	needsReports bool
	// obstacles are the other reasons of the condition KernelAsked that keep the severer from this duty.
	obstacles []string
}

var (
	confirmingHangs    = severerDuty{needsReports: true}
	closingConnections = severerDuty{obstacles: []string{v1alpha1.ReasonCannotClose, v1alpha1.ReasonOriginsUnknown}}
	handingOver        = severerDuty{needsReports: true, obstacles: []string{v1alpha1.ReasonCannotHandOver, v1alpha1.ReasonHandoverStopped, v1alpha1.ReasonOriginsUnknown}}
)

func (c *checker) severerLogsFix() string {
	return fmt.Sprintf("Read the severers' logs: kubectl logs -n %s -l %s=%s", c.SystemNamespace, pods.ComponentLabel, pods.SevererComponent)
}

// findSevererFault returns what keeps the severer from a duty for the check's pods, or nil if it finds nothing.
func (c *checker) findSevererFault(ctx context.Context, duty severerDuty) error {
	if c.installation.severers == nil {
		return &fault{cause: "The severer isn't installed.", fix: "Set the Helm value agent.sever.enabled=true.", isDisabled: true}
	}
	if duty.needsReports && !c.installation.severerHas("servers") {
		return &fault{cause: "The severer is set up to send no reports.", fix: "Set the Helm value agent.sever.askKernel=true.", isDisabled: true}
	}
	p := &v1alpha1.Presence{}
	if err := c.get(ctx, appName, p); err != nil {
		return err
	}
	// The condition comes first, because it is about the check's pods. A missing severer may be on any node.
	kernel := conditionIf(p.Status.Conditions, v1alpha1.ConditionKernelAsked, metav1.ConditionFalse)
	if kernel != nil && (kernel.Reason == v1alpha1.ReasonKernelBlind || slices.Contains(duty.obstacles, kernel.Reason)) {
		return faultOf(p, kernel, c.severerLogsFix())
	}
	if kernel == nil || kernel.Reason != v1alpha1.ReasonNoSeverer {
		return nil
	}
	if err := c.readDaemonSets(ctx); err != nil {
		return err
	}
	if d := c.installation.severers; d.Status.NumberReady < d.Status.DesiredNumberScheduled {
		return c.explainDaemonSet(ctx, d, fmt.Sprintf("The severer runs on %d of %d nodes.", d.Status.NumberReady, d.Status.DesiredNumberScheduled))
	}
	if duty.needsReports {
		return &fault{cause: "The severers run, but their reports don't arrive.", fix: c.severerLogsFix()}
	}
	return nil
}

func (c *checker) listFailovers(ctx context.Context) ([]v1alpha1.Failover, error) {
	var failovers v1alpha1.FailoverList
	if err := c.API.List(ctx, &failovers, client.InNamespace(c.Namespace)); err != nil {
		return nil, fmt.Errorf("listing the Failovers of namespace %s: %w", c.Namespace, err)
	}
	return failovers.Items, nil
}

// explainNotClosed says why the client's connection to the hung pod has stayed open.
func (c *checker) explainNotClosed(ctx context.Context) error {
	if err := c.findSevererFault(ctx, closingConnections); err != nil {
		return withSymptom("The client's connection stays open.", err)
	}
	failovers, err := c.listFailovers(ctx)
	if err != nil {
		return err
	}
	for i := range failovers {
		status := &failovers[i].Status
		// The count of connections includes those that were handed over or drained, which got no reset.
		if d := status.Severed; d != nil && d.Connections > d.HandedOver+d.Drained {
			return &fault{cause: "The severer has closed the connection, but its reset didn't reach the client.", fix: "Check whether a firewall or the network plugin drops TCP resets between pods."}
		}
		if severing := conditionIf(status.Conditions, v1alpha1.ConditionSevering, metav1.ConditionFalse); severing != nil {
			found := problem.OfMessage(severing)
			return &fault{cause: found.Cause, fix: cmp.Or(found.Fix, c.severerLogsFix())}
		}
	}
	return &fault{cause: "No severer has closed the client's connection.", fix: c.severerLogsFix()}
}

// explainNotHandedOver says why no other pod has answered a request or a call that the hung pod hadn't read.
func (c *checker) explainNotHandedOver(ctx context.Context) error {
	if err := c.findSevererFault(ctx, handingOver); err != nil {
		return err
	}
	failovers, err := c.listFailovers(ctx)
	if err != nil {
		return err
	}
	const loadFix = "Check that the nodes aren't overloaded, and run the check again."
	found := &fault{
		cause: "No severer has reported a handover, or a reason against one.",
		fix:   "A node under load can be too late for a handover. " + loadFix + " If it fails again, compare the node with the requirements in docs/handover.md.",
	}
	for i := range failovers {
		switch status, d := &failovers[i].Status, failovers[i].Status.Severed; {
		case status.Handover.Message != "":
			return &fault{cause: status.Handover.Message, fix: loadFix}
		case d != nil && d.HandoverProblem != "":
			found.cause = "The severer reports: " + d.HandoverProblem + "."
		case d != nil:
			found.cause = fmt.Sprintf("The severer reports no error. Of the pod's connections, it handed over %d, drained %d and reset %d.",
				d.HandedOver, d.Drained, d.Connections-d.HandedOver-d.Drained)
		}
	}
	return found
}
