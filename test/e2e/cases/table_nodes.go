package main

import (
	"context"
	"time"
)

// clientsPerLibrary is enough for each of three pods to get some.
const clientsPerLibrary = 15

const (
	// deadNodeLimit is for the requests to a dead node. They get 12 s of proven silence. The rest is for the proof, the
	// order to the severers, and the client's next attempt.
	deadNodeLimit = 17 * time.Second
	// lookupLimit is deadNodeLimit for DNS clients. Until the sweep, a new socket can get the port of an old conntrack
	// entry. The resolver then waits for 5 s.
	lookupLimit = deadNodeLimit + 4*time.Second
	// nodeWatch is long enough for the Failover of a node to end.
	nodeWatch = hangWatch + 12*time.Second
)

var (
	poweredOff    = ofNode("a node loses its power", powerOff)
	freedFromNode = []expectation{rescued(deadNodeLimit), counted, leavesService}
	// httpLibraries and otherLibraries have their default settings.
	httpLibraries = []clients{
		netHTTP(clientsPerLibrary), webSockets(clientsPerLibrary), listeningWebSockets(clientsPerLibrary), javaHTTP(clientsPerLibrary),
		netHTTP(clientsPerLibrary).through(throughNginx, "nginx"),
		// HAProxy ignores EndpointSlices, so a new connection may wait a second for the dead pod.
		netHTTP(clientsPerLibrary).through(throughHAProxy, "HAProxy").within(deadNodeLimit + time.Second),
		// Rollcall can't reach these sockets. They wait for a retransmission, or for Go's keepalive after 30 s.
		netHTTP(clientsPerLibrary).through(throughNodePort, "a NodePort").within(35 * time.Second),
	}
	otherServers   = []server{redis.named("redis"), postgres.named("postgres"), coreDNS.named("dns")}
	otherLibraries = []clients{
		grpcGo(clientsPerLibrary), python("redis", clientsPerLibrary).of("redis"), python("psycopg", clientsPerLibrary).of("postgres"),
		dns(clientsPerLibrary).of("dns").within(lookupLimit), dnsSocket(clientsPerLibrary).of("dns"),
	}
)

// nodeCases have a node that fails. Most have no Presence, and rely on controller.nodeFailover=Automatic.
var nodeCases = []testCase{
	{name: "dead-node", isQuick: true, server: node, clients: []clients{webSockets(30), keptAlive(30)}, fault: poweredOff, watch: nodeWatch, want: freedFromNode},
	{name: "dead-node-http", server: node, presence: unlabelled, clients: httpLibraries, fault: poweredOff, watch: 40 * time.Second, want: []expectation{rescued(deadNodeLimit), leavesService}},
	{
		name: "dead-node-protocols", server: goGRPC, others: otherServers, presence: unlabelled, clients: otherLibraries,
		fault: poweredOff, watch: nodeWatch, want: []expectation{rescued(deadNodeLimit), leavesService},
	},
	{
		name: "dead-leader", server: node, presence: unlabelled, clients: posts,
		fault: ofLeadersNode("the node of the leading controller loses its power", powerOff), watch: nodeWatch, want: []expectation{rescued(deadNodeLimit + 3*time.Second), counted},
	},
	{name: "two-on-a-node", server: node.times(6), clients: []clients{keptAlive(60)}, fault: poweredOff, watch: nodeWatch, want: freedFromNode},
	{
		name: "node-cut-off", server: node, presence: unlabelled, clients: posts,
		fault: ofNode("a node reaches only the control plane", cutOff), watch: pastDeadline,
		want: []expectation{nothingFailsBefore(defaultDeadline), rescued(defaultDeadline + 5*time.Second)},
	},
	{
		name: "node-frozen", deadlines: speedyForAll, server: node, clients: posts,
		fault: ofNode("all processes of a node are stopped", freeze), watch: 30 * time.Second, want: []expectation{rescued(25 * time.Second)},
	},
	{
		name: "node-blip", server: node, presence: unlabelled, clients: posts,
		fault: ofNode("a node is unplugged for 3 s", unplug(3*time.Second)), watch: hangWatch, want: []expectation{harmless, bites(2 * time.Second)},
	},
	{
		name: "paused-machine", server: node, presence: unlabelled, clients: posts,
		fault: ofNode("a node is unplugged for 6 s", unplug(6*time.Second)), watch: 20 * time.Second, want: []expectation{harmless, bites(5 * time.Second)},
	},
	{
		name: "cable-out", server: node, clients: posts,
		fault: ofNode("a node is unplugged for 7 s", unplug(7*time.Second)), watch: 20 * time.Second, want: []expectation{lossless, bites(6 * time.Second)},
	},
	{
		name: "orderly-shutdown", server: node, presence: unlabelled, clients: posts,
		fault: ofNode("a node shuts down without a drain", terminateAgent, wait(500*time.Millisecond), powerOff), watch: nodeWatch, want: []expectation{rescued(deadNodeLimit + 2*time.Second)},
	},
	{name: "windows-node", prepare: addWindowsNode, server: node, presence: unlabelled, clients: posts, fault: poweredOff, watch: nodeWatch, want: []expectation{rescued(deadNodeLimit + 2*time.Second), counted}},
	{
		name: "new-pod-after-dead-node", server: node, clients: []clients{keptAlive(30)},
		fault: ofLeadersNode("a node loses its power, and then the Deployment grows", powerOff, waitUntilNodeNotReady, kubectl("scale deployment/web --replicas 4"),
			func(ctx context.Context, s *side) error {
				return s.waitForEndpoints(ctx, s.spec.server, 30*time.Second)
			}),
		want: []expectation{rescued(deadNodeLimit + 3*time.Second)},
	},
	{
		name: "dead-zone", server: node.times(6), others: []server{node.named("other").times(6)},
		clients: []clients{keptAlive(45), fresh(10), keptAlive(45).of("other").withoutPresence(), fresh(10).of("other").withoutPresence()},
		fault:   ofZone("a zone of two nodes among six loses its power", powerOff), watch: 30 * time.Second,
		want: []expectation{rescued(20 * time.Second), leavesService, twoLeave},
	},
	{name: "node-upgrade", prepare: upgradeNodes, server: node, presence: unlabelled, clients: posts, fault: poweredOff, watch: nodeWatch, want: []expectation{rescued(deadNodeLimit + 2*time.Second)}},
}
