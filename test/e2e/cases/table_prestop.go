package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/prestop"
	"github.com/rollcall-dev/rollcall/test/results"
)

const preStopTable = "prestop"

// bootTime is how long the servers of these cases take to open their port.
const bootTime = time.Second

// frequentReadiness is httpReadiness without the wait of 10 s for each new pod.
const frequentReadiness = `readinessProbe: {httpGet: {port: app}, periodSeconds: 1}`

// The values of the annotation about Rollcall's hook.
const noHook, hookInServer, hookInBoth = "", "5s: main", "5s: main,proxy"

// autoscalerScaleDown needs no metrics, because an autoscaler first keeps to its bounds.
var autoscalerScaleDown = noFault("an autoscaler's scale-down to one", kubectl("autoscale deployment/web --min 1 --max 1"), waitForTermination)

var statefulRollout = noFault("rollout", kubectl("rollout restart statefulset/web"), waitForTermination, kubectl("rollout status --timeout 3m statefulset/web"))

// typicalServer has no preStop hook, and exits at SIGTERM.
func typicalServer(pods int, hasProbe, hasProxy bool) server {
	sv := goHTTP
	if hasProxy {
		sv.script += " -listen 127.0.0.1:3000"
		sv.proxyScript = `cd "$SCRATCH"
sed s/BACKEND/127.0.0.1:3000/ "$PROGRAMS/nginx-front.conf" >"$HOSTNAME.conf"
exec nginx -e stderr -c "$PWD/$HOSTNAME.conf" -g "pid $PWD/$HOSTNAME.pid;"`
	}
	sv = sv.times(pods).startingAfter(bootTime).ending(abrupt)
	sv.text, sv.lacksProbes = fmt.Sprint(pods, ", no probe"), true
	if hasProbe {
		sv = sv.with(frequentReadiness)
		sv.text = fmt.Sprint(pods, ", readiness probe")
	}
	if hasProxy {
		sv.text += ", nginx"
	}
	return sv
}

// preStopCases are the cases of `make measure NAME=prestop`.
func preStopCases() (all []testCase) {
	for pods := 1; pods <= 3; pods++ {
		name := fmt.Sprint("rollout-", pods)
		all = append(all,
			losslessCase(name, typicalServer(pods, true, false), rollout, hookInServer),
			losslessCase(name+"-proxy", typicalServer(pods, true, true), rollout, hookInBoth),
			lossyCase(name+"-no-probe", typicalServer(pods, false, false), rollout, hookInServer),
			lossyCase(name+"-proxy-no-probe", typicalServer(pods, false, true), rollout, hookInBoth))
	}
	native, recreated, stateful := typicalServer(2, true, true), typicalServer(2, true, false), typicalServer(1, true, false)
	native.isProxyNative, native.text = true, native.text+" as a native sidecar"
	recreated.workload, recreated.text = []string{"strategy: {type: Recreate}"}, recreated.text+", `Recreate`"
	stateful.isStatefulSet, stateful.workload, stateful.text = true, []string{"serviceName: none"}, stateful.text+", StatefulSet"

	// These pods listen only after the hooks of the old ones have ended.
	slow := typicalServer(2, false, false).startingAfter(7 * time.Second)
	slow.text += ", listen after 8 s"

	// The owners of these pods have said how they end. The clients of the second move near the end of its hook.
	ownGrace, ownHook := typicalServer(2, true, false), typicalServer(2, true, false).with(`lifecycle: {preStop: {exec: {command: [sleep, "12"]}}}`)
	ownGrace.graceSeconds, ownGrace.text = 20, ownGrace.text+", a grace period of 20 s"
	ownHook.text += ", their own `sleep 12`"

	// The first rollout gives the pods their hook, and the second is scored.
	later := losslessCase("label-later", typicalServer(2, true, false), rollout.noting("the second after the label"), hookInServer)
	later.presence, later.configure = byLabel, rollOut("web")

	return append(all, later,
		losslessCase("native-sidecar", native, rollout, hookInServer),
		lossyCase("slow-start-no-probe", slow, rollout, hookInServer),
		lossyCase("own-grace", ownGrace, rollout, noHook),
		losslessCase("own-hook", ownHook, rollout, noHook),
		outageCase("recreate", recreated, rollout),
		outageCase("statefulset-1", stateful, statefulRollout),
		losslessCase("autoscaler", typicalServer(3, true, false), autoscalerScaleDown, hookInServer),
		losslessCase("node-drain", typicalServer(3, true, false), nodeDrain, hookInServer))
}

