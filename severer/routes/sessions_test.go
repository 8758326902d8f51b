package routes

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestSessionsLeaveOnlyAPodThatIsUnreadyAlone(t *testing.T) {
	for name, c := range map[string]struct {
		leave func(*world)
		want  bool
	}{
		"the pod stays unready": {func(w *world) { w.turnUnready("1? 2 3") }, true},
		"the pod terminates":    {func(w *world) { w.terminate("1! 2 3") }, false},
		"the pod is deselected": {func(w *world) { w.deselect("2 3") }, false},
		"a peer was unready before": {func(w *world) {
			w.route("web", "1 2? 3")
			w.route("web", "1 2 3")
			w.pass(time.Minute)
			w.turnUnready("1? 2 3")
		}, false},
		"the pod was unready before": {func(w *world) {
			w.turnUnready("1? 2 3")
			w.setReady(corev1.ConditionTrue)
			w.route("web", "1 2 3")
			w.pass(time.Minute)
			w.turnUnready("1? 2 3")
		}, false},
	} {
		w := newWorld(t)
		w.settings.SessionDeadline = new(4 * time.Second)
		w.connectDirectly()
		c.leave(w)
		if w.pass(3 * time.Second); w.fates[0].EndsSession {
			t.Errorf("%s: the session ends before its deadline", name)
		}
		if w.pass(time.Minute); w.fates[0].EndsSession != c.want || w.fates[1].EndsSession {
			t.Errorf("%s: got the fates %+v for a client of the Service and a pinned caller", name, w.fates)
		}
	}
}
