package sampler

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestAChangedTargetForgetsNoConnection(t *testing.T) {
	if !namespacetest.IsRealRoot() {
		t.Skip("this process may not load an eBPF program: run the tests as root")
	}
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	pod, dir, counter := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32"), t.TempDir(), outcomes.Load()
	namespacetest.BindMount(t, pod, dir, "cni-pod")
	node, err := handover.New(dir, "/proc", counter)
	must(errors.Join(err, counter.Problem()))
	var running sync.WaitGroup
	running.Go(func() { node.Run(t.Context()) })
	t.Cleanup(func() { running.Wait(); counter.Close() })

	cluster, watchers := &fakeCluster{}, map[string]runningWatcher{}
	s := newSampler(Config{Cluster: cluster, Namespaces: dir, Handover: node, Counter: counter, Logger: slog.New(slog.DiscardHandler)})
	setTargets := func(targets ...Target) {
		cluster.setTargets(targets...)
		s.updateWatchers(watchers, func(w *podWatcher) (stop func()) {
			w.runDueScans(t.Context(), time.Now())
			return w.closeNamespace
		})
	}
	type conn struct {
		client, app net.Conn
		sockets.Socket
	}
	connect := func(l net.Listener) conn {
		client := namespacetest.Dial(t, pod, "10.9.0.2", l.Addr().String())
		app, err := l.Accept()
		must(err)
		t.Cleanup(func() { app.Close() })
		return conn{client, app, sockets.Socket{Local: netip.MustParseAddrPort(l.Addr().String()), Remote: netip.MustParseAddrPort(client.LocalAddr().String())}}
	}
	send := func(from, to net.Conn, text string) {
		_, err := io.WriteString(from, text)
		must(err)
		_, err = io.CopyN(io.Discard, to, int64(len(text)))
		must(err)
	}
	target := Target{PodKey: "shop/web-0", UID: "u", Port: 8080, Addresses: []netip.Addr{netip.MustParseAddr("10.9.0.1")}, handsOver: true}
	// awaitCapture returns once the node, which applies targets in the background, follows a listener's port.
	awaitCapture := func(l net.Listener) {
		for again, end := time.Tick(20*time.Millisecond), time.Now().Add(waitTimeout); node.Protocol(target.UID, connect(l).Socket) != handover.Undecided; <-again {
			if time.Now().After(end) {
				t.Fatalf("%s isn't followed: %v", l.Addr(), node.Problem(target.UID))
			}
		}
	}
	l := namespacetest.Listen(t, pod, "tcp", "10.9.0.1:8080")
	old := connect(l)
	setTargets(target)
	awaitCapture(l)
	h1, h2 := connect(l), connect(l)
	const settings = "\x00\x00\x06\x04\x00\x00\x00\x00\x00" + "\x00\x03\x00\x00\x00\x64"
	send(h2.client, h2.app, http2.ClientPreface+settings)

	for _, step := range []struct {
		what       string
		edit       func()
		newAddress string
	}{
		{"new settings", func() { target.Window, target.actsOnErrors = time.Second, true }, ""},
		{"a restarted container", func() { target.Containers = []string{"new"} }, ""},
		{"another Presence", func() { target.Presence.Name = "other" }, ""},
		{"an added port", func() { target.OtherPorts = []uint16{9090} }, "10.9.0.1:9090"},
		{"a mistyped port", func() { target.Port, target.Refused = 0, "no such port" }, ""},
		{"removed ports", func() { target.Port, target.OtherPorts, target.Refused = 7070, nil, "" }, "10.9.0.1:7070"},
		{"the first port again", func() { target.Port = 8080 }, ""},
	} {
		step.edit()
		setTargets(target)
		if step.newAddress != "" {
			awaitCapture(namespacetest.Listen(t, pod, "tcp", step.newAddress))
		}
		for _, c := range []conn{old, h1} {
			send(c.client, c.app, "GET / HTTP/1.1\r\nHost: web\r\n\r\n")
			send(c.app, c.client, "HTTP/1.1 204 No Content\r\n\r\n")
		}
		send(h2.app, h2.client, settings)
		if a, b := node.Protocol(target.UID, h1.Socket), node.Protocol(target.UID, h2.Socket); a != handover.HTTP1 || b != handover.HTTP2 {
			t.Errorf("after %s: got the protocols %v and %v", step.what, a, b)
		}
	}
	if o := s.lastObservations[target.PodKey]; o.UnmovableConnections != 1 {
		t.Errorf("got %+v, want one unmovable connection", o)
	}
	setTargets()
	if _, isKnown := counter.HTTP2(h2.Local, h2.Remote); isKnown {
		t.Error("the tap outlasts its target")
	}
}
