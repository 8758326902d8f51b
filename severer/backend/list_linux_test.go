package backend

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) { namespacetest.Main(m) }

func TestListShowsWhatWaitsForEachBackend(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ns, path := namespacetest.New(t, "10.0.0.1/32"), filepath.Join(t.TempDir(), "s")
	namespacetest.Listen(t, ns, "tcp", ":8080")
	// Each backend accepts the first of four connections. The caller of the third gives up.
	for network, address := range map[string]string{"tcp": "127.0.0.1:3000", "unix": path} {
		var listener net.Listener
		must(sockets.RunInNamespace(ns, func() (err error) { listener, err = net.Listen(network, address); return err }))
		t.Cleanup(func() { listener.Close() })
		for i := range 4 {
			var c net.Conn
			must(sockets.RunInNamespace(ns, func() (err error) { c, err = net.Dial(network, address); return err }))
			t.Cleanup(func() { c.Close() })
			_, err := c.Write([]byte("GET /"))
			if must(err); i == 2 {
				c.Close()
			}
		}
		accepted, err := listener.Accept()
		must(err)
		t.Cleanup(func() { accepted.Close() })
	}
	diag, err := sockets.Open(ns)
	must(err)
	defer diag.Close()
	pod := podconns.Pod{Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}, Port: 8080}

	all, err := List(t.Context(), diag, pod, false)
	if must(err); len(all) != 2 {
		t.Fatalf("got %+v, want two backends", all)
	}
	if b := all[0]; b.Address != path || b.QueueLength != 3 || len(b.Conns) != 2 || len(b.Accepted) != 1 || b.Abandoned != 1 {
		t.Errorf("the Unix socket is %+v", b)
	}
	if b := all[1]; b.Address != "port 3000" || b.QueueLength != 3 || len(b.Conns) != 4 || !b.Conns[0].IsFromProxy || b.Abandoned != 1 {
		t.Errorf("the port is %+v", b)
	}
	if all, err = List(t.Context(), diag, pod, true); err != nil || len(all) != 3 || all[2].Address != "port 8080" {
		t.Errorf("behind a sidecar, got %+v and %v", all, err)
	}
}

// BenchmarkList measures one look at a pod with 1,000 clients.
func BenchmarkList(b *testing.B) {
	for _, c := range []struct {
		name          string
		ports, queued int
	}{{"no other listener", 0, 0}, {"a backend with 100 requests", 1, 100}, {"it has two ports", 2, 100}} {
		b.Run(c.name, func(b *testing.B) {
			ns := namespacetest.New(b, "10.0.0.1/32", "10.0.0.2/32")
			namespacetest.Listen(b, ns, "tcp", ":8080")
			for range 1000 {
				namespacetest.Dial(b, ns, "10.0.0.2", "10.0.0.1:8080")
			}
			for i := range c.ports {
				namespacetest.Listen(b, ns, "tcp", fmt.Sprint(":", 3000+i))
			}
			for range c.queued {
				namespacetest.Dial(b, ns, "127.0.0.1", "127.0.0.1:3000")
			}
			diag, err := sockets.Open(ns)
			if err != nil {
				b.Fatal(err)
			}
			defer diag.Close()
			for b.Loop() {
				if all, err := List(b.Context(), diag, podconns.Pod{Port: 8080}, false); err != nil || len(all) != c.ports {
					b.Fatalf("got %d backends and %v", len(all), err)
				}
			}
		})
	}
}
