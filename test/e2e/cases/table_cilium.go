package main

import (
	"slices"
)

const ciliumTable = "cilium"

// The cases with these names run on Cilium too.
var (
	installationNames = []string{"readme", "upgrade"}
	failoverNames     = []string{"hang", "lossless-hang", "lossless-grpc-pause", "short-timeouts-traefik", "errors", "dead-node", "dead-node-protocols"}
)

// ciliumCases are the cases of `hack/e2e cases -cilium`.
func ciliumCases() []testCase {
	failovers := slices.Concat(casesNamed(failoverNames), policyCases)
	for i := range failovers {
		c := &failovers[i]
		c.needs = withExtras // each installation of the full profile uses up three of the lab's volumes
		// Cilium keeps a UDP socket with a pod that isn't ready, as it does in the twin: see docs/limits.md.
		c.clients = slices.DeleteFunc(slices.Clone(c.clients), func(group clients) bool { return group.text == dnsSocket(0).text })
	}
	all := slices.Concat(casesNamed(installationNames), failovers)
	return slices.Concat(
		variants(all, "small", "cilium", small),
		variants(all, "full", "cilium", full),
		variants(failovers, "without-proxy", "cilium-without-proxy", small),
	)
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
