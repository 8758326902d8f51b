//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	"golang.org/x/sync/errgroup"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	kube "sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/controlplane/registry"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	rollcallNamespace = installation.Namespace
	// zoneCount is the number of failure domains. Nodes and servers are spread evenly over them.
	zoneCount = 3
	// maxConcurrentAPIRequests is how many requests to the API server are in flight.
	maxConcurrentAPIRequests = 32
	// maxPendingObjects is how many objects the benchmark builds before it writes them.
	maxPendingObjects = 1000
	// nodeStatusInterval is how often a kubelet updates its Node when nothing has changed.
	nodeStatusInterval = 5 * time.Minute
	// heartbeatServerCount is the number of heartbeat servers. They are spread over the zones.
	heartbeatServerCount = 2 * zoneCount
	// appNamespace is the namespace of the large workload, and appName the name of its Presence.
	appNamespace, appName = "shop", "web"
)

func zoneName(i int) string { return fmt.Sprintf("zone-%d", i%zoneCount+1) }
func nodeName(i int) string { return fmt.Sprintf("node-%d", i) }

// clusterObjects holds the Kubernetes objects of a cluster: the nodes, the pods of the agents and heartbeat
// servers, and the applications. The pods take the nodes in turn.
type clusterObjects struct {
	clusterSize
	api          kube.Client
	registry     *registry.Registry
	apps         []*workload // the large one, the other watched ones, and the unwatched ones
	podCount     int
	probeTargets []probeTarget
}

func createClusterObjects(ctx context.Context, plane *controlplane.ControlPlane, stored *registry.Registry, s clusterSize) (*clusterObjects, error) {
	root, err := assets.RepoRoot()
	if err != nil {
		return nil, err
	}
	if err := plane.InstallCRDs(filepath.Join(root, "config", "crd", "bases")); err != nil {
		return nil, err
	}
	log.SetLogger(logr.Discard()) // otherwise, controller-runtime prints a warning
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	config := plane.AdminConfig()
	config.QPS = -1
	api, err := kube.New(config, kube.Options{Scheme: scheme})
	if err != nil {
		return nil, err
	}
	o := &clusterObjects{clusterSize: s, api: api, registry: stored}
	agents := o.newWorkload(rollcallNamespace, "agent", s.nodes)
	agents.labels, agents.port = rollcallLabels("agent"), corev1.ContainerPort{Name: "gossip", ContainerPort: 7946}
	servers := o.newWorkload(rollcallNamespace, "server", heartbeatServerCount)
	servers.labels, servers.port, servers.isWatched = rollcallLabels("server"), corev1.ContainerPort{Name: "mqtt", ContainerPort: 1883}, true
	o.apps = append(o.apps, o.newWorkload(appNamespace, appName, s.pods))
	workloads := s.presences + s.unwatchedPods/podsPerWorkload
	for i := range workloads {
		namespace := fmt.Sprint("team-", i%max(1, workloads/workloadsPerNamespace))
		o.apps = append(o.apps, o.newWorkload(namespace, fmt.Sprint("app-", i), podsPerWorkload))
	}
	for _, w := range o.apps[:1+s.presences] {
		w.isWatched = true
	}
	if err := o.writeObjects(ctx, append([]*workload{agents, servers}, o.apps...)); err != nil {
		return nil, err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentAPIRequests)
	for _, w := range o.apps[:1+s.presences] {
		group.Go(func() error { return api.Create(ctx, w.presence()) })
	}
	return o, group.Wait()
}

func (o *clusterObjects) newWorkload(namespace, name string, pods int) *workload {
	w := &workload{namespace: namespace, name: name, labels: appLabels(name), port: corev1.ContainerPort{Name: "http", ContainerPort: 8080}, firstPod: o.podCount}
	for range pods {
		w.podUIDs = append(w.podUIDs, uuid.NewUUID())
	}
	o.podCount += pods
	return w
}

func (o *clusterObjects) nodeOf(w *workload, pod int) int { return (w.firstPod + pod) % o.nodes }

func (o *clusterObjects) runningPod(w *workload, i int) *corev1.Pod {
	return w.runningPod(i, nodeName(o.nodeOf(w, i)))
}

