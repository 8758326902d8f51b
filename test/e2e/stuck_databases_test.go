package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// busyWatchDuration is how long a Redis server that answers BUSY must stay out of service. A server with good answers
// would be back after 5 s.
const busyWatchDuration = 15 * time.Second

func redisScriptCase(node int) stuckCase {
	return stuckCase{"redis-script", "an endless script makes one pod answer `BUSY`", "Redis", func(r *stuckRun) {
		// Without the limit, the script would use a whole core.
		r.protect(r.deploy("", workload{Program: r.programs.redisCommand(r.scratchDir), CPU: "300m"}), presenceWith(redisProbeSettings, automaticFailoverSettings))
		r.awaitReason("")
		r.waitForGroup()
		victim, began := r.podOnNode(node), time.Now()
		ctx, cancel := context.WithCancel(r.ctx)
		script := r.faults.CommandOutsideNodes(ctx, redisCLI(victim, 2*time.Minute, "eval", "while true do end", "0")...)
		defer script.Wait()
		defer cancel()
		r.must(script.Start())

		r.awaitRedisAnswer(victim, "BUSY", "ping")
		r.await(victim.Name+" to leave its Service", hangRecoveryLimit, func() error {
			if r.isInService(victim.Name) {
				return errors.New("it answers BUSY, and is in service")
			}
			return nil
		})
		for out := time.Now(); time.Since(out) < busyWatchDuration; mustSleep(r.t, 250*time.Millisecond) {
			if r.isInService(victim.Name) {
				r.t.Fatalf("%s is back in service after %s, although its script still runs", victim.Name, formatSeconds(time.Since(out)))
			}
		}
		r.sayReasons(began)
		r.awaitRedisAnswer(victim, "BUSY", "ping")
		r.awaitRedisAnswer(victim, "OK", "script", "kill")
		killed := time.Now()
		r.await(victim.Name+" to be back in service", time.Minute, func() error { return r.protected.checkPodsInService(r.ctx) })
		r.result.servedAfter = "out of service until " + formatSeconds(time.Since(killed)) + " after `SCRIPT KILL`"
	}}
}

// redisCLI returns the command line that sends a command to a pod.
func redisCLI(pod *corev1.Pod, timeout time.Duration, command ...string) []string {
	return append([]string{"timeout", fmt.Sprint(timeout.Seconds()), "redis-cli", "-h", pod.Status.PodIP, "-p", "8080"}, command...)
}

// awaitRedisAnswer repeats a command until the answer begins with want. The severer may close a connection meanwhile.
func (r *stuckRun) awaitRedisAnswer(pod *corev1.Pod, want string, command ...string) {
	r.t.Helper()
	r.await(fmt.Sprintf("%s to answer %q with %s", pod.Name, command, want), stuckStatusTimeout, func() error {
		out, err := r.faults.CommandOutsideNodes(r.ctx, redisCLI(pod, 10*time.Second, command...)...).CombinedOutput()
		if strings.HasPrefix(string(out), want) {
			return nil
		}
		return errors.Join(err, fmt.Errorf("the answer is %q", out))
	})
}

func postgresReplicaCase(nodes ...int) stuckCase {
	return stuckCase{"postgresql", "one replica of three is stopped", "PostgreSQL, psycopg_pool", func(r *stuckRun) {
		primary := r.startPrimary(r.programs.postgresCommand(r.scratchDir))
		clone := "$as ./pg_basebackup --host " + primary + " --port 8080 --username postgres --pgdata \"$PGDATA\" --write-recovery-conf --checkpoint fast --no-sync"
		r.testReplica("postgresql", "psycopg", postgresScript(r.scratchDir, clone), nodes)
	}}
}

func redisReplicaCase(nodes ...int) stuckCase {
	return stuckCase{"redis", "one replica of three is stopped", "Redis, redis-py", func(r *stuckRun) {
		primary := r.startPrimary(r.programs.redisCommand(r.scratchDir) + " --repl-diskless-sync-delay 0")
		// The replicas share a directory, and their temporary files would have the same name.
		r.testReplica("redis", "redis", r.programs.redisCommand(r.scratchDir)+" --repl-diskless-load swapdb --replicaof "+primary+" 8080", nodes)
	}}
}

// startPrimary starts the primary for the replicas of both services, and returns its address.
func (r *stuckRun) startPrimary(program string) (ip string) {
	r.t.Helper()
	return r.awaitPods(r.deploy("-primary", workload{Program: program, Pods: 1, WithoutService: true}))[0].Status.PodIP
}

// testReplica stops all processes of a replica, while another replica runs a long query. example is the name of the
// Presence's file in docs/examples/services, and of its port.
func (r *stuckRun) testReplica(example, library, program string, nodes []int) {
	presence, err := os.ReadFile(filepath.Join(r.repoRoot, "docs", "examples", "services", example+".yaml"))
	r.must(err)
	h := hang{
		workload: workload{Program: program, Port: example}, presence: string(presence),
		library: library, pooled: true, clients: 32, slowClients: 1, victimNodes: nodes, limit: twinWatchDuration,
	}
	twin := r.startHang(h)
	r.awaitReason("")
	r.expectMoved(r.measureHang(h, twin), 1)
}
