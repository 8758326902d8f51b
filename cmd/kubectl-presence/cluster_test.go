package main

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// testEnv is a pair of namespaces in a real API server.
type testEnv struct {
	t            *testing.T
	controlPlane *controlplane.ControlPlane
	// namespace contains the pods, and systemNamespace the controllers.
	namespace, systemNamespace string
	kubeClient                 client.WithWatch
	// fixedNow is the plugin's current time, so that the output doesn't depend on the speed of the machine.
	fixedNow time.Time
}

func newTestEnv(t *testing.T) *testEnv {
	t.Helper()
	cp := controlplane.ForTest(t)
	w := &testEnv{t: t, controlPlane: cp, namespace: cp.CreateNamespace(t, "im"), systemNamespace: cp.CreateNamespace(t, "system"), fixedNow: time.Now()}
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{corev1.AddToScheme, appsv1.AddToScheme, eventsv1.AddToScheme, rbacv1.AddToScheme, v1alpha1.AddToScheme} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	if w.kubeClient, err = client.NewWithWatch(cp.AdminConfig(), client.Options{Scheme: scheme}); err != nil {
		t.Fatal(err)
	}
	return w
}

// runCommand runs a command as a user. It returns the output without parts that change with each run.
func (w *testEnv) runCommand(kubeconfig string, args ...string) (status int, stdout, stderr string) {
	w.t.Helper()
	var out, err bytes.Buffer
	p := newPlugin(&out, &err)
	p.pollInterval, p.now = 20*time.Millisecond, func() time.Time { return w.fixedNow }
	status = run(w.t.Context(), append(args, "--kubeconfig", kubeconfig, "-n", w.namespace, "--system-namespace", w.systemNamespace), p)
	return status, w.normalizeOutput(out.String()), w.normalizeOutput(err.String())
}

var (
	generatedNamePattern = regexp.MustCompile(`(server-\d)-[a-z0-9]{5}\b`)
	agePattern           = regexp.MustCompile(`\b\d+(\.\d+)?m?s$`)
)

func (w *testEnv) normalizeOutput(s string) string {
	s = strings.NewReplacer(w.namespace, "im", w.systemNamespace, "system", w.controlPlane.URL(), "https://api").Replace(s)
	lines := strings.Split(generatedNamePattern.ReplaceAllString(s, "$1-xxxxx"), "\n")
	for i := range lines {
		lines[i] = agePattern.ReplaceAllString(lines[i], "AGE")
	}
	return strings.Join(lines, "\n")
}

// runAsAdmin runs a command as an administrator. It returns the whole output.
func (w *testEnv) runAsAdmin(args ...string) string {
	w.t.Helper()
	status, stdout, stderr := w.runCommand(w.controlPlane.AdminKubeconfig(), args...)
	return "$ kubectl presence " + strings.Join(args, " ") + "\n" + stdout + stderr + "status " + strconv.Itoa(status) + "\n"
}

func (w *testEnv) create(o client.Object) {
	w.t.Helper()
	if err := w.kubeClient.Create(w.t.Context(), o); err != nil {
		w.t.Fatal(err)
	}
}

func (w *testEnv) updateStatus(o client.Object) {
	w.t.Helper()
	if err := w.kubeClient.Status().Update(w.t.Context(), o); err != nil {
		w.t.Fatal(err)
	}
}

func (w *testEnv) createPod(namespace, name string, labels map[string]string, ports ...corev1.ContainerPort) *corev1.Pod {
	w.t.Helper()
	p := &corev1.Pod{
		Namespace: namespace, Name: name, Labels: labels,
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "none", Ports: ports}}},
	}
	w.create(p)
	return p
}

func (w *testEnv) createPresence(name string, labels map[string]string) *v1alpha1.Presence {
	w.t.Helper()
	p := &v1alpha1.Presence{
		Namespace: w.namespace, Name: name,
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: labels}, Port: intstr.FromInt32(1883),
			Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}},
	}
	w.create(p)
	return p
}

// fakeController returns canned responses for the controller's HTTP API.
type fakeController struct{ env *testEnv }

