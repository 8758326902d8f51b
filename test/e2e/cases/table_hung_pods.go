package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	// hangLimit is how soon the clients of a hung pod must be served again, with shortDeadline.
	hangLimit = 7 * time.Second
	// processLimit is the same for one hung process. The severer begins to time it anew with the controller's order.
	processLimit = 9 * time.Second
	// silenceLimit is the same for a pod that reads requests, and may only be slow.
	silenceLimit = 20 * time.Second
	// hangWatch is long enough for the Failover to move all clients.
	hangWatch = 15 * time.Second
)

var (
	freed           = []expectation{rescued(hangLimit), counted}
	freedAndOut     = []expectation{rescued(hangLimit), counted, leavesService}
	redisProbe      = "probe: {tcp: {preset: redis}}"
	restartAfter10s = "failover: {mode: Automatic, restart: {after: 10s}}"
	secondPort      = `{name: second, port: 9090}`
	manyPosts       = []clients{keptAlive(90).each(2 * time.Second)}
)

// hungPodCases have a pod that doesn't recover.
var hungPodCases = []testCase{
	{name: "hang", deadlines: speedyForAll, isQuick: true, server: node, clients: []clients{webSockets(45), keptAlive(30)}, fault: stopped, watch: hangWatch, want: freedAndOut},
	{
		name: "hang-and-rivals", deadlines: speedy, server: node, clients: posts, rivals: []rival{defaultRival, haproxyRival, livenessRival, fastLivenessRival},
		fault: blockedForGood, watch: 45 * time.Second, want: freedAndOut,
	},
	{name: "two-replicas", deadlines: speedy, server: node.times(2), clients: []clients{webSockets(45)}, fault: stopped, watch: hangWatch, want: freedAndOut},
	{name: "grpc", deadlines: speedy, server: goGRPC, presence: presenceWith("probe: {grpc: {}}"), clients: []clients{grpcGo(45)}, fault: stopped, watch: hangWatch, want: freedAndOut},
	{name: "behind-nginx", deadlines: speedy, server: node, clients: []clients{webSockets(45).through(throughNginx, "nginx")}, fault: stopped, watch: hangWatch, want: freedAndOut},
	{
		name: "label", deadlines: speedy, server: server{text: node.text, script: node.script, hasLabel: true}, presence: presenceWith("failover: {mode: Automatic, divert: Label}"),
		clients: posts, fault: stopped, watch: hangWatch, want: freedAndOut,
	},
	{
		name: "readiness-gate", deadlines: speedy, server: server{text: node.text, script: node.script, hasGate: true}, presence: presenceWith("failover: {mode: Automatic, divert: ReadinessGate}"),
		clients: posts, fault: stopped, watch: hangWatch, want: freedAndOut,
	},
	{name: "second-port", deadlines: speedy, server: node.serving(secondPort), clients: []clients{python("http", 24).onPort(9090)}, fault: stopped, watch: hangWatch, want: freed},
	{
		name: "health-port", deadlines: speedy, server: node.serving(secondPort), presence: presenceWith("probe: {http: {}, port: health}"),
		clients: []clients{python("http", 24).onPort(9090)}, fault: stopped, watch: hangWatch, want: freed,
	},
	{name: "sidecar-istio", deadlines: speedy, server: nodeBehindSidecar("Istio", "127.0.0.6"), clients: []clients{python("http", 24)}, fault: applicationStopped, watch: hangWatch, want: freed},
	{name: "sidecar-linkerd", deadlines: speedy, server: nodeBehindSidecar("Linkerd", "0.0.0.0"), clients: []clients{python("http", 24)}, fault: applicationStopped, watch: hangWatch, want: freed},
	{
		name: "go-deadlock", deadlines: speedyForAll, server: goHTTP, clients: manyPosts,
		fault: ofPod("a pod reads requests and health checks, and answers none", toVictim(plant(service.FaultDeadlock))), watch: 25 * time.Second,
		want: []expectation{rescued(silenceLimit), counted, leavesService},
	},
	{
		name: "deadlock", deadlines: speedyForAll, server: goHTTP.with(httpReadiness), clients: manyPosts,
		fault: ofPod("a pod reads requests, and answers only its health check", toVictim(plant(service.FaultLocked))), watch: 25 * time.Second,
		want: []expectation{rescued(silenceLimit), counted, leavesService},
	},
	{
		// The clients give up before the deadline. They must reach other pods, and the pod must not look recovered.
		name: "deadlock-with-timeouts", server: goHTTP.with(httpReadiness), clients: []clients{keptAlive(90).withFlags("-timeout 22s")},
		fault: ofPod("a pod answers only its health check, and drops requests that time out", toVictim(plant(service.FaultLocked))), watch: 35 * time.Second,
		want: []expectation{rescued(26 * time.Second), leavesService},
	},
	{
		name: "deadlock-beside-streams", deadlines: speedy.forReadRequests(15 * time.Second), server: goHTTP.with(httpReadiness), clients: append([]clients{events(30)}, manyPosts...),
		fault: ofPod("a pod answers only its health check, and its streams go on", toVictim(plant(service.FaultLocked))), watch: 35 * time.Second,
		want: []expectation{reportedWithin(15 * time.Second), rescued(30 * time.Second), leavesService, keepsStreams},
	},
	{
		// Each thread has begun a request, so its client waits for runningRequestsAfter.
		name: "deadlock-of-threads", deadlines: speedy.forReadRequests(time.Minute), server: gthread, clients: []clients{python("http", 24)},
		fault: ofPod("all threads of a pod wait for a lock", toVictim(plant("deadlock"))), watch: 80 * time.Second,
		want: []expectation{rescued(75 * time.Second), leavesService},
	},
	{
		name: "pod-network", deadlines: speedy, server: node.with(httpReadiness), clients: []clients{keptAlive(45)},
		fault: ofPod("only its kubelet reaches a pod", toVictim(dropPackets)), watch: 20 * time.Second, want: []expectation{rescued(15 * time.Second)},
	},
	{
		name: "deleted-pod", deadlines: speedy, server: node, clients: []clients{webSockets(45)},
		fault: ofPod("a pod is stopped, and deleted with an hour's grace", stop, deleteSlowly), watch: hangWatch, want: []expectation{rescued(hangLimit)},
	},
	{
		name: "second-hang", deadlines: speedy, extraTime: 70 * time.Second, server: node.times(5), presence: storedLimits, clients: []clients{webSockets(60)},
		prelude: inOrder(chooseVictims, stop, wait(70*time.Second), chooseAnotherVictim, expectPods(4)),
		fault:   ofPod("a second pod of five is stopped, 70 s after the first, with `maxFailed: 15%`", stop), watch: hangWatch, want: []expectation{rescued(hangLimit)},
	},
	{
		name: "hung-engine", deadlines: speedyForAll, server: engine, presence: vLLMPresence, clients: []clients{keptAlive(24).each(200 * time.Millisecond)}, rivals: []rival{livenessRival},
		fault: ofPod("an engine hangs, and its health check passes", toVictim(plant(service.FaultDeadlock))), watch: 45 * time.Second,
		want: []expectation{reportedWithin(33 * time.Second), rescued(40 * time.Second)},
	},
	{
		name: "redis-script", deadlines: speedy, server: redis.limitedTo("cpu: 300m"), presence: presenceWith(redisProbe), clients: []clients{python("redis", 15)},
		fault: ofPod("an endless script makes a pod answer `BUSY`", toVictim(runEndlessScript)), watch: 30 * time.Second, want: []expectation{reportedWithin(hangLimit), leavesService},
	},
	{
		name: "redis-replicas", deadlines: speedy, server: redisReplica, others: []server{redis.named("primary").times(1)}, presence: protection{page: "docs/examples/services/redis.yaml"},
		clients: []clients{pythonPools("redis", 48), slowNeighbours("redis")}, fault: stoppedAmongSlowRequests, watch: 24 * time.Second, want: freed,
	},
	{
		name: "postgres-replicas", deadlines: speedy, server: postgresReplica, others: []server{postgres.named("primary").times(1)}, presence: protection{page: "docs/examples/services/postgresql.yaml"},
		clients: []clients{pythonPools("psycopg", 32), slowNeighbours("psycopg")}, fault: stoppedAmongSlowRequests, watch: 24 * time.Second, want: freed,
	},
	{
		name: "only-pod", deadlines: speedy, needs: withExtras, server: redis.times(1), presence: presenceWith(redisProbe, restartAfter10s), clients: []clients{python("redis", 10)},
		fault: ofPod("the only pod is stopped, with `restart.after: 10s`", stop), watch: 35 * time.Second, want: []expectation{rescued(30 * time.Second), restartedOnce},
	},
	{
		name: "no-service", deadlines: speedyForAll, needs: withExtras, server: jobWorker,
		presence: presenceWith("probe: {progress: {waiting: [jobs_waiting], done: [jobs_done_total], stalledAfter: 10s}}", restartAfter10s),
		fault:    ofPod("one of three workers without a Service stalls", toVictim(sendSignal("USR2"))), watch: 35 * time.Second, want: []expectation{restartedOnce},
	},
}

