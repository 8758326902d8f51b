package check

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

const system = "rollcall-system"

// fakeCluster says what a cluster makes of the check's objects. The suite on the lab tries real ones.
type fakeCluster struct {
	agents, severers *appsv1.DaemonSet
	controller       *corev1.Pod
	others           []client.Object
	podStatus        corev1.PodStatus
	// before and after are the status of the Presence before and after the hang.
	before, after       v1alpha1.PresenceStatus
	failover            *v1alpha1.FailoverStatus
	annotates, marks    bool
	clientResult        testapp.Result
	refusal             error // of every new pod
	interruptsAtTheHang bool
	copiedSecrets       []string
}

var readyStatus = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}

func ownMeta(component string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: system, Name: component, Labels: map[string]string{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: component}}
}

func newDaemonSet(component string, args ...string) *appsv1.DaemonSet {
	d := &appsv1.DaemonSet{ObjectMeta: ownMeta(component), Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: 3, CurrentNumberScheduled: 3, NumberReady: 3}}
	d.Spec.Template.Spec = corev1.PodSpec{Containers: []corev1.Container{{Image: "rollcall", Args: args}}, ImagePullSecrets: []corev1.LocalObjectReference{{Name: "login"}}}
	return d
}

func withCondition(s v1alpha1.PresenceStatus, kind string, status metav1.ConditionStatus, reason, message string) v1alpha1.PresenceStatus {
	s.Reason, s.Conditions = reason, append(slices.Clone(s.Conditions), metav1.Condition{Type: kind, Status: status, Reason: reason, Message: message})
	return s
}

func newWorkingCluster() *fakeCluster {
	healthy := v1alpha1.PresenceStatus{Counts: v1alpha1.PresenceCounts{Members: 2, Alive: 2}, Conditions: []metav1.Condition{{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue}}}
	hung := healthy
	hung.NotAlive = []v1alpha1.MemberStatus{{Name: hungPod, State: v1alpha1.ReasonOverloaded}}
	return &fakeCluster{
		agents: newDaemonSet(pods.AgentComponent), severers: newDaemonSet(pods.SevererComponent, "--servers=rollcall-server:1883"),
		controller: &corev1.Pod{ObjectMeta: ownMeta(pods.ServerComponent), Status: readyStatus, Spec: corev1.PodSpec{
			Containers: []corev1.Container{{Name: pods.ControllerComponent, Args: []string{"--divert-in-slices", "--webhook-listen=:10250"}}},
		}},
		others: []client.Object{
			&v1alpha1.Presence{Namespace: system, Name: "nodes", Status: healthy},
			&corev1.Secret{Namespace: system, Name: "login"},
		},
		podStatus: readyStatus, before: healthy, after: hung, annotates: true, marks: true,
		clientResult: testapp.Result{HasHung: true, ClosedAfter: 5 * time.Second, ServedAfter: 5100 * time.Millisecond},
	}
}

func (f *fakeCluster) newAPI(t *testing.T, interrupt func()) client.Client {
	scheme, err := newScheme()
	if err != nil {
		t.Fatal(err)
	}
	b := fake.NewClientBuilder().WithScheme(scheme).WithObjects(f.controller).WithObjects(f.others...).
		WithIndex(&corev1.Event{}, "reason", func(o client.Object) []string { return []string{o.(*corev1.Event).Reason} })
	for _, d := range []*appsv1.DaemonSet{f.agents, f.severers} {
		if d != nil {
			b.WithObjects(d)
		}
	}
	return b.WithInterceptorFuncs(interceptor.Funcs{Create: func(ctx context.Context, api client.WithWatch, o client.Object, _ ...client.CreateOption) error {
		switch o := o.(type) {
		case *v1alpha1.Presence:
			o.Status = f.before
		case *corev1.Secret:
			f.copiedSecrets = append(f.copiedSecrets, o.Name)
		case *corev1.Pod:
			if o.Status = f.podStatus; f.refusal != nil {
				return f.refusal
			}
			if o.Name == clientPod && f.interruptsAtTheHang {
				interrupt()
			} else if o.Name == clientPod {
				return errors.Join(f.hang(ctx, api, o), api.Create(ctx, o))
			}
		}
		return api.Create(ctx, o)
	}}).Build()
}

