package channel

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const audience, loopback = "rollcall-routes", "127.0.0.1"

// installation has a real API server, which issues and reviews the tokens. All connections come from loopback, so only
// a pod with that address can be their sender.
type installation struct {
	*testing.T
	api       kubernetes.Interface
	cp        *controlplane.ControlPlane
	namespace string
	listener  net.Listener
	calls     atomic.Int32
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newInstallation(t *testing.T) *installation {
	cp := controlplane.ForTest(t)
	return &installation{
		T: t, cp: cp, api: must(kubernetes.NewForConfig(cp.AdminConfig())), namespace: cp.CreateNamespace(t, "channel"),
		listener: must(net.Listen("tcp", loopback+":0")),
	}
}

// addPod creates a running pod, and returns a token of it.
func (in *installation) addPod(namespace, component, node, address, audience string) string {
	ctx, core := in.Context(), in.api.CoreV1()
	account := must(core.ServiceAccounts(namespace).Create(ctx, &corev1.ServiceAccount{GenerateName: "a-"}, metav1.CreateOptions{}))
	pod := must(core.Pods(namespace).Create(ctx, &corev1.Pod{
		GenerateName: "p-", Labels: map[string]string{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: component},
		Spec: corev1.PodSpec{NodeName: node, ServiceAccountName: account.Name, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}, metav1.CreateOptions{}))
	pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, PodIP: address, PodIPs: []corev1.PodIP{{IP: address}}}
	must(core.Pods(namespace).UpdateStatus(ctx, pod, metav1.UpdateOptions{}))
	// A severer looks for the others in the API server's cache, which gets a change a moment later.
	harness.Eventually(in, "the API server's cache has the running pod", func() bool {
		cached, err := core.Pods(namespace).Get(ctx, pod.Name, metav1.GetOptions{ResourceVersion: "0"})
		return err == nil && cached.Status.Phase == corev1.PodRunning
	})
	bound := &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: []string{audience}, BoundObjectRef: bound}}
	return must(core.ServiceAccounts(namespace).CreateToken(ctx, account.Name, request, metav1.CreateOptions{})).Status.Token
}

func (in *installation) addSeverer(node string) string {
	return in.addPod(in.namespace, pods.SevererComponent, node, loopback, audience)
}

func (in *installation) newChannel(token string) *Channel {
	return New(Config{
		API: in.api, Namespace: in.namespace, Audience: audience, Port: netip.MustParseAddrPort(in.listener.Addr().String()).Port(),
		Token: func(context.Context) (string, error) { return token, nil },
	})
}

// serve answers /greet with the caller's node, and /echo with a tunnel that returns all that it gets.
func (in *installation) serve(token string) {
	c := in.newChannel(token)
	HandleCalls(c, "/greet", func(_ context.Context, from, greeting string) (string, error) {
		if in.calls.Add(1); greeting == "" {
			return "", errors.New("say\nsomething")
		}
		return greeting + " " + from, nil
	})
	HandleTunnels(c, "/echo", func(context.Context, string, string) (Tunnel, error) { return echo{}, nil })
	go func() { _ = c.Serve(in.Context(), in.listener) }() // the calls fail if this does
}

type echo struct{}

func (echo) Close() {}

func (echo) Serve(c *net.TCPConn) {
	defer c.Close()
	all, _ := io.ReadAll(c)
	_, _ = c.Write(all)
}

func TestSeverersCallEachOther(t *testing.T) {
	in := newInstallation(t)
	in.serve(in.addSeverer("b"))
	a := in.newChannel(in.addSeverer("a"))
	var answer string
	for range 2 * reviewBurst { // a known token needs no review
		if err := a.Call(t.Context(), "b", "/greet", "hello", &answer); err != nil || answer != "hello a" {
			t.Fatalf("got the answer %q and the error %v", answer, err)
		}
	}
	if err := a.Call(t.Context(), "b", "/greet", "", &answer); err == nil || !strings.HasSuffix(err.Error(), "node b: it refuses: say something") {
		t.Errorf("got the error %v, want the refusal in one line", err)
	}
	if err := a.Call(t.Context(), "c", "/greet", "hello", &answer); err == nil || !strings.Contains(err.Error(), "none runs there") {
		t.Errorf("got the error %v for a node without a severer", err)
	}
	tunnel := must(a.Connect(t.Context(), "b", "/echo", ""))
	defer tunnel.Close()
	must(tunnel.Write([]byte("a request")))
	if err := tunnel.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got := must(io.ReadAll(tunnel)); string(got) != "a request" {
		t.Errorf("the tunnel has returned %q", got)
	}
}

