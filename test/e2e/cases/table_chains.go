package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	chainsTable = "chains"
	// chainWatch ends before the first trial of a slow pod does.
	chainWatch   = 45 * time.Second
	pageInterval = 400 * time.Millisecond
)

var (
	front    = goHTTP.named("front").with(httpReadiness)
	middle   = goGRPC.named("middle").with(grpcReadiness)
	grpcBack = goGRPC.exporting("WORK_SECONDS=0.005").with(grpcReadiness)
	httpBack = goHTTP.exporting("WORK_SECONDS=0.005").with(httpReadiness)

	twoTiers   = behind(front.calling(oneToOne))
	threeTiers = behind(front.calling(oneToOne), middle.calling(oneToOne))

	// browsers notice each connection that breaks. loyalBrowsers keep theirs after an error, so they don't escape from
	// a failing front by themselves.
	browsers      = keptAlive(30).each(pageInterval).of(front.name)
	loyalBrowsers = netHTTP(30).each(pageInterval).of(front.name).withFlags(fmt.Sprint("-backoff ", pageInterval))

	slowBack = ofPod("a back needs 505 ms instead of 5 ms", toVictim(plant(service.FaultLate)))

	// onlyCallersLabelled leaves web to the Presence that the recommended values derive, which only advises.
	onlyCallersLabelled = protection{isByLabel: true, isNone: true}
)

// chainCases have tiers in front of the pod with the fault, and only the recommended values and labels.
func chainCases() []testCase {
	all := slices.Concat(culpritCases(), unmovableCases)
	for i := range all {
		c := &all[i]
		c.needs, c.prelude, c.watch, c.want = recommended, chooseLastCallee, chainWatch, append(c.want, harmless, whyBlamesNoCaller)
	}
	return all
}

// culpritCases have a back whose callers would be better off with one of its peers.
func culpritCases() []testCase {
	culprit := func(name string, c chain, back server, group clients, f fault, more ...expectation) testCase {
		return testCase{
			name: name, chain: c, server: back, presence: byLabel, clients: []clients{group}, fault: f,
			want: append(more, reportedWithin(chainWatch), asQuickAsBefore, whyNamesVictim),
		}
	}
	return []testCase{
		culprit("chain-slow", twoTiers, grpcBack, browsers, slowBack),
		culprit("chain-errors", twoTiers, grpcBack, loyalBrowsers, ofPod("a back ends each call with `UNAVAILABLE`", toVictim(plant(service.FaultUnavailable)))),
		culprit("chain-deadlock", twoTiers, grpcBack, loyalBrowsers, ofPod("a back reads its calls, and answers none", toVictim(plant(service.FaultLocked)))),
		culprit("chain-idle-peers", behind(front.calling(allToOne)), grpcBack, browsers, slowBack.noting("and has all callers")),
		culprit("chain-three-tiers", threeTiers, grpcBack, browsers, slowBack),
		culprit("chain-pools", behind(front.calling(pooled)), httpBack, browsers, slowBack),
		culprit("chain-namespaces", twoTiers.inAnotherNamespace(), grpcBack, browsers, slowBack.noting("in another namespace"), keepsVictimPrivate),
	}
}

// unmovableCases have late calls that Rollcall may not move, or that no move makes quicker.
var unmovableCases = []testCase{
	{
		name: "chain-unlabelled-back", chain: twoTiers, server: grpcBack, presence: onlyCallersLabelled, clients: []clients{browsers},
		fault: slowBack.noting("and its Service has no label"), spareFailovers: math.MaxInt, // onlyCallerLeaves judges them
		want: []expectation{twinStaysLate, onlyCallerLeaves, whyNamesVictim},
	},
	{
		name: "chain-shared-database", chain: threeTiers, server: grpcBack.times(1), presence: onlyCallersLabelled, clients: []clients{browsers},
		fault: ofPod("the database of all pods needs 505 ms instead of 5 ms", slowBack.steps...), spareFailovers: 1,
		want: []expectation{twinStaysLate, lossless, whyNamesVictim},
	},
	{
		// The victim has no other caller, so only a move can show that the pod isn't the cause.
		name: "chain-expensive-client", chain: behind(front.times(2).calling(oneToOne)), server: grpcBack, presence: byLabel, clients: []clients{browsers, grpcReports()},
		fault: ofPod("one client asks for report after report, on one connection"), spareFailovers: 1,
		want: []expectation{longRequestsFinish, oneFailoverAtMost, lossless},
	},
}

// grpcReports is a client that reaches the victim through the Service, when the fault begins.
func grpcReports() clients {
	c := goClients("gRPC calls of 0.3 s", `grpc-report -pod "$VICTIM"`, 1).keeping().each(20 * time.Millisecond)
	c.isSlow, c.startsWithFault = true, true
	return c
}

var oneFailoverAtMost = expectation{"one Failover at most", func(o *outcome) error {
	return unless(len(o.failovers) <= 1, "there are %d Failovers", len(o.failovers))
}}

// onlyCallerLeaves allows Failovers of the pods that call the victim, if their cause names it.
var onlyCallerLeaves = expectation{"only the caller leaves", func(o *outcome) error {
	var errs []error
	for _, f := range o.failovers {
		switch pod, cause := f.Spec.Server, f.Status.Cause; {
		case o.isVictim(pod):
		case !slices.Contains(o.callees[pod], o.victim):
			errs = append(errs, fmt.Errorf("%s doesn't call the victim, and is %s (%s)", pod, f.Spec.Reason, f.Spec.Evidence))
		case cause == nil || cause.Reason != v1alpha1.CauseWaitsForPeer || !strings.Contains(cause.Message, o.victim):
			errs = append(errs, fmt.Errorf("the cause of %s is %+v, want %s with %s", pod, cause, v1alpha1.CauseWaitsForPeer, o.victim))
		}
	}
	return errors.Join(errs...)
}}

var chainColumns = []string{"case", "fault", "calls", "p99 before", "p99 at the end", "p99 back after", "failed requests", "Failovers"}

var chainLegend = "Rollcall has the chart's defaults. Each pair of figures is **with the labels** / without them. " +
	fmt.Sprintf("The p99 is back once it stays within %s of its earlier value, in windows of %.0f s. ", milliseconds(tailTolerance), tailWindow.Seconds()) +
	"A failed request counts as never answered. "

func chainRow(c *testCase, o *outcome) []string {
	cellsOf := func(s sideOutcome) []string {
		return []string{milliseconds(s.p99Before), milliseconds(s.p99AtEnd), seconds(s.backAfter), fmt.Sprintf("%d of %d", s.failed, s.requests)}
	}
	var calls, failovers []string
	for _, t := range c.chain.tiers {
		calls = append(calls, t.name+": "+t.wiring.text)
	}
	for _, f := range o.failovers {
		tier, _, _ := strings.Cut(f.Spec.Server, "-")
		failovers = append(failovers, fmt.Sprintf("%s %s after %s", tier, f.Spec.Reason, seconds(f.seenAt.Sub(o.faultAt))))
	}
	row := append([]string{c.name, c.fault.text, strings.Join(calls, "; ")}, paired(cellsOf(o.watched), cellsOf(o.twin))...)
	return append(row, cmp.Or(strings.Join(failovers, ", "), "none"))
}
