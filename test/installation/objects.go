package installation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Namespaces and names in the Kubernetes API.
const (
	// Namespace holds Rollcall itself.
	Namespace = "rollcall-system"
	// AppNamespace and AppPresence name the Presence of the clients.
	AppNamespace = "im"
	AppPresence  = "app"
)

// rbacRoles lists the ClusterRoles in config/rbac that Rollcall's components use. Each component logs in as a
// user with the same name as its role, and has no other permissions.
var rbacRoles = []string{"rollcall-controller", "rollcall-server", "rollcall-agent"}

// namespacedRoles maps the roles that are bound only in the installation's namespace to their users.
var namespacedRoles = map[string]string{"rollcall-keeper": "rollcall-controller", "rollcall-prober": "rollcall-agent"}

// createRBAC creates the ClusterRoles in the file path, and binds each to its user.
func createRBAC(ctx context.Context, api client.Client, path string) error {
	raw, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for document := range bytes.SplitSeq(raw, []byte("\n---\n")) {
		role := &rbacv1.ClusterRole{}
		if err := yaml.UnmarshalStrict(document, role); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if err := api.Create(ctx, role); err != nil {
			return fmt.Errorf("creating ClusterRole %s: %w", role.Name, err)
		}
	}
	for _, name := range rbacRoles {
		binding := &rbacv1.ClusterRoleBinding{
			Name:     name,
			RoleRef:  rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: name},
			Subjects: []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: name}},
		}
		if err := api.Create(ctx, binding); err != nil {
			return fmt.Errorf("binding ClusterRole %s: %w", name, err)
		}
	}
	for role, user := range namespacedRoles {
		binding := &rbacv1.RoleBinding{
			Namespace: Namespace, Name: role,
			RoleRef:  rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role},
			Subjects: []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: user}},
		}
		if err := api.Create(ctx, binding); err != nil {
			return fmt.Errorf("binding ClusterRole %s in %s: %w", role, Namespace, err)
		}
	}
	return nil
}

// podInfo describes a pod to create. For a node, only node and ip are set.
type podInfo struct {
	name, component, node, ip string
	portName                  string
	port                      int32
}

// createObjects creates the namespaces, the nodes and the Presences.
func (w *Installation) createObjects(ctx context.Context, nodes []podInfo) error {
	api := w.API
	for _, name := range []string{Namespace, AppNamespace} {
		if err := api.Create(ctx, &corev1.Namespace{Name: name}); err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("creating namespace %s: %w", name, err)
		}
	}
	for i, n := range nodes {
		node := &corev1.Node{Name: n.node}
		if zone := w.zone(i); zone != "" {
			node.Labels = map[string]string{corev1.LabelTopologyZone: zone}
		}
		if err := api.Create(ctx, node); err != nil {
			return fmt.Errorf("creating node %s: %w", n.node, err)
		}
		node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: n.ip}}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "Local", LastTransitionTime: metav1.Now(), LastHeartbeatTime: metav1.Now()}}
		if err := api.Status().Update(ctx, node); err != nil {
			return fmt.Errorf("updating the status of node %s: %w", n.node, err)
		}
	}
	presence := func(namespace, name string, spec v1alpha1.PresenceSpec) error {
		p := &v1alpha1.Presence{Namespace: namespace, Name: name, Spec: spec}
		if err := api.Create(ctx, p); err != nil {
			return fmt.Errorf("creating Presence %s/%s: %w", namespace, name, err)
		}
		return nil
	}
	return errors.Join(
		presence(AppNamespace, AppPresence, v1alpha1.PresenceSpec{Clients: &w.cfg.ClientsSpec}),
		presence(Namespace, "nodes", v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}}),
		presence(Namespace, "servers", v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "server"}},
			Port:     intstr.FromString("mqtt"),
			Probe:    v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}}),
	)
}

// createPod creates a pod of Rollcall.
func createPod(ctx context.Context, api client.Client, p podInfo) (types.UID, error) {
	pod := &corev1.Pod{
		Namespace: Namespace, Name: p.name,
		Labels: map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": p.component},
		Spec: corev1.PodSpec{
			NodeName: p.node,
			Containers: []corev1.Container{{
				Name: "rollcall", Image: "rollcall:local",
				Ports: []corev1.ContainerPort{{Name: p.portName, ContainerPort: p.port}},
			}},
		},
	}
	if p.component == "server" {
		pod.Labels[v1alpha1.AcceptingLabel] = "true"
	}
	if err := CreateRunningPod(ctx, api, pod, p.ip); err != nil {
		return "", err
	}
	return pod.UID, nil
}

// CreateRunningPod creates a pod with one container, and sets its status to running, as a kubelet would.
func CreateRunningPod(ctx context.Context, api client.Client, pod *corev1.Pod, ip string) error {
	if err := api.Create(ctx, pod); err != nil {
		return fmt.Errorf("creating pod %s: %w", pod.Name, err)
	}
	now, container := metav1.Now(), pod.Spec.Containers[0]
	pod.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}, StartTime: &now,
		Conditions: []corev1.PodCondition{
			{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: now},
			{Type: corev1.ContainersReady, Status: corev1.ConditionTrue, LastTransitionTime: now},
		},
		ContainerStatuses: []corev1.ContainerStatus{{
			Name: container.Name, Image: container.Image, ImageID: container.Image, Ready: true,
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: now}},
		}},
	}
	if err := api.Status().Update(ctx, pod); err != nil {
		return fmt.Errorf("updating the status of pod %s: %w", pod.Name, err)
	}
	return nil
}

// zone returns the zone of node i. There are three zones, or none if there are fewer than
// three nodes.
func (w *Installation) zone(i int) string {
	if w.cfg.Agents < 3 {
		return ""
	}
	return fmt.Sprintf("zone-%d", i%3+1)
}
