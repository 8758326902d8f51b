package watched

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

var (
	measureDuration = flag.Duration("for", 0, "how long to measure")
	outputFile      = flag.String("o", "", "`file` for the table, as Markdown")
)

const (
	serverPort      = 18100
	requestInterval = 20 * time.Millisecond
	waitTimeout     = time.Minute
)

// TestWatched compares the response times of two equal servers. Rollcall probes one of them. Their clients
// send requests at the same time, so a busy machine slows down both.
func TestWatched(t *testing.T) {
	if *measureDuration == 0 {
		t.Skip("the flag -for is 0. Run `make measure NAME=watched`")
	}
	inst, err := installation.Start(t.Context(), installation.Config{
		Servers: 2, Agents: 3, Controllers: 1, MaxSessionsPerServer: 1000, BinaryPath: harness.Build(t, "cmd/rollcall"),
	})
	t.Cleanup(inst.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}
	servers := [2]string{"127.201.0.1", "127.201.0.2"}
	for _, ip := range servers {
		startSerialServer(t, ip)
	}
	createPodAndPresence(t, inst, servers[0])

	var latencies [2][]time.Duration
	var clients sync.WaitGroup
	for i, ip := range servers {
		clients.Go(func() { latencies[i] = measureLatencies(t, ip) })
	}
	clients.Wait()
	text := fmt.Sprintf("| for %v | answers | median | p99 | p99.9 |\n|---|---|---|---|---|\n", *measureDuration)
	for i, label := range []string{"watched by three agents", "not watched"} {
		slices.Sort(latencies[i])
		n := len(latencies[i])
		if n == 0 {
			t.Fatalf("%s: no answers", label)
		}
		quantile := func(share float64) time.Duration {
			return latencies[i][int(share*float64(n))].Round(10 * time.Microsecond)
		}
		text += fmt.Sprintf("| %s | %d | %v | %v | %v |\n", label, n, quantile(0.5), quantile(0.99), quantile(0.999))
	}
	t.Log("\n" + text)
	if *outputFile != "" {
		if err := os.WriteFile(*outputFile, []byte(text), 0o644); err != nil {
			t.Error(err)
		}
	}
	if p := getPresence(t, inst); p.Status.Counts.Alive != 1 {
		t.Errorf("the watched server isn't alive: %+v", p.Status)
	}
}

// createPodAndPresence creates the pod and the Presence of a server, and waits until Rollcall gets answers.
func createPodAndPresence(t *testing.T, inst *installation.Installation, ip string) {
	t.Helper()
	labels := map[string]string{"app": "web"}
	if err := installation.CreateRunningPod(t.Context(), inst.API, &corev1.Pod{
		Namespace: installation.AppNamespace, Name: "web", Labels: labels,
		Spec: corev1.PodSpec{NodeName: installation.NodeName(0), Containers: []corev1.Container{{Name: "web", Image: "web"}}},
	}, ip); err != nil {
		t.Fatal(err)
	}
	if err := inst.API.Create(t.Context(), &v1alpha1.Presence{
		Namespace: installation.AppNamespace, Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: labels}, Port: intstr.FromInt32(serverPort), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/"}},
		}},
	}); err != nil {
		t.Fatal(err)
	}
	if err := inst.WaitFor(t.Context(), "the server to be alive", waitTimeout, func() bool {
		return getPresence(t, inst).Status.Counts.Alive == 1
	}); err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}
}

func getPresence(t *testing.T, inst *installation.Installation) *v1alpha1.Presence {
	t.Helper()
	var p v1alpha1.Presence
	if err := inst.API.Get(t.Context(), client.ObjectKey{Namespace: installation.AppNamespace, Name: "web"}, &p); err != nil {
		t.Fatal(err)
	}
	return &p
}

// startSerialServer runs a web server that handles one connection at a time, until the client closes it.
func startSerialServer(t *testing.T, ip string) {
	t.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(ip, "18100"))
	if err != nil {
		t.Fatal(err)
	}
	listener := &serialListener{Listener: l, slot: make(chan struct{}, 1)}
	s := &http.Server{ReadHeaderTimeout: waitTimeout, ConnState: listener.onConnState, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("ok"))
	})}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = s.Serve(listener)
	}()
	t.Cleanup(func() {
		_ = s.Close()
		listener.onConnState(nil, http.StateClosed)
		<-ended
	})
}

// serialListener accepts a connection only after the previous one has ended.
type serialListener struct {
	net.Listener
	slot chan struct{} // has an element while a connection is open
}

func (s *serialListener) Accept() (net.Conn, error) {
	s.slot <- struct{}{}
	return s.Listener.Accept()
}

func (s *serialListener) onConnState(_ net.Conn, state http.ConnState) {
	if state == http.StateClosed {
		select {
		case <-s.slot:
		default:
		}
	}
}

// measureLatencies sends requests, each over a new connection, and returns the answer times.
func measureLatencies(t *testing.T, ip string) []time.Duration {
	latencies := make([]time.Duration, 0, *measureDuration/requestInterval)
	c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: waitTimeout}
	tick := time.NewTicker(requestInterval)
	defer tick.Stop()
	for began := time.Now(); time.Since(began) < *measureDuration; <-tick.C {
		sentAt := time.Now()
		resp, err := c.Get("http://" + net.JoinHostPort(ip, "18100"))
		if err != nil {
			t.Error(err)
			return latencies
		}
		_ = resp.Body.Close()
		latencies = append(latencies, time.Since(sentAt))
	}
	return latencies
}
