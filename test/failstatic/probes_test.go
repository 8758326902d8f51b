package failstatic

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

// webPod is a pod with a running web server.
type webPod struct {
	*corev1.Pod
	server *httptest.Server
	probes atomic.Int64
}

var webLabels = map[string]string{"app": "web"}

func startWebPod(t *testEnv, name string) *webPod {
	p := &webPod{}
	p.server = httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { p.probes.Add(1) }))
	t.Cleanup(p.server.Close)
	address := p.server.Listener.Addr().(*net.TCPAddr)
	p.Pod = &corev1.Pod{
		Namespace: installation.AppNamespace, Name: name, Labels: webLabels,
		Spec: corev1.PodSpec{NodeName: installation.NodeName(0), Containers: []corev1.Container{{
			Name: "web", Image: "web", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: int32(address.Port)}},
		}}},
	}
	t.must(installation.CreateRunningPod(t.ctx, t.API, p.Pod, address.IP.String()))
	return p
}

// Without a controller, agents keep their lists of pods. So they probe the old address of a pod that was replaced.
func TestOutdatedProbeListsCauseNoFailover(test *testing.T) {
	if testing.Short() {
		test.Skip("runs a complete installation")
	}
	inst, err := installation.Start(test.Context(), installation.Config{
		Servers: 2, Agents: 3, Controllers: 1, MaxSessionsPerServer: 1000, BinaryPath: harness.Build(test, "cmd/rollcall"),
	})
	test.Cleanup(inst.Close)
	if err != nil {
		test.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}
	t := &testEnv{T: test, Installation: inst, ctx: test.Context()}
	wait := func(what string, done func() bool) {
		t.Helper()
		if err := t.WaitFor(t.ctx, what, recoveryTimeout, done); err != nil {
			t.Fatalf("%v\nLogs:\n%s", err, t.LogTails())
		}
	}
	var pods []*webPod
	for i := range 4 {
		pods = append(pods, startWebPod(t, fmt.Sprint("web-", i)))
	}
	presence := &v1alpha1.Presence{
		Namespace: installation.AppNamespace, Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: webLabels}, Port: intstr.FromString("web"), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
			Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}},
	}
	t.must(t.API.Create(t.ctx, presence))
	areAllAlive := func() bool {
		return t.API.Get(t.ctx, client.ObjectKeyFromObject(presence), presence) == nil && int(presence.Status.Counts.Alive) == len(pods)
	}
	wait("all pods to be alive", areAllAlive)

	t.Kill(installation.ControllerName(0))
	probesWithController := pods[1].probes.Load()
	replaced := pods[0]
	t.must(t.API.Delete(t.ctx, replaced.Pod, client.GracePeriodSeconds(0)))
	pods[0] = startWebPod(t, replaced.Name)
	replaced.server.Close()
	refused, observations := map[string]bool{}, t.Store.WatchObservations(t.ctx)
	wait("agents to keep probing, and two of them to be refused at the old address", func() bool {
		select {
		case u := <-observations:
			for key, o := range u.Put {
				if key.Pod == replaced.Namespace+"/"+replaced.Name && o.Result == wire.ProbeRefused {
					refused[key.Observer] = true
					if o.Incarnation != string(replaced.UID) { // the controller would hold the report against the new pod
						t.Errorf("%s reports on the incarnation %q, want the old pod's UID", key.Observer, o.Incarnation)
					}
				}
			}
		default:
		}
		return len(refused) == 2 && pods[1].probes.Load() > probesWithController+10
	})

	t.must(t.StartController(0))
	wait("agents to probe the new pod", func() bool { return pods[0].probes.Load() > 10 && areAllAlive() })
	var failovers v1alpha1.FailoverList
	t.must(t.API.List(t.ctx, &failovers, client.InNamespace(installation.AppNamespace)))
	if len(failovers.Items) > 0 {
		t.Errorf("got a Failover of a healthy pod: %+v", failovers.Items[0].Spec)
	}
}
