package chart

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	diff "github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/prestop"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// preStopCase is a new pod with the label app=web, and the objects around it. All fields but the last two are YAML.
type preStopCase struct {
	name string
	// namespace has its labels. services has the labels of each Service that selects the pod, and others of those that don't.
	namespace        string
	services, others []string
	// kind is that of the workload, by default Deployment. workload has fields of its spec, by default two replicas.
	kind, workload string
	// containers has the fields of each container beside the usual ones. They are called c0, c1 and so on.
	containers        []string
	image             string
	spec, annotations string
	// added lists the containers that get the hook. Without it and skipped, the pod stays untouched.
	added   string
	skipped v1alpha1.PreStopEligibility
}

const (
	automatic, off = "rollcall.dev/mode: Automatic", `rollcall.dev/mode: "Off"`
	withPort       = "ports: [{containerPort: 8080}]"
	withOwnHook    = "lifecycle: {preStop: {exec: {command: [quit]}}}"
	withPostStart  = "lifecycle: {postStart: {exec: {command: [warm]}}}"
	withClaim      = "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"
	meshProxy      = "containers: [{name: mesh, image: mesh, " + restricted + "}]"
	nativeProxy    = "name: proxy, image: proxy, restartPolicy: Always, " + restricted
	copiedAdded    = `rollcall.dev/prestop-added: "5s: c0"`
	copiedSkipped  = "rollcall.dev/prestop-skipped: OnlyPod"
	// markedHere and the UID of an owner make a mark. The owner of each case's pod has the UID a.
	markedHere = ", rollcall.dev/prestop-mark: " + releaseNamespace + "/"
)

func rollingUpdate(replicas int, surge, unavailable string) string {
	return fmt.Sprintf("replicas: %d, strategy: {rollingUpdate: {maxSurge: %s, maxUnavailable: %s}}", replicas, surge, unavailable)
}

var (
	labelled = []string{automatic}
	withMesh = merged(usualWebhook, meshProxy)
)

