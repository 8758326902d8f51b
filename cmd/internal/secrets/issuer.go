// Package secrets keeps an installation's certificates and gossip keys in Kubernetes Secrets, and renews them.
// Package certificate does the cryptography.
package secrets

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/retry"

	"github.com/rollcall-dev/rollcall/internal/certificate"
)

// These suffixes are appended to a common prefix to form the names of Rollcall's Secrets. The Secrets that
// hold CA keys are never mounted into a pod. etcd has a separate CA, so that a client certificate for the
// heartbeat servers isn't valid for etcd.
const (
	caSecretSuffix         = "-ca-key"
	serverSecretSuffix     = "-server-tls"
	agentSecretSuffix      = "-agent-tls"
	rsaCASecretSuffix      = "-rsa-ca-key"
	serverRSASecretSuffix  = "-server-rsa"
	etcdCASecretSuffix     = "-etcd-ca-key"
	etcdSecretSuffix       = "-etcd-tls"
	etcdClientSecretSuffix = "-etcd-client"
	webhookSecretSuffix    = "-webhook-tls"
	gossipSecretSuffix     = "-gossip"
)

var secretSuffixes = []string{caSecretSuffix, serverSecretSuffix, agentSecretSuffix, rsaCASecretSuffix, serverRSASecretSuffix, etcdCASecretSuffix, etcdSecretSuffix, etcdClientSecretSuffix, webhookSecretSuffix, gossipSecretSuffix}

// certManagerSecretSuffixes are the name suffixes of the CA Secrets that exist when cert-manager issues the
// certificates.
var certManagerSecretSuffixes = []string{"-ca-issuer", "-rsa-ca-issuer", "-etcd-ca-issuer"}

// gossipKeysDataKey is the entry of the gossip Secret that holds the keys, in the format of
// --gossip-key-file.
const gossipKeysDataKey = "key"

// Issuer creates the Secrets of one installation.
type Issuer struct {
	Secrets          typedcorev1.SecretInterface
	NamePrefix       string
	IssueRSACert     bool     // also create an RSA certificate for servers
	WebhookHostnames []string // if empty, no webhook certificate is issued
	Labels           map[string]string
	Log              *slog.Logger
	Now              time.Time
}

// EnsureAll creates the Secrets that are missing, and renews those that are due.
func (m *Issuer) EnsureAll(ctx context.Context, serverNames, etcdNames []string, gossipOnly bool) error {
	if err := m.ensureGossipKeys(ctx); err != nil || gossipOnly {
		return err
	}
	server := certificate.LeafSpec{CommonName: "rollcall-server", AltNames: serverNames}
	leaves := map[string]certificate.LeafSpec{serverSecretSuffix: server, agentSecretSuffix: {CommonName: "rollcall-agent"}}
	if len(m.WebhookHostnames) > 0 {
		leaves[webhookSecretSuffix] = certificate.LeafSpec{CommonName: "rollcall-webhook", AltNames: m.WebhookHostnames}
	}
	err := m.ensureCAAndCerts(ctx, caSecretSuffix, certificate.ECDSA, leaves)
	if err == nil && m.IssueRSACert {
		err = m.ensureCAAndCerts(ctx, rsaCASecretSuffix, certificate.RSA, map[string]certificate.LeafSpec{serverRSASecretSuffix: server})
	}
	if err != nil || len(etcdNames) == 0 {
		return err
	}
	return m.ensureCAAndCerts(ctx, etcdCASecretSuffix, certificate.ECDSA, map[string]certificate.LeafSpec{
		etcdSecretSuffix:       {CommonName: "rollcall-etcd", AltNames: etcdNames},
		etcdClientSecretSuffix: {CommonName: "rollcall"},
	})
}

