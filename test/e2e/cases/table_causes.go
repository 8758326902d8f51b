package main

import (
	"context"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// causeCases plant faults, and Rollcall must name their causes.
func causeCases() []testCase {
	worker, ownRedis := syncGunicorn(1), []server{redis.named("redis").times(1)}
	hang := func(name string, sv server, others []server, f fault, reason v1alpha1.CauseReason, words string) testCase {
		return testCase{name: "cause-" + name, deadlines: speedy, server: sv, others: others, clients: []clients{python("http", 12)}, fault: f, watch: hangWatch, want: []expectation{namesCause(reason, words)}}
	}
	spin, deadlock, stopRedis := toVictim(plant("spin")), toVictim(plant("deadlock")), toAllOf("redis", sendSignal("STOP"))
	thrashing := hang("thrashing", worker.exporting(`DATA="$SCRATCH/data"`).limitedTo("memory: 96Mi"), nil,
		ofPod("a pod thrashes at its memory limit", toVictim(plant("thrash"))), v1alpha1.CauseMemoryLimit, "memory limit")
	thrashing.prelude = func(ctx context.Context, s *side) error {
		return s.run(ctx, "dd if=/dev/urandom of=%s/data bs=1M count=256 conv=fsync", quote(s.dir))
	}
	burning := func(c testCase) testCase { c.weight = saturating; return c }
	// A single worker hangs in the first request that it reads. Chance decides whether that is a probe or a client's
	// request. With the default deadline for read requests, that client would wait beyond the end of the case.
	freeingAll := func(c testCase) testCase { c.deadlines = speedyForAll; return c }
	return []testCase{
		burning(hang("loop", node, nil, ofPod("an endless loop", spin), v1alpha1.CauseBurnsCPU, "burns CPU")),
		freeingAll(burning(hang("limited-loop", worker.limitedTo("cpu: 400m"), nil, ofPod("an endless loop under a CPU limit", spin), v1alpha1.CauseBurnsCPU, "burns CPU"))),
		hang("stopped", nginx(3), nil, stopped, v1alpha1.CauseIdle, "is stopped"),
		hang("stopped-poll", node.exporting("LONG_POLL=$REDIS_SERVICE_HOST"), ownRedis, ofPod("a pod with an open `BLPOP` is stopped", stop), v1alpha1.CauseIdle, "is stopped"),
		hang("deadlock", node, nil, ofPod("the event loop blocks for good", deadlock), v1alpha1.CauseIdle, "deadlock"),
		hang("deadlock-poll", gthread.exporting("LONG_POLL=$REDIS_SERVICE_HOST"), ownRedis, ofPod("a deadlock, with an open `BLPOP`", deadlock), v1alpha1.CauseIdle, "deadlock"),
		{
			// The pod still answers, so it is slow. It counts as hung only while it gives too few answers for a comparison.
			name: "cause-quota", server: worker.exporting("WORK_MS=10"), presence: presenceWith("failover: {mode: Automatic, onSlowAnswers: true}"), clients: []clients{python("http", 12)},
			fault: ofPod("a pod has 1 % of a CPU, with `onSlowAnswers`", toVictim(limitCPU(1))), watch: slowWatch,
			want: []expectation{namesThrottling, lossless, leavesWithin(25 * time.Second)},
		},
		freeingAll(hang("own-peer", worker.exporting("OWN_REDIS=$REDIS_SERVICE_HOST"), ownRedis,
			ofPod("a Redis that only one pod uses is stopped", toVictim(plant("own-peer")), wait(time.Second), stopRedis), v1alpha1.CauseWaitsForPeer, "redis.")),
		burning(thrashing),
		{
			name: "cause-shared-peer", server: gthread.exporting("REDIS=$REDIS_SERVICE_HOST"), others: ownRedis, clients: []clients{python("http", 12)},
			fault: noFault("a Redis that all pods use is stopped", stopRedis), watch: pastDeadline, want: []expectation{says(v1alpha1.ReasonSharedPeer), staysInService, harmless},
		},
	}
}

// namesThrottling also accepts the Failover of a slow pod, which has the cause in its evidence.
var namesThrottling = expectation{"names the cause", func(o *outcome) error {
	if f, err := o.victimFailover(); err == nil && (f.Spec.Reason == v1alpha1.FailoverSlow || f.Spec.Reason == v1alpha1.FailoverSurplus) {
		return unless(strings.Contains(f.Spec.Evidence, "throttled"), "the evidence is %q", f.Spec.Evidence)
	}
	return namesCause(v1alpha1.CauseThrottled, "throttled").check(o)
}}
