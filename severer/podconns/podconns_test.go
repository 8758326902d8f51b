package podconns

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// fakeNamespace has connections written as "remote local", and redirects written as "source destination backend".
type fakeNamespace struct {
	conns, redirects []string
	conntrackErr     error
	conntrackReads   int
}

func (n *fakeNamespace) List(_ context.Context, q sockets.Query, visit func(sockets.Socket) error) error {
	for _, c := range n.conns {
		a := parseAddresses(c)
		if q.LocalPort == 0 || q.LocalPort == a[1].Port() {
			if err := visit(sockets.Socket{State: sockets.Established, Remote: a[0], Local: a[1]}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *fakeNamespace) ListConntrack(visit func(sockets.ConntrackEntry)) error {
	n.conntrackReads++
	for _, r := range n.redirects {
		a := parseAddresses(r)
		visit(sockets.ConntrackEntry{Source: a[0], Destination: a[1], Backend: a[2]})
	}
	return n.conntrackErr
}

func parseAddresses(text string) (all []netip.AddrPort) {
	for field := range strings.FieldsSeq(text) {
		all = append(all, netip.MustParseAddrPort(field))
	}
	return all
}

var testPod = Pod{
	Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}, Port: 80, OtherPorts: []uint16{90},
	Observers: map[netip.Addr]bool{netip.MustParseAddr("10.0.0.99"): true},
}

// describeConns lists the connections as "peer remote-port port", with "*" for those that end at a sidecar.
func describeConns(t *testing.T, l *Lister, ns Namespace, pod Pod, now time.Time) (all []string) {
	t.Helper()
	err := l.List(t.Context(), ns, pod, sockets.Query{}, now, func(c Conn) {
		text := fmt.Sprint([...]string{"client", "observer", "sidecar", "local"}[c.Caller], " ", c.Remote.Port(), " ", c.Port)
		if c.EndsAtSidecar {
			text += "*"
		}
		all = append(all, text)
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestClientsAreToldFromOtherPeers(t *testing.T) {
	for _, c := range []struct {
		name string
		ns   fakeNamespace
		want []string
	}{
		{"clients use the ports that Services route to", fakeNamespace{
			conns: []string{"10.1.0.1:1 10.0.0.1:80", "10.1.0.1:2 10.0.0.1:90", "10.1.0.1:3 10.0.0.1:7946", "10.0.0.99:4 10.0.0.1:80", "10.2.0.1:5432 10.0.0.1:40000"},
		}, []string{"client 1 80", "client 2 90", "observer 4 80"}},
		{"an exporter and the application itself aren't clients", fakeNamespace{
			conns: []string{"127.0.0.1:1 127.0.0.1:80", "[::1]:2 [::1]:80", "10.0.0.1:3 10.0.0.1:80"},
		}, []string{"local 1 80", "local 2 80", "local 3 80"}},
		{"Istio connects from 127.0.0.6", fakeNamespace{
			conns:     []string{"127.0.0.6:1 10.0.0.1:80", "10.1.0.1:2 10.0.0.1:15006", "10.0.0.99:3 10.0.0.1:15006"},
			redirects: []string{"10.1.0.1:2 10.0.0.1:80 10.0.0.1:15006", "10.0.0.99:3 10.0.0.1:80 10.0.0.1:15006"},
		}, []string{"sidecar 1 80", "client 2 80*", "observer 3 80*"}},
		{"Linkerd connects from the pod's address, and its clients may name its own port", fakeNamespace{
			conns:     []string{"10.0.0.1:1 10.0.0.1:80", "10.1.0.1:2 10.0.0.1:4143", "10.1.0.1:3 10.0.0.1:4143"},
			redirects: []string{"10.1.0.1:2 10.0.0.1:80 10.0.0.1:4143", "10.1.0.1:3 10.0.0.1:4143 10.0.0.1:4143"},
		}, []string{"sidecar 1 80", "client 2 80*", "client 3 80*"}},
		{"a sidecar also carries ports that no Service routes to", fakeNamespace{
			conns:     []string{"127.0.0.1:1 127.0.0.1:90", "10.1.0.1:2 10.0.0.1:15006", "10.1.0.1:3 10.0.0.1:15006"},
			redirects: []string{"10.1.0.1:2 10.0.0.1:90 10.0.0.1:15006", "10.1.0.1:3 10.0.0.1:7946 10.0.0.1:15006"},
		}, []string{"sidecar 1 90", "client 2 90*"}},
		{"the pod's outgoing connections pass the sidecar, too", fakeNamespace{
			conns:     []string{"10.0.0.1:1 127.0.0.1:15001"},
			redirects: []string{"10.0.0.1:1 10.96.0.7:80 127.0.0.1:15001"},
		}, nil},
		{"a redirect leads to the application itself", fakeNamespace{
			conns:     []string{"10.1.0.1:1 10.0.0.1:8080"},
			redirects: []string{"10.1.0.1:1 10.0.0.1:80 10.0.0.1:8080"},
		}, []string{"client 1 80"}},
		{"eBPF redirects without a trace in conntrack", fakeNamespace{
			conns: []string{"127.0.0.6:1 10.0.0.1:80", "10.1.0.1:2 10.0.0.1:15006"},
		}, []string{"client 1 80"}},
		{"the conntrack table can't be read", fakeNamespace{
			conns: []string{"10.0.0.1:1 10.0.0.1:80", "127.0.0.1:2 127.0.0.1:80"}, conntrackErr: sockets.ErrNoConntrack,
		}, []string{"client 1 80", "local 2 80"}},
	} {
		if got := describeConns(t, new(Lister), &c.ns, testPod, time.Unix(1, 0)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestConntrackIsReadOnlyIfAPodMayHaveASidecar(t *testing.T) {
	var l Lister
	ns, now := &fakeNamespace{conns: []string{"10.1.0.1:1 10.0.0.1:80"}}, time.Unix(1, 0)
	for range 3 {
		now = now.Add(time.Minute)
		describeConns(t, &l, ns, testPod, now)
	}
	if ns.conntrackReads != 1 {
		t.Errorf("the table of a pod without a sidecar was read %d times, want once", ns.conntrackReads)
	}
	ns.conns, ns.redirects = []string{"10.0.0.1:1 10.0.0.1:80", "10.1.0.1:2 10.0.0.1:4143"}, []string{"10.1.0.1:2 10.0.0.1:80 10.0.0.1:4143"}
	if got := describeConns(t, &l, ns, testPod, now); !slices.Contains(got, "client 2 80*") {
		t.Errorf("the first client of a sidecar is missing in %q", got)
	}
}
