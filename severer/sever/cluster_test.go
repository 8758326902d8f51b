package sever

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func newTestPod() *corev1.Pod {
	return &corev1.Pod{
		Name: "server-2", UID: "pod-1", Labels: map[string]string{"app": "broker", v1alpha1.AcceptingLabel: "false"},
		Spec: corev1.PodSpec{NodeName: "here", Containers: []corev1.Container{{
			Name: "server", Image: "none", Ports: []corev1.ContainerPort{{Name: "mqtt", ContainerPort: 1883}},
		}}},
		Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}, {IP: "fd00::1"}}},
	}
}

func TestOnlyPodsOutOfServiceAreSevered(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*corev1.Pod, *v1alpha1.SeverOrder)
		reason string // empty if the pod's connections may be closed
		port   uint16
	}{
		{"a pod out of service by its label", func(*corev1.Pod, *v1alpha1.SeverOrder) {}, "", 1883},
		{"with the number of the port", func(_ *corev1.Pod, o *v1alpha1.SeverOrder) { o.Port = intstr.FromInt32(8883) }, "", 8883},
		{"with the port of a sidecar", func(p *corev1.Pod, o *v1alpha1.SeverOrder) {
			p.Spec.InitContainers, p.Spec.Containers = p.Spec.Containers, nil
		}, "", 1883},
		{"another pod with the same name", func(p *corev1.Pod, _ *v1alpha1.SeverOrder) { p.UID = "pod-2" }, v1alpha1.ReasonNoSuchPod, 0},
		{"a pod on another node", func(p *corev1.Pod, _ *v1alpha1.SeverOrder) { p.Spec.NodeName = "there" }, v1alpha1.ReasonNoSuchPod, 0},
		{"a pod with hostNetwork", func(p *corev1.Pod, _ *v1alpha1.SeverOrder) { p.Spec.HostNetwork = true }, v1alpha1.ReasonHostNetwork, 0},
		{"a pod without this port", func(_ *corev1.Pod, o *v1alpha1.SeverOrder) { o.Port = intstr.FromString("http") }, v1alpha1.ReasonNoSuchPort, 0},
		{"an invalid port", func(_ *corev1.Pod, o *v1alpha1.SeverOrder) { o.Port = intstr.FromInt32(70000) }, v1alpha1.ReasonNoSuchPort, 0},
		{"a pod without an address", func(p *corev1.Pod, _ *v1alpha1.SeverOrder) { p.Status.PodIPs = nil }, v1alpha1.ReasonNoSuchPod, 0},
		{"a pod in service by its label", func(p *corev1.Pod, _ *v1alpha1.SeverOrder) { p.Labels[v1alpha1.AcceptingLabel] = "true" }, v1alpha1.ReasonNotDiverted, 0},
		{"a pod out of service by its readiness gate", func(p *corev1.Pod, o *v1alpha1.SeverOrder) {
			o.Divert, p.Labels = v1alpha1.DivertReadinessGate, nil
			p.Status.Conditions = []corev1.PodCondition{{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionFalse}}
		}, "", 1883},
		{"a pod in service by its readiness gate, whatever its label", func(p *corev1.Pod, o *v1alpha1.SeverOrder) {
			o.Divert = v1alpha1.DivertReadinessGate
			p.Status.Conditions = []corev1.PodCondition{{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionTrue}}
		}, v1alpha1.ReasonNotDiverted, 0},
		{"a pod without a value for its readiness gate", func(_ *corev1.Pod, o *v1alpha1.SeverOrder) { o.Divert = v1alpha1.DivertReadinessGate }, v1alpha1.ReasonNotDiverted, 0},
		{"a pod without the label", func(p *corev1.Pod, _ *v1alpha1.SeverOrder) { p.Labels = nil }, v1alpha1.ReasonNotDiverted, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			pod, order := newTestPod(), &v1alpha1.SeverOrder{PodUID: "pod-1", Port: intstr.FromString("mqtt")}
			c.change(pod, order)
			got, err := targetForPod(pod, true, order, "here")
			if err == nil {
				err = checkOutOfService(pod, order)
			}
			var r cannotSeverError
			if errors.As(err, &r); r.Reason != c.reason || c.reason != "" && r.Message() == "" {
				t.Fatalf("got the refusal %q (%v), want %q", r.Reason, err, c.reason)
			}
			if c.reason == "" && (got.Port != c.port || len(got.Addresses) != 2) {
				t.Errorf("got %+v, want port %d and two addresses", got, c.port)
			}
		})
	}
	if _, err := targetForPod(&corev1.Pod{}, false, &v1alpha1.SeverOrder{}, ""); err == nil {
		t.Error("a deleted pod isn't refused")
	}
}