// hang does at once all that follows from the start of the client.
func (f *fakeCluster) hang(ctx context.Context, api client.Client, pod *corev1.Pod) error {
	message, err := json.Marshal(f.clientResult)
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: clientPod, State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Message: string(message)}}}}
	slice := &discoveryv1.EndpointSlice{
		Namespace: pod.Namespace, Name: appName,
		Endpoints: []discoveryv1.Endpoint{{TargetRef: &corev1.ObjectReference{Name: hungPod}, Conditions: discoveryv1.EndpointConditions{Ready: new(!f.marks)}}},
	}
	if f.annotates {
		slice.Annotations = map[string]string{v1alpha1.OutOfServiceAnnotation(system): "uid"}
	}
	var p v1alpha1.Presence
	err = errors.Join(err, api.Get(ctx, client.ObjectKeyFromObject(slice), &p))
	p.Status = f.after
	if f.failover != nil {
		fo := &v1alpha1.Failover{Namespace: pod.Namespace, Name: hungPod, Status: *f.failover}
		err = errors.Join(err, api.Create(ctx, fo))
	}
	return errors.Join(err, api.Update(ctx, &p), api.Create(ctx, slice))
}

// run runs the check, and returns its output with single spaces. It fails the test if the check is slow, or leaves
// a namespace.
func (f *fakeCluster) run(t *testing.T, cfg Config) (output string, err error) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		var out strings.Builder
		cfg.API, cfg.SystemNamespace, cfg.Out = f.newAPI(t, interrupt), system, &out
		began := time.Now()
		err = Run(ctx, cfg)
		output = strings.Join(strings.Fields(out.String()), " ")
		var left corev1.NamespaceList
		if err := cfg.API.List(t.Context(), &left, client.HasLabels{namespaceLabel}); err != nil || len(left.Items) > 0 || time.Since(began) > 2*time.Minute {
			t.Errorf("After %v, %d namespaces are left (%v)", time.Since(began), len(left.Items), err)
		}
	})
	return output, err
}

func TestEachFaultIsNamedWithItsFix(t *testing.T) {
	for name, c := range map[string]struct {
		plant func(*fakeCluster)
		want  []string
	}{
		"nothing is installed": {func(f *fakeCluster) { f.agents = nil }, []string{"FAIL installed", "fix: Install the Helm chart"}},
		"the image is missing": {func(f *fakeCluster) {
			f.controller.Status = corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}}}}
		}, []string{"FAIL installed No controller is ready", "fix: Set the Helm values image.repository"}},
		"one server of several can't join etcd": {func(f *fakeCluster) {
			p := &corev1.Pod{ObjectMeta: ownMeta(pods.ServerComponent), Status: corev1.PodStatus{InitContainerStatuses: []corev1.ContainerStatus{{Name: "etcd"}}}}
			p.Name, f.others = "server-1", append(f.others, p)
		}, []string{"FAIL installed Rollcall lacks a replica", "Pod server-1 isn't ready", "waits for its container etcd", "kubectl logs server-1"}},
		"the user lacks a permission": {func(f *fakeCluster) {
			f.refusal = apierrors.NewForbidden(corev1.Resource("pods"), "", errors.New(`User "u" cannot create resource "pods"`))
		}, []string{"FAIL started", "fix: Run the check as an administrator"}},
		"a policy refuses the pods": {func(f *fakeCluster) {
			f.refusal = apierrors.NewForbidden(corev1.Resource("pods"), "", errors.New("team \x1b[2Jlabel missing"))
		}, []string{"team [2Jlabel missing", "fix: Exempt namespaces"}},
		"no node has room": {func(f *fakeCluster) {
			f.podStatus = corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "Insufficient cpu"}}}
		}, []string{"FAIL started No node takes pod web-0: Insufficient cpu"}},
		"no controller leads": {func(f *fakeCluster) { f.before = v1alpha1.PresenceStatus{} }, []string{"FAIL watched No controller writes"}},
		"the agents are blocked": {func(f *fakeCluster) {
			f.before = withCondition(f.before, v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeBlocked, "")
		}, []string{"FAIL watched", "blocks the agents", "kubectl presence network-policy"}},
		"the client can't reach its Service": {func(f *fakeCluster) {
			f.after, f.clientResult = f.before, testapp.Result{Error: "i/o timeout"}
		}, []string{"FAIL detected", "even without a hang: i/o timeout"}},
		"the webhook is unreachable": {func(f *fakeCluster) { f.marks = false }, []string{"ok detected", "FAIL diverted", "webhook on port 10250", "- closed not tried"}},
		"failover is stopped": {func(f *fakeCluster) {
			f.annotates, f.marks = false, false
			f.after = withCondition(f.after, v1alpha1.ConditionFrozen, metav1.ConditionTrue, v1alpha1.ReasonPaused, "Rollcall is paused.")
		}, []string{"FAIL diverted Rollcall is paused. fix: Run rollcall resume in"}},
		"there is no severer": {func(f *fakeCluster) {
			f.severers = nil
			withoutResets(f)
		}, []string{"ok diverted", "FAIL closed The client's connection stays open. The severer isn't installed", "agent.sever.enabled=true", "ok served again"}},
		"Pod Security refuses the severer": {func(f *fakeCluster) {
			f.severers.Status, f.clientResult = appsv1.DaemonSetStatus{DesiredNumberScheduled: 3}, testapp.Result{HasHung: true}
			kernelAsked(v1alpha1.ReasonNoSeverer, "")(f)
			f.others = append(f.others, &corev1.Event{ObjectMeta: ownMeta("event"), Reason: "FailedCreate", Message: "violates PodSecurity"})
		}, []string{"FAIL closed", "The severer runs on 0 of 3 nodes", "enforce=privileged"}},
		"the severer isn't allowed to close connections": {func(f *fakeCluster) {
			denied := problem.New(v1alpha1.ReasonNotPermitted, "The kernel refuses.")
			f.failover = &v1alpha1.FailoverStatus{Conditions: []metav1.Condition{{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionFalse, Reason: denied.Reason, Message: denied.Message()}}}
			f.clientResult = testapp.Result{HasHung: true}
		}, []string{"FAIL closed The kernel refuses. fix: Allow privileged pods"}},
		"the proxy ignores the endpoint": {func(f *fakeCluster) { f.clientResult.ServedAfter = 0 }, []string{"ok closed", "FAIL served again", "kube-proxy"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newWorkingCluster()
			c.plant(f)
			out, err := f.run(t, Config{})
			if !errors.Is(err, ErrFailed) || slices.ContainsFunc(c.want, func(s string) bool { return !strings.Contains(out, s) }) {
				t.Errorf("got %v: %s\nwant %q", err, out, c.want)
			}
		})
	}
}

