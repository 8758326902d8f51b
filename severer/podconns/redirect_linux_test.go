package podconns

import (
	"fmt"
	"net"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) { namespacetest.Main(m) }

// The application listens for both IP versions, so the kernel shows the sidecar as ::ffff:127.0.0.6.
func TestKernelShowsTheRedirectToASidecar(t *testing.T) {
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("nft is missing: run hack/test-packages as root")
	}
	pod := namespacetest.New(t, "10.0.0.1/32", "10.1.0.1/32")
	const rules = "add table ip mesh; add chain ip mesh inbound { type nat hook output priority -100; }; add rule ip mesh inbound ip saddr 10.1.0.1 tcp dport 80 dnat to 10.0.0.1:15006"
	if err := sockets.RunInNamespace(pod, exec.Command("nft", rules).Run); err != nil {
		t.Fatal(err)
	}
	application, sidecar := namespacetest.Listen(t, pod, "tcp", "[::]:80"), namespacetest.Listen(t, pod, "tcp", "0.0.0.0:15006")
	client, forwarded := namespacetest.Dial(t, pod, "10.1.0.1", "10.0.0.1:80"), namespacetest.Dial(t, pod, "127.0.0.6", "10.0.0.1:80")
	for _, l := range []net.Listener{application, sidecar} {
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	ns, err := sockets.Open(pod)
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	want := []string{fmt.Sprintf("sidecar %d 80", forwarded.LocalAddr().(*net.TCPAddr).Port), fmt.Sprintf("client %d 80*", client.LocalAddr().(*net.TCPAddr).Port)}
	if got := describeConns(t, new(Lister), ns, testPod, time.Now()); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
