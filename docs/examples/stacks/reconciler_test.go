package main

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestTheLogOfTheCollectorIsSavedAsBoundedPlainText(t *testing.T) {
	f := newFixture(t, "\x1b[2J\xff\tat Köln.transfer\n"+strings.Repeat("x", maxBytes))
	f.kubectl("", "label", "namespace", f.namespace, "pod-security.kubernetes.io/enforce=restricted")
	h := f.createHang()
	for range 2 {
		if !f.reconcileAt(h, 0) || len(h.pod.Spec.EphemeralContainers) != 1 {
			t.Fatalf("the operator must wait for one container, but there are %d. %s", len(h.pod.Spec.EphemeralContainers), f.savedText(h))
		}
	}
	got, want := h.pod.Spec.EphemeralContainers[0], h.pod.Spec.Containers[0].SecurityContext.DeepCopy()
	want.RunAsUser, want.RunAsGroup = new(int64(1000)), new(int64(2000))
	if !reflect.DeepEqual(got.SecurityContext, want) || len(got.VolumeMounts) != 1 || got.VolumeMounts[0].Name != "tmp" {
		t.Errorf("the container must have the rights and the /tmp of its target: %+v", got)
	}
	f.endCollector(h, corev1.ContainerStateTerminated{})
	f.reconcileAt(h, saveDeadline-time.Second)
	if text := f.savedText(h); len(text) != maxBytes || !strings.HasPrefix(text, "?[2J?\tat Köln.transfer\n") {
		t.Errorf("got %d bytes: %.100q", len(text), text)
	}
}

func TestWhichPodsGetACollector(t *testing.T) {
	f := newFixture(t, "")
	f.limiter.SetLimit(rate.Inf)
	reason := func(r v1alpha1.FailoverReason) func(*hang) {
		return func(h *hang) { h.failover.Spec.Reason, h.failover.Spec.Count = r, new(int32(1)) }
	}
	annotation := func(key, value string) func(*hang) { return func(h *hang) { h.pod.Annotations[key] = value } }
	for _, c := range []struct {
		name       string
		change     func(*hang)
		age        time.Duration
		collectors int
		saved      string
	}{
		{name: "one hung process", change: reason(v1alpha1.FailoverStuck), collectors: 1},
		{name: "no securityContext", change: func(h *hang) { h.pod.Spec.Containers[0].SecurityContext = nil }, collectors: 1},
		{name: "a user in the pod's spec", collectors: 1, change: func(h *hang) {
			h.pod.Status.ContainerStatuses[0].User = nil
			h.pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1)), RunAsGroup: new(int64(1))}
		}},
		{name: "a container behind a sidecar", collectors: 1, change: func(h *hang) {
			h.pod.Spec.Containers = append([]corev1.Container{{Name: "proxy", Image: "proxy"}}, h.pod.Spec.Containers...)
			h.pod.Annotations[containerAnnotation] = "web"
		}},
		{name: "a running Failover without a mode", collectors: 1, change: func(h *hang) {
			h.failover.Spec.Mode = ""
			h.failover.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: "True", Reason: v1alpha1.ReasonMoving, LastTransitionTime: metav1.Now()}}
		}},
		{name: "no cause in time", change: func(h *hang) { h.failover.Status.Cause = nil }, age: causeDeadline, collectors: 1},

		{name: "no cause yet", change: func(h *hang) { h.failover.Status.Cause = nil }},
		{name: "no opt-in", change: func(h *hang) { h.pod.Annotations = nil }},
		{name: "advice", change: func(h *hang) { h.failover.Spec.Mode = v1alpha1.ModeAdvise }},
		{name: "a Failover that may turn out to be advice", change: func(h *hang) { h.failover.Spec.Mode = "" }},
		{name: "a drain", change: reason(v1alpha1.FailoverDrain)},
		{name: "a rebalance", change: reason(v1alpha1.FailoverRebalance)},
		{name: "a slow pod", change: reason(v1alpha1.FailoverSlow)},
		{name: "a dead pod", change: reason(v1alpha1.FailoverDead)},
		{name: "a node with the pod's name", change: func(h *hang) { h.failover.Spec.Scope = "Node" }},
		{name: "a user's Failover for a healthy pod", change: func(h *hang) { h.presence.Status.Hangs[0].Server = "another" }},
		{name: "a hang that has ended", change: func(h *hang) { h.presence.Status.Hangs[0].EndedAt = new(metav1.NowMicro()) }},
		{name: "an old Failover", change: func(*hang) {}, age: addDeadline + time.Second},

		{name: "an unknown runtime", change: annotation(runtimeAnnotation, "java -version"), saved: "go, python or java"},
		{name: "a port with a path", change: annotation(portAnnotation, "80/admin?"), saved: "port number"},
		{name: "an unknown container", change: annotation(containerAnnotation, "none"), saved: "name of a container"},
		{name: "hostNetwork", change: func(h *hang) { h.pod.Spec.HostNetwork = true }, saved: "programs of its node"},
		{name: "hostPID", change: func(h *hang) { h.pod.Spec.HostPID = true }, saved: "programs of its node"},
		{name: "shared processes", change: func(h *hang) { h.pod.Spec.ShareProcessNamespace = new(true) }, saved: "other containers"},
		{name: "a shared limit", saved: "spec.resources", change: func(h *hang) {
			h.pod.Spec.Resources = &corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}}
		}},
		{name: "an unknown user", change: func(h *hang) { h.pod.Status.ContainerStatuses[0].User = nil }, saved: "Set runAsUser"},
		{name: "no memory", change: func(h *hang) { h.failover.Status.Cause.Reason = v1alpha1.CauseMemoryLimit }, saved: "memory limit"},
		{name: "a privileged container", saved: "is privileged", change: func(h *hang) {
			h.pod.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
		}},
		{name: "a restarted container", saved: "has ended", change: func(h *hang) {
			h.pod.Status.ContainerStatuses[0].State.Running.StartedAt.Time = time.Now().Add(time.Hour)
		}},
	} {
		h := f.createHang(c.change)
		f.reconcileAt(h, c.age)
		if n, text := len(h.pod.Spec.EphemeralContainers), f.savedText(h); n != c.collectors || (text == "") != (c.saved == "") || !strings.Contains(text, c.saved) {
			t.Errorf("%s: got %d containers and %q, want %d and %q", c.name, n, text, c.collectors, c.saved)
		}
	}
}

