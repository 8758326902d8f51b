package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// longGracePeriodThreshold is the termination grace period above which Rollcall moves the clients of a hung,
// terminating pod. With a shorter grace period, the clients wait until the pod is killed.
const longGracePeriodThreshold = time.Minute

// usualStartTime is how long most pods take at most to become Ready.
const usualStartTime = 2 * time.Minute

// Pod holds the fields of a Kubernetes pod that the controller uses.
type Pod struct {
	Name string // "namespace/pod"
	UID  types.UID
	Node string
	// IP is the pod's address, and ProbeAddress is the host:port that Rollcall probes. Each is empty if it isn't
	// known, or can't be reached.
	IP           string
	ProbeAddress string
	// AcceptingLabelValue is the value of AcceptingLabel, and HasAcceptingLabel reports whether the pod has the label.
	AcceptingLabelValue string
	HasAcceptingLabel   bool
	// ReadinessGateStatus is the status of the condition AcceptingGate, and empty if the condition isn't set.
	// HasReadinessGate is true if the pod has the readiness gate.
	ReadinessGateStatus corev1.ConditionStatus
	HasReadinessGate    bool
	Ready               bool
	// WasEverReady reports whether the pod was ready at least once since its containers started.
	WasEverReady bool
	// BecameReadyLate is true if the pod last became Ready long after its creation, so probably not for the first time.
	BecameReadyLate bool
	// Running reports whether all containers run. Restarts is how often they were restarted.
	Running             bool
	Restarts            int32
	Terminating         bool
	HasPausedAnnotation bool
	// AwaitsStartupProbe is true if a container runs, and hasn't passed its startupProbe. IsUnreadyAfterRestart is
	// true if a container that was restarted runs, and isn't ready.
	AwaitsStartupProbe    bool
	IsUnreadyAfterRestart bool
	// HasLongGracePeriod is true if the pod is terminating and can keep its clients for longer than
	// longGracePeriodThreshold.
	HasLongGracePeriod bool
	// TemplateRevision is the revision hash of the pod template. CreatedUnix is the pod's creation time in
	// Unix seconds. It comes from the API server's clock, so it is only compared between pods.
	TemplateRevision string
	CreatedUnix      int64
	// Owner is the workload that controls the pod. Its UID is empty if there is none.
	Owner OwnerRef
	// HasReadinessProbe is true if a container has a readiness probe or a startup probe, and so gets no clients before it listens.
	HasReadinessProbe bool
	// RuntimeClass is empty if the pod uses the node's default runtime.
	RuntimeClass string
	// HasPreStop is true if a container has a preStop hook.
	HasPreStop bool
	// HasIdentity is true if the pod may have data or a role of its own: see pods.HasIdentity.
	HasIdentity bool
	// PolicyKey is a checksum of pods.OwnLabels and the ServiceAccount. Pods with the same key have the same
	// NetworkPolicies.
	PolicyKey      uint64
	ServiceAccount string
}

// OwnerRef is a workload that controls pods, such as a ReplicaSet.
type OwnerRef struct {
	APIVersion string    `json:"apiVersion"`
	Kind       string    `json:"kind"`
	Name       string    `json:"name"`
	UID        types.UID `json:"uid"`
}

