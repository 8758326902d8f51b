package main

import (
	"slices"
	"time"
)

const ciliumTable = "cilium"

// The cases with these names run on Cilium too.
var (
	installationNames = []string{"readme", "upgrade"}
	failoverNames     = []string{"hang", "lossless-hang", "lossless-grpc-pause", "short-timeouts-traefik", "errors", "dead-node", "dead-node-protocols"}
)

// lookupsCase has the DNS clients of dead-node-protocols. Cilium remembers the pod of each UDP port, even after the
// pod has left its Service. So a new socket with an old port can lose a lookup at any time, and no limit for "served
// again" holds: see docs/limits.md.
var lookupsCase = testCase{
	name: "dead-node-lookups", server: coreDNS, presence: noPresence, clients: []clients{dns(30)},
	fault: poweredOff, watch: 20 * time.Second, want: []expectation{halvesWaiting, harmless, bites(5 * time.Second), leavesService},
}

// ciliumCases are the cases of `hack/e2e cases -cilium`.
func ciliumCases() []testCase {
	failovers := casesNamed(failoverNames)
	for i := range failovers {
		failovers[i].removeServer("dns")
	}
	failovers = slices.Concat(failovers, []testCase{lookupsCase}, policyCases)
	for i := range failovers {
		failovers[i].needs = withExtras // each installation of the full profile uses up three of the lab's volumes
	}
	all := slices.Concat(casesNamed(installationNames), failovers)
	return slices.Concat(
		variants(all, "small", "cilium", small),
		variants(all, "full", "cilium", full),
		variants(failovers, "without-proxy", "cilium-without-proxy", small),
	)
}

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
