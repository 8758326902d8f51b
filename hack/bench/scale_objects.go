//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	"golang.org/x/sync/errgroup"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	kube "sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/defaults"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	rollcallNamespace = installation.Namespace
	// zoneCount is the number of failure domains. Nodes and servers are spread evenly over them.
	zoneCount = 3
	// maxConcurrentAPIRequests is how many requests to the API server are in flight.
	maxConcurrentAPIRequests = 32
	// nodeStatusInterval is how often a kubelet updates its Node when nothing has changed.
	nodeStatusInterval = 5 * time.Minute
	// heartbeatServerCount is the number of heartbeat servers. They are spread over the zones.
	heartbeatServerCount = 2 * zoneCount
	// appNamespace is the namespace of the Service whose pods are watched, and appName the name of its
	// Presence.
	appNamespace, appName = "shop", "web"
)

func zoneName(i int) string { return fmt.Sprintf("zone-%d", i%zoneCount+1) }
func nodeName(i int) string { return fmt.Sprintf("node-%d", i) }

// podTemplate describes a kind of pod. Each node has at most one pod of each kind.
type podTemplate struct {
	namespace, name string
	labels          map[string]string
	port            corev1.ContainerPort
	subnetOctet     int // the second byte of the pods' IP addresses
}

func (k podTemplate) podIP(nodeIndex int) string {
	return fmt.Sprintf("10.%d.%d.%d", k.subnetOctet, nodeIndex>>8, nodeIndex&255)
}

func rollcallPodTemplate(component, port string, number int32, network int) podTemplate {
	return podTemplate{
		rollcallNamespace, component, map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": component, v1alpha1.AcceptingLabel: "true"},
		corev1.ContainerPort{Name: port, ContainerPort: number}, network,
	}
}

var (
	agentPodTemplate  = rollcallPodTemplate("agent", "gossip", 7946, 1)
	serverPodTemplate = rollcallPodTemplate("server", "mqtt", 1883, 2)
	webPodTemplate    = podTemplate{appNamespace, appName, map[string]string{"app": appName, v1alpha1.AcceptingLabel: "true"}, corev1.ContainerPort{Name: "http", ContainerPort: 8080}, 3}
)

// clusterObjects holds the Kubernetes objects of an installation: the nodes, the pods of the agents and
// heartbeat servers, and the pods and Presence of one monitored Service. For each kind of pod, pod i runs on
// node i.
type clusterObjects struct {
	clusterSize
	api          kube.Client
	probeTargets []probeTarget
}

func createClusterObjects(ctx context.Context, plane *controlplane.ControlPlane, s clusterSize) (*clusterObjects, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return nil, err
	}
	if err := plane.InstallCRDs(ctx, filepath.Join(root, "config", "crd", "bases")); err != nil {
		return nil, err
	}
	log.SetLogger(logr.Discard()) // otherwise, controller-runtime prints a warning
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	api, err := kube.New(plane.AdminConfig(), kube.Options{Scheme: scheme})
	if err != nil {
		return nil, err
	}
	for _, name := range []string{rollcallNamespace, appNamespace, corev1.NamespaceNodeLease} {
		err := api.Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
		if err != nil && !apierrors.IsAlreadyExists(err) {
			return nil, err
		}
	}
	presence := &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: appNamespace, Name: appName},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": appName}}, Port: intstr.FromString(webPodTemplate.port.Name),
			Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}},
	}
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: appNamespace, Name: appName},
		Spec:       corev1.ServiceSpec{Selector: webPodTemplate.labels, Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromString(webPodTemplate.port.Name)}}},
	}
	if err := errors.Join(api.Create(ctx, presence), api.Create(ctx, service)); err != nil {
		return nil, err
	}
	o := &clusterObjects{clusterSize: s, api: api, probeTargets: make([]probeTarget, heartbeatServerCount+s.pods)}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentAPIRequests)
	for i := range s.nodes {
		group.Go(func() error { return o.createNode(ctx, i) })
		group.Go(func() error {
			_, err := o.createPod(ctx, agentPodTemplate, i)
			return err
		})
	}
	for i := range o.probeTargets {
		group.Go(func() (err error) {
			if i < heartbeatServerCount {
				o.probeTargets[i], err = o.createPod(ctx, serverPodTemplate, i)
				o.probeTargets[i].incarnation += ".1" // the suffix identifies the first server process that runs in the pod
				return err
			}
			o.probeTargets[i], err = o.createPod(ctx, webPodTemplate, i-heartbeatServerCount)
			o.probeTargets[i].isServicePod = true
			return err
		})
	}
	return o, group.Wait()
}