var (
	applicationStopped       = ofPod("the application is stopped, and its sidecar isn't", toVictim(signalFirstProcess("STOP")))
	stoppedAmongSlowRequests = ofPod("a pod is stopped, and another runs a query of 20 s", wait(3*time.Second), stop)
)

// hungProcessCases have a pod in which one process of three hangs. The others serve uploads and a long poll.
var hungProcessCases = []testCase{
	hungProcess("process-node", nodeCluster, "is stopped", stop),
	hungProcess("process-node-blocked", nodeCluster, "blocks its event loop", toVictim(plant("deadlock"))),
	hungProcess("process-nginx", nginx(3), "is stopped", stop),
	hungProcess("process-gunicorn", gunicorn(gthread.text, "--worker-class gthread --threads 8 --keep-alive 75 --workers 3"), "is stopped", stop),
}

func hungProcess(name string, sv server, text string, hang step) testCase {
	return testCase{
		name: name, deadlines: speedy, server: sv, clients: []clients{python("http", 36), slowNeighbours("http")},
		fault: ofProcess("one process of three "+text, wait(3*time.Second), hang), watch: 22 * time.Second,
		want: []expectation{rescued(processLimit), counted, staysInService, says(v1alpha1.ReasonStuckConnections)},
	}
}

// expectPods tells the later steps how many pods work.
func expectPods(count int) step {
	return func(_ context.Context, s *side) error { s.spec.server.replicas = count; return nil }
}

// deleteSlowly deletes the victim, which stays until the case ends.
func deleteSlowly(ctx context.Context, s *side) error {
	v := s.victims[0]
	s.atEnd(func(ctx context.Context) error { return sendSignal("KILL")(ctx, s, v) })
	return s.kubectl(ctx, "delete pod %s --grace-period 3600 --wait=false", v.pod.Name)
}

// runEndlessScript starts a script that outlives its connection.
func runEndlessScript(ctx context.Context, s *side, v victim) error {
	out, err := s.lab.CommandOutsideNodes(ctx, "timeout", "0.5", "redis-cli", "-h", v.pod.Status.PodIP, "-p", "8080", "eval", "while true do end", "0").CombinedOutput()
	if len(out) > 0 || err == nil {
		return errors.Join(err, fmt.Errorf("the script has ended: %s", out))
	}
	return nil
}
