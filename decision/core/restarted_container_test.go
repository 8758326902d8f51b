package core_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// setRestartedContainer gives the first pod a running container that was restarted once.
func (w *restartCluster) setRestartedContainer(isSidecar, hasStarted bool, ready corev1.ConditionStatus) {
	p := w.running[0].DeepCopy()
	p.Status.Conditions[0].Status = ready
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{
		RestartCount: 1, Started: &hasStarted, Ready: ready == corev1.ConditionTrue,
		State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
	}}
	if isSidecar {
		p.Status.InitContainerStatuses = p.Status.ContainerStatuses
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
	}
	slim, _ := cluster.StripUnusedFields(p)
	w.apply(core.ObjectUpdate{Pod: slim.(*corev1.Pod)})
}

func TestAContainerThatStartsAgainBelongsToTheKubelet(t *testing.T) {
	for name, c := range map[string]struct{ hasStartupProbe, isSidecar bool }{
		"with a startupProbe":           {hasStartupProbe: true},
		"with only a readinessProbe":    {},
		"a sidecar with a startupProbe": {hasStartupProbe: true, isSidecar: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRestartCluster(t, restartSetup{pods: 1})
			w.setRestartedContainer(c.isSidecar, !c.hasStartupProbe, corev1.ConditionFalse)
			w.report(w.running[0], wire.ProbeHung)
			if c.hasStartupProbe {
				w.StartController()
			}
			if w.runFor(2 * time.Minute); w.evictions > 0 {
				t.Fatal("the pod was evicted while it loaded")
			}
			w.setRestartedContainer(c.isSidecar, true, corev1.ConditionTrue)
			w.report(w.running[0], wire.ProbeOK)
			w.runFor(10 * time.Second)
			w.report(w.running[0], wire.ProbeHung)
			w.setRestartedContainer(c.isSidecar, true, corev1.ConditionFalse)
			if w.runFor(12 * time.Second); w.evictions != 1 {
				t.Error("the pod wasn't evicted for a hang after its start")
			}
		})
	}
}
