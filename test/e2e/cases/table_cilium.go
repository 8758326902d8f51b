package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const ciliumTable = "cilium"

// The cases with these names run on Cilium too.
var (
	installationNames = []string{"readme", "upgrade"}
	failoverNames     = []string{"hang", "lossless-hang", "lossless-grpc-pause", "short-timeouts-traefik", "errors", "rollout-node", "dead-node", "dead-node-protocols"}
)

// ciliumCases are the cases of `hack/e2e cases -cilium`.
func ciliumCases() []testCase {
	// Beside kube-proxy, Cilium remembers the pod of each UDP port, even after the pod has left its Service. A new socket
	// with an old port can then lose a lookup at any time, so no limit for "served again" holds: see docs/limits.md.
	besideProxy := slices.Concat(casesNamed(installationNames), ciliumFailoverCases(halvesWaiting))
	withoutProxy := ciliumFailoverCases(halvesWaiting, rescued(lookupLimit))
	return slices.Concat(
		variants(besideProxy, "small", "cilium", small),
		variants(besideProxy, "full", "cilium", full),
		variants(withoutProxy, "without-proxy", "cilium-without-proxy", small),
		variants(ciliumOriginCases(), "small", "cilium", small),
		variants(ciliumOriginCases(), "without-proxy", "cilium-without-proxy", small),
	)
}

// ciliumFailoverCases returns the cases that need an installed Rollcall. The DNS clients of dead-node-protocols get a
// case of their own, with the given expectations.
func ciliumFailoverCases(wantOfLookups ...expectation) []testCase {
	cases := casesNamed(failoverNames)
	for i := range cases {
		cases[i].removeServer("dns")
	}
	lookups := testCase{
		name: "dead-node-lookups", server: coreDNS, presence: unlabelled, clients: []clients{dns(30)},
		fault: poweredOff, watch: 20 * time.Second,
		want: append([]expectation{harmless, bites(5 * time.Second), leavesService}, wantOfLookups...),
	}
	cases = slices.Concat(cases, []testCase{lookups, isolatedHandover}, policyCases)
	for i := range cases {
		cases[i].needs = withExtras // each installation of the full profile uses up three of the lab's volumes
	}
	return cases
}

// isolatedHandover has a Presence of its own, so it can run in the full profile too.
var isolatedHandover = testCase{
	name: "default-deny-handover", deadlines: speedy, server: node, presence: withHandover, clients: []clients{keptAlive(30), fresh(5)},
	prelude:   isolateWeb,
	fault:     blockedForGood.noting("behind the NetworkPolicies of `kubectl presence network-policy`"),
	extraTime: 10 * time.Second, watch: hangWatch, want: []expectation{rescued(6 * time.Second), lossless, handsOver},
}

// ciliumOriginCases are like originCases, and have NetworkPolicies.
func ciliumOriginCases() []testCase {
	member := shop
	member.sharedLabel = "part-of: shop"
	return withOnlyTheLabel([]testCase{
		{
			name: "origin-policies", weight: heavy, server: shop, clients: serviceClients, configure: inOrder(admitNodePorts, isolateWeb), prelude: chooseVictimOn(victimNode),
			fault: blockedForGood.noting("and NetworkPolicies admit only the clients"), watch: hangWatch,
			want: []expectation{rescued(hangLimit), lossless, handsOver, leavesWithin(hangLimit), otherClientsMove},
		},
		{
			// The other pods join the Service last, because a client couldn't connect to them.
			name: "origin-refusing-receiver", server: member.times(1), others: []server{member.named("internal").times(2).withoutService()},
			clients: []clients{keptAlive(15)}, configure: refuseClientsInInternal,
			fault:     ofPod("a pause of 8 s, while the Service's other pods have other labels, and their NetworkPolicy refuses the clients", selectAllOfShop, pause(originPause)),
			extraTime: 2 * originPause, watch: afterPause, want: []expectation{onlyVictimAnswers, lossless, reportedWithin(originPause), bites(originPause - time.Second)},
		},
	})
}

