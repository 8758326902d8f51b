package outcomes_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/outcomes/outcomestest"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// Older kernels give a socket 20 KiB for its options. While a filter is replaced, both the old and the new one count.
func TestTheFiltersFitIntoASocketOfAnOlderKernel(t *testing.T) {
	const limit = 8 << 10
	c := load(t)
	for _, filter := range []*ebpf.Program{c.Program(), c.CopyFilter()} {
		info, err := filter.Info()
		must(t, err)
		size, err := info.TranslatedSize()
		if must(t, err); size > limit {
			t.Errorf("%s has %d bytes, want at most %d", info.Name, size, limit)
		}
	}
}

// Go's client gets an answer and an error from Go's application, and then gives a request up.
func TestRealConnections(t *testing.T) {
	counter := load(t)
	for _, c := range []struct {
		name, scheme string
		address      netip.Addr
		isHTTP2      bool
		want         result
	}{
		{"HTTP/1.1", "http", podAddresses[0], false, result{Answered: 1, Errors: 1, Abandoned: 1}},
		{"IPv6", "http", podAddresses[1], false, result{Answered: 1, Errors: 1, Abandoned: 1}},
		{"TLS hides the status", "https", podAddresses[0], false, result{Answered: 2, Abandoned: 1}},
		{"so does HTTP/2", "http", podAddresses[0], true, result{Answered: 2, Abandoned: 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			ns := namespacetest.New(t, "10.0.0.1/32", "fd00::1/128")
			tap, err := counter.Watch(func(f func() error) error { return sockets.RunInNamespace(ns, f) }, outcomes.Target{Addresses: podAddresses, Ports: []uint16{port}})
			must(t, err)
			defer tap.Close()

			var protocols http.Protocols
			protocols.SetHTTP1(!c.isHTTP2)
			protocols.SetUnencryptedHTTP2(c.isHTTP2)
			ctx, giveUp := context.WithCancel(t.Context())
			var hung sync.WaitGroup
			hung.Add(1)
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch r.URL.Path {
				case "/error":
					w.WriteHeader(http.StatusInternalServerError)
				case "/hang":
					defer hung.Done()
					if err := counter.AdvanceClock(5 * s); err != nil {
						t.Error(err)
					}
					giveUp()
					<-r.Context().Done()
				}
			}))
			address := netip.AddrPortFrom(c.address, port).String()
			must(t, errors.Join(server.Listener.Close(), counter.AdvanceClock(0)))
			server.Listener, server.Config.Protocols = namespacetest.Listen(t, ns, "tcp", address), &protocols
			map[string]func(){"http": server.Start, "https": server.StartTLS}[c.scheme]()
			defer server.Close()

			transport := &http.Transport{Protocols: &protocols, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
			transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
				return namespacetest.TryDial(t, ns, "", address)
			}
			defer transport.CloseIdleConnections()
			for _, path := range []string{"/", "/error", "/hang"} {
				request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.scheme+"://shop"+path, http.NoBody)
				must(t, err)
				if response, err := transport.RoundTrip(request); err == nil {
					response.Body.Close()
				} else if path != "/hang" {
					t.Fatal(err)
				}
			}
			hung.Wait()

			var counts outcomes.Counts
			must(t, tap.Read(port, &counts))
			if got := outcomestest.ResultOf(&counts); got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}