func TestANamespaceWithoutTheRoleBindingIsLeftAlone(t *testing.T) {
	f := newFixture(t, "")
	f.namespace = f.cp.CreateNamespace(t, "unbound")
	if h := f.createHang(); f.reconcileAt(h, 0) || len(h.pod.Spec.EphemeralContainers) != 0 || f.savedText(h) != "" {
		t.Error("the operator has acted, or wants to try again")
	}
}

func TestTheOwnerLearnsWhyACollectorHasNotRun(t *testing.T) {
	f := newFixture(t, "")
	late, killed, refused := f.createHang(), f.createHang(), f.createHang()
	f.reconcileAt(late, 0)
	f.reconcileAt(killed, 0)
	f.endCollector(killed, corev1.ContainerStateTerminated{ExitCode: 137})
	f.reconcileAt(killed, 0)
	f.reconcileAt(late, collectDeadline)
	f.image = "another"
	f.reconcileAt(refused, 0)
	for h, want := range map[*hang]string{late: "is late", killed: "has failed", refused: "the cluster refuses"} {
		if got := f.savedText(h); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAPodGetsFewCollectors(t *testing.T) {
	f := newFixture(t, "")
	f.limiter.SetLimit(rate.Inf)
	failAgain := func(h *hang, want int) {
		t.Helper()
		h.failover = v1alpha1.Failover{ObjectMeta: f.newMeta(), Spec: h.failover.Spec}
		f.must(f.admin.Create(t.Context(), &h.failover))
		f.reconcileAt(h, causeDeadline)
		if got := len(h.pod.Spec.EphemeralContainers); got != want {
			t.Fatalf("got %d containers, want %d", got, want)
		}
	}
	running, recent, frequent := f.createHang(), f.createHang(), f.createHang()
	failAgain(running, 1)
	failAgain(running, 1)

	failAgain(recent, 1)
	f.endCollector(recent, corev1.ContainerStateTerminated{FinishedAt: metav1.Now()})
	failAgain(recent, 1)

	for i := range maxCollectors {
		failAgain(frequent, i+1)
		f.endCollector(frequent, corev1.ContainerStateTerminated{FinishedAt: metav1.NewTime(time.Now().Add(-podCooldown))})
	}
	failAgain(frequent, maxCollectors)
}

func TestAPodWaitsWhileManyOthersHang(t *testing.T) {
	f := newFixture(t, "")
	h := f.createHang()
	f.limiter.AllowN(h.failover.CreationTimestamp.Time, podsPerMinute)
	for want, age := range []time.Duration{9 * time.Second, 11 * time.Second} {
		if !f.reconcileAt(h, age) || len(h.pod.Spec.EphemeralContainers) != want {
			t.Errorf("after %s: got %d containers, want %d", age, len(h.pod.Spec.EphemeralContainers), want)
		}
	}
}

func TestOnlyTheOperatorsOldestConfigMapsAreDeleted(t *testing.T) {
	f := newFixture(t, "stacks")
	f.limiter.SetLimit(rate.Inf)
	foreign := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: f.namespace, Name: namePrefix + "mine"}}
	f.must(f.admin.Create(t.Context(), foreign))
	f.createHang(func(h *hang) { h.failover.Annotations = map[string]string{stacksAnnotation: foreign.Name} })
	var hangs []*hang
	for range maxPerNamespace + 1 {
		h := f.createHang()
		f.reconcileAt(h, 0)
		f.endCollector(h, corev1.ContainerStateTerminated{})
		f.reconcileAt(h, 0)
		hangs = append(hangs, h)
	}
	for i, h := range hangs {
		f.reconcileAt(h, 0) // as after a restart
		cm := configMapOf(&h.failover)
		isDeleted := apierrors.IsNotFound(f.admin.Get(t.Context(), client.ObjectKeyFromObject(cm), cm))
		if text := f.savedText(h); isDeleted != (i == 0) || isDeleted != (text == "") {
			t.Errorf("Failover %d: deleted is %t, and the text is %q", i, isDeleted, text)
		}
	}
	f.reload(foreign)
}

