package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// originPause is long enough for a handover, and far from any deadline. afterPause shows where the clients are then.
	originPause, afterPause = 8 * time.Second, 4 * time.Second
	// groupSize is enough for the victim to have clients of each group.
	groupSize = 21
)

var (
	paused = ofPod("a pause of 8 s", pause(originPause))
	// serviceClients use each address of the Service. The victim must be on victimNode.
	serviceClients = []clients{
		keptAlive(groupSize), fresh(6),
		keptAlive(groupSize).through(throughNodePort, "another node's NodePort"),
		keptAlive(groupSize).through(throughVictimsNodePort, "the NodePort of the pod's node"),
	}
	shardedWriters = keyed(30).through(throughHashingNginx, "an nginx that hashes keys over the pods")
)

// originCases show that a client moves only if its Service would send it to another pod.
func originCases() []testCase {
	freedFromHang := []expectation{rescued(hangLimit), lossless, handsOver, leavesWithin(hangLimit), leavesService, otherClientsMove}
	// The clients of the Service may wait until the pause ends, because the pod stays in service.
	sparesCallers := []expectation{callersKeepPods, lossless, harmless, handsOver, bites(originPause - time.Second)}
	showingAddress := keptAlive(groupSize).withFlags("-path /caller")
	return withOnlyTheLabel([]testCase{
		{
			name: "origin-hang", weight: heavy, server: shop, prelude: chooseVictimOn(victimNode),
			clients: slices.Concat(serviceClients, []clients{
				keptAlive(groupSize).withFlags("-path '/client/{id}'").through(throughNginx, "nginx"), keptAlive(groupSize).through(throughIngress, "Traefik"), scrapers(),
			}),
			fault: blockedForGood, watch: hangWatch, want: append([]expectation{callersKeepPods}, freedFromHang...),
		},
		{
			name: "origin-only-probes", server: node.with(`readinessProbe: {httpGet: {port: app}, periodSeconds: 2, timeoutSeconds: 20}`),
			fault: blockedForGood, watch: 40 * time.Second, want: []expectation{countsNoProbes},
		},
		{
			name: "origin-httproute", prepare: installGatewayAPI, server: shop, prelude: inOrder(together(waitUntilRouted), wait(kubeProxyDelay)),
			clients: []clients{keptAlive(groupSize).through(throughHTTPRoute, "Traefik with an HTTPRoute"), scrapers()},
			fault:   blockedForGood, watch: hangWatch, want: append([]expectation{callersKeepPods}, freedFromHang...),
		},
		{
			name: "origin-shards", isQuick: true, server: shop.asStatefulSet(), clients: []clients{shardedWriters.keepingPods(), keptAlive(groupSize), fresh(6)},
			fault: paused, extraTime: originPause, watch: afterPause, want: sparesCallers,
		},
		{
			name: "origin-shards-past-deadline", server: shop.asStatefulSet(), clients: []clients{shardedWriters.keepingPods()},
			fault: ofPod("a pause of 40 s", pause(pastDeadline)), extraTime: pastDeadline, watch: afterPause,
			want: []expectation{callersKeepPods, lossless, harmless, bites(pastDeadline - time.Second)},
		},
		{
			// A cache of DNS could hide that the pod has left, so the case looks at the Service too.
			name: "origin-hidden-affinity", server: shop.withHeadlessService(),
			clients: []clients{keyed(30).through(throughHashingHAProxy, "an HAProxy that hashes users over a headless Service").keepingPods(), keptAlive(groupSize), fresh(6)},
			fault:   paused, extraTime: originPause, watch: afterPause, want: append([]expectation{staysInService}, sparesCallers...),
		},
		{
			name: "origin-hidden-affinity-tls", server: tlsShop.withHeadlessService(),
			clients: []clients{keyed(30).through(throughEncryptingHAProxy, "an HAProxy that hashes users over a headless Service, with TLS").keepingPods()},
			fault:   paused, extraTime: originPause, watch: afterPause,
			want: []expectation{staysInService, callersKeepPods, lossless, harmless, bites(originPause - time.Second)},
		},
		{
			// The receiver shares its node with one of the clients' pods.
			name: "origin-address", server: shop, prelude: chooseVictimOn(victimNode), clients: []clients{showingAddress, showingAddress.on(victimNode), showingAddress.on("node3")},
			fault: blockedForGood.noting("and the answers name the caller's address"), watch: hangWatch, epilogue: checkCallersAddresses, want: freedFromHang,
		},
		{
			name: "origin-headless-grpc", weight: heavy, server: goGRPC.with(grpcReadiness).withHeadlessService(),
			clients: []clients{grpcGo(12).withFlags("-round-robin").through(toHeadlessService, "the addresses of a headless Service")},
			fault:   grpcPause, extraTime: originPause, watch: afterPause,
			// The label's rare probes confirm a hang up to 2 s later than those of refusalLimit's cases.
			want: []expectation{lossless, harmless, drains, waitsAtMost(refusalLimit + 2*time.Second), bites(originPause - time.Second)},
		},
		{
			name: "origin-statefulset-rollout", server: node.with(frequentReadiness).ending(afterPreStop).asStatefulSet(), clients: []clients{rolloutClients},
			fault: statefulRollout, extraTime: 30 * time.Second, watch: 6 * time.Second, want: []expectation{lossless, harmless, noIncident, disturbsTwin},
		},
		{
			name: "origin-interchangeable", server: shop, presence: presenceWith("service: web", handoverSettings, "interchangeable: true"), clients: []clients{shardedWriters},
			fault: paused.noting("with `interchangeable`"), extraTime: originPause, watch: afterPause,
			want: []expectation{lossless, harmless, handsOver, otherClientsMove, waitsAtMost(6 * time.Second), bites(originPause - time.Second)},
		},
	})
}

