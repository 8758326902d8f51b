package cilium

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/severer/cilium/ciliumtest"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) { namespacetest.Main(m) }

const service, deadPod, livePod = "10.96.0.2:80", "10.0.2.2:8080", "10.0.3.2:8081"

func isDead(_, backend netip.AddrPort) bool { return backend.Port() == 8080 }

func TestOnlyCertainRoutesAreFound(t *testing.T) {
	n := ciliumtest.NewNode(t, ciliumtest.ValueSize)
	n.Connect("10.0.1.2:1", service, deadPod, 0)
	n.Connect("10.0.1.2:1", "10.96.0.3:80", livePod, 0) // the same port, to another Service
	n.Connect("[fd00:1::2]:2", "[fd96::2]:80", "[fd00:2::2]:8080", 0)
	n.Connect("10.0.1.2:3", service, livePod, 2) // an earlier connection that has ended
	n.Connect("10.0.1.2:3", service, deadPod, 0)
	n.Connect("10.0.1.2:4", service, deadPod, 1)
	n.Connect("10.0.1.2:5", service, deadPod, 0) // Cilium has missed the end of this earlier connection
	n.Connect("10.0.1.2:5", service, livePod, 0)
	for port := range 5000 { // more than one batch
		n.Connect(fmt.Sprint("10.0.1.3:", port), service, livePod, 0)
	}

	found, err := FindRoutes(n.Root, isDead)
	slices.SortFunc(found.Routes, func(a, b Route) int { return a.Client.Compare(b.Client) })
	const want = "[{10.0.1.2:1 10.96.0.2:80 10.0.2.2:8080} {10.0.1.2:3 10.96.0.2:80 10.0.2.2:8080} {[fd00:1::2]:2 [fd96::2]:80 [fd00:2::2]:8080}]"
	if got := fmt.Sprint(found.Routes); got != want || err != nil {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
	if got, want := fmt.Sprint(found.Services), "map[10.96.0.2:true 10.96.0.3:true fd96::2:true]"; got != want {
		t.Errorf("got the Services %s, want %s", got, want)
	}
}

func TestAnUnknownLayoutIsAnError(t *testing.T) {
	if _, err := FindRoutes(ciliumtest.NewNode(t, ciliumtest.ValueSize+8).Root, isDead); err == nil || !strings.Contains(err.Error(), "its values 64") {
		t.Errorf("got %v", err)
	}
}

func TestANodeWithoutCiliumHasNoRoutes(t *testing.T) {
	namespacetest.RequireRealRoot(t, "open eBPF maps")
	if found, err := FindRoutes(t.TempDir(), isDead); len(found.Routes)+len(found.Services) > 0 || err != nil {
		t.Errorf("got %+v and %v", found, err)
	}
}