var preStopCases = []preStopCase{
	{name: "a labelled Service", services: labelled, added: "c0"},
	{name: "two labelled Services", services: []string{automatic, automatic, ""}, added: "c0"},
	{name: "a label in lower case", services: []string{"rollcall.dev/mode: automatic"}, added: "c0"},
	{name: "a namespace in upper case", namespace: "rollcall.dev/mode: AUTOMATIC", services: []string{""}, added: "c0"},
	{name: "a labelled namespace", namespace: automatic, services: []string{""}, added: "c0"},
	{name: "an empty label in a labelled namespace", namespace: automatic, services: []string{`rollcall.dev/mode: ""`}},
	{name: "a labelled Service in a namespace that is off", namespace: off, services: labelled, added: "c0"},
	{name: "a pod with a port before its Service", namespace: automatic, others: []string{off}, containers: []string{withPort}, added: "c0"},
	{name: "a worker in a labelled namespace", namespace: automatic, others: []string{""}},
	{name: "an unlabelled Service beside a labelled one", services: []string{""}, others: labelled, containers: []string{withPort}},
	{name: "a namespace that advises", namespace: "rollcall.dev/mode: Advise", services: []string{""}, containers: []string{withPort}},
	{name: "a Service that is off", namespace: automatic, services: []string{off}, containers: []string{withPort, withPostStart, withOwnHook}},
	{name: "a Service that is off, with a mesh", namespace: automatic, services: []string{off}, containers: []string{withPort}, annotations: withMesh},
	{name: "a Service that is off, with Recreate", namespace: automatic, services: []string{off}, containers: []string{withPort}, workload: "strategy: {type: Recreate}"},
	{name: "a Service that advises", namespace: automatic, services: []string{"rollcall.dev/mode: Advise"}, containers: []string{withPort}},
	{name: "one of two Services is off", services: []string{automatic, off}},
	{name: "a Service without failover", services: []string{automatic + `, rollcall.dev/failover: "Off"`}},
	{name: "a namespace without failover", namespace: `rollcall.dev/failover: "false"`, services: labelled},
	{name: "a Service of another installation", services: []string{automatic + ", rollcall.dev/installation: other"}},
	{name: "a namespace of another installation", namespace: automatic + ", rollcall.dev/installation: other", services: []string{""}, containers: []string{withPort}},
	{name: "a Service that names this installation", services: []string{automatic + ", rollcall.dev/installation: " + releaseNamespace}, added: "c0"},

	{name: "an annotation opts out", services: labelled, annotations: `rollcall.dev/prestop: "Off"`},
	{name: "an unknown value opts out", services: labelled, annotations: "rollcall.dev/prestop: disabled"},
	{name: "a key in another case opts out", services: labelled, annotations: `rollcall.dev/preStop: "Off"`},
	{name: "an unknown mode of one Service opts out", services: []string{automatic, "rollcall.dev/mode: none"}},

	{name: "a proxy", services: labelled, containers: []string{withPostStart, withPort}, added: "c0,c1"},
	{name: "a native sidecar", services: labelled, spec: "initContainers: [{" + nativeProxy + "}]", added: "c0"},
	{name: "the default grace period, written out", services: labelled, spec: "terminationGracePeriodSeconds: 30", added: "c0"},
	{name: "no grace", services: labelled, spec: "terminationGracePeriodSeconds: 0", skipped: v1alpha1.PreStopOwnGracePeriod},
	{name: "more grace", services: labelled, spec: "terminationGracePeriodSeconds: 35", annotations: "team: shop", skipped: v1alpha1.PreStopOwnGracePeriod},
	{name: "a liveness probe's grace", services: labelled, containers: []string{"livenessProbe: {tcpSocket: {port: 80}, terminationGracePeriodSeconds: 8}"}, skipped: v1alpha1.PreStopOwnGracePeriod},
	{
		name: "the grace of a sidecar's startup probe", services: labelled, skipped: v1alpha1.PreStopOwnGracePeriod,
		spec: "initContainers: [{" + nativeProxy + ", startupProbe: {tcpSocket: {port: 80}, terminationGracePeriodSeconds: 30}}]",
	},
	{name: "hooks in all containers", services: labelled, containers: []string{withOwnHook, withOwnHook}, skipped: v1alpha1.PreStopOwnHook},
	{name: "a hook only in the server", services: labelled, containers: []string{withPort + ", " + withOwnHook, ""}, skipped: v1alpha1.PreStopOwnHook},
	{name: "a hook only in a sidecar", services: labelled, containers: []string{withPort, withOwnHook}, skipped: v1alpha1.PreStopPartialHook},
	{name: "a hook only in a native sidecar", services: labelled, spec: "initContainers: [{" + nativeProxy + ", " + withOwnHook + "}]", skipped: v1alpha1.PreStopPartialHook},

	{name: "a mesh's proxy", services: labelled, annotations: withMesh, added: "mesh,c0"},
	{name: "a mesh's proxy after Rollcall", services: labelled, annotations: merged(lastWebhook, meshProxy), added: "mesh,c0"},
	{name: "a container that Istio hasn't filled in", services: labelled, image: "auto", skipped: v1alpha1.PreStopPartialHook},
	{
		name: "Istio fills a container in after Rollcall", services: labelled, image: "auto", annotations: merged(lastWebhook, "containers: [{name: c0, image: proxy}]"),
		added: "c0",
	},
	{name: "a webhook adds a hook", services: labelled, annotations: merged(usualWebhook, "containers: [{name: c0, "+withOwnHook+"}]"), skipped: v1alpha1.PreStopOwnHook},
	{
		name: "a webhook merges a hook into Rollcall's", services: labelled, containers: []string{withPort, withPostStart},
		annotations: merged(lastWebhook, "containers: [{name: c1, "+withOwnHook+"}]"), skipped: v1alpha1.PreStopPartialHook,
	},
	{
		name: "a webhook lengthens Rollcall's sleep", services: labelled, skipped: v1alpha1.PreStopOwnHook,
		annotations: merged(lastWebhook, "containers: [{name: c0, lifecycle: {preStop: {sleep: {seconds: 20}}}}]"),
	},
	{
		name: "a webhook adds a native sidecar with a hook after Rollcall", services: labelled, skipped: v1alpha1.PreStopPartialHook,
		annotations: merged(lastWebhook, "initContainers: [{"+nativeProxy+", "+withOwnHook+"}]"),
	},
	{name: "a webhook shortens the grace after Rollcall", services: labelled, annotations: merged(lastWebhook, "terminationGracePeriodSeconds: 2"), skipped: v1alpha1.PreStopOwnGracePeriod},
	{name: "a webhook restores the grace", services: labelled, annotations: merged(lastWebhook, "terminationGracePeriodSeconds: 30"), skipped: v1alpha1.PreStopRefused},
	{name: "a webhook removes hooks", services: labelled, annotations: merged(lastWebhook, "containers: [{name: c0, lifecycle: null}]"), skipped: v1alpha1.PreStopRefused},

	{name: "one pod whose replacement starts first", services: labelled, workload: "replicas: 1", added: "c0"},
	{name: "Recreate", services: labelled, workload: "replicas: 3, strategy: {type: Recreate}", skipped: v1alpha1.PreStopAllAtOnce},
	{name: "one pod without a surge", services: labelled, workload: rollingUpdate(1, "0%", "25%"), skipped: v1alpha1.PreStopAllAtOnce},
	{name: "two pods without a surge", services: labelled, workload: rollingUpdate(2, "0", "1"), added: "c0"},
	{name: "one pod that may be unavailable", services: labelled, workload: rollingUpdate(1, "1", "1"), skipped: v1alpha1.PreStopAllAtOnce},
	{name: "all pods may be unavailable", services: labelled, workload: rollingUpdate(3, "1", "100%"), skipped: v1alpha1.PreStopAllAtOnce},
	{name: "nearly all pods may be unavailable", services: labelled, workload: rollingUpdate(3, "1", "99%"), added: "c0"},
	{name: "one pod with a claim", services: labelled, workload: "replicas: 1", spec: withClaim, skipped: v1alpha1.PreStopOnlyPod},
	{name: "two pods with a claim", services: labelled, spec: withClaim, added: "c0"},
	{
		name: "one pod with a port of its node", namespace: "pod-security.kubernetes.io/enforce: privileged", services: labelled,
		workload: "replicas: 1", containers: []string{"ports: [{containerPort: 80, hostPort: 80}]"}, skipped: v1alpha1.PreStopOnlyPod,
	},
	{name: "a StatefulSet of one", services: labelled, kind: "StatefulSet", workload: "replicas: 1", skipped: v1alpha1.PreStopOnlyPod},
	{name: "a StatefulSet of two", services: labelled, kind: "StatefulSet", skipped: v1alpha1.PreStopStatefulSet},
	{name: "a StatefulSet with claims", services: labelled, kind: "StatefulSet", spec: withClaim, skipped: v1alpha1.PreStopOwnVolume},
	{name: "a ReplicaSet without a Deployment", services: labelled, kind: "ReplicaSet", skipped: v1alpha1.PreStopUnknownWorkload},
	{name: "a DaemonSet", namespace: automatic, services: labelled, kind: "DaemonSet", containers: []string{withPort}},
	{name: "a Job", namespace: automatic, services: labelled, kind: "Job", containers: []string{withPort}},

	{name: "a copy with its own hook, which is off", services: []string{off}, others: labelled, containers: []string{withOwnHook}, annotations: copiedAdded},
	{name: "a copy without a hook", services: labelled, annotations: copiedAdded, added: "c0"},
	{name: "a copy with a mark and a mesh", services: labelled, annotations: withMesh + ", " + copiedAdded + markedHere + "b", added: "mesh,c0"},
	{name: "a copy with a hook", services: labelled, containers: []string{withOwnHook}, annotations: copiedAdded, skipped: v1alpha1.PreStopOwnHook},
	{name: "a copy from an older revision", services: labelled, kind: "StatefulSet", annotations: copiedAdded + markedHere + "a/web-1", skipped: v1alpha1.PreStopStatefulSet},
	{name: "a copy of a refused pod", services: labelled, annotations: "rollcall.dev/prestop-skipped: Refused" + markedHere + "b", added: "c0"},
	{name: "a copy of a skipped pod", services: labelled, annotations: copiedSkipped, added: "c0"},
	{name: "an unlabelled copy", services: []string{""}, annotations: copiedAdded + markedHere + "b"},
	{name: "an unlabelled copy of a skipped pod", services: []string{""}, annotations: copiedSkipped},
	{name: "the mark of another installation", annotations: copiedSkipped + ", rollcall.dev/prestop-mark: other/a"},
	{name: "another installation was first", services: labelled, annotations: copiedSkipped + ", rollcall.dev/prestop-mark: other/a"},
}

