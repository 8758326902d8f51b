package page

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/test/chart/helm"
	"github.com/rollcall-dev/rollcall/test/docs"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
	"github.com/rollcall-dev/rollcall/test/process"
	"github.com/rollcall-dev/rollcall/test/testport"
)

const (
	repoRoot     = "../.."
	exampleDir   = repoRoot + "/docs/examples/browser"
	pageHost     = "chat.example.com"
	rollcallHost = "presence.example.com"
)

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// guideBlocks returns the code blocks of docs/browsers.md.
func guideBlocks(t *testing.T) []docs.CodeBlock {
	t.Helper()
	return slices.DeleteFunc(must(docs.ReadCodeBlocks(repoRoot))(t), func(b docs.CodeBlock) bool { return b.Page != "docs/browsers.md" })
}

// runGuideCommands runs the guide's block of commands that contains a text.
func runGuideCommands(t *testing.T, text, dir string, env ...string) {
	t.Helper()
	blocks := guideBlocks(t)
	i := slices.IndexFunc(blocks, func(b docs.CodeBlock) bool { return b.Language == "sh" && strings.Contains(b.Code, text) })
	if i < 0 {
		t.Fatalf("the guide has no command with %q", text)
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-euc", blocks[i].Code)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s\n%s", err, out, blocks[i].Code)
	}
}

// renderServers returns the pod and the Service of the heartbeat servers.
func renderServers(t *testing.T, helmArgs ...string) (corev1.PodSpec, corev1.ServiceSpec) {
	t.Helper()
	h, err := helm.Find()
	if err != nil {
		t.Skip(err)
	}
	manifests := strings.Split(must(h.Template(t.Context(), helmArgs...))(t), "\n---\n")
	decode := func(kind, name string, object any) {
		i := slices.IndexFunc(manifests, func(m string) bool { return strings.Contains(m, "kind: "+kind+"\nmetadata:\n  name: "+name+"\n") })
		if i < 0 {
			t.Fatalf("the chart has no %s %s", kind, name)
		}
		if err := yaml.Unmarshal([]byte(manifests[i]), object); err != nil {
			t.Fatal(err)
		}
	}
	var set appsv1.StatefulSet
	var service corev1.Service
	decode("StatefulSet", "rollcall-server", &set)
	decode("Service", "rollcall", &service)
	return set.Spec.Template.Spec, service.Spec
}

// exampleSettings returns the flags that the example's values add to the heartbeat servers of the full profile,
// and the port of their Service for WebSocket.
func exampleSettings(t *testing.T) (flags []string, port corev1.ServicePort) {
	t.Helper()
	plain, _ := renderServers(t, "--set", "profile=full")
	pod, service := renderServers(t, "-f", exampleDir+"/values.yaml")
	hasCertificate := slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Secret != nil && v.Secret.SecretName == "presence-tls" })
	i := slices.IndexFunc(service.Ports, func(p corev1.ServicePort) bool { return p.TargetPort.StrVal == "websocket" })
	if i < 0 || service.Type != corev1.ServiceTypeLoadBalancer || !hasCertificate || len(pod.Containers) != len(plain.Containers) {
		t.Fatalf("want the full profile, the guide's certificate, and a load balancer for WebSocket, but got\n%+v\n%+v", pod, service)
	}
	return slices.DeleteFunc(pod.Containers[0].Args, func(flag string) bool { return slices.Contains(plain.Containers[0].Args, flag) }), service.Ports[i]
}

// friendsSite is what docs/browsers.md sets up, and a browser that can reach it.
type friendsSite struct {
	*installation.Installation
	browser *browserSession
}

