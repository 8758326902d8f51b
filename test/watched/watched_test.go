package watched

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/hack/docs/section"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

var (
	measured = flag.Duration("for", 0, "how long to measure")
	page     = flag.String("o", "", "`page` of the docs to update")
)

const (
	port = 18100
	// asksEvery is the time between two requests to a server.
	asksEvery = 20 * time.Millisecond
	patience  = time.Minute
)

// TestWatched compares the answer times of two equal servers. Rollcall watches one of them. Their clients ask
// at the same time, so a busy machine slows down both.
func TestWatched(t *testing.T) {
	if *measured == 0 {
		t.Skip("the flag -for is 0. Run `make bench-watched`")
	}
	w, err := installation.Start(t.Context(), installation.Config{
		Servers: 2, Agents: 3, Controllers: 1, Capacity: 1000, Binary: harness.Build(t, "cmd/rollcall"),
	})
	t.Cleanup(w.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, w.LogTails())
	}
	servers := [2]string{"127.201.0.1", "127.201.0.2"}
	for _, ip := range servers {
		serve(t, ip)
	}
	watch(t, w, servers[0])

	var took [2][]time.Duration
	var clients sync.WaitGroup
	for i, ip := range servers {
		clients.Go(func() { took[i] = ask(t, ip) })
	}
	clients.Wait()
	text := fmt.Sprintf("| for %v | answers | median | p99 | p99.9 |\n|---|---|---|---|---|\n", *measured)
	for i, who := range []string{"watched by three agents", "not watched"} {
		slices.Sort(took[i])
		n := len(took[i])
		if n == 0 {
			t.Fatalf("%s: no answers", who)
		}
		at := func(share float64) time.Duration {
			return took[i][int(share*float64(n))].Round(10 * time.Microsecond)
		}
		text += fmt.Sprintf("| %s | %d | %v | %v | %v |\n", who, n, at(0.5), at(0.99), at(0.999))
	}
	t.Log("\n" + text)
	if *page != "" {
		if err := section.Write(*page, "watched", text); err != nil {
			t.Error(err)
		}
	}
	if p := presence(t, w); p.Status.Counts.Alive != 1 {
		t.Errorf("the watched server isn't alive: %+v", p.Status)
	}
}

// watch creates the pod and the Presence of a server, and waits until Rollcall gets answers.
func watch(t *testing.T, w *installation.Installation, ip string) {
	t.Helper()
	labels := map[string]string{"app": "web"}
	if err := installation.CreateRunningPod(t.Context(), w.API, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: installation.AppNamespace, Name: "web", Labels: labels},
		Spec:       corev1.PodSpec{NodeName: installation.NodeName(0), Containers: []corev1.Container{{Name: "web", Image: "web"}}},
	}, ip); err != nil {
		t.Fatal(err)
	}
	if err := w.API.Create(t.Context(), &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: installation.AppNamespace, Name: "web"},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: labels}, Port: intstr.FromInt32(port), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/"}},
		}},
	}); err != nil {
		t.Fatal(err)
	}
	if err := w.WaitFor(t.Context(), "the server to be alive", patience, func() bool {
		return presence(t, w).Status.Counts.Alive == 1
	}); err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, w.LogTails())
	}
}

func presence(t *testing.T, w *installation.Installation) *v1alpha1.Presence {
	t.Helper()
	var p v1alpha1.Presence
	if err := w.API.Get(t.Context(), client.ObjectKey{Namespace: installation.AppNamespace, Name: "web"}, &p); err != nil {
		t.Fatal(err)
	}
	return &p
}

// serve runs a web server that handles one connection at a time, until the client closes it.
func serve(t *testing.T, ip string) {
	t.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(ip, "18100"))
	if err != nil {
		t.Fatal(err)
	}
	one := &single{Listener: l, free: make(chan struct{}, 1)}
	s := &http.Server{ReadHeaderTimeout: patience, ConnState: one.state, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("ok"))
	})}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = s.Serve(one)
	}()
	t.Cleanup(func() {
		_ = s.Close()
		one.state(nil, http.StateClosed)
		<-ended
	})
}

// single accepts a connection only when the last one has ended.
type single struct {
	net.Listener
	free chan struct{} // has an element while a connection is open
}

func (s *single) Accept() (net.Conn, error) {
	s.free <- struct{}{}
	return s.Listener.Accept()
}

func (s *single) state(_ net.Conn, now http.ConnState) {
	if now == http.StateClosed {
		select {
		case <-s.free:
		default:
		}
	}
}

// ask sends requests, each over a new connection, and returns the answer times.
func ask(t *testing.T, ip string) []time.Duration {
	took := make([]time.Duration, 0, *measured/asksEvery)
	c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	tick := time.NewTicker(asksEvery)
	defer tick.Stop()
	for began := time.Now(); time.Since(began) < *measured; <-tick.C {
		asked := time.Now()
		resp, err := c.Get("http://" + net.JoinHostPort(ip, "18100"))
		if err != nil {
			t.Error(err)
			return took
		}
		_ = resp.Body.Close()
		took = append(took, time.Since(asked))
	}
	return took
}
