package clients

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/access"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// prerequisiteManifests are the objects that the documentation expects in a cluster: the ClusterRole for
// clients, namespaces and ServiceAccounts.
const prerequisiteManifests = `
apiVersion: v1
kind: Namespace
metadata: {name: im}
---
apiVersion: v1
kind: Namespace
metadata: {name: fleet}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: worker, namespace: im}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: app, namespace: im}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: rollcall-client.rollcall-system}
rules:
  - {apiGroups: [rollcall.dev], resources: [presences/clients], verbs: [connect]}
`

// serviceDNSNames are the DNS names of the servers' Service.
var serviceDNSNames = []string{"rollcall.rollcall-system", "rollcall.rollcall-system.svc", "rollcall.rollcall-system.svc.cluster.local"}

// testCluster is a Kubernetes API server, and a heartbeat server with TLS whose clients log in
// with tokens of its ServiceAccounts.
type testCluster struct {
	*testServer
	controlPlane *controlplane.ControlPlane
	access       *access.Access
	address      string
	caCert       []byte
	// configureServer makes a server one of this cluster.
	configureServer func(*server.Config)
}

// newTestCluster starts the API server and the heartbeat server. issuer is an identity provider outside the
// cluster, and may be nil.
func newTestCluster(t *testing.T, issuer *access.Issuer) *testCluster {
	t.Helper()
	c := &testCluster{controlPlane: controlplane.ForTest(t), address: freeLoopbackAddress(t, "8883", "8443")}
	c.kubectl(t, prerequisiteManifests, "apply", "-f", "-")
	// All tests share the API server. Each must work with only the permissions that it grants.
	c.kubectl(t, "", "delete", "rolebindings", "--all", "-n", "im")
	var err error
	c.access, err = access.New(access.Config{
		Kubernetes: c.controlPlane.AdminConfig(), Namespace: "rollcall-system", ServiceAccounts: true, Outside: issuer,
		Others: tokenAuthenticator(t, "secret phones connect"), Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	harness.Start(t, c.access)
	eventually(t, "the permissions are known", func() bool { return c.access.Ready() == nil })

	authority, err := certificate.NewAuthority("test", certificate.ECDSA, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c.caCert = authority.Cert
	pair, err := authority.EnsureLeaf(certificate.KeyPair{}, certificate.LeafSpec{CommonName: "rollcall", AltNames: serviceDNSNames}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	files := certificate.Config{CertFile: filepath.Join(dir, "tls.crt"), KeyFile: filepath.Join(dir, "tls.key"), CAFile: filepath.Join(dir, "ca.crt"), Logger: slog.New(slog.DiscardHandler)}
	for name, text := range map[string][]byte{files.CertFile: pair.Cert, files.KeyFile: pair.Key, files.CAFile: authority.Cert} {
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	reloader, err := certificate.NewReloader(files)
	if err != nil {
		t.Fatal(err)
	}
	presence := clientsPresence(time.Second, time.Minute)
	c.configureServer = func(config *server.Config) {
		config.ListenTLS, config.ListenBeatsTLS = c.address+":8883", c.address+":8443"
		config.TLS = reloader.ServerConfig(false)
		config.Authenticator, config.Presences = c.access, staticPresences{"im/workers": presence, "im/android": presence}
	}
	c.testServer = startServer(t, c.configureServer)
	return c
}

// kubectl runs kubectl as the cluster's administrator.
func (c *testCluster) kubectl(t *testing.T, input string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), c.controlPlane.KubectlPath(), append([]string{"--kubeconfig", c.controlPlane.AdminKubeconfig()}, args...)...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("kubectl %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

// runShell runs commands from the documentation as the cluster's administrator.
func (c *testCluster) runShell(t *testing.T, commands string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-euc", commands)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+c.controlPlane.AdminKubeconfig(), "PATH="+filepath.Dir(c.controlPlane.KubectlPath())+":"+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s\n%s", err, out, commands)
	}
}

func (c *testCluster) createToken(t *testing.T, account string, flags ...string) string {
	t.Helper()
	return c.kubectl(t, "", append([]string{"create", "token", account, "-n", "im", "--audience", "rollcall"}, flags...)...)
}

// createPodToken returns a token that proves the name of a pod, like the one that the kubelet mounts.
func (c *testCluster) createPodToken(t *testing.T, account, pod string) string {
	t.Helper()
	const format = `{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: im}, spec: {serviceAccountName: %s, containers: [{name: main, image: none}]}}`
	c.kubectl(t, "---\n"+fmt.Sprintf(format, pod, account), "apply", "-f", "-")
	return c.createToken(t, account, "--bound-object-kind", "Pod", "--bound-object-name", pod)
}

// waitUntilAuthorized waits until the server knows that a ServiceAccount may connect.
func (c *testCluster) waitUntilAuthorized(t *testing.T, presence, account string) {
	t.Helper()
	password := []byte(c.createToken(t, account))
	eventually(t, account+" may connect", func() bool {
		p, err := c.access.Authenticate(t.Context(), auth.Credentials{Namespace: "im", Presence: presence, Kind: presences.Clients, ClientID: account, Password: password})
		return err == nil && p.Rights.Has(auth.Connect)
	})
}

// newPodSandbox returns the files and environment variables of a pod with a ServiceAccount.
func (c *testCluster) newPodSandbox(t *testing.T, account, pod string) podSandbox {
	t.Helper()
	w := podSandbox{filesDir: t.TempDir()}
	w.env = []string{"ROLLCALL_FILES=" + w.filesDir, "HOSTNAME=" + pod}
	for name, text := range map[string]string{
		"token": c.createPodToken(t, account, pod) + "\n", "ca.crt": string(c.caCert),
		"hosts": "127.0.0.1 localhost\n" + c.address + " " + strings.Join(serviceDNSNames, " ") + "\n",
	} {
		if err := os.WriteFile(filepath.Join(w.filesDir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return w
}
