package e2e

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// restartLimit is how soon a new pod must have replaced a hung one, with restart.after 10s.
const restartLimit = 45 * time.Second

func onlyPodCase(node int) stuckCase {
	return stuckCase{"only-pod", "the only pod is stopped, with `restart.after: 10s`", "Redis", func(r *stuckRun) {
		h := hang{
			workload: workload{Program: r.programs.redisCommand(r.scratchDir), Pods: 1, Node: r.nodeName(node)},
			presence: presenceWith(redisProbeSettings, automaticFailoverSettings), library: "redis", clients: 10, limit: restartLimit,
		}
		twin := r.startHang(h)
		r.awaitReason(v1alpha1.ReasonOnlyServer)
		r.say("`%s` until `restart` was set", v1alpha1.ReasonOnlyServer)
		p, err := r.protected.getPresence(r.ctx)
		r.must(err)
		r.must(r.api.Patch(r.ctx, p, client.RawPatch(types.MergePatchType, []byte(`{"spec": {"servers": {"failover": {"restart": {"after": "10s"}}}}}`))))
		r.awaitReason("")
		r.expectOneRestart(r.measureHang(h, twin).pod)
	}}
}

func stalledWorkerCase(node int) stuckCase {
	return stuckCase{"no-service", "one of three workers without a Service stalls", "Python, with metrics", func(r *stuckRun) {
		r.protect(r.deploy("", workload{Program: "exec " + pythonCommand + r.programs.filePath("jobs.py"), WithoutService: true}), presenceWith(
			"probe: {progress: {waiting: [jobs_waiting], done: [jobs_done_total], stalledAfter: 10s}}", "failover: {mode: Automatic, restart: {after: 10s}}"))
		r.awaitReason("")
		r.waitForGroup()
		victim := r.podOnNode(node)
		began := r.signal(victim, "", "USR2")
		r.await(victim.Name+" to be evicted", restartLimit, func() error {
			pods, err := r.protected.listPods(r.ctx)
			if slices.ContainsFunc(pods, func(p corev1.Pod) bool { return p.UID == victim.UID && p.DeletionTimestamp == nil }) {
				return fmt.Errorf("%s still runs", victim.Name)
			}
			return err
		})
		r.result.servedAfter = "evicted after " + formatSeconds(time.Since(began))
		r.sayReasons(began)
		r.awaitPods(r.protected)
		r.expectOneRestart(victim)
	}}
}

// expectOneRestart checks that the Presence lists the eviction of the victim, and no other.
func (r *stuckRun) expectOneRestart(victim *corev1.Pod) {
	r.t.Helper()
	r.awaitStatus("status.restarts to list only "+victim.Name, stuckStatusTimeout, func(s *v1alpha1.PresenceStatus) bool {
		return len(s.Restarts) == 1 && s.Restarts[0].Server == victim.Name
	})
	r.say("1 restart")
}
