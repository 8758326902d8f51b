package check

import (
	"context"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// installation is what the check knows about Rollcall's own workloads.
type installation struct {
	// severers is nil if the severer isn't installed.
	agents, severers *appsv1.DaemonSet
	// controllerFlags are the arguments of a controller, and tolerations those of its pod.
	controllerFlags []string
	tolerations     []corev1.Toleration
}

// findFlag returns the value of a flag, and whether it is set.
func findFlag(args []string, name string) (value string, isSet bool) {
	for _, arg := range slices.Backward(args) {
		if key, value, _ := strings.Cut(arg, "="); key == "--"+name {
			return value, value != "false"
		}
	}
	return "", false
}

// hasFlag reports whether the controller has a flag.
func (in installation) hasFlag(name string) bool {
	_, isSet := findFlag(in.controllerFlags, name)
	return isSet
}

// handsOver reports whether the severers may hand requests over.
func (in installation) handsOver() bool { return in.severerHas("handover") }

func (in installation) severerHas(flag string) bool {
	return in.severers != nil && slices.ContainsFunc(in.severers.Spec.Template.Spec.Containers, func(c corev1.Container) bool {
		_, isSet := findFlag(c.Args, flag)
		return isSet
	})
}

// listOwn lists Rollcall's own objects of one kind.
func (c *checker) listOwn(ctx context.Context, into client.ObjectList) error {
	if err := c.API.List(ctx, into, client.InNamespace(c.SystemNamespace), client.MatchingLabels{pods.NameLabel: pods.RollcallName}); err != nil {
		return fmt.Errorf("looking for Rollcall in namespace %s: %w", c.SystemNamespace, err)
	}
	return nil
}

// readDaemonSets brings the agents and the severers of c.installation up to date.
func (c *checker) readDaemonSets(ctx context.Context) error {
	var daemonSets appsv1.DaemonSetList
	if err := c.listOwn(ctx, &daemonSets); err != nil {
		return err
	}
	for i := range daemonSets.Items {
		switch d := &daemonSets.Items[i]; d.Labels[pods.ComponentLabel] {
		case pods.AgentComponent:
			c.installation.agents = d
		case pods.SevererComponent:
			c.installation.severers = d
		}
	}
	return nil
}

func (c *checker) readInstallation(ctx context.Context) (string, error) {
	if err := c.readDaemonSets(ctx); err != nil {
		return "", err
	}
	if c.installation.agents == nil {
		return "", &fault{cause: "Namespace " + c.SystemNamespace + " has no installation of Rollcall.", fix: "Install the Helm chart, or name its namespace with --system-namespace."}
	}
	var own corev1.PodList
	if err := c.listOwn(ctx, &own); err != nil {
		return "", err
	}
	controllers := 0
	for i := range own.Items {
		p := &own.Items[i]
		if j := slices.IndexFunc(p.Spec.Containers, func(c corev1.Container) bool { return c.Name == pods.ControllerComponent }); j >= 0 && isReady(p) {
			c.installation.controllerFlags, c.installation.tolerations = p.Spec.Containers[j].Args, p.Spec.Tolerations
			controllers++
		}
	}
	if controllers == 0 {
		return "", c.explainOwnPods(ctx, "No controller is ready.", pods.ControllerComponent, pods.ServerComponent, pods.EtcdComponent)
	}
	if c.installation.agents.Status.NumberReady == 0 {
		return "", c.explainDaemonSet(ctx, c.installation.agents, "No agent is ready.")
	}
	if err := c.awaitReplicas(ctx); err != nil {
		return "", err
	}
	severers := int32(0)
	if d := c.installation.severers; d != nil {
		severers = d.Status.NumberReady
	}
	return fmt.Sprintf("namespace %s. Ready controllers: %d, agents: %d, severers: %d", c.SystemNamespace, controllers, c.installation.agents.Status.NumberReady, severers), nil
}

// awaitReplicas fails if a pod of etcd, the heartbeat servers or the controller stays unready. One of each can be
// enough for the other steps, but Rollcall would then stop with that pod's node.
func (c *checker) awaitReplicas(ctx context.Context) error {
	components := []string{pods.EtcdComponent, pods.ServerComponent, pods.ControllerComponent}
	var own corev1.PodList
	areReady, err := poll(ctx, podStartLimit, func() (bool, error) {
		err := c.listOwn(ctx, &own)
		return findUnready(own.Items, components) == nil, err
	})
	if err != nil || areReady {
		return err
	}
	return c.explainOwnPods(ctx, "Rollcall lacks a replica, so it may not survive the failure of a node.", components...)
}

// findUnready returns a pod of one of the components that should be ready and isn't, or nil.
func findUnready(own []corev1.Pod, components []string) *corev1.Pod {
	for i := range own {
		if p := &own[i]; slices.Contains(components, p.Labels[pods.ComponentLabel]) && !isReady(p) && !pods.IsFinished(p) {
			return p
		}
	}
	return nil
}

func isReady(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// explainOwnPods adds to a symptom why a pod of one of the components doesn't run. The fault is general if all do.
func (c *checker) explainOwnPods(ctx context.Context, symptom string, components ...string) error {
	var own corev1.PodList
	if err := c.listOwn(ctx, &own); err != nil {
		return err
	}
	if p := findUnready(own.Items, components); p != nil {
		f := podFault(p)
		f.cause = symptom + " " + f.cause
		return f
	}
	return &fault{cause: symptom, fix: fmt.Sprintf("Run: kubectl get events -n %s --field-selector type=Warning", c.SystemNamespace)}
}

// explainDaemonSet adds to a symptom why Kubernetes can't create or run the pods of a DaemonSet.
func (c *checker) explainDaemonSet(ctx context.Context, d *appsv1.DaemonSet, symptom string) error {
	var events corev1.EventList
	if err := c.API.List(ctx, &events, client.InNamespace(d.Namespace), client.MatchingFields{"reason": "FailedCreate"}); err != nil {
		return fmt.Errorf("listing the Events of namespace %s: %w", d.Namespace, err)
	}
	i := slices.IndexFunc(events.Items, func(e corev1.Event) bool { return e.InvolvedObject.UID == d.UID })
	if i < 0 || d.Status.CurrentNumberScheduled >= d.Status.DesiredNumberScheduled {
		return c.explainOwnPods(ctx, symptom, d.Labels[pods.ComponentLabel])
	}
	f := &fault{cause: symptom + " " + events.Items[i].Message, fix: "Exempt the DaemonSet " + d.Name + " from the policy or quota that the message names."}
	if strings.Contains(f.cause, "violates PodSecurity") {
		f.fix = fmt.Sprintf("Run: kubectl label namespace %s pod-security.kubernetes.io/enforce=privileged --overwrite", d.Namespace)
	}
	return f
}

// podFault says why a pod isn't ready.
func podFault(p *corev1.Pod) *fault {
	if f := lastingPodFault(p); f != nil {
		return f
	}
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return &fault{cause: fmt.Sprintf("No node takes pod %s: %s", p.Name, c.Message), fix: "Make room on a node, or add one."}
		}
	}
	f := &fault{cause: fmt.Sprintf("Pod %s isn't ready on node %s.", p.Name, p.Spec.NodeName), fix: "Check that node and its network plugin: kubectl describe node " + p.Spec.NodeName}
	if i := slices.IndexFunc(p.Status.InitContainerStatuses, func(s corev1.ContainerStatus) bool { return !s.Ready }); i >= 0 {
		f.cause += fmt.Sprintf(" It waits for its container %s.", p.Status.InitContainerStatuses[i].Name)
	}
	for _, s := range p.Status.ContainerStatuses {
		if w := s.State.Waiting; w != nil && w.Message != "" {
			f.cause += fmt.Sprintf(" Its container %s waits (%s): %s", s.Name, w.Reason, w.Message)
		}
	}
	if p.Labels[pods.NameLabel] == pods.RollcallName { // the check's own pods are gone by the time the user reads this
		f.fix = fmt.Sprintf("Its Events and its log say why: kubectl describe pod %[1]s -n %[2]s; kubectl logs %[1]s -n %[2]s --all-containers", p.Name, p.Namespace)
	}
	return f
}

