package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

var (
	shop = node.with(httpReadiness)
	// tlsShop has its health check on a port without TLS.
	tlsShop = server{text: "Node with TLS", script: `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=web -keyout "$SCRATCH/$HOSTNAME.pem" -out "$SCRATCH/$HOSTNAME.pem"
export TLS="$SCRATCH/$HOSTNAME.pem"
` + node.script}
	healthPortPresence = presenceWith("probe: {http: {}, port: 9091}")
	onErrors           = presenceWith("failover: {mode: Automatic, onErrors: true}")

	allWorkHangs  = ofPod("all work of a pod hangs, and clients give up after 3 s", toVictim(plant("pool")))
	oneRouteHangs = ofPod("one of two routes of a pod hangs, and clients give up after 5 s", toVictim(plant("pool")))
	allWorkFails  = ofPod("a pod answers all work with 500", toVictim(plant("errors")))
	// The pods pass their health checks, so these rivals show what users would try.
	requestRivals = []rival{observingHAProxyRival, livenessRival}

	leavesForGood = []expectation{leavesWithin(20 * time.Second), leavesService, comparesWithPeers}
	sparesClients = append(slices.Clip(leavesForGood), fewerFailures)
)

// orders need the pool of a Node server.
func orders(count int, timeout time.Duration) clients {
	return fresh(count).withFlags(fmt.Sprint("-path /orders -timeout ", timeout))
}

func overTLS(groups ...clients) (all []clients) {
	for _, c := range groups {
		c.text += " with TLS"
		all = append(all, c.withFlags("-tls"))
	}
	return all
}

// failingRequestCases have a pod that passes its probes, and fails requests that its peers answer.
var failingRequestCases = []testCase{
	{
		name: "short-timeouts", server: shop, clients: []clients{orders(30, 3*time.Second)}, rivals: requestRivals,
		fault: allWorkHangs, watch: 45 * time.Second, want: sparesClients,
	},
	{
		name: "short-timeouts-tls", server: tlsShop, presence: healthPortPresence, clients: overTLS(orders(30, 3*time.Second)),
		fault: allWorkHangs, watch: 45 * time.Second, want: sparesClients,
	},
	{
		name: "short-timeouts-traefik", server: shop, clients: []clients{orders(30, 3*time.Second).through(throughIngress, "Traefik")},
		fault: allWorkHangs, watch: 45 * time.Second, want: sparesClients,
	},
	{
		name: "one-route", server: shop, clients: []clients{orders(30, 5*time.Second), fresh(15)},
		fault: oneRouteHangs, watch: 35 * time.Second, want: sparesClients,
	},
	{
		name: "one-route-tls", server: tlsShop, presence: healthPortPresence, clients: overTLS(orders(30, 5*time.Second), fresh(15)),
		fault: oneRouteHangs, watch: 45 * time.Second, want: sparesClients,
	},
	{
		name: "one-route-traefik", server: shop, clients: []clients{orders(30, 5*time.Second).through(throughIngress, "Traefik"), fresh(15).through(throughIngress, "Traefik")},
		fault: oneRouteHangs, watch: 45 * time.Second, want: sparesClients,
	},
	{
		name: "errors", server: shop, presence: onErrors, clients: []clients{fresh(30).withFlags("-backoff 1s")}, rivals: requestRivals,
		fault: allWorkFails, watch: 45 * time.Second, want: sparesClients,
	},
	{
		name: "errors-reported", server: shop, clients: []clients{fresh(30).withFlags("-backoff 1s")},
		fault: allWorkFails, watch: 20 * time.Second, want: []expectation{noFailover, reportsErrors},
	},
	{
		name: "no-descriptors", isQuick: true, server: server{text: node.text, script: "ulimit -n 128\n" + node.script}.with(tcpReadiness), clients: []clients{fresh(30).withFlags("-backoff 1s")},
		fault: ofPod("a pod has no file descriptors left", toVictim(plant("descriptors"))), watch: 45 * time.Second, want: sparesClients,
	},
	{
		// Without handover, its clients keep their connections, and go on failing.
		name: "grpc-deadlock", server: goGRPC, presence: presenceWith("probe: {grpc: {}}"), clients: []clients{grpcGo(24).each(300 * time.Millisecond).withFlags("-timeout 5s")},
		fault: ofPod("the handlers of a pod wait for a lock, and calls have a deadline of 5 s", toVictim(plant(service.FaultDeadlock))), watch: 25 * time.Second,
		want: []expectation{leavesWithin(20 * time.Second), leavesService},
	},
}

