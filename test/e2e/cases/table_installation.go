package main

import (
	"context"
	"errors"
	"time"
)

// installationCases set Rollcall up while clients use the Service.
var installationCases = []testCase{
	{
		name: "readme", isQuick: true, needs: notInstalled, server: node.with(tcpReadiness), presence: noPresence, clients: []clients{webSockets(30), fresh(5)},
		fault: noFault("the README's commands, and `kubectl presence check`", onlyWatched(followReadme)), watch: 3 * time.Second,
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

// followReadme runs the README's commands as they are written, and applies its Presence in the side's namespace.
func followReadme(ctx context.Context, s *side) error {
	presence, presenceErr := s.codeOnPage("README.md", "apiVersion: rollcall.dev/")
	apply, applyErr := s.codeOnPage("README.md", "kubectl apply ")
	check, checkErr := s.codeOnPage("README.md", "kubectl presence check")
	if err := errors.Join(presenceErr, applyErr, checkErr, s.writeFile("web.yaml", presence), s.install(ctx, asInReadme, s.testCase)); err != nil {
		return err
	}
	return errors.Join(s.run(ctx, "cd %s && %s -n %s && %s", quote(s.dir), apply, s.namespace, check), s.waitUntilWatched(ctx))
}

// reapply deploys the manifests as a user does who forgets the label at first, and adds it later.
func reapply(ctx context.Context, s *side) error {
	const serverSide = "--server-side --force-conflicts"
	labelled := s.spec.server
	labelled.hasLabel = true
	return errors.Join(s.apply(ctx, s.spec.server, ""), s.apply(ctx, s.spec.server, serverSide), s.apply(ctx, labelled, serverSide))
}
