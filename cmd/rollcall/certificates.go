package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	"github.com/rollcall-dev/rollcall/cmd/internal/secrets"
)

func certificatesCommand() *cobra.Command {
	var o struct {
		commonOptions
		kubeOptions
		namespace, secretNamePrefix, instanceLabel string
		serverHostnames, etcdHostnames             []string
		webhookHostnames, webhookConfigNames       []string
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
			if len(o.webhookConfigNames) > 0 && (len(o.webhookHostnames) == 0 || o.gossipKeyOnly) {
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
				issuer := secrets.Issuer{
					Secrets: client.CoreV1().Secrets(o.namespace), NamePrefix: o.secretNamePrefix, IssueRSACert: o.issueRSACert, WebhookHostnames: o.webhookHostnames, Log: o.newLogger(), Now: time.Now(),
					Labels: map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "certificates"},
				}
				if o.instanceLabel != "" {
					issuer.Labels["app.kubernetes.io/instance"] = o.instanceLabel
				}
				if o.deleteSecrets {
					return issuer.DeleteAll(ctx)
				}
				if err := issuer.EnsureAll(ctx, o.serverHostnames, o.etcdHostnames, o.gossipKeyOnly); err != nil {
					return err
				}
				if o.ownerConfigMap != "" {
					metadataClient, err := metadata.NewForConfig(config)
					if err != nil {
						return err
					}
					owner := secrets.OwnerSetter{Issuer: &issuer, MetadataClient: metadataClient, Namespace: o.namespace, ConfigMapName: o.ownerConfigMap}
					if err := owner.SetOnAll(ctx, o.certManagerSecrets); err != nil {
						return err
					}
				}
				for _, name := range o.webhookConfigNames {
					if err := issuer.WriteCABundle(ctx, client.AdmissionregistrationV1().MutatingWebhookConfigurations(), name); err != nil {
						return err
					}
				}
				return nil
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
	f.StringSliceVar(&o.webhookConfigNames, "webhook-configuration", nil, "`names` of the MutatingWebhookConfigurations that get the authority of the webhook's certificate as their caBundle, comma separated; empty: none")
	f.BoolVar(&o.issueRSACert, "rsa", false, "also create an RSA certificate for servers, in the Secret …-server-rsa, and its authority, in …-rsa-ca-key")
	f.BoolVar(&o.gossipKeyOnly, "gossip-only", false, "create only the gossip key, for example because cert-manager issues the certificates")
	f.BoolVar(&o.deleteSecrets, "remove", false, "delete the Secrets instead")
	f.StringVar(&o.ownerConfigMap, "owner", "", "`name` of a ConfigMap in the namespace that owns the Secrets: Kubernetes deletes them together with it; empty: none")
	f.StringSliceVar(&o.certManagerSecrets, "issued", nil, "with --owner: `names` of Secrets that cert-manager issues. Kubernetes deletes each together with its Certificate")
	return cmd
}
