package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	followSettings = "followEndpoints: {}"
	closeAfter     = 5 * time.Second
	// unreadyWatch is long enough for the kubelet's probe, a drain and closeAfter.
	unreadyWatch   = 20 * time.Second
	quickReadiness = `readinessProbe: {httpGet: {port: health}, periodSeconds: 1, failureThreshold: 1, timeoutSeconds: 3}`
)

var (
	following             = presenceWith("service: web", handoverSettings, followSettings)
	followingAndClosing   = presenceWith("service: web", handoverSettings, fmt.Sprintf("followEndpoints: {closeAfter: %v}", closeAfter))
	ignoringOtherServices = presenceWith("service: web", handoverSettings, fmt.Sprintf("followEndpoints: {closeAfter: %v, ignoreOtherServices: true}", closeAfter))
	grpcFollowing         = presenceWith("probe: {grpc: {}}", handoverSettings, followSettings)

	probedNode  = node.with(quickReadiness)
	loadedNode  = probedNode.exporting("QUERY_MS=100")
	busyClients = []clients{
		keptAlive(24).each(200 * time.Millisecond).withFlags("-timeout 5s"),
		keptAlive(10).withFlags("-timeout 5s").through(throughNginx, "nginx"),
	}

	editPresence = kubectl(`patch presence web --type merge -p ` +
		`'{"spec": {"servers": {"followEndpoints": {}, "probe": {"grpc": {"service": "web"}}, "failover": {"onErrors": true, "sever": {"after": "20s"}}}}}'`)
	// exposeUnreadyPods creates the Service all, which keeps every pod.
	exposeUnreadyPods = kubectl(`expose deployment web --name all --port 8080 --overrides '{"spec": {"publishNotReadyAddresses": true}}'`)
	// turnUnready only fails the victim's health check.
	turnUnready = toVictim(plant("draining"))
	clientsStay = []expectation{leavesService, lossless, movesAtMost(0), noIncident}
)