func (o fakeController) Explain(podName string) (explain.Explanation, bool) {
	if podName != o.env.namespace+"/server-2" {
		return explain.Explanation{}, false
	}
	a, b := verdict.Observer{Name: "node-4", Zone: "a"}, verdict.Observer{Name: "node-5", Zone: "b"}
	now := o.env.fixedNow
	hungObservation := func(by verdict.Observer) verdict.Observation {
		return verdict.Observation{Observer: by, Result: "hung", FirstSeenAt: now.Add(-3 * time.Second), ObserverHealthy: true, ObserverOnline: true}
	}
	return explain.Explanation{
		Presence: o.env.namespace + "/servers", Mode: "Automatic",
		World: verdict.ControllerState{Now: now, StartedAt: now.Add(-time.Hour), WarmedUp: true},
		Evidence: verdict.PodEvidence{
			Name: podName, Incarnation: "u.1", Node: "node-2", NodeState: verdict.Alive, Lease: verdict.LeaseLive, SessionsWhenLastHealthy: 100,
			AssignedObservers: []verdict.Observer{a, b}, Observations: []verdict.Observation{hungObservation(a), hungObservation(b)},
		},
		Verdict: verdict.Verdict{
			State: verdict.Overloaded, Since: now.Add(-2 * time.Second), Reason: verdict.ReasonNotAnswering, FailureProven: true,
			Message: "Two wait for an answer", Incarnation: "u.1", HasAnsweredProbe: true,
		},
	}, true
}

func (o fakeController) Overview() (explain.Overview, bool) {
	return explain.Overview{At: o.env.fixedNow, Pods: []explain.Pod{{Name: o.env.namespace + "/server-2", Clients: 100}}}, true
}

func (o fakeController) Leading() bool { return true }

func (o fakeController) Find(_ context.Context, id string, _ []string) ([]explain.Session, error) {
	if id != "phone-1" {
		return []explain.Session{}, nil
	}
	return []explain.Session{{
		Presence: o.env.namespace + "/android", Server: o.env.namespace + "/server-2", Online: true, Since: o.env.fixedNow.Add(-time.Hour),
		Interval: metav1.Duration{Duration: 30 * time.Second},
	}}, nil
}

func (o fakeController) FindDevices(ctx context.Context, user string, _ []string) (found []explain.Session, _ error) {
	for _, id := range map[string][]string{"alice": {"alice:phone", "alice:web"}}[user] {
		s, _ := o.Find(ctx, "phone-1", nil)
		s[0].Client = id
		found = append(found, s[0])
	}
	return found, nil
}

// startFakeController runs a controller's HTTP server. It listens on all addresses, because the API server
// doesn't connect to the loopback address.
func (w *testEnv) startFakeController() (port int) {
	w.t.Helper()
	h, err := explain.New(explain.Config{Judge: fakeController{w}, Sessions: fakeController{w}, ID: "controller-0"})
	if err != nil {
		w.t.Fatal(err)
	}
	mux := http.NewServeMux()
	h.Register(mux)
	l, err := net.Listen("tcp", ":0")
	if err != nil {
		w.t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(mux)
	s.Listener.Close()
	s.Listener = l
	s.Start()
	w.t.Cleanup(s.Close)
	return l.Addr().(*net.TCPAddr).Port
}

// nonLoopbackIP returns an address of this machine that the API server is willing to proxy to.
func nonLoopbackIP(t *testing.T) string {
	t.Helper()
	all, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() && n.IP.To4() != nil {
			return n.IP.String()
		}
	}
	t.Skip("this machine has no address but the loopback, to which the API server doesn't proxy")
	return ""
}