// expected returns what the case demands of a pod that the API server has admitted without Rollcall.
func (c preStopCase) expected(without *corev1.Pod) *corev1.Pod {
	pod := without.DeepCopy()
	if c.added != "" || c.skipped != "" {
		maps.DeleteFunc(pod.Annotations, func(key, _ string) bool { return strings.HasPrefix(key, "rollcall.dev/prestop-") })
		if len(pod.Annotations) == 0 {
			pod.Annotations = nil
		}
	}
	annotate := func(key, value string) {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, key, value)
		pod.Annotations[prestop.MarkAnnotation] = path.Join(releaseNamespace, "a", pod.Labels["controller-revision-hash"])
	}
	if c.skipped != "" {
		annotate(v1alpha1.PreStopSkippedAnnotation, string(c.skipped))
	}
	if c.added == "" {
		return pod
	}
	annotate(v1alpha1.PreStopAddedAnnotation, "5s: "+c.added)
	*pod.Spec.TerminationGracePeriodSeconds += 5
	for i := range pod.Spec.Containers {
		if container := &pod.Spec.Containers[i]; slices.Contains(strings.Split(c.added, ","), container.Name) {
			container.Lifecycle = cmp.Or(container.Lifecycle, &corev1.Lifecycle{})
			container.Lifecycle.PreStop = &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 5}}
		}
	}
	return pod
}

