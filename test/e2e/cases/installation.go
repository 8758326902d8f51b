package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// installation is how Rollcall is installed.
type installation string

const (
	// basic is basicInstall. It acts on failed nodes in all namespaces.
	basic installation = ""
	// recommended is the command in the README.
	recommended  installation = "recommended"
	notInstalled installation = "none"
	// withExtras are the Helm values with which Rollcall may restart pods, and watches all Services.
	withExtras installation = "controller.evictServers=true,controller.watchServices=true"
	// withoutTolerations keeps agents and severers off nodes with a taint.
	withoutTolerations installation = "agent.tolerations=null"
	// lastRelease is the chart and the image that hack/e2e has built in bin/e2e-release.
	lastRelease installation = "released"
	// unknownInstallation must be replaced before the next case.
	unknownInstallation installation = "unknown"
)

// basicInstall is the command to which the installations add their values. It also works with the last release.
const basicInstall = "helm install rollcall charts/rollcall -n " + systemNamespace + " --create-namespace --wait --set " + basicValues

// basicValues leave all settings to the Presences of the cases, and allow handover and readiness gates.
const basicValues = "profile=small,agent.sever.enabled=true,agent.sever.handover=true,controller.readinessGates=true," +
	"controller.watchServices=false,controller.derivedSettings=null,controller.preStopSeconds=0"

// profile is the chart's value of that name.
type profile int

const (
	small profile = iota
	full
)

// rank is the order in which the installations get their turn.
func (i installation) rank() int {
	return slices.Index([]installation{notInstalled, recommended, basic, withExtras, withoutTolerations, lastRelease}, i)
}

// isChangedByCase reports whether the cases that begin with this installation install or upgrade Rollcall.
func (i installation) isChangedByCase() bool { return i == notInstalled || i == lastRelease }

// install replaces the installation if it isn't the wanted one, with the profile of the case.
func (c *cluster) install(ctx context.Context, want installation, tc *testCase) error {
	if c.installed == want && c.installedProfile == tc.profile {
		return nil
	}
	if err := c.uninstall(ctx); err != nil || want == notInstalled {
		return err
	}
	command, ownValues := basicInstall, string(want)
	if want == recommended {
		inReadme, err := c.codeOnPage("README.md", "helm install ")
		if err != nil {
			return err
		}
		command, ownValues = inReadme, ""
	}
	c.installed, c.installedProfile = want, tc.profile
	if tc.profile == full {
		command += " --set profile=full"
	}
	if want == lastRelease {
		// The lab has only the image of today's etcd.
		const etcdTag = `$(sed -n '/^etcd:/,/^[a-z]/s/^ *tag: //p' ../../charts/rollcall/values.yaml)`
		command = "cd bin/e2e-release && " + command + " --set image.tag=released --set etcd.image.tag=" + etcdTag
	} else {
		for _, values := range []string{ownValues, c.helmValues} {
			if values != "" {
				command += " --set " + quote(values)
			}
		}
	}
	if want != recommended || tc.profile == full { // by default, Rollcall only advises on failed nodes
		command += fmt.Sprintf(`
kubectl wait presence/nodes -n %[1]s --for create
kubectl patch presence nodes -n %[1]s --type merge -p '{"spec": {"nodes": {"failover": {"mode": "Automatic"}}}}'`, systemNamespace)
	}
	if want == withoutTolerations { // as in the chart's README. A node without an agent would be Unknown
		command += fmt.Sprintf(`
kubectl wait presence/nodes -n %[1]s --for create
kubectl patch presence nodes -n %[1]s --type merge -p '{"spec": {"nodes": {"selector": {"matchExpressions": [{"key": %[2]q, "operator": "DoesNotExist"}]}}}}'`, systemNamespace, vmKey)
	}
	return c.run(ctx, "%s", command)
}

func (c *cluster) uninstall(ctx context.Context) error {
	if c.installed == notInstalled {
		return nil
	}
	err := c.run(ctx, `helm uninstall rollcall -n %[1]s --wait --ignore-not-found
kubectl delete namespace %[1]s --ignore-not-found
kubectl delete crd presences.rollcall.dev failovers.rollcall.dev --ignore-not-found`, systemNamespace)
	if err == nil {
		c.installed = notInstalled
	}
	return err
}

// podsWith returns the pods that run a part of Rollcall. In the small profile, those of the servers run all parts.
func (c *cluster) podsWith(ctx context.Context, part string) ([]corev1.Pod, error) {
	if c.installedProfile == small {
		return c.ownPods(ctx, "server")
	}
	return c.ownPods(ctx, part)
}

// startUpgrade begins to upgrade the last release to this checkout. It doesn't wait for the new pods. It passes
// no values, because the chart must keep the profile and the severer by itself.
func startUpgrade(ctx context.Context, s *side) error {
	s.installed = unknownInstallation
	return s.run(ctx, "helm upgrade rollcall charts/rollcall -n %s --reset-values", systemNamespace)
}

// waitForUpgrade waits until all of Rollcall's pods are new.
func waitForUpgrade(ctx context.Context, s *side) error {
	return s.run(ctx, "kubectl rollout status statefulsets,daemonsets,deployments -n %s --timeout %v", systemNamespace, startLimit)
}

// waitUntilHealthy waits until Rollcall could act on any fault, and is done with earlier ones.
func (c *cluster) waitUntilHealthy(ctx context.Context) error {
	return await(ctx, "Rollcall to be healthy", startLimit, func() error {
		var presences v1alpha1.PresenceList
		var pods corev1.PodList
		if err := errors.Join(c.api.List(ctx, &presences, client.InNamespace(systemNamespace)), c.api.List(ctx, &pods, client.InNamespace(systemNamespace))); err != nil {
			return err
		}
		errs := []error{unless(len(presences.Items) == 2, "there are %d Presences", len(presences.Items))}
		for _, p := range presences.Items {
			advisesAsAsked := (c.installed == recommended || *installed) && p.Status.Reason == v1alpha1.ReasonModeAdvise
			isHealthy := meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionHealthy) && (p.Status.Reason == "" || advisesAsAsked)
			errs = append(errs, unless(isHealthy, "Presence %s has the reason %s", p.Name, p.Status.Reason))
		}
		for _, p := range pods.Items {
			errs = append(errs, unless(isReady(&p) || p.Status.Phase == corev1.PodSucceeded, "pod %s isn't ready", p.Name))
		}
		return errors.Join(errs...)
	})
}