// lastingPodFault returns a fault of a pod that waiting wouldn't cure, or nil.
func lastingPodFault(p *corev1.Pod) *fault {
	for _, s := range p.Status.ContainerStatuses {
		if refusal := findMessage(&s, "not a shared or slave mount"); refusal != "" { // the words of containerd, CRI-O and Docker
			return &fault{
				cause: fmt.Sprintf("Pod %s can't start, because the mounts of its node are private: %s", p.Name, refusal),
				fix:   fmt.Sprintf("Run mount --make-rshared / on node %s, and again whenever it restarts.", p.Spec.NodeName),
			}
		}
		switch waiting, ended := s.State.Waiting, s.State.Terminated; {
		case waiting != nil && slices.Contains([]string{"ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"}, waiting.Reason):
			return &fault{
				cause: fmt.Sprintf("Pod %s can't get its image: %s", p.Name, waiting.Message),
				fix:   "Set the Helm values image.repository and image.tag, and image.pullSecrets if the registry needs a login.",
			}
		case ended != nil && strings.Contains(ended.Message, "unknown command"):
			return &fault{cause: "The installed image is older than this check.", fix: "Upgrade Rollcall."}
		case ended != nil && ended.ExitCode != 0:
			return &fault{
				cause: fmt.Sprintf("Container %s of pod %s has ended (%s): %s", s.Name, p.Name, ended.Reason, ended.Message),
				fix:   "Check the node: kubectl describe node " + p.Spec.NodeName,
			}
		}
	}
	return nil
}

// findMessage returns the message of a container that contains a text, or "". Its place depends on whether the runtime has
// refused to create the container or to start it.
func findMessage(s *corev1.ContainerStatus, text string) string {
	for _, state := range []corev1.ContainerState{s.State, s.LastTerminationState} {
		switch {
		case state.Running != nil:
			return "" // an earlier refusal no longer matters
		case state.Waiting != nil && strings.Contains(state.Waiting.Message, text):
			return state.Waiting.Message
		case state.Terminated != nil && strings.Contains(state.Terminated.Message, text):
			return state.Terminated.Message
		}
	}
	return ""
}
