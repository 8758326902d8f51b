package core

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// minOutagesForShards is how many nodes must have failed before the Failovers of their pods go to fewer severers.
const minOutagesForShards = 10

// setNodeShard spares most severers the new Failover of a pod that has died with its node, if many nodes have failed.
// The API server would send thousands of these Failovers to thousands of severers.
//
// The severer of the pod's node still gets it, because the pod may hang when the node returns. No order for another
// node can follow: the Failover names the pod's UID. The severers of the Presence's other pods would only use it to
// report their counts sooner, for the estimate in status.moved.
func setNodeShard(fo *v1alpha1.Failover, r *assess.Result) {
	podKey := fo.Namespace + "/" + fo.Spec.Server
	if len(r.OutagesByNode) < minOutagesForShards || fo.Spec.Reason != v1alpha1.FailoverDead || !r.IsServicePod(podKey) {
		return
	}
	if pod, exists := r.Pod(podKey); exists && string(pod.UID) == fo.Spec.Incarnation && r.OutagesByNode[pod.Node].Cause != "" {
		metav1.SetMetaDataLabel(&fo.ObjectMeta, pods.NodeShardLabel, pods.NodeShardOf(pod.Node))
	}
}