// With a real API server, the severer must wait until no Service routes to the pod. It must leave the
// connections of observers open, and must not overwrite the controller's part of the status.
func TestSeveringWaitsUntilNoServiceRoutesToPod(t *testing.T) {
	t.Parallel()
	cp := controlplane.ForTest(t)
	installation := cp.CreateNamespace(t, "sever")
	cfg := Config{RestConfig: cp.AdminConfig(), Node: "here", Namespace: installation, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()}
	if err := cfg.validate(); err != nil {
		t.Fatal(err)
	}
	k, err := newKubeCluster(cfg)
	if err != nil {
		t.Fatal(err)
	}
	create := func(o client.Object) {
		t.Helper()
		o.SetNamespace(installation)
		if err := k.api.Create(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
	running := func(pod *corev1.Pod, ip string) {
		t.Helper()
		pod.UID = ""
		create(pod)
		pod.Status.PodIPs, pod.Status.PodIP = []corev1.PodIP{{IP: ip}}, ip
		if err := k.api.Status().Update(t.Context(), pod); err != nil {
			t.Fatal(err)
		}
	}
	pod := newTestPod()
	running(pod, "10.0.0.1")
	running(&corev1.Pod{
		Name: "agent", Labels: map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "agent"},
		Spec: corev1.PodSpec{NodeName: "there", Containers: []corev1.Container{{Name: "agent", Image: "none"}}},
	}, "10.0.0.99")
	fo := &v1alpha1.Failover{
		Name: "fo", Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2"},
	}
	create(fo)

	kernel := &severFixture{t: t, failover: fo}
	for _, remote := range []string{"10.1.0.1:1", "10.1.0.2:1", "10.1.0.3:1", "10.0.0.99:1"} {
		kernel.clients = append(kernel.clients, sockets.Socket{
			State: sockets.Established, Local: netip.MustParseAddrPort("10.0.0.1:1883"), Remote: netip.MustParseAddrPort(remote),
		})
	}
	s, err := newSeverer(cfg, k, func(_ context.Context, addresses []netip.Addr) (podSockets, error) {
		if len(addresses) != 1 || addresses[0].String() != "10.0.0.1" {
			t.Errorf("the severer entered the network namespace of %v, want 10.0.0.1", addresses)
		}
		return fakePodSockets{kernel}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	stop := s.enableJobs(ctx)
	done := make(chan error, 1)
	go func() {
		done <- k.run(ctx, toolscache.ResourceEventHandlerFuncs{
			AddFunc: func(o any) { s.onFailoverChanged(o) }, UpdateFunc: func(_, o any) { s.onFailoverChanged(o) }, DeleteFunc: func(o any) { s.onFailoverDeleted(o) },
		})
	}()
	t.Cleanup(func() {
		stop()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	harness.Eventually(t, "the severer knows the Failovers", func() bool { return k.checkSynced() == nil })

	var otherPorts []int32
	// order renews the order, as the controller does.
	order := func() {
		t.Helper()
		if err := k.api.Get(t.Context(), client.ObjectKeyFromObject(fo), fo); err != nil {
			t.Fatal(err)
		}
		before := client.MergeFrom(fo.DeepCopy())
		meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving})
		fo.Status.Moved = 7
		fo.Status.Sever = &v1alpha1.SeverOrder{
			Installation: installation, Node: "here", PodUID: pod.UID, Port: intstr.FromString("mqtt"), OtherPorts: otherPorts,
			ClientsPerSecond: 100, FirstWave: 10, RenewedAt: metav1.NowMicro(),
		}
		if err := k.api.Status().Patch(t.Context(), fo, before); err != nil {
			t.Fatal(err)
		}
	}
	// waitForReason waits until the condition Severing has a reason. It keeps renewing the order.
	waitForReason := func(reason string) {
		t.Helper()
		renewed := time.Time{}
		harness.Eventually(t, "the condition Severing has the reason "+reason, func() bool {
			if time.Since(renewed) > time.Second {
				order()
				renewed = time.Now()
			}
			if err := k.api.Get(t.Context(), client.ObjectKeyFromObject(fo), fo); err != nil {
				t.Fatal(err)
			}
			c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering)
			return c != nil && c.Reason == reason
		})
	}
	harness.Eventually(t, "the severer follows the Failover", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.jobs) == 1
	})
	waitForReason(v1alpha1.ReasonNotDiverted) // there is no Service
	slice := &discoveryv1.EndpointSlice{
		Name: "all-1", Labels: map[string]string{discoveryv1.LabelServiceName: "all"},
		AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{"10.0.0.1"}, TargetRef: &corev1.ObjectReference{Kind: "Pod", UID: pod.UID}}},
	}
	create(slice) // must exist first, or the Service would route to no pod
	for name, selector := range map[string]map[string]string{
		"all":      {"app": "broker", v1alpha1.AcceptingLabel: "true"},
		"headless": {"app": "broker"},
	} {
		create(&corev1.Service{Name: name, Spec: corev1.ServiceSpec{Selector: selector, Ports: []corev1.ServicePort{{Port: 1883}}}})
	}
	harness.Eventually(t, "the severer waits until the Service stops routing to the pod", func() bool {
		order()
		c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering)
		return c != nil && c.Message == "Service "+pod.Namespace+"/all still routes to the pod."
	})
	if n := kernel.closedCount(); n != 0 {
		t.Fatalf("%d connections were closed too early", n)
	}
	slice.Endpoints = nil
	if err := k.api.Update(t.Context(), slice); err != nil {
		t.Fatal(err)
	}
	waitForReason(v1alpha1.ReasonNoneLeft)
	if d := fo.Status.Severed; d == nil || d.Connections != 3 || d.Node != "here" || d.Port != 1883 || fo.Status.Moved != 7 {
		t.Errorf("got status %+v, want 3 closed connections on node here", fo.Status)
	}
	kernel.mu.Lock()
	if len(kernel.clients) != 1 || kernel.clients[0].Remote.Addr().String() != "10.0.0.99" {
		t.Errorf("got open connections %+v, want only the observer's", kernel.clients)
	}
	kernel.addClient("10.0.0.1:9090", "10.1.0.4:1")
	kernel.addClient("10.0.0.1:9091", "10.1.0.5:1")
	kernel.mu.Unlock()
	// A Service that doesn't select the label keeps routing to port 9091.
	create(&discoveryv1.EndpointSlice{
		Name: "admin-1", Labels: map[string]string{discoveryv1.LabelServiceName: "admin"}, AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.0.0.1"}, TargetRef: &corev1.ObjectReference{Kind: "Pod", UID: pod.UID}}},
	})
	create(&corev1.Service{Name: "admin", Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "broker"}, Ports: []corev1.ServicePort{{Port: 9091}}}})
	otherPorts = []int32{9090, 9091}
	waitForReason(v1alpha1.ReasonNotDiverted)
	if d := fo.Status.Severed; d.Connections != 4 || d.Remaining != 1 {
		t.Errorf("got %+v, want only the client of port 9091 to remain", d)
	}
	if err := k.api.Delete(t.Context(), fo); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the severer stops following the deleted Failover", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.jobs) == 0
	})
}
