package sever

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/severer/channel"
)

// hopScene is a hang on the node "there" with a receiver on the node "here", and the hop that it orders.
type hopScene struct {
	hung, receiver corev1.Pod
	failover       v1alpha1.Failover
	policy         networkingv1.NetworkPolicy
	resources      []*metav1.APIResourceList
	// unreachableAPI is a group whose resources the API server can't list.
	unreachableAPI string
	from           string
	request        hopRequest
}

func newHopScene() *hopScene {
	pod := func(name, node string) corev1.Pod {
		labels := map[string]string{"app": "web", appsv1.StatefulSetPodNameLabel: name}
		return corev1.Pod{Namespace: "shop", Name: name, UID: types.UID(name), Labels: labels, Spec: corev1.PodSpec{NodeName: node}}
	}
	s := &hopScene{hung: pod("web-0", "there"), receiver: pod("web-1", "here"), from: "there"}
	s.policy.Namespace, s.policy.Name, s.policy.Spec.PodSelector.MatchLabels = "shop", "clients", map[string]string{"app": "web"}
	s.resources = []*metav1.APIResourceList{{GroupVersion: "networking.k8s.io/v1", APIResources: []metav1.APIResource{{Name: "networkpolicies"}}}}
	s.failover.Namespace, s.failover.Name, s.failover.Spec.Server = "shop", "hang", "web-0"
	s.failover.Status = v1alpha1.FailoverStatus{
		Conditions: []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue}},
		Handover:   v1alpha1.HandoverStatus{Receiver: "web-1", ReceiverUID: "web-1"},
		Sever: &v1alpha1.SeverOrder{
			Installation: "rollcall", Node: "there", PodUID: "web-0", Port: intstr.FromInt32(8080), OtherPorts: []int32{9090},
			Handover: v1alpha1.HandoverOrder{ReceiverUID: "web-1", RequestsPerSecond: 100}, RenewedAt: metav1.NowMicro(),
		},
	}
	s.request = hopRequest{Failover: client.ObjectKeyFromObject(&s.failover), Receiver: "web-1", Client: netip.MustParseAddr("10.1.0.1"), Port: 8080}
	return s
}

func (s *hopScene) listResources() ([]*metav1.APIResourceList, error) {
	if s.unreachableAPI == "" {
		return s.resources, nil
	}
	failed := map[schema.GroupVersion]error{{Group: s.unreachableAPI, Version: "v1"}: context.DeadlineExceeded}
	return s.resources, &discovery.ErrGroupDiscoveryFailed{Groups: failed}
}

func TestOnlyAHopThatAFailoverOrdersReachesAPod(t *testing.T) {
	api, err := kube.New(&rest.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		change      func(*hopScene)
		wantRefusal string
	}{
		"the ordered hop":              {func(*hopScene) {}, ""},
		"another port of the Services": {func(s *hopScene) { s.request.Port = 9090 }, ""},
		"any other port":               {func(s *hopScene) { s.request.Port = 22 }, "has port 22"},
		"another node asks":            {func(s *hopScene) { s.from = "elsewhere" }, "isn't on node elsewhere"},
		"another pod":                  {func(s *hopScene) { s.request.Receiver = "vault" }, "another receiver"},
		"an invented Failover":         {func(s *hopScene) { s.request.Failover.Name = "invented" }, "not found"},
		"an ended Failover":            {func(s *hopScene) { s.failover.Status.Conditions[0].Status = metav1.ConditionFalse }, "no current order"},
		"a withdrawn order":            {func(s *hopScene) { s.failover.Status.Sever = nil }, "no current order"},
		"an order without handovers":   {func(s *hopScene) { s.failover.Status.Sever.Handover.RequestsPerSecond = 0 }, "no current order"},
		"an order that isn't renewed":  {func(s *hopScene) { s.failover.Status.Sever.RenewedAt.Time = time.Now().Add(-time.Minute) }, "no current order"},
		"another installation's order": {func(s *hopScene) { s.failover.Status.Sever.Installation = "other" }, "no current order"},
		"a replaced receiver":          {func(s *hopScene) { s.receiver.UID = "new" }, "no longer where"},
		"a receiver on another node":   {func(s *hopScene) { s.receiver.Spec.NodeName = "elsewhere" }, "no longer where"},
		"a receiver with other labels": {func(s *hopScene) { s.receiver.Labels["track"] = "canary" }, ""},
		"other labels, and a policy for them": {func(s *hopScene) {
			s.receiver.Labels["track"], s.policy.Spec.PodSelector.MatchLabels["track"] = "canary", "canary"
		}, "NetworkPolicy clients selects only one"},
		"other labels, and a client's policy for them": {func(s *hopScene) {
			s.hung.Labels["track"], s.policy.Namespace = "stable", "clients"
			to := networkingv1.NetworkPolicyPeer{NamespaceSelector: &metav1.LabelSelector{}, PodSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"track": "stable"}}}
			s.policy.Spec.Egress = []networkingv1.NetworkPolicyEgressRule{{To: []networkingv1.NetworkPolicyPeer{to}}}
		}, "another namespace selects only one"},
		"other labels, and a network plugin's policies": {func(s *hopScene) {
			s.receiver.Labels["track"], s.resources[0].GroupVersion = "canary", "crd.projectcalico.org/v1"
		}, "whether networkpolicies.crd.projectcalico.org tell them apart"},
		"other labels, and no metrics server": {func(s *hopScene) {
			s.receiver.Labels["track"], s.unreachableAPI = "canary", "metrics.k8s.io"
		}, ""},
		"other labels, and an API that doesn't answer": {func(s *hopScene) {
			s.receiver.Labels["track"], s.unreachableAPI = "canary", "projectcalico.org"
		}, "list the kinds of policies"},
		"the same labels, and a network plugin's policies": {func(s *hopScene) { s.resources[0].GroupVersion = "crd.projectcalico.org/v1" }, ""},
		"another ServiceAccount":                           {func(s *hopScene) { s.receiver.Spec.ServiceAccountName = "admin" }, "another ServiceAccount"},
		"a policy for the receiver": {func(s *hopScene) {
			s.policy.Spec.PodSelector.MatchLabels[appsv1.StatefulSetPodNameLabel] = "web-1"
		}, "NetworkPolicy clients selects only one"},
	} {
		t.Run(name, func(t *testing.T) {
			s, hasReachedPod := newHopScene(), false
			c.change(s)
			objects := fake.NewClientBuilder().WithScheme(api.Scheme()).WithObjects(&s.hung, &s.receiver, &s.failover, &s.policy).Build()
			k := newHopKeeper(Config{Node: "here", Namespace: "rollcall", Logger: slog.New(slog.DiscardHandler)}, objects, s.listResources)
			k.receive = func(context.Context, types.UID, netip.Addr, uint16) (channel.Tunnel, error) {
				hasReachedPod = true
				return nil, nil
			}
			_, err := k.open(t.Context(), s.from, s.request)
			if hasReachedPod != (c.wantRefusal == "") || !hasReachedPod && !strings.Contains(err.Error(), c.wantRefusal) {
				t.Errorf("the hop has reached the pod: %t, with the error %v. Want the refusal %q", hasReachedPod, err, c.wantRefusal)
			}
		})
	}
}