// excusedRequestCases have requests without a good answer, although no pod is at fault. Where that is possible, only
// one pod gets them.
var excusedRequestCases = []testCase{
	excused("one-way-senders", "senders that expect no answer disconnect one after another", 25*time.Second,
		uploads(8).endingAfter(4*time.Second).oneAfterAnother(8, 2*time.Second)...),
	excused("left-long-polls", "users leave long polls of 20 s after 3 s", 45*time.Second,
		polls(60).each(10*time.Second), polls(15).withFlags("-timeout 3s").after(26*time.Second)),
	excused("cancelled-requests", "clients cancel requests after 0.2 s", 20*time.Second, polls(10).withFlags("-timeout 200ms")),
	excused("client-restarts", "a client with 60 open requests ends", 20*time.Second, polls(60).endingAfter(5*time.Second)),
	{
		name: "severer-restarts", weight: heavy, server: shop, presence: onErrors, clients: []clients{keptAlive(30), fresh(20), polls(30)},
		fault: ofPod("all severers restart while requests are open", wait(5*time.Second), onlyWatched(restartSeverers)), watch: 30 * time.Second,
		want: []expectation{noFailover, harmless},
	},
	{
		name: "broken-route", server: shop, presence: onErrors, clients: []clients{fresh(20), netHTTP(1).withFlags("-backoff 50ms")},
		fault: noFault("one kept-alive client asks only for a route that answers 500", toAllOf("web", plant("broken"))), watch: 20 * time.Second,
		want: []expectation{noFailover, failsInTwin},
	},
	{
		name: "load-shedding", server: shop, presence: onErrors, clients: []clients{fresh(60).withFlags("-backoff 1s")},
		fault: ofPod("all pods shed load with 503, and one sheds ten times as much", toAllOf("web", plant("shed 6")), toVictim(plant("shed 60"))), watch: 25 * time.Second,
		want: []expectation{noFailover, failsInTwin},
	},
	{
		name: "shared-pool", server: shop, clients: []clients{orders(30, 3*time.Second), fresh(15)},
		fault: noFault("one route hangs on all pods", toAllOf("web", plant("pool"))), watch: 25 * time.Second,
		want: []expectation{noFailover, failsInTwin},
	},
}

// excused returns a case in which some clients use only one working pod.
func excused(name, text string, watch time.Duration, odd ...clients) testCase {
	return testCase{
		name: name, server: shop, presence: onErrors, clients: append([]clients{fresh(20)}, odd...),
		fault: ofPod(text), watch: watch, want: []expectation{noFailover},
	}
}

func restartSeverers(ctx context.Context, s *side) error {
	return s.run(ctx, "kubectl delete pods -n %s -l %s=%s", systemNamespace, pods.ComponentLabel, pods.SevererComponent)
}

// uploads send a line now and then to the victim, and never end their request.
func uploads(count int) clients {
	c := goClients("endless uploads", "upload", count).onlyTo(straightToVictim)
	c.isSlow = true
	return c
}

// polls are requests that a Node victim answers after 20 s.
func polls(count int) clients {
	c := goClients("long polls", "fresh -path /poll", count).onlyTo(straightToVictim)
	c.isSlow = true
	return c
}

var noFailover = expectation{"no Failover", func(o *outcome) error {
	if len(o.failovers) > 0 {
		return fmt.Errorf("%s has a Failover: %s", o.failovers[0].Spec.Server, o.failovers[0].Spec.Evidence)
	}
	return staysInService.check(o)
}}

var failsInTwin = expectation{"a real fault", func(o *outcome) error {
	return unless(o.twin.failed >= 20, "only %d requests failed in the twin, so the case has tested nothing", o.twin.failed)
}}

var fewerFailures = expectation{"fewer failures", func(o *outcome) error {
	w, t := o.watched.failed, o.twin.failed
	return errors.Join(failsInTwin.check(o), unless(4*w <= 3*t, "%d requests failed, in the twin %d", w, t))
}}

var comparesWithPeers = expectation{"shows the counts", func(o *outcome) error {
	f, err := o.victimFailover()
	if err != nil {
		return err
	}
	return unless(strings.Contains(f.Spec.Evidence, "; its peers: 0 of "), "the evidence is %q", f.Spec.Evidence)
}}

var reportsErrors = expectation{"reports the errors", func(o *outcome) error {
	c := meta.FindStatusCondition(o.status.Conditions, v1alpha1.ConditionKernelAsked)
	return unless(c != nil && c.Reason == v1alpha1.ReasonErrorsIgnored && strings.Contains(c.Message, "got a server error"), "the condition is %+v", c)
}}