func TestAWorkingInstallationPasses(t *testing.T) {
	f := newWorkingCluster()
	f.others = append(f.others, &corev1.Namespace{Name: namespacePrefix + "killed", Labels: map[string]string{namespaceLabel: system}})
	out, err := f.run(t, Config{})
	if err != nil || !strings.Contains(out, "ok served again web-1 answered the client 5.1 s after the hang ok nodes") || !slices.Equal(f.copiedSecrets, []string{"login"}) {
		t.Errorf("got %v and the Secrets %v: %s", err, f.copiedSecrets, out)
	}
}

func TestStepsThatAreOffOnPurposeAreNoFailure(t *testing.T) {
	f := newWorkingCluster()
	f.severers = nil
	withoutResets(f)
	if out, err := f.run(t, Config{AllowDisabled: true}); err != nil || !strings.Contains(out, "off closed") {
		t.Errorf("Without a severer: got %v: %s", err, out)
	}
	f = newWorkingCluster()
	f.controller.Spec.Containers[0].Args = []string{"--observe-only"}
	if out, err := f.run(t, Config{}); err != nil || !strings.Contains(out, "off diverted Rollcall is installed to observe only") {
		t.Errorf("With observeOnly: got %v: %s", err, out)
	}
}

func TestAnInterruptedCheckCleansUp(t *testing.T) {
	f := newWorkingCluster()
	f.interruptsAtTheHang = true
	if out, err := f.run(t, Config{}); err == nil || err.Error() != "interrupted" || !strings.Contains(out, "ok cleaned up") {
		t.Errorf("got %v: %s", err, out)
	}
}

func TestANamespaceWithoutTheLabelIsNotUsed(t *testing.T) {
	f := newWorkingCluster()
	f.others = append(f.others, &corev1.Namespace{Name: "shop"})
	if out, err := f.run(t, Config{Namespace: "shop"}); err == nil || !strings.Contains(err.Error(), "lacks the label") || out != "" {
		t.Errorf("got %v: %s", err, out)
	}
}

func TestTheCheckOfAHandoverHasASparePod(t *testing.T) {
	f := newWorkingCluster()
	withHandover(f)
	out, err := f.run(t, Config{})
	if err != nil || !strings.Contains(out, "with three pods") || !strings.Contains(out, "ok handed over") {
		t.Errorf("got %v and %q, want a handover among three pods", err, out)
	}
}

func TestTheCheckOfAHandoverTriesGRPC(t *testing.T) {
	for want, c := range map[string]struct {
		flag       string
		isRepeated bool
	}{"ok gRPC": {"--count-requests", true}, "FAIL gRPC": {"--count-requests", false}, "countRequests=true": {"", false}} {
		f := newWorkingCluster()
		f.severers.Spec.Template.Spec.Containers[0].Args = []string{"--handover", "--servers=rollcall-server:1883", c.flag}
		f.before.Counts = v1alpha1.PresenceCounts{Members: 3, Alive: 3}
		f.clientResult.IsHandedOver, f.clientResult.IsCallRepeated = true, c.isRepeated
		if out, err := f.run(t, Config{}); !strings.Contains(out, want) || (err != nil) != (want == "FAIL gRPC") {
			t.Errorf("got %v and %q, want %q", err, out, want)
		}
	}
}
