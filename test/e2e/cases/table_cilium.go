package main

import (
	"context"
	"slices"
	"strings"
	"time"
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
	cases = slices.Concat(cases, []testCase{lookups}, policyCases, peerPolicyCases)
	for i := range cases {
		cases[i].needs = withExtras // each installation of the full profile uses up three of the lab's volumes
	}
	return cases
}

// peerPolicyCases try a handover between pods that are isolated in both directions.
var peerPolicyCases = []testCase{
	{
		name: "default-deny-handover", deadlines: speedy, server: node, presence: withHandover, clients: []clients{keptAlive(30), fresh(5)},
		prelude:   isolateWeb,
		fault:     ofPod("the event loop blocks for good, behind the NetworkPolicies of `kubectl presence network-policy`", toVictim(plant("deadlock"))),
		extraTime: 10 * time.Second, watch: hangWatch, want: []expectation{rescued(6 * time.Second), lossless, handsOver},
	},
	{
		name: "blocked-handover", server: node, presence: withHandover, clients: []clients{keptAlive(30), fresh(5)},
		prelude:   inOrder(isolateWeb, onlyWatched(kubectl("delete networkpolicy rollcall-to-peers-web")), wait(policyDelay)),
		fault:     ofPod("a pause of 12 s, while no NetworkPolicy lets the pod reach its peers", pause(12*time.Second)),
		extraTime: 30 * time.Second, watch: 6 * time.Second, want: []expectation{harmless, bites(10 * time.Second), blamesPolicies},
	},
}

// policyDelay is how long Cilium gets to enforce a change of the policies.
const policyDelay = 5 * time.Second

// isolateWeb lets only the clients reach web, and lets web reach nothing. Then it applies what the plugin prints.
func isolateWeb(ctx context.Context, s *side) error {
	_, err := s.shell(ctx, "kubectl apply -f - -n "+s.namespace, `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: no-egress}
spec:
  podSelector: {matchLabels: {app: web}}
  policyTypes: [Egress]`)
	if err != nil {
		return err
	}
	return inOrder(admitOnlyClients, onlyWatched(admitAgents), wait(policyDelay))(ctx, s)
}

var blamesPolicies = expectation{"hands nothing over, and says why", func(o *outcome) error {
	done, _ := o.handovers()
	saysWhy := slices.ContainsFunc(o.failovers, func(f *observedFailover) bool {
		return f.Status.Severed != nil && strings.Contains(f.Status.Severed.HandoverProblem, "NetworkPolicies")
	})
	return unless(done == 0 && saysWhy, "%d requests were handed over, and a Failover names the NetworkPolicies: %t", done, saysWhy)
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