// PodOf extracts the fields that the controller uses from a Kubernetes pod.
func PodOf(p *corev1.Pod) Pod {
	s := Pod{
		Name: p.Namespace + "/" + p.Name, UID: p.UID, Node: p.Spec.NodeName, IP: p.Status.PodIP,
		Terminating: p.DeletionTimestamp != nil, CreatedUnix: p.CreationTimestamp.Unix(),
		HasIdentity: pods.HasIdentity(p), PolicyKey: policyKeyOf(p), ServiceAccount: p.Spec.ServiceAccountName,
	}
	if grace := p.DeletionGracePeriodSeconds; s.Terminating && grace != nil {
		s.HasLongGracePeriod = time.Duration(*grace)*time.Second > longGracePeriodThreshold
	}
	if p.Spec.RuntimeClassName != nil {
		s.RuntimeClass = *p.Spec.RuntimeClassName
	}
	s.HasPreStop = slices.ContainsFunc(p.Spec.Containers, hasPreStop)
	s.AcceptingLabelValue, s.HasAcceptingLabel = p.Labels[v1alpha1.AcceptingLabel]
	s.HasReadinessProbe = slices.ContainsFunc(p.Spec.Containers, delaysReadiness)
	s.ReadinessGateStatus, s.HasReadinessGate = v1alpha1.GateOf(p), v1alpha1.Gated(p)
	for _, label := range []string{appsv1.ControllerRevisionHashLabelKey, appsv1.DefaultDeploymentUniqueLabelKey, rolloutHashLabel} {
		if r, ok := p.Labels[label]; ok {
			s.TemplateRevision = r
		}
	}
	_, s.HasPausedAnnotation = p.Annotations[v1alpha1.PausedAnnotation]
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			s.Ready = c.Status == corev1.ConditionTrue
			s.WasEverReady = s.Ready || containersRunningBefore(p, c.LastTransitionTime)
			s.BecameReadyLate = s.Ready && c.LastTransitionTime.Sub(p.CreationTimestamp.Time) > usualStartTime
		}
	}
	s.Running = len(p.Status.ContainerStatuses) > 0
	for i := range p.Status.ContainerStatuses {
		c := &p.Status.ContainerStatuses[i]
		s.Running, s.Restarts = s.Running && c.State.Running != nil, s.Restarts+c.RestartCount
		if c.State.Running != nil && !s.Ready {
			s.IsUnreadyAfterRestart = s.IsUnreadyAfterRestart || c.RestartCount > 0 && !c.Ready
		}
	}
	// Check the init containers too, because a sidecar is an init container and can restart at any time.
	if !s.Ready {
		s.AwaitsStartupProbe = slices.ContainsFunc(p.Status.ContainerStatuses, awaitsStartupProbe) ||
			slices.ContainsFunc(p.Status.InitContainerStatuses, awaitsStartupProbe)
	}
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil {
		s.Owner = OwnerRef{owner.APIVersion, owner.Kind, owner.Name, owner.UID}
	}
	return s
}

// policyKeyOf adds up one hash for each label, so the order of the map doesn't matter.
func policyKeyOf(p *corev1.Pod) uint64 {
	sum := xxhash.Sum64String(p.Spec.ServiceAccountName)
	for key, value := range p.Labels {
		if !pods.IsGeneratedLabel(key) {
			var label xxhash.Digest
			label.ResetWithSeed(xxhash.Sum64String(key))
			_, _ = label.WriteString(value) // a hash never fails
			sum += label.Sum64()
		}
	}
	return sum
}

func hasPreStop(c corev1.Container) bool { return c.Lifecycle != nil && c.Lifecycle.PreStop != nil }

// delaysReadiness ignores the proxy of a mesh, whose probe says nothing about the application.
func delaysReadiness(c corev1.Container) bool {
	return (c.ReadinessProbe != nil || c.StartupProbe != nil) && !pods.IsMeshProxy(c)
}

func awaitsStartupProbe(c corev1.ContainerStatus) bool {
	return c.State.Running != nil && c.Started != nil && !*c.Started
}

// containersRunningBefore reports whether all containers of a pod are running and started before the given
// time. Callers pass the last transition of the Ready condition: if an unready pod's containers started after
// that transition, the pod hasn't been ready since they started.
func containersRunningBefore(p *corev1.Pod, at metav1.Time) bool {
	for _, c := range p.Status.ContainerStatuses {
		if c.State.Running == nil || !c.State.Running.StartedAt.Before(&at) {
			return false
		}
	}
	return len(p.Status.ContainerStatuses) > 0
}

// WorkloadName returns the kind and the name of a pod's workload. It leaves out the revision in the
// name of a ReplicaSet, so all ReplicaSets of a Deployment get the same name.
func (p Pod) WorkloadName() string {
	return p.Owner.Kind + " " + strings.TrimSuffix(p.Owner.Name, "-"+p.TemplateRevision)
}

// IsPodFinished reports whether all containers of a pod have ended for good.
func IsPodFinished(p *corev1.Pod) bool { return pods.IsFinished(p) }

// IsOtherPodsIncarnation reports whether an incarnation, the ID of one run of a pod, belongs to a
// different pod with the same name. The incarnation of a heartbeat server begins with the UID of its pod.
func (p Pod) IsOtherPodsIncarnation(incarnation string) bool {
	uid, _, _ := strings.Cut(incarnation, ".")
	return len(uid) == len(p.UID) && uid != string(p.UID)
}
