package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// loadTime is how long a restarted container loads. It is longer than restart.after and defaultDeadline together.
const loadTime = 50 * time.Second

// readRequestLimit is how long after its Failover the clients of a pod that only reads may wait. The severer assumes
// that the pod has worked until policy.BlindTime before the Failover, so the deadline starts no earlier than that.
// The reset and the clients' next requests get another 3 s.
const readRequestLimit = defaultReadDeadline - policy.BlindTime + 3*time.Second

var stickyNode = server{text: "Node with `sessionAffinity`", script: node.script, hasAffinity: true}

// deadlineCases show that whatever can fail a request waits for its deadline, and no longer.
var deadlineCases = []testCase{
	{
		name: "guide", isQuick: true, weight: heavy, server: node, clients: []clients{webSockets(45), keptAlive(30), fresh(10)},
		fault: stopped, watch: pastDeadline,
		want: []expectation{leavesWithin(hangLimit), nothingFailsBefore(defaultDeadline), rescued(defaultDeadline + 5*time.Second), counted, leavesService},
	},
	{
		name: "deadlock-for-a-minute", deadlines: deadlines{runningRequestsAfter: defaultReadDeadline}, server: goHTTP.with(httpReadiness), clients: manyPosts,
		fault: ofPod("a pod reads requests, and answers only its health check", toVictim(plant(service.FaultLocked))), watch: silenceLimit + readRequestLimit,
		want: []expectation{leavesWithin(silenceLimit), nothingFailsBefore(defaultReadDeadline), rescuedAfterFailover(readRequestLimit), counted, leavesService},
	},
	{
		// The server has read these POSTs, and could still run them after a reset.
		name: "default-deadlock", server: goHTTP.with(httpReadiness), clients: manyPosts,
		fault: ofPod("a pod reads requests, and answers only its health check", toVictim(plant(service.FaultLocked))), watch: silenceLimit + readRequestLimit,
		want: []expectation{leavesWithin(silenceLimit), lossless, counted, leavesService},
	},
	{
		name: "pause-29s", extraTime: 29 * time.Second, server: node, clients: posts,
		fault: ofPod("a pause of 29 s", pause(29*time.Second)), watch: 6 * time.Second,
		want: []expectation{harmless, bites(28 * time.Second)},
	},
	{
		// The unread requests fail at the deadline, and the one that runs doesn't.
		name: "request-past-deadline", deadlines: speedy, server: uvicorn.with(httpReadiness), clients: []clients{keptAlive(30), longRequests(1, 20*time.Second)},
		fault: ofPod("one request blocks the event loop for 20 s"), watch: 24 * time.Second,
		want: []expectation{longRequestsFinish, rescued(10 * time.Second)},
	},
	{
		name: "conversions", server: node.with(httpReadiness),
		clients: slices.Concat(
			[]clients{keptAlive(5).onlyTo(straightToFirstPeer), keptAlive(5).onlyTo(straightToSecondPeer)},
			conversion().after(8*time.Second).oneAfterAnother(6, time.Second),
		),
		fault: ofPod("six requests of 35 s reach an idle pod, a second apart"), watch: 52 * time.Second,
		want: []expectation{longRequestsFinish, harmless},
	},
	{
		name: "grpc-pause", extraTime: 8 * time.Second, server: goGRPC, presence: presenceWith("probe: {grpc: {}}"), clients: []clients{grpcGo(24).each(300 * time.Millisecond)},
		fault: ofPod("a pause of 8 s", stopFor(8*time.Second)), watch: 6 * time.Second,
		want: []expectation{harmless, bites(7 * time.Second)},
	},
	{
		name: "sticky-pause", extraTime: 8 * time.Second, server: stickyNode, clients: []clients{fresh(10)},
		fault: ofPod("a pause of 8 s", pause(8*time.Second)), watch: defaultDeadline,
		want: []expectation{harmless, keepsSessions, staysInService, bites(7 * time.Second)},
	},
	{
		name: "sticky-hang", server: stickyNode, clients: []clients{fresh(20)}, fault: stopped, watch: pastDeadline,
		want: []expectation{keepsSessionsFor(defaultDeadline), nothingFailsBefore(defaultDeadline), rescued(defaultDeadline + 7*time.Second), leavesService},
	},
	{
		name: "slow-restart", extraTime: loadTime, needs: withExtras, server: node.with(httpStartup), clients: []clients{keptAlive(30)},
		presence: presenceWith("failover: {mode: Automatic, restart: {after: 15s}}"),
		fault:    ofPod("a container restarts, and loads for 50 s within its `startupProbe`, with `restart.after: 15s`", restartSlowly, waitUntilInService), watch: 5 * time.Second,
		want: []expectation{notEvicted},
	},
}

// loadFor makes each new Node server open its ports, and then answer nothing for a while.
func loadFor(d time.Duration) step {
	return func(_ context.Context, s *side) error { return s.writeFile("loading", fmt.Sprint(d.Milliseconds())) }
}

// restartSlowly kills the victim's container. It makes sure that the next one still loads shortly before loadTime.
func restartSlowly(ctx context.Context, s *side) error {
	if err := inOrder(loadFor(loadTime), toVictim(sendSignal("KILL")), wait(loadTime-5*time.Second))(ctx, s); err != nil {
		return err
	}
	var pod corev1.Pod
	if err := s.api.Get(ctx, client.ObjectKeyFromObject(s.victims[0].pod), &pod); err != nil {
		return client.IgnoreNotFound(err) // notEvicted reports that
	}
	container := pod.Status.ContainerStatuses[0]
	isLoading := container.RestartCount == 1 && container.State.Running != nil && !container.Ready
	return unless(isLoading, "the container doesn't load, so the case has tested nothing: %+v", container)
}
