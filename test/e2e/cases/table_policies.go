package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// policyCases need a network plugin that enforces NetworkPolicies.
var policyCases = []testCase{
	{
		name: "default-deny", server: node, presence: noPresence, clients: []clients{keptAlive(12)},
		fault: noFault("a NetworkPolicy admits only the clients, until `kubectl presence network-policy` adds the agents",
			admitOnlyClients, onlyWatched(protect(protection{})), wait(pastDeadline), onlyWatched(admitAgents)),
		extraTime: pastDeadline, watch: 5 * time.Second, want: []expectation{harmless, staysInService, says(v1alpha1.ReasonProbeBlocked), endsHealthy},
	},
	{
		name: "default-deny-hang", deadlines: speedyForAll, server: node, clients: []clients{keptAlive(30)},
		fault:     ofPod("a NetworkPolicy admits only the clients, and a pod is stopped", admitOnlyClients, wait(20*time.Second), stop),
		extraTime: 20 * time.Second, watch: hangWatch, want: []expectation{rescued(10 * time.Second), onlyVictimsFail, leavesService, says(v1alpha1.ReasonProbeBlocked)},
	},
	{
		name: "stranger", server: node.times(1), presence: noPresence,
		fault: noFault("a pod of another namespace tries to connect to Rollcall's etcd", onlyWatched(tryToReachEtcd)), extraTime: 5 * time.Second,
	},
	{
		// The label is a part of a pod's identity, by which Cilium enforces policies.
		name: "label-change", weight: heavy, server: node, presence: noPresence,
		clients:   []clients{keptAlive(9).each(100 * time.Millisecond), fresh(3).each(100 * time.Millisecond)},
		prelude:   inOrder(admitOnlyClients, letClientsReachOnlyWeb, wait(5*time.Second)),
		fault:     noFault("the label `rollcall.dev/accepting` changes twice on clients and servers behind NetworkPolicies", onlyWatched(relabelWithoutDrops)),
		extraTime: 2 * identityDelay, want: []expectation{harmless, lossless},
	},
}

var admitOnlyClients = applyManifest(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-clients}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {matchLabels: {app: clients}}}]}]`)

var letClientsReachOnlyWeb = applyManifest(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-to-web}
spec:
  podSelector: {matchLabels: {app: clients}}
  policyTypes: [Egress]
  egress: [{to: [{podSelector: {matchLabels: {app: web}}}]}]`)

// admitAgents applies the NetworkPolicy that the plugin suggests.
func admitAgents(ctx context.Context, s *side) error {
	return errors.Join(s.kubectl(ctx, "presence network-policy web -n %s | kubectl apply -f -", s.namespace), s.waitUntilWatched(ctx))
}

var endsHealthy = expectation{"healthy in the end", func(o *outcome) error {
	return unless(o.status.Reason == "", "the Presence has the reason %s", o.status.Reason)
}}

// tryToReachEtcd fails if a pod can connect to the ports for clients or peers. The port for metrics is open to all,
// and shows that the pod has a route.
func tryToReachEtcd(ctx context.Context, s *side) error {
	const clientPort, peerPort, metricsPort = 2379, 2380, 2381
	members, err := s.podsWith(ctx, "etcd")
	errs := []error{err, unless(len(members) > 0, "etcd has no pods")}
	for _, member := range members {
		errs = append(errs, inParallel([]int{clientPort, peerPort, metricsPort}, func(port int) error {
			address := fmt.Sprint(member.Status.PodIP, " ", port)
			isOpen := s.run(ctx, "kubectl exec -n %s deployment/web -- nc -w 2 %s -e true", s.namespace, address) == nil
			return unless(isOpen == (port == metricsPort), "port %d of %s is open: %t", port, member.Name, isOpen)
		}))
	}
	return errors.Join(errs...)
}

// identityDelay is how long Cilium may take to give a pod the identity for its new labels. It waits for up to 30 s at
// random, and then for 5 s.
const identityDelay = 37 * time.Second

// waitForIdentitiesWith fails unless Cilium gives all of the side's pods an identity with the label.
func waitForIdentitiesWith(label string) step {
	return func(ctx context.Context, s *side) error {
		return await(ctx, "Cilium to change the identities", identityDelay, func() error {
			var endpoints unstructured.UnstructuredList
			endpoints.SetAPIVersion("cilium.io/v2")
			endpoints.SetKind("CiliumEndpointList")
			if err := s.api.List(ctx, &endpoints, client.InNamespace(s.namespace)); err != nil {
				return err
			}
			errs := []error{unless(len(endpoints.Items) > 0, "the namespace has no CiliumEndpoints")}
			for _, endpoint := range endpoints.Items {
				labels, _, err := unstructured.NestedStringSlice(endpoint.Object, "status", "identity", "labels")
				errs = append(errs, err, unless(slices.Contains(labels, "k8s:"+label), "pod %s has the identity %v", endpoint.GetName(), labels))
			}
			return errors.Join(errs...)
		})
	}
}

// relabelWithoutDrops fails if Cilium drops a packet because the label of the side's pods changes. In the end it tries
// a forbidden connection, which proves that the case sees drops.
func relabelWithoutDrops(ctx context.Context, s *side) error {
	relabel := func(value string) step {
		label := v1alpha1.AcceptingLabel + "=" + value
		return inOrder(kubectl("label pods --all --overwrite "+label), wait(identityDelay), waitForIdentitiesWith(label))
	}
	tryForbiddenConnection := func(ctx context.Context, s *side) error {
		err := s.run(ctx, "kubectl exec -n %s deployment/%s -- nc -w 1 %s 53 -e true", s.namespace, clientsPodName, nameServer)
		return unless(err != nil, "the clients can reach the name server in spite of their NetworkPolicy")
	}
	drops, err := s.policyDropsDuring(ctx, inOrder(relabel("true"), relabel("false"), tryForbiddenConnection))
	var unexpected []string
	for _, packet := range drops {
		if packet.Dst.String() != nameServer {
			unexpected = append(unexpected, fmt.Sprintf("from %v to %v", packet.Src, packet.Dst))
		}
	}
	return errors.Join(err,
		unless(len(unexpected) == 0, "Cilium has dropped %d packets: %s", len(unexpected), strings.Join(slices.Compact(slices.Sorted(slices.Values(unexpected))), ", ")),
		unless(len(drops) > len(unexpected), "a forbidden connection counts as no drop, so the case has tested nothing"))
}