// endpointCases have pods that Kubernetes takes out of their Service.
var endpointCases = []testCase{
	{
		name: "follow-unready", needs: withExtras, server: probedNode, presence: following, clients: []clients{netHTTP(30).withFlags("-backoff 1s")},
		fault: ofPod("a pod answers everything with 503, and turns unready", toVictim(plant("unready"))), watch: unreadyWatch,
		want: []expectation{rescuedAfterLeaving(5 * time.Second), victimHasNoClients, fewerFailures, noIncident},
	},
	{
		name: "follow-tls", needs: withExtras, server: tlsShop.with(quickReadiness), presence: followingAndClosing, clients: overTLS(keptAlive(30)),
		fault: ofPod("a pod turns unready, with `closeAfter: 5s`", turnUnready), watch: unreadyWatch,
		want: []expectation{nothingFailsBefore(closeAfter), victimHasNoClients, onlyVictimsFail, noIncident},
	},
	{
		name: "follow-primary", needs: withExtras, server: redis, presence: followingAndClosing, clients: []clients{pythonPools("redis-writes", 12)},
		configure: startReplication, fault: ofPod("the primary changes, and the Service follows a label, with `closeAfter: 5s`", switchPrimary), watch: unreadyWatch,
		epilogue: checkReplicaLink, want: []expectation{rescued(closeAfter + 5*time.Second), victimHasNoClients, fewerFailures, noIncident},
	},
	{
		name: "follow-primary-in-two-services", needs: withExtras, server: redis, presence: followingAndClosing, clients: []clients{pythonPools("redis-writes", 12)},
		configure: startReplicationInTwoServices, fault: ofPod("the same with a second Service of all pods", switchPrimary), watch: unreadyWatch,
		epilogue: checkReplicaLink, want: []expectation{rescued(closeAfter + 5*time.Second), victimHasNoClients, fewerFailures, noIncident},
	},
	{
		name: "follow-primary-of-all", needs: withExtras, server: redis, presence: ignoringOtherServices, clients: []clients{pythonPools("redis-writes", 12)},
		configure: startReplicationInTwoServices, fault: ofPod("the same with a second Service of all pods, and `ignoreOtherServices`", switchPrimary), watch: unreadyWatch,
		epilogue: checkReplicaLink, want: []expectation{rescued(closeAfter + 5*time.Second), victimHasNoClients, fewerFailures, noIncident},
	},
	{
		name: "follow-selector", weight: heavy, needs: withExtras, server: loadedNode, others: []server{loadedNode.named("green").withoutService()}, presence: following, clients: busyClients,
		fault: noFault("the Service selects other pods and the first ones again, slowly and then quickly",
			selectApp("green"), together(waitUntilUnused("web")), wait(5*time.Second), selectApp("web"), together(waitUntilUnused("green")),
			repeated(2, wait(2*time.Second), selectApp("green"), wait(1200*time.Millisecond), selectApp("web")), together(waitUntilUnused("green"))),
		extraTime: 25 * time.Second, watch: 6 * time.Second, want: []expectation{lossless, harmless, noIncident},
	},
	{
		name: "follow-flapping", weight: heavy, needs: withExtras, server: loadedNode, presence: following, clients: busyClients,
		fault: ofPod("the readiness of a pod flaps", toVictim(flap)), extraTime: 30 * time.Second, watch: 6 * time.Second,
		want: []expectation{flaps, lossless, harmless, noIncident},
	},
	{
		// At times no pod is ready, and only the open connections work.
		name: "follow-all-flapping", weight: heavy, needs: withExtras, server: loadedNode, presence: followingAndClosing, clients: busyClients[:1],
		fault: noFault("the readiness of all pods flaps", toAllOf("web", flap)), extraTime: 30 * time.Second, watch: 6 * time.Second,
		want: []expectation{flaps, lossless, harmless, noIncident},
	},
	{
		name: "follow-after-edit", needs: withExtras, server: goGRPC.ending(afterPreStop), presence: grpcWithHandover, clients: grpcClients(9, 5*time.Second),
		prelude: inOrder(onlyWatched(editPresence), wait(3*time.Second)),
		fault:   noFault("a rollout after an edit of the Presence", rollout.steps...), extraTime: 20 * time.Second, watch: 6 * time.Second,
		want: []expectation{lossless, harmless, disturbsTwin, noIncident},
	},
	{
		name: "follow-early-exit", needs: withExtras, server: node.ending(abrupt), presence: following, clients: []clients{keptAlive(30).withFlags("-backoff 1s")},
		fault: rollout, extraTime: 15 * time.Second, watch: 6 * time.Second,
		want: []expectation{advises(v1alpha1.ReasonExitsTooEarly, "preStop"), noWorseThanChance, noIncident},
	},
	{
		// As with a JVM, the port is closed at first, so the agents probe often. They then wait for too long, and get their
		// first answers together with the kubelet.
		name: "follow-slow-start", needs: withExtras, server: probedNode.startingAfter(3 * time.Second).ending(afterPreStop), presence: following,
		clients:   []clients{keptAlive(30).withFlags("-backoff 1s")},
		fault:     noFault("a rollout of pods that listen for 8 s before they answer", loadFor(8*time.Second), inOrder(rollout.steps...)),
		extraTime: 45 * time.Second, watch: 6 * time.Second, want: []expectation{lossless, harmless, noIncident, drainsPods},
	},
	{
		// The status waits for 45 s, and the count of new connections can be 30 s late.
		name: "stay-websockets", needs: withExtras, server: probedNode, presence: following, clients: []clients{webSockets(15)},
		fault: ofPod("a pod turns unready, without `closeAfter`", turnUnready), watch: 80 * time.Second,
		want: append([]expectation{namesUnreadyPod, advises(v1alpha1.ReasonUnreadyWithClients, "closeAfter")}, clientsStay...),
	},
	{
		name: "stay-by-default", needs: withExtras, server: probedNode, presence: presenceWith("service: web", handoverSettings), clients: []clients{keptAlive(15)},
		fault: ofPod("a pod turns unready, without `followEndpoints`", turnUnready), watch: 50 * time.Second,
		want: append([]expectation{namesUnreadyPod, advises(v1alpha1.ReasonUnreadyWithClients, "followEndpoints")}, clientsStay...),
	},
	{
		name: "stay-affinity", needs: withExtras, server: stickyNode.with(quickReadiness), presence: followingAndClosing, clients: []clients{keptAlive(15)},
		fault: ofPod("a pod of a Service with `sessionAffinity` turns unready", turnUnready), watch: unreadyWatch,
		want: append([]expectation{saysClientsStay}, clientsStay...),
	},
	{
		name: "stay-other-service", needs: withExtras, server: probedNode, presence: followingAndClosing, clients: []clients{keptAlive(30).of("all")},
		configure: exposeUnreadyPods, fault: ofPod("a pod turns unready, and the Service of its clients still routes to it", turnUnready), watch: unreadyWatch,
		want: append([]expectation{reportsNoStayingClients}, clientsStay...),
	},
	{
		name: "follow-one-service", needs: withExtras, server: probedNode, presence: following, clients: []clients{keptAlive(30), keptAlive(30).of("all").keepingPods()},
		configure: exposeUnreadyPods, fault: ofPod("a pod turns unready, and one of its two Services still routes to it", turnUnready), watch: unreadyWatch,
		want: []expectation{leavesService, lossless, noIncident, callersKeepPods, otherClientsMove},
	},
	{
		name: "stay-last-pod", needs: withExtras, server: probedNode.times(1), presence: followingAndClosing, clients: []clients{keptAlive(15)},
		fault: ofPod("the only pod turns unready", turnUnready), watch: unreadyWatch, want: clientsStay,
	},
	{
		name: "stay-paused", needs: withExtras, server: probedNode, presence: followingAndClosing, clients: []clients{keptAlive(30)},
		fault: ofPod("a pod turns unready during `kubectl presence pause`", onlyWatched(kubectl("presence pause web")), wait(2*time.Second), turnUnready), watch: unreadyWatch,
		epilogue: onlyWatched(kubectl("presence resume web"), waitUntilClientsLeave),
		want:     clientsStay,
	},
}

