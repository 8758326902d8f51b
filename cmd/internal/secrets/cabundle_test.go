package secrets

import (
	"crypto/tls"
	"crypto/x509"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

func TestCABundleFollowsTheAuthority(t *testing.T) {
	const webhookName = "rollcall-webhook.im.svc"
	m := newTestIssuer(t, "bundle")
	m.WebhookHostnames = []string{webhookName}
	client, err := kubernetes.NewForConfig(controlplane.ForTest(t).AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	api := client.AdmissionregistrationV1().MutatingWebhookConfigurations()
	configuration := &admissionv1.MutatingWebhookConfiguration{GenerateName: "bundle-"}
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
		{"the renewal of the certificate", func() { m.Now = m.Now.Add(certificate.LeafValidity) }, false},
		{"the renewal of the authority", func() { m.Now = m.Now.Add(certificate.CAValidity * 3 / 4) }, true},
		{"a new authority", func() { m.Secrets.Delete(t.Context(), m.NamePrefix+caSecretSuffix, metav1.DeleteOptions{}) }, true},
	} {
		step.before()
		secret, version := m.ensureAndList(t)[webhookSecretSuffix], configuration.ResourceVersion
		if err := m.WriteCABundle(t.Context(), api, configuration.Name); err != nil {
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
			if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: m.Now, DNSName: webhookName}); err != nil {
				t.Errorf("after %s, %s: %v", step.name, w.Name, err)
			}
		}
	}
}
