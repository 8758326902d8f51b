package main

import (
	"context"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/agent"
	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/client"
)

func agentCommand() *cobra.Command {
	var o struct {
		commonOptions
		kubeOptions
		tlsClientOptions
		installationOptions
		node, zone, presenceName                  string
		serverAddresses                           []string
		tokenFile                                 string
		gossipBindAddress, gossipAdvertiseAddress string
		gossipKeyFile                             string
		kubeletPort                               int
	}
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run a node's agent, which probes servers on other nodes",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			o.commonOptions.validate(&c)
			o.tlsClientOptions.validate(&c)
			c.require("node", o.node)
			o.installationOptions.validate(&c)
			c.require("token-file", o.tokenFile)
			c.validateAddresses("servers", o.serverAddresses)
			c.validateAddress("gossip-bind", o.gossipBindAddress, false)
			if o.gossipAdvertiseAddress != "" {
				c.validateAddress("gossip-advertise", o.gossipAdvertiseAddress, false)
			} else if strings.HasPrefix(o.gossipBindAddress, "[::]:") {
				c.addErrorf("gossip-advertise", "is needed with --gossip-bind [::]. Set it to the IPv6 address at which other agents reach this one")
			}
			if o.kubeletPort < 1 || o.kubeletPort > 65535 {
				c.addErrorf("kubelet-port", "%d is not from 1 to 65535", o.kubeletPort)
			}
			if err := c.err(); err != nil {
				return err
			}
			gossipConfig := gossip.Config{}
			gossipConfig.BindAddr, gossipConfig.BindPort = splitHostPort(o.gossipBindAddress)
			if o.gossipAdvertiseAddress != "" {
				gossipConfig.AdvertiseAddr, gossipConfig.AdvertisePort = splitHostPort(o.gossipAdvertiseAddress)
			}
			keys, err := readGossipKeys(o.gossipKeyFile)
			if err != nil {
				return err
			}
			if len(keys) > 0 {
				gossipConfig.Key, gossipConfig.OlderKeys = keys[0], keys[1:]
			}
			if o.presenceName == "" {
				o.presenceName = o.namespace + "/nodes"
			}
			config, err := o.restConfig()
			if err != nil {
				return err
			}
			log, metrics := o.newLogger(), newMetricsRegistry()
			tlsConfig, err := o.tlsClientOptions.clientTLSConfig(log)
			if err != nil {
				return err
			}
			limitToOneProcessor()
			return runComponent(cmd.Context(), func(ctx context.Context, group *errgroup.Group) error {
				httpServer := o.startStatusServer(ctx, group, metrics)
				if err := httpServer.reviewTokens(config, log); err != nil {
					return err
				}
				cluster, err := agent.NewCluster(config, o.installation(), log)
				if err != nil {
					return err
				}
				a, err := agent.New(agent.Config{
					Node: o.node, Zone: o.zone, Cluster: cluster, Servers: o.serverAddresses, Presence: o.presenceName,
					Token: client.TokenFile(o.tokenFile), TLS: tlsConfig, Gossip: gossipConfig, KubeletPort: o.kubeletPort, Secret: cluster.Secret,
					Logger: log, Registerer: metrics,
				})
				if err != nil {
					return err
				}
				group.Go(func() error { return cluster.Run(ctx) })
				group.Go(func() error { return a.Run(ctx) })
				group.Go(func() error { return idleCheaply(ctx, 2*time.Second, log) })
				if o.gossipKeyFile != "" {
					group.Go(func() error {
						return watchGossipKeys(ctx, o.gossipKeyFile, gossipKeysReloadInterval, a.SetGossipKeys, log)
					})
				}
				httpServer.setReadyCheck(a.Ready)
				return nil
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	o.tlsClientOptions.addFlags(f)
	f.StringVar(&o.node, "node", "", "name of this `node`")
	f.StringVar(&o.zone, "zone", "", "value of this node's label topology.kubernetes.io/zone")
	o.installationOptions.addFlags(f)
	f.StringVar(&o.presenceName, "presence", "", "Presence of nodes, namespace/name; empty: nodes in --namespace")
	f.StringSliceVar(&o.serverAddresses, "servers", nil, "`addresses` of heartbeat servers to connect to first, host:port, comma separated")
	f.StringVar(&o.tokenFile, "token-file", "", "`file` with this agent's credential. It is read again for each connection")
	f.StringVar(&o.gossipBindAddress, "gossip-bind", "0.0.0.0:7946", "`address` for gossip over TCP and UDP")
	f.StringVar(&o.gossipAdvertiseAddress, "gossip-advertise", "", "`address` at which other agents reach this one; empty: --gossip-bind, or a private address of this node")
	f.StringVar(&o.gossipKeyFile, "gossip-key-file", "", "`file` with the keys for gossip, one per line, of 16, 24 or 32 bytes in base64. The first key encrypts, and all keys decrypt. The agent notices changes; empty: no encryption")
	f.IntVar(&o.kubeletPort, "kubelet-port", 10250, "port of the kubelet. The agent connects to it to tell a dead node from a dead agent")
	return cmd
}

// splitHostPort splits an address that has already been validated.
func splitHostPort(address string) (host string, port int) {
	host, text, _ := net.SplitHostPort(address)
	port, _ = strconv.Atoi(text)
	return host, port
}
