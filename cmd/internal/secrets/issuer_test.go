package secrets

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// newTestIssuer returns a Issuer for a new namespace of a real API server.
func newTestIssuer(t *testing.T, prefix string) *Issuer {
	t.Helper()
	cp := controlplane.ForTest(t)
	client, err := kubernetes.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	return &Issuer{
		Secrets: client.CoreV1().Secrets(cp.CreateNamespace(t, prefix)), NamePrefix: prefix, IssueRSACert: true, Labels: map[string]string{"a": "b"},
		Log: slog.New(slog.DiscardHandler), Now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
	}
}

func (m *Issuer) listSecretData(t *testing.T) map[string]map[string][]byte {
	t.Helper()
	list, err := m.Secrets.List(t.Context(), metav1.ListOptions{LabelSelector: "a=b"})
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]map[string][]byte{}
	for _, s := range list.Items {
		all[strings.TrimPrefix(s.Name, m.NamePrefix)] = s.Data
	}
	return all
}

func (m *Issuer) ensureAndList(t *testing.T) map[string]map[string][]byte {
	t.Helper()
	if err := m.EnsureAll(t.Context(), []string{"rollcall.im.svc"}, []string{"etcd.im.svc"}, false); err != nil {
		t.Fatal(err)
	}
	return m.listSecretData(t)
}

func secretDataEqual(a, b map[string][]byte) bool { return maps.EqualFunc(a, b, bytes.Equal) }

func TestCertificatesAreMadeOnce(t *testing.T) {
	m := newTestIssuer(t, "once")
	first := m.ensureAndList(t)
	want := []string{agentSecretSuffix, caSecretSuffix, rsaCASecretSuffix, serverRSASecretSuffix, etcdCASecretSuffix, etcdSecretSuffix, etcdClientSecretSuffix, gossipSecretSuffix, serverSecretSuffix}
	slices.Sort(want)
	if got := slices.Sorted(maps.Keys(first)); !slices.Equal(got, want) {
		t.Fatalf("Secrets are %v, want %v", got, want)
	}
	if _, err := tls.X509KeyPair(first[serverSecretSuffix]["tls.crt"], first[serverSecretSuffix]["tls.key"]); err != nil {
		t.Error(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(first[etcdSecretSuffix]["ca.crt"])
	pair, err := tls.X509KeyPair(first[agentSecretSuffix]["tls.crt"], first[agentSecretSuffix]["tls.key"])
	if err != nil {
		t.Fatal(err)
	}
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: m.Now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}); err == nil {
		t.Error("the agent's certificate is valid for etcd")
	}
	if second := m.ensureAndList(t); !maps.EqualFunc(first, second, secretDataEqual) {
		t.Error("a second run changed something")
	}
}

func TestCertificatesAreRenewedAndTheGossipKeyIsKept(t *testing.T) {
	m := newTestIssuer(t, "renewed")
	first := m.ensureAndList(t)
	m.Now = m.Now.Add(certificate.LeafValidity - 24*time.Hour)
	second := m.ensureAndList(t)
	for suffix, keep := range map[string]bool{
		caSecretSuffix: true, rsaCASecretSuffix: true, etcdCASecretSuffix: true, gossipSecretSuffix: true,
		serverSecretSuffix: false, serverRSASecretSuffix: false, agentSecretSuffix: false, etcdSecretSuffix: false, etcdClientSecretSuffix: false,
	} {
		if kept := secretDataEqual(first[suffix], second[suffix]); kept != keep {
			t.Errorf("%s was kept: %v", suffix, kept)
		}
	}
}

func TestInvalidCASecretIsNotReplaced(t *testing.T) {
	m := newTestIssuer(t, "broken")
	first := m.ensureAndList(t)
	secret, err := m.Secrets.Get(t.Context(), m.NamePrefix+caSecretSuffix, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	secret.Data[corev1.TLSCertKey] = []byte("x")
	if _, err := m.Secrets.Update(t.Context(), secret, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	err = m.EnsureAll(t.Context(), []string{"rollcall.im.svc"}, nil, false)
	if err == nil || !strings.Contains(err.Error(), "broken-ca-key: it contains no valid authority. To create a new one, delete the Secret") {
		t.Errorf("got %v", err)
	}
	if !secretDataEqual(first[serverSecretSuffix], m.listSecretData(t)[serverSecretSuffix]) {
		t.Error("the certificates of the broken authority were replaced")
	}
}

func TestConcurrentRunsCreateSameCertificates(t *testing.T) {
	m := newTestIssuer(t, "two")
	failures := make(chan error, 4)
	for range cap(failures) {
		go func() {
			failures <- m.EnsureAll(context.WithoutCancel(t.Context()), []string{"rollcall.im.svc"}, []string{"etcd.im.svc"}, false)
		}()
	}
	for range cap(failures) {
		if err := <-failures; err != nil {
			t.Error(err)
		}
	}
	before := m.listSecretData(t)
	for _, suffix := range []string{serverSecretSuffix, agentSecretSuffix} {
		if !bytes.Equal(before[suffix]["ca.crt"], before[caSecretSuffix]["tls.crt"]) {
			t.Errorf("%s has the certificate of another authority", suffix)
		}
	}
	if after := m.ensureAndList(t); !maps.EqualFunc(before, after, secretDataEqual) {
		t.Error("a later run changed something")
	}
}

func TestSecretsAreRemoved(t *testing.T) {
	m := newTestIssuer(t, "removed")
	if err := m.EnsureAll(t.Context(), nil, nil, true); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(slices.Sorted(maps.Keys(m.listSecretData(t)))); got != "[-gossip]" {
		t.Errorf("with only the gossip key, got the Secrets %s", got)
	}
	m.ensureAndList(t)
	for _, suffix := range certManagerSecretSuffixes {
		if _, err := m.Secrets.Create(t.Context(), &corev1.Secret{Name: m.NamePrefix + suffix, Labels: m.Labels}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if err := m.DeleteAll(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if left := m.listSecretData(t); len(left) > 0 {
		t.Errorf("got remaining Secrets %v", slices.Collect(maps.Keys(left)))
	}
}

func TestSecretsAreOwnedByInstallation(t *testing.T) {
	m := newTestIssuer(t, "owned")
	m.WebhookHostnames = []string{"webhook"}
	cp := controlplane.ForTest(t)
	core, err := kubernetes.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	objects, err := metadata.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	m.ensureAndList(t)
	namespace := m.getSecret(t, caSecretSuffix).Namespace
	o := OwnerSetter{m, objects, namespace, "installation"}
	for range 2 { // the second time, the installation has been deleted and installed again
		installation, err := core.CoreV1().ConfigMaps(namespace).Create(t.Context(), &corev1.ConfigMap{Name: "installation"}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := o.SetOnAll(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
		}
		for _, suffix := range secretSuffixes {
			if refs := m.getSecret(t, suffix).OwnerReferences; len(refs) != 1 || refs[0].UID != installation.UID || refs[0].Kind != "ConfigMap" || refs[0].APIVersion != "v1" {
				t.Errorf("%s has the owners %+v", suffix, refs)
			}
		}
		if err := core.CoreV1().ConfigMaps(namespace).Delete(t.Context(), "installation", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

func (m *Issuer) getSecret(t *testing.T, suffix string) *corev1.Secret {
	t.Helper()
	s, err := m.Secrets.Get(t.Context(), m.NamePrefix+suffix, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}
