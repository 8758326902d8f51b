package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sampler"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sweep"
)

// severerHeapShare is the share of its memory limit near which the severer collects garbage more often.
const severerHeapShare = 0.5

func severCommand() *cobra.Command {
	var o struct {
		commonOptions
		kubeOptions
		tlsClientOptions
		installationOptions
		channelOptions
		node, zone, netnsDir       string
		cgroupsDir, nodeNetnsFile  string
		procDir                    string
		presenceName, tokenFile    string
		serverAddresses            []string
		checkKernelOnly, handsOver bool
		countsRequests             bool
		proxyDelay                 time.Duration
	}
	cmd := &cobra.Command{
		Use:   "sever",
		Short: "Run a node's severer, which closes connections to hung pods and dead nodes",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.checkKernelOnly {
				if err := checkCanCloseSockets(nil); errors.Is(err, sockets.ErrNotPermitted) {
					fmt.Println("Note: this pod isn't allowed to ask whether the kernel can close connections. The condition KernelAsked of a Presence says whether the severer can.")
					return nil
				} else if err != nil {
					fmt.Println("Note:", err)
					return nil
				}
				fmt.Println("This node's kernel can close connections.")
				return nil
			}
			var c flagValidator
			o.commonOptions.validate(&c)
			o.tlsClientOptions.validate(&c)
			c.require("node", o.node)
			o.installationOptions.validate(&c)
			c.require("netns", o.netnsDir)
			if len(o.serverAddresses) > 0 {
				c.validateAddresses("servers", o.serverAddresses)
				c.require("token-file", o.tokenFile)
			}
			if o.handsOver {
				c.require("proc", o.procDir)
			}
			if o.proxyDelay < routes.ProxyDelay || o.proxyDelay > routes.MaxProxyDelay {
				c.addErrorf("proxy-delay", "must be between %v and %v", routes.ProxyDelay, routes.MaxProxyDelay)
			}
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.restConfig()
			if err != nil {
				return err
			}
			if o.presenceName == "" {
				o.presenceName = o.namespace + "/nodes"
			}
			log, metrics := o.newLogger(), newMetricsRegistry()
			tlsConfig, err := o.tlsClientOptions.clientTLSConfig(log)
			if err != nil {
				return err
			}
			nodeSources, err := findNodeSources(o.nodeNetnsFile)
			if err != nil {
				log.Warn("The severer can't find the kubelet's address, and may take its probes for clients", "error", err)
			}
			limitToOneProcessor()
			// The rest of the container's memory is for socket buffers and eBPF maps, which count toward the same limit.
			if _, err := memlimit.Set(memlimit.WithRatio(severerHeapShare)); err != nil {
				log.Debug("Could not read the memory limit of the container", "error", err)
			}
			return runComponent(cmd.Context(), func(ctx context.Context, group *errgroup.Group) error {
				httpServer := o.startStatusServer(ctx, group, metrics)
				if err := httpServer.reviewTokens(config, log); err != nil {
					return err
				}
				sweepConfig := sweep.Config{
					Node: o.node, Namespace: o.namespace, Namespaces: o.netnsDir, NodeNetnsPath: o.nodeNetnsFile, Logger: log, Registerer: metrics,
				}
				if o.procDir != "" {
					sweepConfig.NodeRoot = filepath.Join(o.procDir, "1", "root")
				}
				sweepConfig.APIServerClusterIP = apiServerService().Addr()
				var counter *outcomes.Counter // the kernel frees its program when this process ends
				if o.countsRequests {
					counter = outcomes.Load()
					if counter.Problem() != nil {
						log.Warn("The severer can't count requests on this node", "error", counter.Problem())
					}
				}
				var taker *handover.Node
				if o.handsOver {
					if taker, err = handover.New(o.netnsDir, o.procDir, counter); err != nil {
						return err
					}
					closeLeftovers(ctx, taker, log)
					group.Go(func() error { return taker.Run(ctx) })
				}
				sweepConfig.Handover = taker
				closeErr := checkCanCloseSockets(taker)
				if closeErr != nil {
					log.Warn("The severer can't close connections on this node. It still reports what the kernel counts", "error", closeErr)
				}
				cluster, err := sampler.NewCluster(config, o.installation(), o.node)
				if err != nil {
					return err
				}
				group.Go(func() error { return cluster.Run(ctx) })
				links, err := o.connect(linkConfig{
					api: config, namespace: o.namespace, node: o.node, cluster: cluster,
					tables: origin.TablesConfig{NodeNetnsPath: o.nodeNetnsFile, NodeRoot: sweepConfig.NodeRoot, Namespaces: o.netnsDir},
				})
				if err != nil {
					return err
				}
				var history sever.History
				var followed sever.FollowedPods
				if len(o.serverAddresses) > 0 {
					kernel, err := sampler.New(sampler.Config{
						CannotClose: errors.Is(closeErr, sockets.ErrDestroyUnsupported) || errors.Is(closeErr, sockets.ErrNotPermitted), CannotCloseDetail: denialDetail(closeErr),
						ProcDir: o.procDir, Node: o.node, Zone: o.zone, Cluster: cluster, Namespaces: o.netnsDir, Cgroups: o.cgroupsDir, Presence: o.presenceName, Servers: o.serverAddresses,
						Token: client.TokenFile(o.tokenFile), TLS: tlsConfig, Handover: taker, Counter: counter, NodeSources: nodeSources,
						Origins: links.origins, Witness: links.witness, Logger: log, Registerer: metrics,
					})
					if err != nil {
						return err
					}
					group.Go(func() error { return kernel.Run(ctx) })
					httpServer.handleProtected("GET "+wire.TrafficPath, http.HandlerFunc(kernel.ServeTraffic))
					sweepConfig.Reporter, sweepConfig.ObserverAddresses = kernel, cluster.Observers
					history, followed = kernel, cluster
				}
				sweeper, err := sweep.New(sweepConfig)
				if err != nil {
					return err
				}
				s, err := sever.New(sever.Config{
					RestConfig: config, Node: o.node, Namespace: o.namespace, Namespaces: o.netnsDir, ProcDir: o.procDir, NodeSources: nodeSources,
					Sweeper: sweeper, History: history, Followed: followed, Handover: taker, Origins: links.origins, Channel: links.channel,
					ProxyDelay: o.proxyDelay, Logger: log, Registerer: metrics,
				})
				if err != nil {
					return err
				}
				if err := o.serve(ctx, group, links.channel); err != nil {
					return err
				}
				group.Go(func() error { return sweeper.Run(ctx) })
				group.Go(func() error { return s.Run(ctx) })
				group.Go(func() error { return idleCheaply(ctx, 2*time.Second, log) })
				httpServer.setReadyCheck(s.Ready)
				return nil
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	f.StringVar(&o.node, "node", "", "name of this `node`")
	f.StringVar(&o.zone, "zone", "", "value of this node's label topology.kubernetes.io/zone")
	o.tlsClientOptions.addFlags(f)
	o.installationOptions.addFlags(f)
	o.channelOptions.addFlags(f)
	f.StringVar(&o.presenceName, "presence", "", "Presence of nodes, namespace/name; empty: nodes in --namespace")
	f.StringSliceVar(&o.serverAddresses, "servers", nil, "`addresses` of heartbeat servers, host:port, comma separated. The severer reports to them what the kernel counts of the watched servers on this node; empty: no reports")
	f.StringVar(&o.tokenFile, "token-file", "", "`file` with the credential for heartbeat servers. It is read again for each connection")
	f.StringVar(&o.cgroupsDir, "cgroups", "", "`directory` where this node's cgroups are mounted. The severer also reports what keeps a watched server from running: a CPU limit, or a lack of processors or memory; empty: off")
	f.StringVar(&o.procDir, "proc", "", "`directory` where this node's /proc is mounted. The severer also finds and closes the connections of a single hung process; empty: off")
	f.StringVar(&o.netnsDir, "netns", "/run/netns", "`directory` where this node's container runtime mounts the network namespaces of pods")
	f.StringVar(&o.nodeNetnsFile, "node-netns", "", "`file` of this node's own network namespace, such as its /proc/1/ns/net. Its conntrack table shows which Service a connection came through, and which connections lead to a dead node; empty: clients keep their pods")
	f.BoolVar(&o.handsOver, "handover", false, "hand unread HTTP requests to other pods, if a Presence asks for it. Needs --servers, --proc and the node's PID namespace")
	f.BoolVar(&o.countsRequests, "count-requests", false, "count with eBPF how the requests of watched servers end. Needs --servers and CAP_NET_RAW")
	f.DurationVar(&o.proxyDelay, "proxy-delay", routes.ProxyDelay, "how long kube-proxy may need to follow an EndpointSlice. Drains and followEndpoints wait that long, so that clients don't reconnect to the same pod")
	f.BoolVar(&o.checkKernelOnly, "check-kernel", false, "only print whether this node's kernel can close connections, and exit")
	return cmd
}

// closeLeftovers cleans up after a severer that has died while it took a connection.
func closeLeftovers(ctx context.Context, taker *handover.Node, log *slog.Logger) {
	closed, err := taker.CloseLeftovers(ctx)
	if closed > 0 {
		log.Info("Closed connections that the previous severer was taking over when it ended", "connections", closed)
	}
	if err != nil {
		log.Warn("Can't look for connections that the previous severer was taking over when it ended", "error", err)
	}
}

// checkCanCloseSockets returns an error if neither this node's kernel nor taker can close connections. taker may be nil.
func checkCanCloseSockets(taker *handover.Node) error {
	kernel, err := sockets.Open(nil)
	if err != nil {
		return err
	}
	defer func() { _ = kernel.Close() }() // nothing was written to the socket, so an error of Close doesn't matter
	taker.AllowResets(kernel)
	return kernel.CheckDestroySupport()
}

// denialDetail returns the cause if the kernel doesn't allow the severer to close connections. The controller adds
// the fix.
func denialDetail(closeErr error) string {
	if !errors.Is(closeErr, sockets.ErrNotPermitted) {
		return ""
	}
	return "SELinux or another security module denies it"
}

// findNodeSources returns the addresses from which the node reaches this pod. It reaches its other pods in the same way.
func findNodeSources(nodeNetnsFile string) (sockets.Sources, error) {
	if nodeNetnsFile == "" {
		return sockets.Sources{}, nil
	}
	ns, err := sockets.OpenNamespace(nodeNetnsFile)
	if err != nil {
		return sockets.Sources{}, err
	}
	defer ns.Close()
	return sockets.SourcesToCaller(ns)
}