func startFriendsSite(t *testing.T) friendsSite {
	t.Helper()
	flags, port := exampleSettings(t)

	// The browser trusts only the public certificate, and not Rollcall's own.
	dir, authority := t.TempDir(), certificatetest.New(t, "public")
	authority.WriteCACert(dir + "/ca.crt")
	authority.Issue(rollcallHost, dir+"/tls.crt", dir+"/tls.key")
	certificatetest.New(t, "rollcall").Issue("rollcall", dir+"/own.crt", dir+"/own.key")
	public := must(tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key"))(t)
	publicKeyHash := sha256.Sum256(public.Leaf.RawSubjectPublicKeyInfo)
	t.Setenv("SSL_CERT_FILE", dir+"/ca.crt") // for the servers, which fetch the back end's keys

	backEnd := startBackEnd(t, public)
	inst, err := installation.Start(t.Context(), installation.Config{
		Servers: serverCount, Agents: 3, Controllers: 1, MaxSessionsPerServer: 1000, BinaryPath: harness.Build(t, "cmd/rollcall"),
		EditArgs: func(args []string) []string {
			if args[0] != "server" {
				return args
			}
			ip, _, _ := net.SplitHostPort(args[slices.Index(args, "--listen")+1])
			// Only files and addresses differ from the chart's flags.
			local := strings.NewReplacer("/etc/rollcall/public", dir, "listen=:", "listen="+ip+":", "keys=https://"+pageHost, "keys=https://"+backEnd)
			for _, flag := range flags {
				args = append(args, local.Replace(flag))
			}
			return append(args, "--tls-listen="+ip+":8883", "--tls-cert="+dir+"/own.crt", "--tls-key="+dir+"/own.key",
				"--peer-token-file=", "--peer-tls", "--peer-tls-server-name=rollcall")
		},
	})
	t.Cleanup(inst.Close)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(inst.LogTails())
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	runGuideCommands(t, "presence.yaml", repoRoot,
		"KUBECONFIG="+inst.ControlPlane.AdminKubeconfig(), "PATH="+filepath.Dir(inst.ControlPlane.KubectlPath())+":"+os.Getenv("PATH"))

	hosts := fmt.Sprintf("MAP %s:443 %s, MAP %s:%d %s, MAP * ~NOTFOUND", pageHost, backEnd, rollcallHost, port.Port, startLoadBalancer(t, inst.API, port.Port))
	return friendsSite{inst, newBrowserSession(t, chromedp.Flag("host-resolver-rules", hosts), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(publicKeyHash[:])))}
}

// startBackEnd runs the example behind a proxy with TLS, as behind an Ingress, and returns the proxy's address.
func startBackEnd(t *testing.T, certificate tls.Certificate) string {
	t.Helper()
	harness.RequireProgram(t, "npm")
	harness.RequireProgram(t, "openssl")
	if out, err := exec.CommandContext(t.Context(), repoRoot+"/hack/browser-example").CombinedOutput(); err != nil {
		t.Fatalf("building the page: %v\n%s", err, out)
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir+"/public", os.DirFS(repoRoot+"/bin/browser-example/public")); err != nil {
		t.Fatal(err)
	}
	runGuideCommands(t, "openssl genpkey", dir)

	address := fmt.Sprint("127.0.0.1:", testport.For(t))
	cmd := exec.Command(harness.Build(t, "docs/examples/browser"), "-listen", address)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	spawner := process.NewSpawner()
	t.Cleanup(spawner.Close)
	must(spawner.Start(cmd))(t)
	harness.Eventually(t, "the back end listens", func() bool { return testport.HasListener(address) })

	proxy := httptest.NewUnstartedServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}))
	proxy.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

// startLoadBalancer stands for the Service of the heartbeat servers. It gives each connection to the next pod
// that is in service, and returns its own address.
func startLoadBalancer(t *testing.T, api client.Client, port int32) string {
	t.Helper()
	listener := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	t.Cleanup(func() { listener.Close() })
	wg.Go(func() {
		for n := 0; ; n++ {
			browser, err := listener.Accept()
			if err != nil {
				return
			}
			var pods corev1.PodList
			var server net.Conn
			if api.List(t.Context(), &pods, client.MatchingLabels{v1alpha1.AcceptingLabel: "true"}) == nil && len(pods.Items) > 0 {
				server, _ = net.Dial("tcp", net.JoinHostPort(pods.Items[n%len(pods.Items)].Status.PodIP, fmt.Sprint(port)))
			}
			if server == nil {
				browser.Close()
				continue
			}
			wg.Go(func() { _, _ = io.Copy(server, browser); server.Close() })
			wg.Go(func() { _, _ = io.Copy(browser, server); browser.Close() })
		}
	})
	return listener.Addr().String()
}