func preStopCase(name string, sv server, f fault, hook string) testCase {
	timeout := shortWork + patience
	flags := fmt.Sprintf("-backoff 1s -timeout %v", timeout)
	return testCase{
		name: name, needs: recommended, server: sv, presence: protection{isByLabel: true, isLabelledFirst: true}, fault: f, watch: timeout + time.Second,
		clients: []clients{keptAlive(30).withFlags(flags), fresh(10).withFlags(flags)},
		want:    []expectation{noIncident, terminatesAsSoon, hasAddedHook(hook)}, configure: onlyWatched(replacePodsFromBeforeLabel),
	}
}

// replacePodsFromBeforeLabel rolls web out if a pod was created before the API server had learned of the namespace's first
// labelled Service. That takes a moment, and one command applies the Service and its workload.
func replacePodsFromBeforeLabel(ctx context.Context, s *side) error {
	pods, err := s.pods(ctx, "web")
	isUnseen := func(p corev1.Pod) bool { return p.Annotations[prestop.MarkAnnotation] == "" }
	if err != nil || s.spec.server.isStatefulSet || !slices.ContainsFunc(pods, isUnseen) {
		return err
	}
	return rollOut("web")(ctx, s)
}

// losslessCase is for pods whose clients always have another pod that listens.
func losslessCase(name string, sv server, f fault, hook string) testCase {
	c := preStopCase(name, sv, f, hook)
	c.want = append(c.want, lossless, harmless, asksForNoPreStop, disturbsTwin)
	return c
}

// lossyCase is for rollouts in which requests fail on all sides.
func lossyCase(name string, sv server, f fault, hook string) testCase {
	c := preStopCase(name, sv, f, hook)
	c.rivals, c.want = []rival{secondTwin}, append(c.want, noWorseThanChance)
	return c
}

// outageCase is for rollouts that leave the Service without a pod. A client that connects to the pod that is gone waits
// for its timeout, so the case watches for two timeouts.
func outageCase(name string, sv server, f fault) testCase {
	c := preStopCase(name, sv, f, noHook)
	c.rivals, c.want, c.watch = []rival{secondTwin}, append(c.want, noLongerOutage), 2*c.watch
	return c
}

func hasAddedHook(want string) expectation {
	return expectation{"the hook", func(o *outcome) error {
		w, t := o.watched.addedHooks, o.twin.addedHooks
		return errors.Join(
			unless(slices.Equal(slices.Compact(slices.Clone(w)), []string{want}), "the pods got the hooks %q, and not %q", w, want),
			unless(cmp.Or(t...) == noHook, "the twin's pods got the hooks %q", t))
	}}
}

var preStopColumns = []string{"added hook", "requests", "failed", "idle connections closed", "all waits", "longest wait", "old pods gone after"}

func preStopCells(o *outcome) []string {
	return append([]string{cmp.Or(cmp.Or(o.watched.addedHooks...), "none")},
		cellOfSides(o, func(s sideOutcome) any { return s.requests }),
		cellOfSides(o, func(s sideOutcome) any { return s.failed }),
		cellOfSides(o, func(s sideOutcome) any { return s.broken }),
		cellOfSides(o, func(s sideOutcome) any { return seconds(s.waited) }),
		cellOfSides(o, func(s sideOutcome) any { return seconds(s.longestWait) }),
		cellOfSides(o, func(s sideOutcome) any { return seconds(s.terminatedAfter) }))
}

func formatPreStop(selected []testCase, reports []report) string {
	rows := [][]string{slices.Concat([]string{"case", "pods", "what happens"}, preStopColumns, []string{"result"})}
	for i, r := range reports {
		c := selected[i]
		rows = append(rows, slices.Concat([]string{c.name, c.server.text, c.fault.text}, r.cellsIn(preStopTable, len(preStopColumns)), []string{r.resultCell()}))
	}
	return "The figures are **with the label** / without it. A third figure is from a second twin. " +
		"The pods exit at SIGTERM. Unless the row says otherwise, they have no `preStop` of their own, and listen after 1 s. A request takes 0.3 s. " +
		"[The method](README.md#pods-without-a-prestop) says when a row passes.\n\n" + results.Table(rows)
}
