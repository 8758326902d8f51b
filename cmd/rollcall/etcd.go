package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/internal/store/etcdbootstrap"
)

func etcdCommand() *cobra.Command {
	var o struct {
		commonOptions
		kubeOptions
		namespace, etcdConfigYAML, outputConfigFile string
		clientURLs                                  map[string]string
	}
	cmd := &cobra.Command{
		Use:   "etcd",
		Short: "Prepare the start of an etcd member in a pod without a volume",
		Long: `Prepare the start of an etcd member in a pod without a volume. The chart's small profile
runs this in an init container.

The command writes etcd's configuration file. With it, etcd continues with the data in
the pod, joins the other members, or starts a new cluster if most of them have lost
their data. The command waits until one of these is possible.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			o.commonOptions.validate(&c)
			c.require("namespace", o.namespace)
			c.require("settings", o.etcdConfigYAML)
			c.require("out", o.outputConfigFile)
			if err := c.err(); err != nil {
				return err
			}
			etcdConfigYAML, err := etcdbootstrap.ParseSettings(o.etcdConfigYAML)
			if err != nil {
				return fmt.Errorf("--settings: %w", err)
			}
			for name := range etcdConfigYAML.PeerURLs {
				if o.clientURLs[name] == "" && name != etcdConfigYAML.Name {
					c.addErrorf("client-urls", "has no URL for %s, which initial-cluster lists", name)
				}
			}
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.restConfig()
			if err != nil {
				return err
			}
			log := o.newLogger()
			tlsConfig, err := memberTLSConfig(etcdConfigYAML, log)
			if err != nil {
				return fmt.Errorf("--settings: client-transport-security: %w", err)
			}
			return runComponent(cmd.Context(), func(ctx context.Context, _ *errgroup.Group) error {
				client, err := kubernetes.NewForConfig(config)
				if err != nil {
					return err
				}
				return etcdbootstrap.Prepare(ctx, etcdbootstrap.Config{
					MemberSettings: etcdConfigYAML, EtcdConfigPath: o.outputConfigFile, Logger: log,
					Kubernetes: etcdPods{API: client.CoreV1(), Namespace: o.namespace},
					Etcd:       etcdbootstrap.EtcdClient{ClientURLs: o.clientURLs, TLS: tlsConfig},
				})
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	f.StringVar(&o.namespace, "namespace", "", "`namespace` of the installation and of this pod")
	f.StringVar(&o.etcdConfigYAML, "settings", "", "content of etcd's configuration file as `YAML` or JSON. initial-cluster must list all members")
	f.StringVar(&o.outputConfigFile, "out", "", "`file` to write, for etcd's --config-file. It must be on the same disk as data-dir")
	f.StringToStringVar(&o.clientURLs, "client-urls", nil, "URLs at which the members serve clients, as `NAME=URL`, comma separated")
	return cmd
}