func (o *clusterObjects) probeTarget(w *workload, i int) probeTarget {
	t := probeTarget{
		name: w.namespace + "/" + w.podName(i), address: fmt.Sprintf("%s:%d", w.podIP(i), w.port.ContainerPort), incarnation: string(w.podUIDs[i]),
		nodeIndex: o.nodeOf(w, i), isServicePod: w.namespace != rollcallNamespace,
	}
	if !t.isServicePod {
		t.incarnation += ".1" // the suffix identifies the first server process that runs in the pod
	}
	return t
}

// writeObjects writes the nodes, and the objects of the workloads.
func (o *clusterObjects) writeObjects(ctx context.Context, workloads []*workload) error {
	var pending []kube.Object
	for i := range o.nodes {
		pending = append(pending, newNode(i), newNodeLease(i))
	}
	namespaces := map[string]bool{}
	for _, w := range workloads {
		if !namespaces[w.namespace] {
			namespaces[w.namespace] = true
			pending = append(pending, &corev1.Namespace{ObjectMeta: newObjectMeta("", w.namespace, nil)})
		}
		if pending = append(pending, w.service()); w.isWatched {
			pending = append(pending, w.replicaSet())
		}
		for i := range w.podUIDs {
			if pending = append(pending, o.runningPod(w, i)); i%endpointsPerSlice == 0 {
				pending = append(pending, w.slice(i, true))
			}
			if w.isWatched {
				o.probeTargets = append(o.probeTargets, o.probeTarget(w, i))
			}
		}
		if len(pending) >= maxPendingObjects {
			if err := o.registry.Put(ctx, pending...); err != nil {
				return err
			}
			pending = nil
		}
	}
	return o.registry.Put(ctx, pending...)
}

func newNode(i int) *corev1.Node {
	now := metav1.Now()
	return &corev1.Node{
		ObjectMeta: newObjectMeta("", nodeName(i), map[string]string{
			corev1.LabelTopologyZone: zoneName(i), corev1.LabelTopologyRegion: "region-1", corev1.LabelHostname: nodeName(i),
			corev1.LabelOSStable: "linux", corev1.LabelArchStable: "amd64", corev1.LabelInstanceTypeStable: "standard-16",
		}),
		Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
			Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady", LastHeartbeatTime: now, LastTransitionTime: now,
		}}},
	}
}

func newNodeLease(i int) *coordinationv1.Lease {
	return &coordinationv1.Lease{
		ObjectMeta: newObjectMeta(corev1.NamespaceNodeLease, nodeName(i), nil),
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: new(nodeName(i)), LeaseDurationSeconds: new(int32(40)), RenewTime: new(metav1.NowMicro())},
	}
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

// isSettled reports whether the controller counts all nodes, heartbeat servers and pods as alive, and has
// measured their answer times.
func (o *clusterObjects) isSettled(ctx context.Context) bool {
	if p, ok := o.getPresence(ctx, appNamespace, appName); !ok || !meta.IsStatusConditionFalse(p.Status.Conditions, v1alpha1.ConditionCalibrating) {
		return false // don't list all Presences yet
	}
	var all v1alpha1.PresenceList
	if o.api.List(ctx, &all) != nil {
		return false
	}
	alive := 0
	for _, p := range all.Items {
		if !meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionCalibrating) {
			alive += int(p.Status.Counts.Alive)
		}
	}
	return alive == o.nodes+len(o.probeTargets)
}

// isFailoverStopped reports whether the Presence of the pods has the condition Frozen.
func (o *clusterObjects) isFailoverStopped(ctx context.Context) bool {
	p, ok := o.getPresence(ctx, appNamespace, appName)
	return ok && meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionFrozen)
}

// countFailovers returns the number of Failover objects for the monitored pods. It prints each one, because
// there should be none.
func (o *clusterObjects) countFailovers(ctx context.Context) (int, error) {
	var all v1alpha1.FailoverList
	err := o.api.List(ctx, &all)
	ofPods := slices.DeleteFunc(all.Items, func(fo v1alpha1.Failover) bool { return fo.Namespace == rollcallNamespace })
	for i := range ofPods {
		fo := &ofPods[i]
		fmt.Fprintf(os.Stderr, "%s  Failover %s/%s: %s\n", fo.CreationTimestamp.Format(time.TimeOnly), fo.Namespace, fo.Name, fo.Spec.Evidence)
	}
	return len(ofPods), err
}

func (o *clusterObjects) getPresence(ctx context.Context, namespace, name string) (p v1alpha1.Presence, ok bool) {
	err := o.api.Get(ctx, kube.ObjectKey{Namespace: namespace, Name: name}, &p)
	return p, err == nil
}
