package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// testCase is a program, its clients, a fault, and what the clients may see. It runs in a namespace that Rollcall
// watches, and at the same time in a twin that Rollcall ignores.
type testCase struct {
	name string
	// isQuick is true for the cases of `make e2e`.
	isQuick bool
	weight  weight
	needs   installation
	profile profile
	// network is the lab's LAB_NETWORK. The default is the bridge plugin.
	network string
	// hasVM is true if the lab needs a virtual machine beside its other nodes.
	hasVM bool
	// hasOneNode is true if the lab has a single node, like the cluster of the quick start.
	hasOneNode bool
	// server is the Deployment web. others start before it, and have no Presence of the case.
	server server
	others []server
	// chain starts after web, and calls it.
	chain chain
	// presence is how Rollcall watches web. The zero value is the first Presence of the reference.
	presence protection
	// deadlines are merged into that Presence.
	deadlines deadlines
	clients   []clients
	// rivals are more copies, which have another protection.
	rivals []rival
	// prepare changes the cluster before the pods start. prelude happens after the clients have started, and
	// isn't scored. Both may be nil.
	prepare func(context.Context, *attempt) error
	prelude step
	// configure happens after the servers have started, and before the clients do. It may be nil.
	configure step
	fault     fault
	// watch is how long the clients are scored after the fault's steps have ended.
	watch time.Duration
	// epilogue happens after that, while the fault lasts. It may be nil.
	epilogue step
	// extraTime is about how long the prelude and the fault's steps take, if that is long. It only plans the batches.
	extraTime time.Duration
	// spareFailovers is how many Failovers the pods without a fault may get.
	spareFailovers int
	want           []expectation
}

// weight says how much of the machine a case needs.
type weight int

const (
	// light cases can share the cluster.
	light weight = iota
	// scaling cases start several pods at once, which holds up the API server for seconds. They share the cluster only
	// with each other.
	scaling
	// heavy cases would take processor time from others, or are sensitive to their load.
	heavy
	// saturating cases fill the processors on purpose.
	saturating
)

// allCases returns the table.
func allCases() []testCase {
	return slices.Concat(installationCases, recommendedCases(), originCases(), sessionCases(), workingPodCases, excusedRequestCases, failingRequestCases, misleadingPeerCases(), hungPodCases, hungProcessCases,
		deadlineCases, limitCases, handoverCases, pooledRetryCases(), drainCases, endpointCases, samePodCases, ownProxyCases(),
		rolloutCases()[:1], slowCases(), causeCases(), chainCases(), rebalanceCases, nodeCases, derivedCases())
}

// servers returns web, and then all other servers.
func (c *testCase) servers() []server {
	all := append([]server{c.server}, c.others...)
	for _, t := range c.chain.tiers {
		all = append(all, t.server)
	}
	return all
}

// runsAlone reports whether a case needs the whole cluster.
func (c *testCase) runsAlone() bool {
	return c.weight != light && c.weight != scaling || c.prepare != nil || c.fault.chooseNode != nil || c.needs.isChangedByCase()
}

// lab names the lab that a case needs, as NODES/NETWORK. With a virtual machine, NODES ends in +vm.
func (c *testCase) lab() string {
	nodes, vm := zoneCount, ""
	if c.fault.isOfZone {
		nodes *= 2
	}
	if c.hasOneNode {
		nodes = 1
	}
	if c.hasVM {
		vm = "+vm"
	}
	return fmt.Sprintf("%d%s/%s", nodes, vm, cmp.Or(c.network, "bridge"))
}

// expectations returns those of the case, and the one that all cases have.
func (c *testCase) expectations() []expectation {
	return append([]expectation{noNeedlessFailover(c.spareFailovers), truthful}, c.want...)
}

// A rival is another way to protect a Service.
type rival struct {
	name, text string
	change     func(*testCase)
}

// isRollcall reports whether Rollcall watches the side with this role.
func isRollcall(role string) bool {
	return slices.Contains([]string{"watched", resetRival.name, defaultRival.name, speedyRival.name, sparingRival.name}, role)
}

var (
	defaultRival          = rival{"defaults", "Rollcall", func(c *testCase) { c.deadlines = deadlines{} }}
	speedyRival           = rival{"speedy", "Rollcall", func(c *testCase) { c.deadlines = speedy }}
	haproxyRival          = proxyRival("haproxy", "HAProxy, check every 1 s, `fall 2`, `shutdown-sessions`", throughStrictHAProxy)
	observingHAProxyRival = proxyRival("haproxy-observe", "HAProxy, `observe layer7`, `on-error mark-down`", throughObservingHAProxy)
	livenessRival         = rival{"liveness", "liveness probe with its defaults", func(c *testCase) {
		c.server = c.server.with(httpLiveness)
	}}
	fastLivenessRival = rival{"fast-liveness", "liveness probe every 1 s, 2 failures", func(c *testCase) {
		c.server = c.server.with(`livenessProbe: {httpGet: {port: app}, periodSeconds: 1, failureThreshold: 2}`)
	}}
)

// proxyRival sends all clients through a proxy.
func proxyRival(name, text string, through route) rival {
	return rival{name, text, func(c *testCase) {
		c.clients = slices.Clone(c.clients)
		for i := range c.clients {
			c.clients[i].route = through
		}
	}}
}
