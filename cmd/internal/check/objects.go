package check

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

const (
	// appName is the name of the Service and of its Presence.
	appName = "web"
	// hungPod is the pod that hangs, and workingPod the one that takes its client.
	hungPod, workingPod, clientPod = "web-0", "web-1", "client"
	// sparePod lets Rollcall hand a request over, which it never does to the last pod that works.
	sparePod = "web-2"
	// severAfter keeps the check short.
	severAfter = 4 * time.Second
	// podLifetimeSeconds ends the pods of a check that was killed before it could remove them.
	podLifetimeSeconds = 600
)

// NewClient returns a client for the kinds that the check uses. It needs no discovery, which fails while an
// aggregated API is down.
func NewClient(config *rest.Config) (client.Client, error) {
	scheme, err := newScheme()
	if err != nil {
		return nil, err
	}
	mapper := meta.NewDefaultRESTMapper(nil)
	mapper.Add(corev1.SchemeGroupVersion.WithKind("Namespace"), meta.RESTScopeRoot)
	for version, kinds := range map[schema.GroupVersion][]string{
		corev1.SchemeGroupVersion:      {"Pod", "Service", "Secret", "ServiceAccount", "Event"},
		appsv1.SchemeGroupVersion:      {"DaemonSet"},
		discoveryv1.SchemeGroupVersion: {"EndpointSlice"},
		v1alpha1.GroupVersion:          {"Presence", "Failover"},
	} {
		for _, kind := range kinds {
			mapper.Add(version.WithKind(kind), meta.RESTScopeNamespace)
		}
	}
	config = rest.CopyConfig(config)
	config.QPS = -1
	return client.New(config, client.Options{Scheme: scheme, Mapper: mapper})
}

func newScheme() (*runtime.Scheme, error) {
	scheme, builder := runtime.NewScheme(), runtime.NewSchemeBuilder(corev1.AddToScheme, appsv1.AddToScheme, discoveryv1.AddToScheme, v1alpha1.AddToScheme)
	return scheme, builder.AddToScheme(scheme)
}

func (c *checker) objectMeta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: c.Namespace, Name: name}
}

// podSet is the pods of the check's Service, with the words that the report uses for them.
type podSet struct {
	names                 []string
	count, all, answering string
}

func (c *checker) pods() podSet {
	if c.installation.handsOver() {
		return podSet{names: []string{hungPod, workingPod, sparePod}, count: "three", all: "all three", answering: "another pod"}
	}
	return podSet{names: []string{hungPod, workingPod}, count: "two", all: "both", answering: workingPod}
}

func podLabels(component string) map[string]string {
	return map[string]string{pods.NameLabel: "rollcall-check", pods.ComponentLabel: component}
}

func (c *checker) newService() *corev1.Service {
	return &corev1.Service{ObjectMeta: c.objectMeta(appName), Spec: corev1.ServiceSpec{Selector: podLabels(appName), Ports: []corev1.ServicePort{{Port: testapp.Port}}}}
}

// newPresence returns the README's Presence with a short deadline. In an installation that only observes, its mode is
// Off, because advice raises an alert.
func (c *checker) newPresence() *v1alpha1.Presence {
	p := &v1alpha1.Presence{ObjectMeta: c.objectMeta(appName), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: podLabels(appName)}, Port: intstr.FromInt32(testapp.Port),
		Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
	}}}
	p.Labels = map[string]string{v1alpha1.InstallationLabel: c.SystemNamespace}
	// A severer without the privileges of handover resets a waiting client only after runningRequestsAfter.
	deadline := &metav1.Duration{Duration: severAfter}
	p.Spec.Servers.Failover.Sever.After, p.Spec.Servers.Failover.Sever.RunningRequestsAfter = deadline, deadline
	if c.installation.handsOver() {
		p.Spec.Servers.Failover.Handover = v1alpha1.HandoverHTTP
	}
	if c.installation.hasFlag("observe-only") {
		p.Spec.Servers.Failover.Mode = v1alpha1.ModeOff
	}
	return p
}

// newPod returns a pod that runs "rollcall check-pod". It takes its image, its users and its nodes from the
// agents, whose settings work in this cluster, and passes the Pod Security level restricted.
func (c *checker) newPod(name, component string, args ...string) *corev1.Pod {
	agent := &c.installation.agents.Spec.Template.Spec
	container := corev1.Container{
		Name: component, Image: agent.Containers[0].Image, ImagePullPolicy: agent.Containers[0].ImagePullPolicy, Args: append([]string{"check-pod"}, args...),
		SecurityContext: agent.Containers[0].SecurityContext, TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
		Resources: corev1.ResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("10m"), corev1.ResourceMemory: resource.MustParse("32Mi")},
			Limits:   corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("128Mi")},
		},
	}
	pod := &corev1.Pod{ObjectMeta: c.objectMeta(name), Spec: corev1.PodSpec{
		Containers: []corev1.Container{container}, RestartPolicy: corev1.RestartPolicyNever, ServiceAccountName: appName,
		ActiveDeadlineSeconds: new(int64(podLifetimeSeconds)), TerminationGracePeriodSeconds: new(int64(1)),
		AutomountServiceAccountToken: new(false), EnableServiceLinks: new(false),
		ShareProcessNamespace: new(true), // the first process of a namespace can't stop itself
		ImagePullSecrets:      agent.ImagePullSecrets, NodeSelector: agent.NodeSelector, Affinity: agent.Affinity, Tolerations: c.installation.tolerations,
		SecurityContext: agent.SecurityContext,
	}}
	pod.Labels, pod.Annotations = podLabels(component), map[string]string{}
	maps.Copy(pod.Labels, meshOptOuts(c.installation.agents.Spec.Template.Labels))
	maps.Copy(pod.Annotations, meshOptOuts(c.installation.agents.Spec.Template.Annotations))
	return pod
}

// meshOptOuts returns the labels or annotations with which the chart keeps sidecars out of a pod. A sidecar would
// keep the client's pod from ending.
func meshOptOuts(all map[string]string) map[string]string {
	keys := []string{"sidecar.istio.io/inject", "istio.io/dataplane-mode", "kuma.io/sidecar-injection", "linkerd.io/inject", "consul.hashicorp.com/connect-inject"}
	all = maps.Clone(all)
	maps.DeleteFunc(all, func(key, _ string) bool { return !slices.Contains(keys, key) })
	return all
}