func (o *clusterObjects) createNode(ctx context.Context, i int) error {
	now := metav1.Now()
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: nodeName(i), Labels: map[string]string{corev1.LabelTopologyZone: zoneName(i), corev1.LabelHostname: nodeName(i)}},
		Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
			Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady", LastHeartbeatTime: now, LastTransitionTime: now,
		}}},
	}
	if err := o.api.Create(ctx, node); err != nil {
		return err
	}
	return o.api.Create(ctx, &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Namespace: corev1.NamespaceNodeLease, Name: nodeName(i)},
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity: new(nodeName(i)), LeaseDurationSeconds: new(int32(40)), RenewTime: new(metav1.NowMicro()),
		},
	})
}

// createPod creates a running pod on a node.
func (o *clusterObjects) createPod(ctx context.Context, k podTemplate, nodeIndex int) (probeTarget, error) {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: k.namespace, Name: fmt.Sprintf("%s-%d", k.name, nodeIndex), Labels: k.labels},
		Spec: corev1.PodSpec{
			NodeName:   nodeName(nodeIndex),
			Containers: []corev1.Container{{Name: k.name, Image: k.name, Ports: []corev1.ContainerPort{k.port}}},
		},
	}
	err := installation.CreateRunningPod(ctx, o.api, pod, k.podIP(nodeIndex))
	return probeTarget{
		name: k.namespace + "/" + pod.Name, address: fmt.Sprintf("%s:%d", k.podIP(nodeIndex), k.port.ContainerPort), incarnation: string(pod.UID), nodeIndex: nodeIndex,
	}, err
}

// runKubeletHeartbeats updates the status of one Node after the other, as kubelets do, until ctx ends. It
// skips the nodes of the failed zone.
func (o *clusterObjects) runKubeletHeartbeats(ctx context.Context, failed *atomic.Bool) error {
	tick := time.NewTicker(nodeStatusInterval / time.Duration(o.nodes))
	defer tick.Stop()
	for i := 0; ; i = (i + 1) % o.nodes {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if failed.Load() && inFailedZone(i) {
			continue
		}
		patch := fmt.Sprintf(`{"status":{"conditions":[{"type":"Ready","lastHeartbeatTime":%q}]}}`, time.Now().UTC().Format(time.RFC3339))
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: nodeName(i)}}
		err := o.api.Status().Patch(ctx, node, kube.RawPatch(types.StrategicMergePatchType, []byte(patch)))
		if err != nil && ctx.Err() == nil {
			return fmt.Errorf("updating node %d: %w", i, err)
		}
	}
}

// areNodesAndPodsAlive reports whether the controller counts all nodes, heartbeat servers and pods as alive.
func (o *clusterObjects) areNodesAndPodsAlive(ctx context.Context) bool {
	for _, of := range []struct {
		namespace, name string
		want            int
	}{{rollcallNamespace, defaults.Nodes, o.nodes}, {rollcallNamespace, defaults.Servers, heartbeatServerCount}, {appNamespace, appName, o.pods}} {
		if p, ok := o.getPresence(ctx, of.namespace, of.name); !ok || int(p.Status.Counts.Alive) != of.want {
			return false
		}
	}
	return true
}

// isFailoverStopped reports whether the Presence of the pods has the condition Frozen.
func (o *clusterObjects) isFailoverStopped(ctx context.Context) bool {
	p, ok := o.getPresence(ctx, appNamespace, appName)
	return ok && meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionFrozen)
}

// countFailovers returns the number of Failover objects for the monitored pods.
func (o *clusterObjects) countFailovers(ctx context.Context) (int, error) {
	var all v1alpha1.FailoverList
	err := o.api.List(ctx, &all, kube.InNamespace(appNamespace))
	return len(all.Items), err
}

func (o *clusterObjects) getPresence(ctx context.Context, namespace, name string) (p v1alpha1.Presence, ok bool) {
	err := o.api.Get(ctx, kube.ObjectKey{Namespace: namespace, Name: name}, &p)
	return p, err == nil
}