func TestCommandsWithRealAPIServer(t *testing.T) {
	w := newTestEnv(t)
	broker := map[string]string{"app": "broker", v1alpha1.AcceptingLabel: "true"}
	for _, name := range []string{"server-1", "server-2", "server-3"} {
		w.createPod(w.namespace, name, broker)
	}
	w.createPod(w.namespace, "web-1", map[string]string{"app": "web"})
	servers := w.createPresence("servers", map[string]string{"app": "broker"})

	var b strings.Builder
	b.WriteString(w.runAsAdmin("why", "server-9"))
	b.WriteString(w.runAsAdmin("why", "web-1"))
	b.WriteString(w.runAsAdmin("why", "server-2"))
	now := metav1.Now()
	servers.Status = v1alpha1.PresenceStatus{
		Subject: v1alpha1.SubjectServers, Mode: "Automatic", Reason: v1alpha1.ReasonOverloaded,
		Counts:   v1alpha1.PresenceCounts{Members: 3, Alive: 2, Overloaded: new(int32(1))},
		NotAlive: []v1alpha1.MemberStatus{{Name: "server-2", State: "Overloaded", Message: "Two wait for an answer"}},
		Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionAccepted, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonHonoured, LastTransitionTime: now},
			{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging, LastTransitionTime: now},
			{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonOverloaded, LastTransitionTime: now},
			{Type: v1alpha1.ConditionFrozen, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonNotFrozen, LastTransitionTime: now},
		},
	}
	w.updateStatus(servers)
	b.WriteString(w.runAsAdmin("why", "server-2"))
	b.WriteString(w.runAsAdmin("why", "pod/server-1"))
	b.WriteString(w.runAsAdmin("who", "phone-1"))

	b.WriteString(w.runAsAdmin("drain", "server-9"))
	b.WriteString(w.runAsAdmin("drain", "web-1"))
	b.WriteString(w.runAsAdmin("drain", "server-1", "--presence", "web"))
	b.WriteString(w.runAsAdmin("pause", "pod/server-1", "--why", "load test"))
	b.WriteString(w.runAsAdmin("pause", "pod/server-1"))
	b.WriteString(w.runAsAdmin("drain", "server-1"))
	b.WriteString(w.runAsAdmin("resume", "pod/server-1"))
	b.WriteString(w.runAsAdmin("resume", "pod/server-1"))
	b.WriteString(w.runAsAdmin("drain", "server-1"))
	b.WriteString(w.runAsAdmin("drain", "server-1"))
	b.WriteString(w.runAsAdmin("pause", "servers"))
	b.WriteString(w.runAsAdmin("pause", "brokers"))
	b.WriteString(w.runAsAdmin("resume", "servers"))
	plugintest.CheckGolden(t, "apiserver", b.String())
}

func TestControllerIsQueriedThroughAPIServer(t *testing.T) {
	for _, tt := range []struct{ name, component, port string }{
		{"controllers in their own pods", "controller", "http"},
		{"controllers in the pods of heartbeat servers", "server", "controller-http"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newTestEnv(t)
			address, port := nonLoopbackIP(t), w.startFakeController()
			w.createPod(w.namespace, "server-2", map[string]string{"app": "broker"})
			w.createPresence("servers", map[string]string{"app": "broker"})
			labels := map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": tt.component}
			c := w.createPod(w.systemNamespace, "controller-0", labels, corev1.ContainerPort{Name: tt.port, ContainerPort: int32(port)})
			c.Status = corev1.PodStatus{Phase: corev1.PodRunning, PodIP: address, PodIPs: []corev1.PodIP{{IP: address}}}
			w.updateStatus(c)
			// A second controller doesn't answer. The command must still succeed.
			unreachable := w.createPod(w.systemNamespace, "controller-1", labels, corev1.ContainerPort{Name: tt.port, ContainerPort: 1})
			unreachable.Status = c.Status
			w.updateStatus(unreachable)

			var b strings.Builder
			b.WriteString(w.runAsAdmin("why", "server-2"))
			b.WriteString(w.runAsAdmin("who", "phone-1"))
			b.WriteString(w.runAsAdmin("who", "phone-1", "-o", "json"))
			b.WriteString(w.runAsAdmin("who", "phone-2", "--presence", "android"))
			plugintest.CheckGolden(t, "proxied", regexp.MustCompile(`"since": ".*"`).ReplaceAllString(b.String(), `"since": "TIME"`))
			if yaml := w.runAsAdmin("why", "server-2", "-o", "yaml"); !strings.Contains(yaml, "state: Overloaded") || !strings.Contains(yaml, "failovers: []") {
				t.Error(yaml)
			}
		})
	}
}

