package e2e

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// workerRecoveryLimit is how soon the clients of one hung process must have answers again. Rollcall closes their
// connections after twice sever.after.
const workerRecoveryLimit = 12 * time.Second

func stoppedNodeWorkerCase(node int) stuckCase {
	return stuckCase{"worker-node-stopped", "one process of three is stopped", "Node cluster", func(r *stuckRun) {
		r.testOneWorker(node, r.programs.nodeWorkersCommand(3), "STOP")
	}}
}

func blockedNodeWorkerCase(node int) stuckCase {
	return stuckCase{"worker-node-blocked", "one event loop of three is blocked", "Node cluster", func(r *stuckRun) {
		r.testOneWorker(node, r.programs.nodeWorkersCommand(3), "USR2")
	}}
}

func nginxWorkerCase(node int) stuckCase {
	return stuckCase{"worker-nginx", "one process of three is stopped", "nginx", func(r *stuckRun) {
		r.testOneWorker(node, r.programs.nginxCommandWith("nginx-workers.conf"), "STOP")
	}}
}

func gunicornWorkerCase(node int) stuckCase {
	return stuckCase{"worker-gunicorn", "one process of three is stopped", "gunicorn, `gthread`", func(r *stuckRun) {
		const flags = "--bind 0.0.0.0:8080 --workers 3 --worker-class gthread --threads 8 --keep-alive 75 --worker-tmp-dir /dev/shm"
		r.testOneWorker(node, fmt.Sprintf("PYTHONDONTWRITEBYTECODE=1 exec %s --chdir %s %s workers:application", r.programs.executablePath("gunicorn"), r.programs.filePath(""), flags), "STOP")
	}}
}

// testOneWorker makes one process of a pod hang, while the others serve slow uploads and a long poll.
func (r *stuckRun) testOneWorker(node int, program, signal string) {
	var reported, leftService bool
	h := hang{
		workload: workload{Program: program}, presence: presenceWith(httpProbeSettings, automaticFailoverSettings),
		library: "http", clients: 36, slowClients: 3, victimNodes: []int{node}, signalName: signal, oneProcess: true, limit: workerRecoveryLimit,
		watch: func(victim *corev1.Pod) {
			p, err := r.protected.getPresence(r.ctx)
			r.must(err)
			healthy := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy)
			reported = reported || healthy != nil && healthy.Status == metav1.ConditionFalse && healthy.Reason == v1alpha1.ReasonStuckConnections
			leftService = leftService || !r.isInService(victim.Name)
		},
	}
	twin := r.startHang(h)
	r.awaitReason("")
	victim := r.measureHang(h, twin)
	if !reported {
		r.t.Errorf("the condition Healthy was never False with the reason %s", v1alpha1.ReasonStuckConnections)
	}
	if leftService {
		r.t.Errorf("%s left its Service, although two of its processes work", victim.pod.Name)
	}
	for _, f := range r.expectMoved(victim, len(victim.waited)) {
		if !f.ClosesStuckConnections() {
			r.t.Errorf("the Failover %s has the reason %s, want Stuck", f.Name, f.Spec.Reason)
		}
	}
}
