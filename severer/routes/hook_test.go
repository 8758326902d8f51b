package routes

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/prestop"
)

const servesPort = "ports: [{containerPort: 80}]"

func hook(handler string) string { return "lifecycle: {preStop: {" + handler + "}}" }

func specWithHook(handler string) string {
	return "containers: [{name: app, " + servesPort + ", " + hook(handler) + "}]"
}

// setSpec gives the pod a spec as the severer's cache would.
func (w *world) setSpec(spec string, change func(*corev1.Pod)) {
	var pod corev1.Pod
	if err := yaml.UnmarshalStrict([]byte("spec: {"+spec+"}"), &pod); err != nil {
		w.Fatal(err)
	}
	if change != nil {
		change(&pod)
	}
	stripped, _ := pods.StripUnusedFields(&pod)
	KeepHooks(stripped.(*corev1.Pod), &pod)
	w.current.Spec = stripped.(*corev1.Pod).Spec
}

func TestClientsMoveNearTheEndOfAPodsOwnHook(t *testing.T) {
	const sleep15 = "sleep: {seconds: 15}"
	for _, c := range []struct {
		name, spec string
		change     func(*corev1.Pod)
		movesAfter float64
	}{
		{"a sleep", specWithHook(sleep15), nil, 11},
		{"a short sleep", specWithHook("sleep: {seconds: 3}"), nil, 1},
		{"the command sleep", specWithHook("exec: {command: [/bin/sleep, '20']}"), nil, 16},
		{"sleep in a shell", specWithHook("exec: {command: [/bin/sh, -c, 'sleep 10s']}"), nil, 6},
		{"minutes", "terminationGracePeriodSeconds: 120, " + specWithHook("exec: {command: [bash, -ec, 'exec sleep 1.5m']}"), nil, 86},
		{"a sleep that outlasts the grace period", specWithHook("exec: {command: [sleep, '99999999999999999999']}"), nil, 26},
		{"a deletion with less grace", specWithHook(sleep15), func(p *corev1.Pod) { p.DeletionGracePeriodSeconds = new(int64(8)) }, 4},
		{"a script that goes on after its sleep", specWithHook("exec: {command: [sh, -c, 'sleep 5; wait-for-uploads']}"), nil, 26},
		{"a signal after the sleep", specWithHook("exec: {command: [sh, -c, 'sleep 10; kill -TERM 1']}"), nil, 6},
		{"a signal to a PID from a file", specWithHook(`exec: {command: [sh, -c, "sleep 10\nkill -QUIT $(cat /run/app.pid) || true\n"]}`), nil, 6},
		{"nginx quits after the sleep", specWithHook("exec: {command: [sh, -c, 'sleep 8 && /usr/sbin/nginx -s quit']}"), nil, 4},
		{"Apache stops after the sleep", specWithHook("exec: {command: [sh, -c, 'sleep 8; apachectl -k graceful-stop']}"), nil, 4},
		{"a script that goes on after its signal", specWithHook("exec: {command: [sh, -c, 'sleep 5; kill -USR1 1; wait-for-uploads']}"), nil, 26},
		{"a script that waits before its signal", specWithHook("exec: {command: [sh, -c, 'sleep 5 && wait-for-uploads && kill 1']}"), nil, 26},
		{"a command whose name begins with kill", specWithHook("exec: {command: [sh, -c, 'sleep 5; kill-when-idle']}"), nil, 26},
		{"a request", "terminationGracePeriodSeconds: 60, " + specWithHook("httpGet: {port: 80, path: /drain}"), nil, 56},
		{"only a sidecar has a hook", "containers: [{name: app, " + servesPort + "}, {name: proxy, " + hook(sleep15) + "}]", nil, 1},
		{"no container declares the port", "containers: [{name: logs}, {name: app, " + hook(sleep15) + "}]", nil, 11},
		{"a native sidecar has the port", "containers: [{name: app, " + hook(sleep15) + "}], initContainers: [{name: proxy, " + servesPort + "}]", nil, 11},
		{"Rollcall's hook", "containers: [{name: app, " + servesPort + "}]", func(p *corev1.Pod) {
			prestop.Apply(p, v1alpha1.PreStopEligible, v1alpha1.Installation{Namespace: "home"}, 20*time.Second)
		}, 1},
		{"Rollcall's hook only in a sidecar", "containers: [{name: proxy}, {name: app, " + servesPort + ", " + hook(sleep15) + "}]", func(p *corev1.Pod) {
			all := p.Spec.Containers
			p.Spec.Containers = all[:1]
			prestop.Apply(p, v1alpha1.PreStopEligible, v1alpha1.Installation{Namespace: "home"}, 20*time.Second)
			p.Spec.Containers = all
		}, 11},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			w.setSpec(c.spec, c.change)
			w.terminate("1! 2 3")
			w.expect(c.movesAfter-0.25, stays)
			if !w.IsLeaving(w.now) {
				t.Error("the severer would scan too rarely to begin in time")
			}
			w.expect(0.25, moves)
		})
	}
}

func TestCloseAfterHoldsDuringAPodsOwnHook(t *testing.T) {
	w := newWorld(t)
	w.settings.CloseAfter = new(3 * time.Second)
	w.setSpec(specWithHook("sleep: {seconds: 25}"), nil)
	w.terminate("1! 2 3")
	w.expect(2.5, stays)
	w.expect(0.5, moves)
	if !w.fates[0].MayClose {
		t.Error("the connection may not be closed")
	}
}

func TestAHookDoesNotKeepTheClientsOfARunningPod(t *testing.T) {
	w := newWorld(t)
	w.setSpec(specWithHook("sleep: {seconds: 25}"), nil)
	w.deselect("2 3")
	w.expect(1, moves)
}