// policyDelay is how long Cilium gets to enforce a change of the policies.
const policyDelay = 5 * time.Second

// isolateWeb lets only the clients reach web, and lets web reach nothing. Then it applies what the plugin prints, which
// must keep the pods apart.
var isolateWeb = inOrder(applyManifest(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: no-egress}
spec:
  podSelector: {matchLabels: {app: web}}
  policyTypes: [Egress]`), admitOnlyClients, onlyWatched(admitAgents), wait(policyDelay), checkPodsAreApart)

// admitNodePorts admits the clients outside the cluster, and the nodes that masquerade them. On Cilium, a
// NetworkPolicy can't select a node.
var admitNodePorts = applyManifest(`
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: node-ports}
spec:
  endpointSelector: {matchLabels: {app: web}}
  ingress: [{fromEntities: [world, host, remote-node], toPorts: [{ports: [{port: "8080", protocol: TCP}]}]}]`)

// refuseClientsInInternal admits web, so only Rollcall's own check keeps a handover from these pods.
var refuseClientsInInternal = applyManifest(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: no-clients}
spec:
  podSelector: {matchLabels: {app: internal}}
  ingress:
    - from:
        - podSelector: {matchLabels: {app: web}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ` + systemNamespace + `}}`)

// checkPodsAreApart fails if one pod of web can connect to another.
func checkPodsAreApart(ctx context.Context, s *side) error {
	pods, err := s.podsByNode(ctx, "web")
	if err != nil {
		return err
	}
	return s.checkRefuses(ctx, pods[0].Name, &pods[len(pods)-1])
}

// checkRefuses fails if a caller can connect to a pod. caller is a pod, or deployment/NAME.
func (s *side) checkRefuses(ctx context.Context, caller string, pod *corev1.Pod) error {
	const script = `kubectl exec -n %s %s -- sh -c 'nc -w 1 %s 8080 -e true || echo no-connection'`
	out, err := s.shell(ctx, fmt.Sprintf(script, s.namespace, caller, pod.Status.PodIP), "")
	return cmp.Or(err, unless(strings.Contains(out, "no-connection"), "%s can connect to %s", caller, pod.Name))
}

// selectAllOfShop adds the pods of internal to the Service web, and waits until Rollcall watches them.
func selectAllOfShop(ctx context.Context, s *side) error {
	internal, err := s.podsByNode(ctx, "internal")
	if err != nil {
		return err
	}
	err = errors.Join(s.checkRefuses(ctx, "deployment/"+clientsPodName, &internal[0]), s.kubectl(ctx, "set selector service web part-of=shop"))
	if err != nil || !s.isWatched() {
		return err
	}
	presence := client.ObjectKey{Namespace: s.namespace, Name: s.spec.presence.objectName()}
	return errors.Join(s.waitUntilWatching(ctx, shop.times(1+len(internal)), presence), timing.Sleep(ctx, kubeProxyDelay))
}

var onlyVictimAnswers = expectation{"the policy holds", func(o *outcome) error {
	return unless(o.watched.firstMove == never, "a pod that refuses the clients answered one after %s", seconds(o.watched.firstMove))
}}

// removeServer removes one of the case's other servers, and its clients.
func (c *testCase) removeServer(name string) {
	c.others = slices.DeleteFunc(slices.Clone(c.others), func(s server) bool { return s.name == name })
	c.clients = slices.DeleteFunc(slices.Clone(c.clients), func(group clients) bool { return group.serverName == name })
}

func casesNamed(names []string) []testCase {
	return slices.DeleteFunc(allCases(), func(c testCase) bool { return !slices.Contains(names, c.name) })
}

// variants returns copies of cases for a network and a profile. They have no rivals.
func variants(cases []testCase, prefix, network string, p profile) (all []testCase) {
	for _, c := range cases {
		c.name, c.network, c.profile, c.rivals = prefix+"-"+c.name, network, p, nil
		all = append(all, c)
	}
	return all
}