func selectApp(name string) step { return kubectl("set selector service web app=" + name) }

// waitUntilUnused waits until no client gets its answers from a pod with that prefix in its name.
func waitUntilUnused(prefix string) step {
	return func(ctx context.Context, s *side) error {
		return await(ctx, "the clients to leave "+prefix, 15*time.Second, func() error {
			counts, err := s.clientsByServer()
			for pod, count := range counts {
				err = errors.Join(err, unless(!strings.HasPrefix(pod, prefix), "%s has %d", pod, count))
			}
			return err
		})
	}
}

// flap fails a pod's health check five times. Each phase lasts 1.5 to 4.5 s, so some end while a drain begins.
func flap(ctx context.Context, s *side, v victim) error {
	for _, fault := range slices.Repeat([]string{"draining", "none"}, 5) {
		if err := errors.Join(timing.Sleep(ctx, 1500*time.Millisecond+rand.N(3*time.Second)), plant(fault)(ctx, s, v)); err != nil {
			return err
		}
	}
	return nil
}

// rescuedAfterLeaving is rescued with a limit that starts when Kubernetes takes the pod out of its Service.
func rescuedAfterLeaving(limit time.Duration) expectation {
	return expectation{"served again", func(o *outcome) error { return rescued(max(0, o.firstLeftAt.Sub(o.faultAt)) + limit).check(o) }}
}

var flaps = expectation{"a real fault", func(o *outcome) error {
	return unless(o.endpointReturns >= 3, "pods have returned to the Service only %d times, so the case has tested nothing", o.endpointReturns)
}}

var saysClientsStay = expectation{"says that clients stay", func(o *outcome) error {
	return unless(slices.ContainsFunc(o.events, isAboutStayingClients), "there is no Event ClientsStay")
}}

var reportsNoStayingClients = expectation{"no false report", func(o *outcome) error {
	return unless(!slices.ContainsFunc(o.events, isAboutStayingClients), "there is an Event ClientsStay")
}}

func isAboutStayingClients(e *corev1.Event) bool { return e.Reason == v1alpha1.EventClientsStay }

// advises demands that the status has listed a problem, with these words in its fix.
func advises(reason, words string) expectation {
	return expectation{"advises " + words, func(o *outcome) error {
		return unless(strings.Contains(o.problems[reason].Fix, words), "the status has only listed %v", o.problems)
	}}
}

var namesUnreadyPod = expectation{"names the pod", func(o *outcome) error {
	cause := o.problems[v1alpha1.ReasonUnreadyWithClients].Cause
	return unless(slices.ContainsFunc(strings.Split(strings.ReplaceAll(cause, ".", "/"), "/"), o.isVictim), "the status says %q", cause)
}}