func TestControllerIsQueriedWithoutAPIServer(t *testing.T) {
	w := newTestEnv(t)
	direct := "http://127.0.0.1:" + strconv.Itoa(w.startFakeController())
	gone := w.runAsAdmin("why", "server-2", "--server", "https://127.0.0.1:1", "--controller", direct)
	if !strings.Contains(gone, "is Overloaded") || !strings.Contains(gone, "The Failovers and the pod are unknown") || !strings.HasSuffix(gone, "status 0\n") {
		t.Error(gone)
	}
	who := w.runAsAdmin("who", "phone-1", "--server", "https://127.0.0.1:1", "--controller", direct)
	if !strings.Contains(who, "im/server-2") || !strings.HasSuffix(who, "status 0\n") {
		t.Error(who)
	}
	user := w.runAsAdmin("who", "alice", "--server", "https://127.0.0.1:1", "--controller", direct)
	if !regexp.MustCompile(`(?s)User alice is online with 2 devices\..*\nalice:phone .*\nalice:web +im/android +Orphaned .*status 0\n$`).MatchString(user) {
		t.Error(user)
	}
	unknown := w.runAsAdmin("why", "server-7", "--server", "https://127.0.0.1:1", "--controller", direct)
	if !strings.Contains(unknown, "doesn't watch a server im/server-7") || !strings.HasSuffix(unknown, "status 1\n") {
		t.Error(unknown)
	}
}

func TestDrainWaitsUntilFailoverEnds(t *testing.T) {
	w := newTestEnv(t)
	w.createPod(w.namespace, "server-2", map[string]string{"app": "broker"})
	w.createPresence("servers", map[string]string{"app": "broker"})
	// A fake controller finishes every Failover in two status updates.
	watch, err := w.kubeClient.Watch(t.Context(), &v1alpha1.FailoverList{}, client.InNamespace(w.namespace))
	if err != nil {
		t.Fatal(err)
	}
	endReasons := []string{v1alpha1.ReasonMoved, v1alpha1.ReasonTimedOut}
	controllerDone := make(chan error, 1)
	go func() {
		controllerDone <- func() error {
			for e := range watch.ResultChan() {
				fo, ok := e.Object.(*v1alpha1.Failover)
				switch {
				case !ok || !cluster.IsFailoverInProgress(fo):
					continue
				case cluster.FailoverState(fo) == "":
					fo.Status = v1alpha1.FailoverStatus{Receivers: 1, Pending: 7, Conditions: plugintest.FailoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, "")}
				default:
					fo.Status = v1alpha1.FailoverStatus{Receivers: 1, Moved: 7, Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, endReasons[0], "That was all.")}
					endReasons = endReasons[1:]
				}
				if err := w.kubeClient.Status().Update(context.WithoutCancel(t.Context()), fo); err != nil {
					return err
				}
				if len(endReasons) == 0 {
					return nil
				}
			}
			return nil
		}()
	}()
	for _, want := range []struct {
		status  int
		outputs []string
	}{
		{0, []string{"failover.rollcall.dev/server-2-xxxxx created", "Moved", "That was all."}},
		{exitFailed, []string{"error: the drain ended before all clients had moved (TimedOut): That was all."}},
	} {
		status, stdout, stderr := w.runCommand(w.controlPlane.AdminKubeconfig(), "drain", "server-2", "--wait")
		if status != want.status {
			t.Errorf("status %d, want %d: %s%s", status, want.status, stdout, stderr)
		}
		for _, s := range want.outputs {
			if !strings.Contains(stdout+stderr, s) {
				t.Errorf("%s%s lacks %q", stdout, stderr, s)
			}
		}
	}
	watch.Stop()
	if err := <-controllerDone; err != nil {
		t.Error(err)
	}
}

