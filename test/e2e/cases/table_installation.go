package main

import (
	"context"
	"errors"
	"strings"
	"time"
)

// installationCases set Rollcall up while clients use the Service.
var installationCases = []testCase{
	{
		name: "readme", isQuick: true, needs: notInstalled, server: node.with(tcpReadiness), presence: protection{isNone: true, isByLabel: true}, clients: []clients{webSockets(30), fresh(5)},
		fault: noFault("the README's commands, and `kubectl presence check`", onlyWatched(followReadme)), watch: 3 * time.Second,
		want: []expectation{harmless, staysInService},
	},
	{
		name: "readme-on-one-node", hasOneNode: true, needs: notInstalled, server: node.with(tcpReadiness), presence: protection{isNone: true, isByLabel: true},
		clients: []clients{webSockets(30), fresh(5)},
		fault:   noFault("the README's commands on a single node, as kind has", onlyWatched(followReadme)), watch: 3 * time.Second,
		want: []expectation{harmless, staysInService},
	},
	{
		name: "upgrade", deadlines: speedyForAll, needs: lastRelease, server: node, others: []server{node.named("other")}, clients: []clients{keptAlive(45), keptAlive(15).of("other"), fresh(10).of("other")},
		fault: ofPod("a pod is stopped during `helm upgrade` from the last release", onlyWatched(startUpgrade, wait(10*time.Second)), stop, onlyWatched(waitForUpgrade)), watch: hangWatch,
		want: []expectation{rescued(20 * time.Second), onlyVictimsFail, leavesService},
	},
	{
		name: "adopt", extraTime: 20 * time.Second, server: node.with(tcpReadiness), clients: []clients{keptAlive(30), fresh(10)},
		fault: noFault("`kubectl presence adopt`, and the old manifests are applied again", onlyWatched(kubectl("presence adopt web --yes"), wait(5*time.Second), reapply)), watch: 5 * time.Second,
		want: []expectation{harmless, staysInService},
	},
}

// followReadme runs the README's quick start as it is written. It also labels the side's Service, which has clients.
func followReadme(ctx context.Context, s *side) error {
	const cleanUp = "kubectl delete namespace rollcall-try --ignore-not-found"
	start, startErr := s.codeOnPage("README.md", "kubectl apply ")
	hang, hangErr := s.codeOnPage("README.md", "kubectl exec ")
	why, whyErr := s.codeOnPage("README.md", "kubectl presence why ")
	if err := errors.Join(startErr, hangErr, whyErr, s.install(ctx, recommended, s.testCase)); err != nil {
		return err
	}
	s.atEnd(func(ctx context.Context) error { return s.run(ctx, cleanUp) })
	out, err := s.shell(ctx, start+"\n"+hang+"\n"+why, "")
	if err != nil {
		return err
	}
	isAsPromised := strings.Contains(out, "Overloaded") && strings.Contains(out, "answered after") && !strings.Contains(out, "a request failed") &&
		strings.Contains(out, "of Service web hangs")
	if err := unless(isAsPromised, "want a Failover, late answers, no failure and an explanation, got: %s", out); err != nil {
		return err
	}
	return errors.Join(labelService(ctx, s), s.run(ctx, "%s --wait=false && kubectl presence check", cleanUp), s.waitUntilWatched(ctx))
}

// reapply deploys the manifests as a user does who forgets the label at first, and adds it later.
func reapply(ctx context.Context, s *side) error {
	const serverSide = "--server-side --force-conflicts"
	labelled := s.spec.server
	labelled.hasLabel = true
	return errors.Join(s.apply(ctx, s.spec.server, ""), s.apply(ctx, s.spec.server, serverSide), s.apply(ctx, labelled, serverSide))
}