func TestOnlyPodsThatSayNothingAboutTheirEndGetTheHook(t *testing.T) {
	f := newPreStopFixture(t)
	var pods, without []*corev1.Pod
	for _, c := range preStopCases {
		pod := f.prepare(t, c)
		pods, without = append(pods, pod), append(without, f.admit(t, pod))
	}
	f.install(t)
	for i, c := range preStopCases {
		if d := diff.Diff(c.expected(without[i]), f.admit(t, pods[i])); d != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, d)
		}
	}
}

// The test does the work of Kubernetes' controller for ReplicaSets.
func TestARefusalKeepsTheHookFromTheRestOfARevision(t *testing.T) {
	f, ctx := newPreStopFixture(t), t.Context()
	pod := f.prepare(t, preStopCase{services: labelled})
	f.install(t)
	pods, replicaSets := f.clientset.CoreV1().Pods(pod.Namespace), f.clientset.AppsV1().ReplicaSets(pod.Namespace)
	setConditions := func(conditions string) *appsv1.ReplicaSet {
		rs, err := replicaSets.Patch(ctx, "web-abc", types.MergePatchType, []byte(`{"status": {"conditions": `+conditions+`}}`), metav1.PatchOptions{}, "status")
		if err != nil {
			t.Fatal(err)
		}
		return rs
	}
	pod.OwnerReferences[0].UID = setConditions("null").UID
	f.applyNamedObjects(t, parseManifests(t, `{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: capped}, spec: {
  validations: [{expression: "object.spec.terminationGracePeriodSeconds <= 30"}],
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]}}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: capped}, spec: {policyName: capped, validationActions: [Deny],
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: `+pod.Namespace+`}}}}}`), "capped")
	try := func(pod *corev1.Pod) error {
		_, err := pods.Create(ctx, pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	harness.Eventually(t, "the policy refuses the hook", func() bool { return apierrors.IsInvalid(try(pod)) })

	setConditions(`[{"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate"}]`)
	first, err := pods.Create(ctx, pod, metav1.CreateOptions{})
	if err != nil {
		t.Fatalf("the next attempt: %v", err)
	}
	if got := first.Annotations[v1alpha1.PreStopSkippedAnnotation]; got != string(v1alpha1.PreStopRefused) {
		t.Errorf("the pod has the reason %q", got)
	}
	setConditions("null")
	pod.Name = "second"
	harness.Eventually(t, "a further pod passes without the condition", func() bool { return try(pod) == nil })

	if err := replicaSets.Delete(ctx, "web-abc", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := try(pod); err != nil {
		t.Errorf("a pod whose ReplicaSet can't be read: %v", err)
	}
}

func TestPodsStartWhileTheWebhookIsDown(t *testing.T) {
	f := newPreStopFixture(t)
	f.install(t)
	f.refusesCaller.Store(true)
	if f.getsHook(t, f.probe) {
		t.Error("the pod has a hook, although the webhook refuses the API server")
	}
	f.isWebhookDown.Store(true)
	if f.getsHook(t, f.probe) {
		t.Error("the pod has a hook")
	}
}

func TestAdmissionAddsNoHookAfterItsNamespaceIsGone(t *testing.T) {
	f := newPreStopFixture(t)
	f.install(t)
	mark := f.objects.mustFind(t, "RoleBinding", "rollcall-installation")
	f.deleteObject(t, mark)
	harness.Eventually(t, "pods get no hook", func() bool { return !f.getsHook(t, f.probe) })
	if err := f.apply(t, mark); err != nil {
		t.Fatal(err)
	}
}

func TestTheHookComesWithItsWebhookAndCertificate(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]bool{
		"endpointSlices.admission=Policy": true, "endpointSlices.admission=Webhook": true,
		"controller.preStopSeconds=0": false, "observeOnly=true": false, "controller.watchServices=false": false, "endpointSlices.admission=Off": false,
	} {
		r := renderChart(t, "--api-versions="+mutatingPolicyAPI, "--set", preStopValues+",profile=full,certificates.provider=job", "--set", values)
		controller, job := r.containerArgs(t, "Deployment", "rollcall-controller"), strings.Join(r.containerArgs(t, "CronJob", "rollcall-certificates"), " ")
		for what, got := range map[string]bool{
			"--prestop-delay":  slices.Contains(controller, "--prestop-delay=5s"),
			"--webhook-listen": slices.Contains(controller, "--webhook-listen=:10250"),
			"the webhook":      r.hasObject("MutatingWebhookConfiguration", podWebhookName),
			"its Service":      r.hasObject("Service", "rollcall-webhook"),
			"its certificate":  strings.Contains(job, "--webhook-names=rollcall-webhook."),
			"its caBundle":     strings.Contains(job, podWebhookName),
			"the permission":   r.hasObject("ClusterRoleBinding", podWebhookPermission),
		} {
			if got != want {
				t.Errorf("with %s, %s is rendered: %v, want %v", values, what, got, want)
			}
		}
	}
}

// Argo CD and `helm template` always render revision 1.
func TestANewJobWritesTheCABundleOfTheWebhookForPods(t *testing.T) {
	t.Parallel()
	jobName := func(values string) string {
		for _, o := range renderChart(t, "--set", preStopValues, "--set", values) {
			if o.GetKind() == "Job" && strings.HasPrefix(o.GetName(), "rollcall-certificates-") {
				return o.GetName()
			}
		}
		t.Fatal("there is no Job for certificates")
		return ""
	}
	if without := jobName("controller.preStopSeconds=0"); without == jobName("controller.preStopSeconds=5") {
		t.Errorf("the Job %s has run before the webhook existed", without)
	}
}
