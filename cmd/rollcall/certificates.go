package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/util/retry"

	"github.com/rollcall-dev/rollcall/internal/tls/pki"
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

func certificatesCommand() *cobra.Command {
	var o struct {
		commonOptions
		kubeOptions
		namespace, secretNamePrefix, instanceLabel string
		serverHostnames, etcdHostnames             []string
		webhookHostnames                           []string
		webhookConfigName                          string
		gossipKeyOnly, deleteSecrets, issueRSACert bool
		ownerConfigMap                             string
		certManagerSecrets                         []string
	}
	cmd := &cobra.Command{
		Use:   "certificates",
		Short: "Create or renew the certificates and the gossip key, as Secrets",
		Long: `Create an installation's certificates and gossip key as Secrets, or renew those that
are due.

The gossip key is replaced after 90 days, or when its Secret has the annotation
rollcall.dev/rotate-gossip-key. That takes three runs: one adds a new key, the next
makes agents use it, and the last removes the old key.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			o.commonOptions.validate(&c)
			c.require("namespace", o.namespace)
			c.require("prefix", o.secretNamePrefix)
			if !o.gossipKeyOnly && !o.deleteSecrets && len(o.serverHostnames) == 0 {
				c.addErrorf("server-names", "is needed: the names and addresses of the heartbeat servers, comma separated")
			}
			if o.webhookConfigName != "" && (len(o.webhookHostnames) == 0 || o.gossipKeyOnly) {
				c.addErrorf("webhook-configuration", "needs the webhook's certificate: set --webhook-names, and not --gossip-only")
			}
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.restConfig()
			if err != nil {
				return err
			}
			return runComponent(cmd.Context(), func(ctx context.Context, _ *errgroup.Group) error {
				client, err := kubernetes.NewForConfig(config)
				if err != nil {
					return err
				}
				issuer := secretIssuer{
					secrets: client.CoreV1().Secrets(o.namespace), namePrefix: o.secretNamePrefix, issueRSACert: o.issueRSACert, webhookHostnames: o.webhookHostnames, log: o.newLogger(), now: time.Now(),
					labels: map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "certificates"},
				}
				if o.instanceLabel != "" {
					issuer.labels["app.kubernetes.io/instance"] = o.instanceLabel
				}
				if o.deleteSecrets {
					return issuer.deleteAllSecrets(ctx)
				}
				if err := issuer.ensureAllSecrets(ctx, o.serverHostnames, o.etcdHostnames, o.gossipKeyOnly); err != nil {
					return err
				}
				if o.ownerConfigMap != "" {
					metadataClient, err := metadata.NewForConfig(config)
					if err != nil {
						return err
					}
					if err := (&ownerRefSetter{&issuer, metadataClient, o.namespace, o.ownerConfigMap}).setOwnerOnAllSecrets(ctx, o.certManagerSecrets); err != nil {
						return err
					}
				}
				if o.webhookConfigName == "" {
					return nil
				}
				return issuer.writeCABundle(ctx, client.AdmissionregistrationV1().MutatingWebhookConfigurations(), o.webhookConfigName)
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	f.StringVar(&o.namespace, "namespace", "", "the installation's `namespace`")
	f.StringVar(&o.secretNamePrefix, "prefix", "", "beginning of the Secrets' names, before -ca-key, -server-tls, -agent-tls, -etcd-ca-key, -etcd-tls, -etcd-client, -webhook-tls and -gossip")
	f.StringVar(&o.instanceLabel, "instance", "", "value of the Secrets' label app.kubernetes.io/instance")
	f.StringSliceVar(&o.serverHostnames, "server-names", nil, "`names` and addresses of the heartbeat servers, comma separated")
	f.StringSliceVar(&o.etcdHostnames, "etcd-names", nil, "`names` and addresses of etcd's members, comma separated; empty: no certificates for etcd")
	f.StringSliceVar(&o.webhookHostnames, "webhook-names", nil, "`names` of the Services of the controllers' webhook, comma separated; empty: no certificate for it")
	f.StringVar(&o.webhookConfigName, "webhook-configuration", "", "`name` of a MutatingWebhookConfiguration that gets the authority of the webhook's certificate as its caBundle; empty: none")
	f.BoolVar(&o.issueRSACert, "rsa", false, "also create an RSA certificate for servers, in the Secret …-server-rsa, and its authority, in …-rsa-ca-key")
	f.BoolVar(&o.gossipKeyOnly, "gossip-only", false, "create only the gossip key, for example because cert-manager issues the certificates")
	f.BoolVar(&o.deleteSecrets, "remove", false, "delete the Secrets instead")
	f.StringVar(&o.ownerConfigMap, "owner", "", "`name` of a ConfigMap in the namespace that owns the Secrets: Kubernetes deletes them together with it; empty: none")
	f.StringSliceVar(&o.certManagerSecrets, "issued", nil, "with --owner: `names` of Secrets that cert-manager issues. Kubernetes deletes each together with its Certificate")
	return cmd
}

// secretIssuer creates the Secrets of one installation.
type secretIssuer struct {
	secrets          typedcorev1.SecretInterface
	namePrefix       string
	issueRSACert     bool     // also create an RSA certificate for servers
	webhookHostnames []string // if empty, no webhook certificate is issued
	labels           map[string]string
	log              *slog.Logger
	now              time.Time
}

func (m *secretIssuer) ensureAllSecrets(ctx context.Context, serverNames, etcdNames []string, gossipOnly bool) error {
	if err := m.ensureGossipKeys(ctx); err != nil || gossipOnly {
		return err
	}
	server := pki.LeafSpec{CommonName: "rollcall-server", AltNames: serverNames}
	leaves := map[string]pki.LeafSpec{serverSecretSuffix: server, agentSecretSuffix: {CommonName: "rollcall-agent"}}
	if len(m.webhookHostnames) > 0 {
		leaves[webhookSecretSuffix] = pki.LeafSpec{CommonName: "rollcall-webhook", AltNames: m.webhookHostnames}
	}
	err := m.ensureCAAndCerts(ctx, caSecretSuffix, pki.ECDSA, leaves)
	if err == nil && m.issueRSACert {
		err = m.ensureCAAndCerts(ctx, rsaCASecretSuffix, pki.RSA, map[string]pki.LeafSpec{serverRSASecretSuffix: server})
	}
	if err != nil || len(etcdNames) == 0 {
		return err
	}
	return m.ensureCAAndCerts(ctx, etcdCASecretSuffix, pki.ECDSA, map[string]pki.LeafSpec{
		etcdSecretSuffix:       {CommonName: "rollcall-etcd", AltNames: etcdNames},
		etcdClientSecretSuffix: {CommonName: "rollcall"},
	})
}

func (m *secretIssuer) deleteAllSecrets(ctx context.Context) error {
	var failures []error
	for _, suffix := range slices.Concat(secretSuffixes, certManagerSecretSuffixes) {
		err := m.secrets.Delete(ctx, m.namePrefix+suffix, metav1.DeleteOptions{})
		switch {
		case apierrors.IsNotFound(err), apierrors.IsForbidden(err): // this installation doesn't use the Secret
		case err != nil:
			failures = append(failures, fmt.Errorf("deleting Secret %s: %w", m.namePrefix+suffix, err))
		default:
			m.log.Info("Deleted a Secret", "secret", m.namePrefix+suffix)
		}
	}
	return errors.Join(failures...)
}

// ensureCAAndCerts creates or renews a CA and the certificates that it signs.
func (m *secretIssuer) ensureCAAndCerts(ctx context.Context, suffix string, algorithm pki.KeyAlgorithm, leaves map[string]pki.LeafSpec) error {
	var authority *pki.Authority
	err := m.createOrUpdateSecret(ctx, suffix, corev1.SecretTypeTLS, func(secret *corev1.Secret) (err error) {
		if len(secret.Data) == 0 {
			authority, err = pki.NewAuthority(m.namePrefix+suffix, algorithm, m.now)
		} else if authority, err = pki.ParseAuthority(keyPairFromSecret(secret)); err == nil {
			authority, err = authority.RenewIfNeeded(m.now)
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
			pair, err := authority.EnsureLeaf(keyPairFromSecret(secret), leaf, m.now)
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

func keyPairFromSecret(secret *corev1.Secret) pki.KeyPair {
	return pki.KeyPair{Cert: secret.Data[corev1.TLSCertKey], Key: secret.Data[corev1.TLSPrivateKeyKey]}
}

func keyPairToSecretData(p pki.KeyPair) map[string][]byte {
	return map[string][]byte{corev1.TLSCertKey: p.Cert, corev1.TLSPrivateKeyKey: p.Key}
}

// createOrUpdateSecret reads a Secret, calls mutate, and writes the Secret if it has changed. If the Secret
// doesn't exist, mutate gets an empty one. It retries after a conflict with another writer.
func (m *secretIssuer) createOrUpdateSecret(ctx context.Context, suffix string, kind corev1.SecretType, mutate func(*corev1.Secret) error) error {
	name := m.namePrefix + suffix
	err := retry.OnError(retry.DefaultBackoff, func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }, func() error {
		secret, err := m.secrets.Get(ctx, name, metav1.GetOptions{})
		absent := apierrors.IsNotFound(err)
		if err != nil && !absent {
			return err
		}
		if absent {
			secret = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: m.labels}, Type: kind}
		}
		before := secret.DeepCopy()
		if err := mutate(secret); err != nil || equality.Semantic.DeepEqual(before, secret) {
			return err
		}
		if absent {
			_, err = m.secrets.Create(ctx, secret, metav1.CreateOptions{})
		} else {
			_, err = m.secrets.Update(ctx, secret, metav1.UpdateOptions{})
		}
		if err == nil {
			m.log.Info("Wrote a Secret", "secret", name, "new", absent)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("secret %s: %w", name, err)
	}
	return nil
}
