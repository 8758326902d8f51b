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

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/internal/tls/pki"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const webhookName = "rollcall-webhook.im.svc"

func TestCABundleFollowsTheAuthority(t *testing.T) {
	m := newTestIssuer(t, "bundle")
	m.webhookHostnames = []string{webhookName}
	client, err := kubernetes.NewForConfig(controlplane.ForTest(t).AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	api := client.AdmissionregistrationV1().MutatingWebhookConfigurations()
	configuration := &admissionv1.MutatingWebhookConfiguration{ObjectMeta: metav1.ObjectMeta{GenerateName: "bundle-"}}
	for _, name := range []string{"first.example.com", "second.example.com"} { // these webhooks have no rules, so the API server never calls them
		configuration.Webhooks = append(configuration.Webhooks, admissionv1.MutatingWebhook{
			Name: name, AdmissionReviewVersions: []string{"v1"}, SideEffects: new(admissionv1.SideEffectClassNone),
			ClientConfig: admissionv1.WebhookClientConfig{Service: &admissionv1.ServiceReference{Namespace: "im", Name: "rollcall-webhook"}},
		})
	}
	if configuration, err = api.Create(t.Context(), configuration, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name   string
		before func()
		writes bool
	}{
		{"the first run", func() {}, true},
		{"the renewal of the certificate", func() { m.now = m.now.Add(pki.LeafValidity) }, false},
		{"the renewal of the authority", func() { m.now = m.now.Add(pki.CAValidity * 3 / 4) }, true},
		{"a new authority", func() { m.secrets.Delete(t.Context(), m.namePrefix+caSecretSuffix, metav1.DeleteOptions{}) }, true},
	} {
		step.before()
		secret, version := m.ensureAndList(t)[webhookSecretSuffix], configuration.ResourceVersion
		if err := m.writeCABundle(t.Context(), api, configuration.Name); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		if configuration, err = api.Get(t.Context(), configuration.Name, metav1.GetOptions{}); err != nil {
			t.Fatal(err)
		}
		if wrote := configuration.ResourceVersion != version; wrote != step.writes {
			t.Errorf("%s has changed the configuration: %v", step.name, wrote)
		}
		pair, err := tls.X509KeyPair(secret["tls.crt"], secret["tls.key"])
		if err != nil {
			t.Fatal(err)
		}
		for _, w := range configuration.Webhooks {
			roots := x509.NewCertPool()
			roots.AppendCertsFromPEM(w.ClientConfig.CABundle)
			if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: m.now, DNSName: webhookName}); err != nil {
				t.Errorf("after %s, %s: %v", step.name, w.Name, err)
			}
		}
	}
}

func TestControllerWithoutEtcdServesTheWebhook(t *testing.T) {
	authority, err := pki.NewAuthority("test", pki.ECDSA, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.EnsureLeaf(pki.KeyPair{}, pki.LeafSpec{CommonName: "webhook", AltNames: []string{webhookName}}, time.Now())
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
			"--divert-in-slices", "--webhook-listen", free.Addr().String(), "--webhook-cert", cert, "--webhook-key", key,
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
	cancel()
	if status := <-ended; status != 0 {
		t.Errorf("status %d after the end of its context", status)
	}
}
