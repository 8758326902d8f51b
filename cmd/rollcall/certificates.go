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

// The names of an installation's Secrets, without its prefix. No pod mounts the Secrets with the
// keys of authorities. etcd has its own authority, so that clients of heartbeat servers can't
// connect to it.
const (
	secretCA         = "-ca-key"
	secretServer     = "-server-tls"
	secretAgent      = "-agent-tls"
	secretRSACA      = "-rsa-ca-key"
	secretServerRSA  = "-server-rsa"
	secretEtcdCA     = "-etcd-ca-key"
	secretEtcd       = "-etcd-tls"
	secretEtcdClient = "-etcd-client"
	secretWebhook    = "-webhook-tls"
	secretGossip     = "-gossip"
)

var secretSuffixes = []string{secretCA, secretServer, secretAgent, secretRSACA, secretServerRSA, secretEtcdCA, secretEtcd, secretEtcdClient, secretWebhook, secretGossip}

// madeByCertManager are the Secrets of cert-manager's authorities, if it issues the certificates.
var madeByCertManager = []string{"-ca-issuer", "-rsa-ca-issuer", "-etcd-ca-issuer"}

// gossipKey is the field with the gossip keys, in the format of --gossip-key-file.
const gossipKey = "key"

func certificatesCommand() *cobra.Command {
	var o struct {
		common
		kubeOptions
		namespace, prefix, instance string
		serverNames, etcdNames      []string
		webhookNames                []string
		webhookConfiguration        string
		gossipOnly, remove, rsa     bool
		owner                       string
		issued                      []string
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
			var c checks
			o.common.check(&c)
			c.needed("namespace", o.namespace)
			c.needed("prefix", o.prefix)
			if !o.gossipOnly && !o.remove && len(o.serverNames) == 0 {
				c.fail("server-names", "is needed: the names and addresses of the heartbeat servers, comma separated")
			}
			if o.webhookConfiguration != "" && (len(o.webhookNames) == 0 || o.gossipOnly) {
				c.fail("webhook-configuration", "needs the webhook's certificate: set --webhook-names, and not --gossip-only")
			}
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.rest()
			if err != nil {
				return err
			}
			return runPart(cmd.Context(), func(ctx context.Context, _ *errgroup.Group) error {
				client, err := kubernetes.NewForConfig(config)
				if err != nil {
					return err
				}
				m := mint{
					api: client.CoreV1().Secrets(o.namespace), prefix: o.prefix, rsa: o.rsa, webhookNames: o.webhookNames, log: o.logger(), now: time.Now(),
					labels: map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "certificates"},
				}
				if o.instance != "" {
					m.labels["app.kubernetes.io/instance"] = o.instance
				}
				if o.remove {
					return m.removeAll(ctx)
				}
				if err := m.makeAll(ctx, o.serverNames, o.etcdNames, o.gossipOnly); err != nil {
					return err
				}
				if o.owner != "" {
					objects, err := metadata.NewForConfig(config)
					if err != nil {
						return err
					}
					if err := (&owner{&m, objects, o.namespace, o.owner}).ownAll(ctx, o.issued); err != nil {
						return err
					}
				}
				if o.webhookConfiguration == "" {
					return nil
				}
				return m.writeCABundle(ctx, client.AdmissionregistrationV1().MutatingWebhookConfigurations(), o.webhookConfiguration)
			})
		},
	}
	f := cmd.Flags()
	o.common.flags(f)
	o.kubeOptions.flags(f)
	f.StringVar(&o.namespace, "namespace", "", "the installation's `namespace`")
	f.StringVar(&o.prefix, "prefix", "", "beginning of the Secrets' names, before -ca-key, -server-tls, -agent-tls, -etcd-ca-key, -etcd-tls, -etcd-client, -webhook-tls and -gossip")
	f.StringVar(&o.instance, "instance", "", "value of the Secrets' label app.kubernetes.io/instance")
	f.StringSliceVar(&o.serverNames, "server-names", nil, "`names` and addresses of the heartbeat servers, comma separated")
	f.StringSliceVar(&o.etcdNames, "etcd-names", nil, "`names` and addresses of etcd's members, comma separated; empty: no certificates for etcd")
	f.StringSliceVar(&o.webhookNames, "webhook-names", nil, "`names` of the Services of the controllers' webhook, comma separated; empty: no certificate for it")
	f.StringVar(&o.webhookConfiguration, "webhook-configuration", "", "`name` of a MutatingWebhookConfiguration that gets the authority of the webhook's certificate as its caBundle; empty: none")
	f.BoolVar(&o.rsa, "rsa", false, "also create an RSA certificate for servers, in the Secret …-server-rsa, and its authority, in …-rsa-ca-key")
	f.BoolVar(&o.gossipOnly, "gossip-only", false, "create only the gossip key, for example because cert-manager issues the certificates")
	f.BoolVar(&o.remove, "remove", false, "delete the Secrets instead")
	f.StringVar(&o.owner, "owner", "", "`name` of a ConfigMap in the namespace that owns the Secrets: Kubernetes deletes them together with it; empty: none")
	f.StringSliceVar(&o.issued, "issued", nil, "with --owner: `names` of Secrets that cert-manager issues. Kubernetes deletes each together with its Certificate")
	return cmd
}

