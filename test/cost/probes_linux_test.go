package cost

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	// Three agents probe each pod. So if each node has podCount pods, each agent probes three times as many.
	probedPodCount, probedPodsPerPresence = 3 * podCount, 10
	// probeInterval is the interval of a derived Presence.
	probeInterval = 5 * time.Second
)

// startProbedPods starts web servers on loopback addresses, creates their pods on the other nodes, and waits until
// agents probe them all.
func startProbedPods(ctx context.Context, b *testing.B, inst *installation.Installation) {
	var probed sync.Map
	server := &http.Server{ReadHeaderTimeout: waitTimeout, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		probed.Store(r.Context().Value(http.LocalAddrContextKey).(net.Addr).String(), true)
	})}
	var serving sync.WaitGroup
	b.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
	})
	for i := range probedPodCount {
		ip, app := fmt.Sprintf("127.202.%d.%d", i/250, i%250+1), fmt.Sprint("web-", i/probedPodsPerPresence)
		l, err := net.Listen("tcp", ip+":0")
		if err != nil {
			b.Fatal(err)
		}
		serving.Go(func() { _ = server.Serve(l) })
		err = installation.CreateRunningPod(ctx, inst.API, &corev1.Pod{
			Namespace: installation.AppNamespace, Name: fmt.Sprint("web-", i), Labels: map[string]string{"app": app},
			Spec: corev1.PodSpec{NodeName: installation.NodeName(1 + i%(nodeCount-1)), Containers: []corev1.Container{{
				Name: "web", Image: "web", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: int32(l.Addr().(*net.TCPAddr).Port)}},
			}}},
		}, ip)
		if err == nil && i%probedPodsPerPresence == 0 {
			err = inst.API.Create(ctx, &v1alpha1.Presence{
				Namespace: installation.AppNamespace, Name: app,
				Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
					Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}, Port: intstr.FromString("web"),
					Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}, Interval: &metav1.Duration{Duration: probeInterval}},
				}},
			})
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	err := inst.WaitFor(ctx, "a probe of every pod", waitTimeout, func() bool {
		n := 0
		for range probed.Range {
			n++
		}
		return n == probedPodCount
	})
	if err != nil {
		b.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}
}