func TestCommandsNameMissingPermissions(t *testing.T) {
	w := newTestEnv(t)
	bob, err := w.controlPlane.WriteKubeconfig("bob")
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"why"}, {"why", "-A"}, {"why", "server-2"}, {"drain", "server-2"}, {"pause", "servers"}, {"who", "phone-1"}} {
		status, stdout, stderr := w.runCommand(bob, args...)
		if status != exitFailed || stdout != "" || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, "is not allowed: ask an administrator") {
			t.Errorf("%v: %d, %q, %q", args, status, stdout, stderr)
		}
	}
}

func TestErrorsAreOneLineWithFix(t *testing.T) {
	emptyServer := httptest.NewServer(http.NotFoundHandler())
	defer emptyServer.Close()
	serverFlags := []string{"--kubeconfig", "/dev/null", "-n", "im", "--server"}
	for _, tt := range []struct {
		name    string
		args    []string
		status  int
		wantErr string
	}{
		{"no subcommand", []string{}, exitUsage, "no subcommand given"},
		{"an unknown subcommand", []string{"when"}, exitUsage, `unknown command "when"`},
		{"an unknown flag", []string{"why", "--now"}, exitUsage, "unknown flag"},
		{"no server", []string{"drain"}, exitUsage, "expected one server"},
		{"two servers to explain", []string{"why", "a", "b"}, exitUsage, "expected at most one server"},
		{"a server in all namespaces", []string{"why", "a", "-A"}, exitUsage, "replace -A by -n"},
		{"two servers", []string{"drain", "a", "b"}, exitUsage, "expected one server"},
		{"an unknown format", []string{"why", "a", "-o", "wide"}, exitUsage, "use json or yaml"},
		{"a table in JSON", []string{"drain", "a", "-o", "json", "--wait"}, exitUsage, "leave out --output"},
		{"two namespaces", append([]string{"why", "x/server-2"}, append(serverFlags, emptyServer.URL)...), exitUsage, "name different namespaces"},
		{"an invalid address of a controller", []string{"why", "a", "--controller", "10.0.0.1:8080"}, exitUsage, "write http://host:port"},
		{"an invalid client ID", []string{"who", strings.Repeat("a", 2000)}, exitUsage, "can't be a client ID"},
		{"an unknown kind", append([]string{"pause", "node/a"}, append(serverFlags, emptyServer.URL)...), exitUsage, "neither a Presence nor a pod"},
		{"a kind that can't be adopted", append([]string{"adopt", "deployment/web"}, append(serverFlags, emptyServer.URL)...), exitUsage, "isn't the name of a Service"},
		{"a timeout of 0s", []string{"adopt", "web", "--timeout", "0s"}, exitUsage, "must be positive"},
		{"a missing kubeconfig", []string{"why", "a", "--kubeconfig", "/dev/null/none"}, exitUsage, "kubeconfig can't be used"},
		{"a cluster without Rollcall", append([]string{"why", "a"}, append(serverFlags, emptyServer.URL)...), exitFailed, "has no such resource. Choose the cluster with --context, or install Rollcall's CRDs"},
		{"a pause in a cluster without Rollcall", append([]string{"pause", "a"}, append(serverFlags, emptyServer.URL)...), exitFailed, "install Rollcall's CRDs"},
		{"an adoption without an API server", append([]string{"adopt", "a"}, append(serverFlags, "http://127.0.0.1:1")...), exitFailed, "can't reach the Kubernetes API"},
		{"an API server that is down", append([]string{"why", "a"}, append(serverFlags, "http://127.0.0.1:1")...), exitFailed, "can't reach the Kubernetes API"},
		{"a pause without an API server", append([]string{"pause", "a"}, append(serverFlags, "http://127.0.0.1:1")...), exitFailed, "rollcall pause"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out, err bytes.Buffer
			status := run(t.Context(), tt.args, newPlugin(&out, &err))
			output := err.String()
			if status != tt.status || out.Len() > 0 || strings.Count(output, "\n") != 1 || !strings.HasPrefix(output, "error: ") || !strings.Contains(output, tt.wantErr) {
				t.Errorf("status %d, %q%q, want %d and %q", status, out.String(), output, tt.status, tt.wantErr)
			}
		})
	}
}