// mint creates the Secrets of one installation.
type mint struct {
	api          typedcorev1.SecretInterface
	prefix       string
	rsa          bool     // also create an RSA certificate for servers
	webhookNames []string // empty: the webhook gets no certificate
	labels       map[string]string
	log          *slog.Logger
	now          time.Time
}

func (m *mint) makeAll(ctx context.Context, serverNames, etcdNames []string, gossipOnly bool) error {
	if err := m.gossipKeys(ctx); err != nil || gossipOnly {
		return err
	}
	server := pki.Leaf{Name: "rollcall-server", Names: serverNames}
	leaves := map[string]pki.Leaf{secretServer: server, secretAgent: {Name: "rollcall-agent"}}
	if len(m.webhookNames) > 0 {
		leaves[secretWebhook] = pki.Leaf{Name: "rollcall-webhook", Names: m.webhookNames}
	}
	err := m.family(ctx, secretCA, pki.ECDSA, leaves)
	if err == nil && m.rsa {
		err = m.family(ctx, secretRSACA, pki.RSA, map[string]pki.Leaf{secretServerRSA: server})
	}
	if err != nil || len(etcdNames) == 0 {
		return err
	}
	return m.family(ctx, secretEtcdCA, pki.ECDSA, map[string]pki.Leaf{
		secretEtcd:       {Name: "rollcall-etcd", Names: etcdNames},
		secretEtcdClient: {Name: "rollcall"},
	})
}

func (m *mint) removeAll(ctx context.Context) error {
	var failures []error
	for _, suffix := range slices.Concat(secretSuffixes, madeByCertManager) {
		err := m.api.Delete(ctx, m.prefix+suffix, metav1.DeleteOptions{})
		switch {
		case apierrors.IsNotFound(err), apierrors.IsForbidden(err): // this installation doesn't use it
		case err != nil:
			failures = append(failures, fmt.Errorf("deleting Secret %s: %w", m.prefix+suffix, err))
		default:
			m.log.Info("Deleted a Secret", "secret", m.prefix+suffix)
		}
	}
	return errors.Join(failures...)
}

// family creates an authority and the certificates that it signs, or renews them.
func (m *mint) family(ctx context.Context, suffix string, algorithm pki.Algorithm, leaves map[string]pki.Leaf) error {
	var authority *pki.Authority
	err := m.ensure(ctx, suffix, corev1.SecretTypeTLS, func(secret *corev1.Secret) (err error) {
		if len(secret.Data) == 0 {
			authority, err = pki.NewAuthority(m.prefix+suffix, algorithm, m.now)
		} else if authority, err = pki.ParseAuthority(pairOf(secret)); err == nil {
			authority, err = authority.Renewed(m.now)
		} else {
			// With a new authority, no part would trust the others. A person must decide that.
			err = fmt.Errorf("it contains no valid authority. To create a new one, delete the Secret and restart all parts of Rollcall: %w", err)
		}
		if err == nil {
			secret.Data = pairData(authority.Pair)
		}
		return err
	})
	if err != nil {
		return err
	}
	for suffix, leaf := range leaves {
		err := m.ensure(ctx, suffix, corev1.SecretTypeTLS, func(secret *corev1.Secret) error {
			pair, err := authority.Leaf(pairOf(secret), leaf, m.now)
			if err != nil {
				return err
			}
			secret.Data = pairData(pair)
			secret.Data["ca.crt"] = authority.Cert
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func pairOf(secret *corev1.Secret) pki.Pair {
	return pki.Pair{Cert: secret.Data[corev1.TLSCertKey], Key: secret.Data[corev1.TLSPrivateKeyKey]}
}

func pairData(p pki.Pair) map[string][]byte {
	return map[string][]byte{corev1.TLSCertKey: p.Cert, corev1.TLSPrivateKeyKey: p.Key}
}

// ensure reads a Secret, calls change, and writes the Secret if that has changed it. If the
// Secret doesn't exist, change gets an empty one. If another client writes the Secret in between,
// ensure starts again.
func (m *mint) ensure(ctx context.Context, suffix string, kind corev1.SecretType, change func(*corev1.Secret) error) error {
	name := m.prefix + suffix
	err := retry.OnError(retry.DefaultBackoff, func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }, func() error {
		secret, err := m.api.Get(ctx, name, metav1.GetOptions{})
		absent := apierrors.IsNotFound(err)
		if err != nil && !absent {
			return err
		}
		if absent {
			secret = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: m.labels}, Type: kind}
		}
		before := secret.DeepCopy()
		if err := change(secret); err != nil || equality.Semantic.DeepEqual(before, secret) {
			return err
		}
		if absent {
			_, err = m.api.Create(ctx, secret, metav1.CreateOptions{})
		} else {
			_, err = m.api.Update(ctx, secret, metav1.UpdateOptions{})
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
