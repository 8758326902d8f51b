package chart

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// For Go, and so for etcd, 0.0.0.0 means all IPv4 and IPv6 addresses. Unlike [::], it also works
// on nodes whose kernel has no IPv6.
func TestEtcdAnswersByIPv6(t *testing.T) {
	t.Parallel()
	out, err := requireHelm(t).Template(t.Context(), baseValues)
	if err != nil {
		t.Fatal(err)
	}
	matches := regexp.MustCompile(`listen-(?:client|peer|metrics)-urls[=:] ?https?://([^ ]+):\d+`).FindAllStringSubmatch(out, -1)
	hosts := map[string]bool{}
	for _, f := range matches {
		hosts[f[1]] = true
	}
	if len(matches) < 3 {
		t.Fatalf("etcd listens on %v", matches)
	}
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := assets.Find(root)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skipf("SKIPPED: this machine has no IPv6: %v", err)
	}
	_ = l.Close()
	for host := range hosts {
		client, peer := testport.For(t), testport.For(t)
		cmd := exec.CommandContext(t.Context(), filepath.Join(dir, "etcd"), "--data-dir", t.TempDir(), "--log-level", "error",
			fmt.Sprintf("--listen-client-urls=http://%s:%d", host, client), fmt.Sprintf("--advertise-client-urls=http://[::1]:%d", client),
			fmt.Sprintf("--listen-peer-urls=http://%s:%d", host, peer), fmt.Sprintf("--initial-advertise-peer-urls=http://[::1]:%d", peer),
			fmt.Sprintf("--initial-cluster=default=http://[::1]:%d", peer))
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context has killed etcd
		httpClient := &http.Client{Timeout: time.Second}
		harness.Eventually(t, "etcd answers by IPv6", func() bool {
			resp, err := httpClient.Get(fmt.Sprintf("http://[::1]:%d/health", client))
			if err != nil {
				return false
			}
			defer resp.Body.Close()
			return resp.StatusCode == http.StatusOK
		})
	}
}