// withOnlyTheLabel gives cases the chart's defaults. Their Services get the label, unless a case has its own Presence.
func withOnlyTheLabel(all []testCase) []testCase {
	for i := range all {
		c := &all[i]
		if c.needs = recommended; c.presence == (protection{}) {
			c.presence = protection{isByLabel: true, isLabelledFirst: true}
		}
	}
	return all
}

// countsNoProbes is for a victim without clients.
var countsNoProbes = expectation{"probes are no clients", func(o *outcome) error {
	f, err := o.victimFailover()
	if err != nil {
		return err
	}
	return unless(f.Spec.Clients+f.Status.Moved+f.Status.Pending == 0 && f.Status.CompletedAt != nil, "the Failover had %d clients, and has the status %+v", f.Spec.Clients, f.Status)
}}

// callersKeepPods demands that the clients with mustKeepPod get all answers from their own pods, and fail no more often
// than in the twin.
var callersKeepPods = expectation{"callers keep their pods", func(o *outcome) error {
	var errs []error
	for i, g := range o.watched.groups {
		if twin := o.twin.groups[i]; g.mustKeepPod {
			errs = append(errs,
				unless(g.victimClients > 0, "%s: the victim had none, so the case has tested nothing", g.text),
				unless(g.mostMoves == 0, "%s: a client changed its pod %d times, in the twin %d times", g.text, g.mostMoves, twin.mostMoves),
				unless(g.failed <= twin.failed, "%s: %d requests failed, in the twin %d", g.text, g.failed, twin.failed))
		}
	}
	return errors.Join(errs...)
}}

// otherClientsMove demands that a client has changed its pod in each of the other groups.
var otherClientsMove = expectation{"other clients move", func(o *outcome) error {
	var errs []error
	for _, g := range o.watched.groups {
		errs = append(errs, unless(g.mustKeepPod || g.mostMoves > 0, "%s: no client changed its pod, and the victim had %d", g.text, g.victimClients))
	}
	return errors.Join(errs...)
}}

// checkCallersAddresses demands that each answer names the address of its client's pod.
func checkCallersAddresses(ctx context.Context, s *side) error {
	var errs []error
	for i, group := range s.spec.clients {
		address, addressErr := s.addressOfClients(ctx, group)
		all, eventsErr := s.events(i)
		errs = append(errs, addressErr, eventsErr)
		if wrong := slices.IndexFunc(all, func(e event) bool { return e.kind == "gets" && !strings.HasSuffix(e.text, "/"+address) }); wrong >= 0 {
			errs = append(errs, fmt.Errorf("%s: a client at %s got the answer %s", group.text, address, all[wrong].text))
		}
	}
	return errors.Join(errs...)
}