func TestRefusalsNeitherDisplaceStacksNorDelayThem(t *testing.T) {
	f := newFixture(t, "stacks")
	f.limiter = rate.NewLimiter(rate.Every(time.Hour), 1)
	oldest := f.createHang()
	for range maxPerNamespace + 1 {
		f.reconcileAt(f.createHang(func(h *hang) { h.pod.Spec.HostPID = true }), 0)
	}
	f.reconcileAt(oldest, 0)
	f.endCollector(oldest, corev1.ContainerStateTerminated{})
	f.reconcileAt(oldest, 0)
	var all corev1.ConfigMapList
	f.must(f.admin.List(t.Context(), &all, client.InNamespace(f.namespace)))
	if text := f.savedText(oldest); text != "stacks" || len(all.Items) != maxPerNamespace+1 {
		t.Errorf("got the text %q, and %d ConfigMaps", text, len(all.Items))
	}
}

func TestPoliciesRestrictTheOperatorsToken(t *testing.T) {
	f := newFixture(t, "")
	h := f.createHang()
	type container = corev1.EphemeralContainer
	tryAdd := func(to *hang, change func(*container)) error {
		c, err := newCollector(&h.failover, &h.pod, testImage)
		f.must(err)
		change(c)
		pod := to.pod.DeepCopy()
		pod.Spec.EphemeralContainers = []container{*c}
		return f.api.SubResource("ephemeralcontainers").Patch(t.Context(), pod, client.StrategicMergeFrom(&to.pod), client.DryRunAll)
	}
	unchanged := func(*container) {}
	f.must(tryAdd(h, unchanged))
	settings := &corev1.ConfigMap{ObjectMeta: f.newMeta()}
	f.must(f.admin.Create(t.Context(), settings))
	for name, err := range map[string]error{
		"another image":   tryAdd(h, func(c *container) { c.Image = "another" }),
		"another command": tryAdd(h, func(c *container) { c.Command = []string{"jcmd"} }),
		"a variable":      tryAdd(h, func(c *container) { c.Env = []corev1.EnvVar{{Name: "PATH", Value: "/tmp"}} }),
		"another mount":   tryAdd(h, func(c *container) { c.VolumeMounts[0].MountPath = "/usr" }),
		"a capability":    tryAdd(h, func(c *container) { c.SecurityContext.Capabilities.Add = []corev1.Capability{"SYS_PTRACE"} }),
		"privileges": tryAdd(h, func(c *container) {
			c.SecurityContext.Privileged, c.SecurityContext.AllowPrivilegeEscalation = new(true), nil
		}),
		"no opt-in":         tryAdd(f.createHang(func(h *hang) { h.pod.Annotations = nil }), unchanged),
		"hostPID":           tryAdd(f.createHang(func(h *hang) { h.pod.Spec.HostPID = true }), unchanged),
		"another ConfigMap": f.api.Delete(t.Context(), settings),
	} {
		if err == nil || !strings.Contains(err.Error(), "denied request: the ") {
			t.Errorf("%s: a policy must refuse it, but the error is: %v", name, err)
		}
	}
}
