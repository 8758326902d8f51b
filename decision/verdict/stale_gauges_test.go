package verdict_test

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// stalledEngine is a pod with gauges above 0 that does no work. Its stalledAfter is one minute.
type stalledEngine struct {
	// connections returns the kernel's count of connections, some time after observers have reported the stall.
	connections func(at time.Duration, isOut bool) int
	// waiting is the severer's count of waiting clients.
	waiting int
	// worksAt is when a request makes the engine work, if it is in service. Zero: never.
	worksAt                                           time.Duration
	isWorker, hasExactGauges, isOnlyPod, isAlreadyOut bool
	hasOwnGauges                                      bool
}

// stateChanges returns the times of three hours at which the engine fails or recovers. It judges only when the
// evidence changes or the judgement asks for it, as the controller does.
func (c stalledEngine) stateChanges(t *testing.T) (changes []time.Duration) {
	t.Helper()
	start := time.Unix(1_000_000, 0)
	var last verdict.Judgement
	var lastEvidence verdict.PodEvidence
	isOut, hasFailed, works := c.isAlreadyOut, false, false
	for at := time.Duration(0); at < 3*time.Hour; at += time.Second {
		works = works || c.worksAt > 0 && at >= c.worksAt && !isOut
		e := verdict.PodEvidence{
			Name: "ai/llm-0", Incarnation: "uid", IsServicePod: true, IsBehindService: !c.isWorker, ClientsMoved: isOut, MayWorkWithoutClients: c.hasOwnGauges,
			Kernel: verdict.KernelObservation{
				Result: string(wire.ProbeOK), ObserverOnline: true, ObserverHealthy: true,
				Connections: c.connections(at, isOut), WaitingConnections: c.waiting,
			},
		}
		for _, zone := range []string{"a", "b", "c"} {
			o := verdict.Observation{
				Observer: verdict.Observer{Name: "node-" + zone, Zone: zone}, Result: string(wire.ProbeOK), FirstSeenAt: start,
				ObserverHealthy: true, ObserverOnline: true, PodHasAnswered: true,
			}
			if !works {
				o.Result, o.Progress = string(wire.ProbeHung), wire.WorkProgress{State: wire.ProgressStalled, GaugesMayBeStale: !c.hasExactGauges, StalledAfterMillis: 60_000}
			}
			e.AssignedObservers, e.Observations = append(e.AssignedObservers, o.Observer), append(e.Observations, o)
		}
		now := start.Add(at)
		if reflect.DeepEqual(e, lastEvidence) && (last.RecheckAt.IsZero() || now.Before(last.RecheckAt)) {
			continue
		}
		judge := func() verdict.Judgement {
			return judgeByKind(verdict.ControllerState{Now: now, WarmedUp: true}, verdict.PodPolicy{}, []verdict.PodEvidence{e}, last.Verdicts, last.Brake)
		}
		last, lastEvidence = judge(), e
		v := last.Verdicts[e.Name]
		if again := judge().Verdicts[e.Name]; !reflect.DeepEqual(again, v) {
			t.Fatalf("at %v, a second judgement gives %+v after %+v", at, again, v)
		}
		if v.State.IsFailed() != hasFailed {
			changes, hasFailed = append(changes, at), !hasFailed
		}
		isOut = hasFailed && !c.isOnlyPod
	}
	return changes
}

func TestStaleGaugesAreToldFromAHang(t *testing.T) {
	const s, m, recovery = time.Second, time.Minute, verdict.DefaultRecoveryPeriod
	always := func(n int) func(time.Duration, bool) int { return func(time.Duration, bool) int { return n } }
	whileInService := func(has func(at time.Duration) bool) func(time.Duration, bool) int {
		return func(at time.Duration, isOut bool) int {
			if has(at) && !isOut {
				return 5
			}
			return 0
		}
	}
	for name, c := range map[string]struct {
		engine stalledEngine
		want   []time.Duration // fails, recovers, fails and so on
	}{
		"an idle engine without clients stays in service": {stalledEngine{connections: always(0)}, nil},
		"the next client of an idle engine has time for its request": {
			stalledEngine{connections: whileInService(func(at time.Duration) bool { return at >= 5*m }), worksAt: 5*m + 50*s}, nil},
		"an idle engine with idle connections returns, and stays": {
			stalledEngine{connections: whileInService(func(at time.Duration) bool { return at < m })}, []time.Duration{0, 10*m + recovery}},
		"an idle engine that monitoring stays connected to returns, and stays": {stalledEngine{connections: always(1)}, []time.Duration{0, 10*m + recovery}},
		"without a count, an engine that gets a request on probation stays": {
			stalledEngine{connections: always(-1), worksAt: s}, []time.Duration{0, 10*m + recovery}},
		"without a count, a probation ends after stalledAfter": {
			stalledEngine{connections: always(-1)}, []time.Duration{0, 10*m + recovery, 11*m + 6*s, 71*m + 11*s, 72*m + 12*s}},
		"a hung engine fails at once, and its probations become rare": {
			stalledEngine{connections: whileInService(func(time.Duration) bool { return true })}, []time.Duration{0, 10*m + recovery, 11*m + 6*s, 71*m + 11*s, 72*m + 12*s}},
		"a hung engine fails although each client gives up early": {
			stalledEngine{connections: whileInService(func(at time.Duration) bool { return at%m >= 35*s }), isOnlyPod: true}, []time.Duration{2*m + 45*s}},
		"a hung engine fails at once if clients wait that the last count of connections has missed": {
			stalledEngine{connections: always(0), waiting: 9}, []time.Duration{0}},
		"an engine that clients still wait for gets no probation": {stalledEngine{connections: always(19)}, []time.Duration{0}},
		"the only pod gets no probation":                          {stalledEngine{connections: always(1), isOnlyPod: true}, []time.Duration{0}},
		"a worker fails without any client":                       {stalledEngine{connections: always(0), isWorker: true}, []time.Duration{0}},
		"a server with exact gauges gets no probation":            {stalledEngine{connections: always(0), hasExactGauges: true}, []time.Duration{0}},
		"a worker with a Service for its metrics fails, and fails its probations": {
			stalledEngine{connections: always(0), hasOwnGauges: true}, []time.Duration{0, 10*m + recovery, 11*m + 6*s, 71*m + 11*s, 72*m + 12*s}},
		"an idle pod with its own stale gauge stays once it gets work on probation": {
			stalledEngine{connections: always(0), hasOwnGauges: true, worksAt: s}, []time.Duration{0, 10*m + recovery}},
		"a new controller leaves a pod out until its probation": {
			stalledEngine{connections: always(0), isAlreadyOut: true}, []time.Duration{0, 10*m + recovery}},
	} {
		if got := c.engine.stateChanges(t); !slices.Equal(got, c.want) {
			t.Errorf("%s: the state changes at %v, want %v", name, got, c.want)
		}
	}
}