// eagerCaller is a ResponseWriter whose caller begins to send as soon as it has the answer.
type eagerCaller struct {
	http.ResponseWriter
	conn                 net.Conn
	hasAnswer, isTooSoon bool
}

func (c *eagerCaller) WriteHeader(int) { c.hasAnswer = true }

func (c *eagerCaller) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c.isTooSoon = c.hasAnswer
	return c.conn, bufio.NewReadWriter(nil, bufio.NewWriter(c.conn)), nil
}

func TestATunnelIsAnnouncedAfterTheHTTPServerHasStoppedReading(t *testing.T) {
	listener := must(net.Listen("tcp", loopback+":0"))
	defer listener.Close()
	near := must(net.Dial("tcp", listener.Addr().String()))
	defer near.Close()
	w := &eagerCaller{ResponseWriter: httptest.NewRecorder(), conn: must(listener.Accept())}
	defer must(switchProtocols(w)).Close()
	answer, err := http.ReadResponse(bufio.NewReader(near), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusSwitchingProtocols || w.isTooSoon {
		t.Errorf("got the status %d, and it was written before Hijack: %t", answer.StatusCode, w.isTooSoon)
	}
}

func TestOnlySeverersAreAnswered(t *testing.T) {
	for name, tokenOf := range map[string]func(*installation) string{
		"no token":        func(*installation) string { return "" },
		"an invented one": func(*installation) string { return "invented" },
		"a severer's token from another address": func(in *installation) string {
			return in.addPod(in.namespace, pods.SevererComponent, "a", "10.0.0.1", audience)
		},
		"a severer's token for another audience": func(in *installation) string {
			return in.addPod(in.namespace, pods.SevererComponent, "a", loopback, "rollcall")
		},
		"an agent": func(in *installation) string {
			return in.addPod(in.namespace, pods.AgentComponent, "a", loopback, audience)
		},
		"a tenant's pod with a severer's labels": func(in *installation) string {
			return in.addPod(in.cp.CreateNamespace(in.T, "tenant"), pods.SevererComponent, "a", loopback, audience)
		},
	} {
		t.Run(name, func(t *testing.T) {
			in := newInstallation(t)
			in.serve(in.addSeverer("b"))
			err := in.newChannel(tokenOf(in)).Call(t.Context(), "b", "/greet", "hello", new(string))
			if err == nil || !strings.Contains(err.Error(), errNoSeverer.Error()) || in.calls.Load() > 0 {
				t.Errorf("got the error %v after %d answers, want a refusal", err, in.calls.Load())
			}
		})
	}
}

func TestNoTunnelLeadsToAnotherPodAtASeverersAddress(t *testing.T) {
	in := newInstallation(t)
	in.addSeverer("b")
	in.serve(in.addSeverer("c"))
	if _, err := in.newChannel(in.addSeverer("a")).Connect(t.Context(), "b", "/echo", ""); err == nil || !strings.Contains(err.Error(), "another node's severer has answered") {
		t.Errorf("got the error %v", err)
	}
}

func TestAStrangerCausesFewReviews(t *testing.T) {
	in := newInstallation(t)
	s, refused := in.newChannel("").severers, 0
	for i := range 10 * reviewBurst {
		if _, err := s.nodeOf(t.Context(), strings.Repeat("x", i+1), "10.0.0.9:1"); errors.Is(err, errTooManyTokens) {
			refused++
		}
	}
	if _, err := s.nodeOf(t.Context(), in.addSeverer("a"), loopback+":1"); refused == 0 || err != nil {
		t.Errorf("%d tokens were refused without a review, and a severer has then got the error %v", refused, err)
	}
}
