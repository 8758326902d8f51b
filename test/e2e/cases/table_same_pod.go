package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

var (
	rolloutClients = keptAlive(30).withFlags(fmt.Sprintf("-backoff 1s -timeout %v", shortWork+patience))
	// Apache HttpClient offers TLS, and the JDK's client offers h2c. Go's server ignores both.
	offeringClients = []clients{goClients("kept-alive POSTs that offer TLS", "post -upgrade TLS/1.2 -backoff 1s", 30).keeping(), javaHTTP(9)}
)

// samePodCases have Services that would notice if a drain changed the caller's address or the pod, and clients that
// offer an upgrade.
var samePodCases = []testCase{
	{
		name: "follow-allowed-callers", needs: withExtras, server: node.exporting(`ALLOWED="$SCRATCH/allowed"`).ending(afterPreStop), presence: following,
		clients: []clients{rolloutClients}, prelude: allowOnlyClients,
		fault: noFault("a rollout of pods that serve only their clients' address", rollout.steps...), extraTime: 20 * time.Second, watch: 6 * time.Second,
		want: []expectation{lossless, harmless, noIncident, drainsPods, disturbsTwin},
	},
	{
		name: "follow-node-local", needs: withExtras, server: node.times(6).ending(afterPreStop), presence: following, clients: []clients{rolloutClients},
		configure: kubectl(`patch service web -p '{"spec": {"internalTrafficPolicy": "Local"}}'`),
		fault:     noFault("one of a node's two pods ends, with `internalTrafficPolicy: Local`", deleteLocalPod, waitForTermination, countDrainedPods),
		extraTime: 10 * time.Second, watch: 6 * time.Second, epilogue: checkAnswersAreLocal, want: []expectation{lossless, harmless, drainsPods, disturbsTwin},
	},
	{
		name: "follow-upgrade-offers", needs: withExtras, server: goHTTP.ending(afterPreStop), presence: following, clients: offeringClients,
		fault: rollout, extraTime: 20 * time.Second, watch: 6 * time.Second,
		want: []expectation{lossless, harmless, noIncident, drainsPods, disturbsTwin, terminatesAsSoon},
	},
	{
		name: "lossless-upgrade-offers", needs: withExtras, server: goHTTP, presence: withHandover, clients: offeringClients,
		fault: stopped, watch: hangWatch, want: []expectation{rescued(6 * time.Second), lossless, handsOver, leavesService},
	},
}

func allowOnlyClients(ctx context.Context, s *side) error {
	address, err := s.addressOfClients(ctx, s.spec.clients[0])
	return errors.Join(err, s.writeFile("allowed", address))
}

func deleteLocalPod(ctx context.Context, s *side) error {
	pods, err := s.pods(ctx, "web")
	local := slices.DeleteFunc(pods, func(p corev1.Pod) bool { return p.Spec.NodeName != clientNode })
	if err != nil || len(local) < 2 {
		return errors.Join(err, fmt.Errorf("the clients' node has %d pods", len(local)))
	}
	return s.api.Delete(ctx, &local[0])
}

func checkAnswersAreLocal(ctx context.Context, s *side) error {
	pods, podsErr := s.pods(ctx, "web")
	all, eventsErr := s.events(0)
	errs := []error{podsErr, eventsErr}
	for _, p := range pods {
		hasAnswered := slices.ContainsFunc(all, func(e event) bool { return e.kind == "gets" && e.text == p.Name })
		errs = append(errs, unless(!hasAnswered || p.Spec.NodeName == clientNode, "%s has answered from %s", p.Name, p.Spec.NodeName))
	}
	return errors.Join(errs...)
}
