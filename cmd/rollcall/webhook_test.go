package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const webhookName = "rollcall-webhook.im.svc"

func TestControllerWithoutEtcdServesTheWebhook(t *testing.T) {
	authority, err := certificate.NewAuthority("test", certificate.ECDSA, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.EnsureLeaf(certificate.KeyPair{}, certificate.LeafSpec{CommonName: "webhook", AltNames: []string{webhookName}}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	cert, key := filepath.Join(t.TempDir(), "tls.crt"), filepath.Join(t.TempDir(), "tls.key")
	for path, content := range map[string][]byte{cert: pair.Cert, key: pair.Key} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	silentEtcd, free := listen(), listen()
	defer silentEtcd.Close()
	free.Close()
	kubeconfig := controlplane.ForTest(t).AdminKubeconfig()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan int, 1)
	go func() {
		ended <- run(ctx, []string{
			"controller", "--namespace", "im", "--etcd", "http://" + silentEtcd.Addr().String(), "--kubeconfig", kubeconfig, "--log-level", "error",
			"--divert-in-slices", "--prestop-delay", "5s", "--webhook-listen", free.Addr().String(), "--webhook-cert", cert, "--webhook-key", key,
		}, nil)
	}()

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority.Cert)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: webhookName}, DisableKeepAlives: true}}
	const review = `{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {"uid": "1", "operation": "UPDATE", "object":
		{"metadata": {"annotations": {"out-of-service.rollcall.dev/im": "a"}}, "endpoints": [{"targetRef": {"uid": "a"}}, {}]}}}`
	harness.Eventually(t, "the webhook answers with a patch", func() bool {
		response, err := client.Post("https://"+free.Addr().String()+webhook.Path, "application/json", strings.NewReader(review))
		if err != nil {
			return false
		}
		defer response.Body.Close()
		answer, _ := io.ReadAll(response.Body)
		return strings.Contains(string(answer), `"patchType":"JSONPatch"`)
	})
	response, err := client.Post("https://"+free.Addr().String()+"/pods", "application/json", strings.NewReader(review))
	if err != nil {
		t.Fatal(err)
	}
	if response.Body.Close(); response.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("the route for pods answers with %d before the controller can check its callers", response.StatusCode)
	}
	cancel()
	if status := <-ended; status != 0 {
		t.Errorf("status %d after the end of its context", status)
	}
}