// DeleteAll deletes the Secrets, including those of cert-manager's CAs.
func (m *Issuer) DeleteAll(ctx context.Context) error {
	var failures []error
	for _, suffix := range slices.Concat(secretSuffixes, certManagerSecretSuffixes) {
		err := m.Secrets.Delete(ctx, m.NamePrefix+suffix, metav1.DeleteOptions{})
		switch {
		case apierrors.IsNotFound(err), apierrors.IsForbidden(err): // this installation doesn't use the Secret
		case err != nil:
			failures = append(failures, fmt.Errorf("deleting Secret %s: %w", m.NamePrefix+suffix, err))
		default:
			m.Log.Info("Deleted a Secret", "secret", m.NamePrefix+suffix)
		}
	}
	return errors.Join(failures...)
}

// ensureCAAndCerts creates or renews a CA and the certificates that it signs.
func (m *Issuer) ensureCAAndCerts(ctx context.Context, suffix string, algorithm certificate.KeyAlgorithm, leaves map[string]certificate.LeafSpec) error {
	var authority *certificate.Authority
	err := m.createOrUpdateSecret(ctx, suffix, corev1.SecretTypeTLS, func(secret *corev1.Secret) (err error) {
		if len(secret.Data) == 0 {
			authority, err = certificate.NewAuthority(m.NamePrefix+suffix, algorithm, m.Now)
		} else if authority, err = certificate.ParseAuthority(keyPairFromSecret(secret)); err == nil {
			authority, err = authority.RenewIfNeeded(m.Now)
		} else {
			// Don't replace an invalid CA automatically, because the running components would stop trusting
			// each other. An administrator must decide that.
			err = fmt.Errorf("it contains no valid authority. To create a new one, delete the Secret and restart all parts of Rollcall: %w", err)
		}
		if err == nil {
			secret.Data = keyPairToSecretData(authority.KeyPair)
		}
		return err
	})
	if err != nil {
		return err
	}
	for suffix, leaf := range leaves {
		err := m.createOrUpdateSecret(ctx, suffix, corev1.SecretTypeTLS, func(secret *corev1.Secret) error {
			pair, err := authority.EnsureLeaf(keyPairFromSecret(secret), leaf, m.Now)
			if err != nil {
				return err
			}
			secret.Data = keyPairToSecretData(pair)
			secret.Data["ca.crt"] = authority.Cert
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func keyPairFromSecret(secret *corev1.Secret) certificate.KeyPair {
	return certificate.KeyPair{Cert: secret.Data[corev1.TLSCertKey], Key: secret.Data[corev1.TLSPrivateKeyKey]}
}

func keyPairToSecretData(p certificate.KeyPair) map[string][]byte {
	return map[string][]byte{corev1.TLSCertKey: p.Cert, corev1.TLSPrivateKeyKey: p.Key}
}

// createOrUpdateSecret reads a Secret, calls mutate, and writes the Secret if it has changed. If the Secret
// doesn't exist, mutate gets an empty one. It retries after a conflict with another writer.
func (m *Issuer) createOrUpdateSecret(ctx context.Context, suffix string, kind corev1.SecretType, mutate func(*corev1.Secret) error) error {
	name := m.NamePrefix + suffix
	err := retry.OnError(retry.DefaultBackoff, func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }, func() error {
		secret, err := m.Secrets.Get(ctx, name, metav1.GetOptions{})
		absent := apierrors.IsNotFound(err)
		if err != nil && !absent {
			return err
		}
		if absent {
			secret = &corev1.Secret{Name: name, Labels: m.Labels, Type: kind}
		}
		before := secret.DeepCopy()
		if err := mutate(secret); err != nil || equality.Semantic.DeepEqual(before, secret) {
			return err
		}
		if absent {
			_, err = m.Secrets.Create(ctx, secret, metav1.CreateOptions{})
		} else {
			_, err = m.Secrets.Update(ctx, secret, metav1.UpdateOptions{})
		}
		if err == nil {
			m.Log.Info("Wrote a Secret", "secret", name, "new", absent)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("secret %s: %w", name, err)
	}
	return nil
}
