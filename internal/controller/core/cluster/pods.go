package cluster

import (
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// lingers is the longest grace period for which Rollcall lets the clients of a pod that is being
// deleted wait for its end. If the grace period is longer and the pod hangs, Rollcall moves them.
const lingers = time.Minute

// Pod is a server, as Kubernetes knows it.
type Pod struct {
	Name string    `snapshot:"Name"` // "namespace/pod"
	UID  types.UID `snapshot:"UID"`
	Node string    `snapshot:"Node"`
	// IP is its address, and Address the host:port that Rollcall probes. Either is empty if it
	// isn't known, or can't be reached.
	IP      string `snapshot:"IP"`
	Address string `snapshot:"Address"`
	// Accepting is the value of AcceptingLabel, and Labelled tells whether the pod has the label.
	Accepting string `snapshot:"Accepting"`
	Labelled  bool   `snapshot:"Labelled"`
	// Gate is the status of the condition AcceptingGate. It is empty if nobody has set it. Gated
	// tells whether the pod has the readiness gate.
	Gate  corev1.ConditionStatus `snapshot:"Gate"`
	Gated bool                   `snapshot:"Gated"`
	Ready bool                   `snapshot:"Ready"`
	// Begun tells whether the pod was ready at least once since its containers started.
	Begun bool `snapshot:"Begun"`
	// Running tells whether all containers run. Restarts is how often they were restarted.
	Running     bool  `snapshot:"Running"`
	Restarts    int32 `snapshot:"Restarts"`
	Terminating bool  `snapshot:"Terminating"`
	Paused      bool  `snapshot:"Paused"`
	// Lingers tells whether a pod that is being deleted can keep its clients for longer than
	// lingers.
	Lingers bool `snapshot:"Lingers"`
	// Revision is the revision of the pod template. Created is in Unix seconds by the API
	// server's clock, and only compared with other pods.
	Revision string `snapshot:"Revision"`
	Created  int64  `snapshot:"Created"`
	// Owner is the workload that controls the pod. Its UID is empty if there is none.
	Owner Owner `snapshot:"Owner"`
}

// Owner is a workload that controls pods, such as a ReplicaSet.
type Owner struct {
	APIVersion string    `json:"apiVersion"`
	Kind       string    `json:"kind"`
	Name       string    `json:"name"`
	UID        types.UID `json:"uid"`
}

// PodOf reads a pod.
func PodOf(p *corev1.Pod) Pod {
	s := Pod{
		Name: p.Namespace + "/" + p.Name, UID: p.UID, Node: p.Spec.NodeName, IP: p.Status.PodIP,
		Terminating: p.DeletionTimestamp != nil, Created: p.CreationTimestamp.Unix(),
	}
	if grace := p.DeletionGracePeriodSeconds; s.Terminating && grace != nil {
		s.Lingers = time.Duration(*grace)*time.Second > lingers
	}
	s.Accepting, s.Labelled = p.Labels[v1alpha1.AcceptingLabel]
	s.Gate, s.Gated = v1alpha1.GateOf(p), v1alpha1.Gated(p)
	for _, label := range []string{appsv1.ControllerRevisionHashLabelKey, appsv1.DefaultDeploymentUniqueLabelKey, rolloutHash} {
		if r, ok := p.Labels[label]; ok {
			s.Revision = r
		}
	}
	_, s.Paused = p.Annotations[v1alpha1.PausedAnnotation]
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			s.Ready = c.Status == corev1.ConditionTrue
			s.Begun = s.Ready || ran(p, c.LastTransitionTime)
		}
	}
	s.Running = len(p.Status.ContainerStatuses) > 0
	for i := range p.Status.ContainerStatuses {
		c := &p.Status.ContainerStatuses[i]
		s.Running, s.Restarts = s.Running && c.State.Running != nil, s.Restarts+c.RestartCount
	}
	if of := metav1.GetControllerOfNoCopy(p); of != nil {
		s.Owner = Owner{of.APIVersion, of.Kind, of.Name, of.UID}
	}
	return s
}

// ran tells whether all containers of a pod were running before a time, and still are. If a pod
// isn't ready, and its condition Ready is older than its running containers, it has never been
// ready.
func ran(p *corev1.Pod, at metav1.Time) bool {
	for _, c := range p.Status.ContainerStatuses {
		if c.State.Running == nil || !c.State.Running.StartedAt.Before(&at) {
			return false
		}
	}
	return len(p.Status.ContainerStatuses) > 0
}

// Workload returns the kind and the name of a pod's workload. It leaves out the revision in the
// name of a ReplicaSet, so all ReplicaSets of a Deployment get the same name.
func (p Pod) Workload() string {
	return p.Owner.Kind + " " + strings.TrimSuffix(p.Owner.Name, "-"+p.Revision)
}

// Finished tells whether all containers of a pod have ended for good.
func Finished(p *corev1.Pod) bool { return pods.IsFinished(p) }

// Other tells whether an incarnation belongs to another pod with the same name. A heartbeat
// server's incarnation begins with the UID of its pod.
func (p Pod) Other(incarnation string) bool {
	uid, _, _ := strings.Cut(incarnation, ".")
	return len(uid) == len(p.UID) && uid != string(p.UID)
}
