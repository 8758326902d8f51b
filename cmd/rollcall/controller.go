package main

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers"
	"github.com/rollcall-dev/rollcall/controllers/guard"
	"github.com/rollcall-dev/rollcall/controllers/uninstall"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// etcdStartupTimeout is how long a starting controller waits for etcd. After that, it sets the readiness
// gates of new pods without etcd, so that they can become ready.
const etcdStartupTimeout = 5 * time.Second

func controllerCommand() *cobra.Command {
	var o struct {
		commonOptions
		etcdOptions
		kubeOptions
		installationOptions
		fallbackObserverOptions
		recordingOptions
		webhookOptions
		replicaID               string
		derivedSettings         string
		nodeFailoverMode        string
		readers                 string
		relayTokenFile          string
		ownerAddress            string
		preStopDelay            time.Duration
		gossipUsesHostNetwork   bool
		newPodsGetReadinessGate bool
		divertViaEndpointSlices bool
		watchServices           bool
		observeOnly             bool
	}
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "Run a controller, which detects failures and moves clients",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			o.commonOptions.validate(&c)
			o.etcdOptions.validate(&c)
			c.require("id", o.replicaID)
			if _, err := guard.ParseReaders(o.readers); err != nil {
				c.addErrorf("readers", "%v", err)
			}
			if _, err := derivation.ParseTemplate(o.derivedSettings); err != nil {
				c.addErrorf("derived-settings", "%v", err)
			}
			nodeMode := v1alpha1.FailoverMode(o.nodeFailoverMode)
			if !slices.Contains([]v1alpha1.FailoverMode{"", v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise, v1alpha1.ModeOff}, nodeMode) {
				c.addErrorf("node-failover-mode", "is %q: use Automatic, Advise or Off", nodeMode)
			}
			if o.preStopDelay < 0 || o.preStopDelay%time.Second != 0 {
				c.addErrorf("prestop-delay", "is %v: use whole seconds, or 0", o.preStopDelay)
			}
			o.installationOptions.validate(&c)
			o.fallbackObserverOptions.validate(&c)
			o.recordingOptions.validate(&c)
			o.webhookOptions.validate(&c)
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.restConfig()
			if err != nil {
				return err
			}
			webhooks, err := newWebhookRoutes(config, o.installation(), o.preStopDelay)
			if err != nil {
				return err
			}
			return runComponent(cmd.Context(), func(ctx context.Context, group *errgroup.Group) error {
				log, metrics := o.newLogger(), newMetricsRegistry()
				// Collect garbage more often near 90 % of the container's memory limit, unless GOMEMLIMIT is set.
				// Otherwise, the heap grows to twice its live size.
				if _, err := memlimit.Set(); err != nil {
					log.Debug("Could not read the memory limit of the container", "error", err)
				}
				httpServer := o.startStatusServer(ctx, group, metrics)
				if err := httpServer.reviewTokens(config, log); err != nil {
					return err
				}
				group.Go(func() error { return o.serveWebhook(ctx, webhooks, log) })
				group.Go(func() error { return idleCheaply(ctx, time.Second, log) })
				// Watch for uninstallation before connecting to etcd, because Rollcall may be uninstalled
				// while etcd is down.
				return uninstall.Around(ctx, uninstall.Config{RestConfig: config, Installation: o.installation(), Logger: log}, func(ctx context.Context) error {
					startupCtx, endStartup := context.WithCancel(ctx)
					defer endStartup()
					group.Go(func() error { return controllers.StartPods(startupCtx, etcdStartupTimeout, config, log) })
					etcdStore, err := o.openStore(ctx, log, metrics)
					if err != nil {
						return err
					}
					if err := o.claimStoreOwnership(ctx, etcdStore); err != nil {
						return err
					}
					observer, err := o.newFallbackObserver(etcdStore, record.ControllerObserverName(o.replicaID), o.namespace, log, metrics)
					if err != nil {
						return err
					}
					manager, err := controllers.New(controllers.Config{
						Store: etcdStore, RestConfig: config, Namespace: o.namespace, LabelledOnly: !o.isDefaultInstallation, GossipOnNodes: o.gossipUsesHostNetwork,
						GatesNewPods: o.newPodsGetReadinessGate, DivertsInSlices: o.divertViaEndpointSlices,
						ID: o.replicaID, Witness: observer, RecordingTime: o.recordingOptions.retention, RecordingMemory: o.recordingOptions.maxMemoryBytes(),
						NodeFailoverMode: nodeMode, WatchServices: o.watchServices, DerivedSettings: o.derivedSettings, PreStopDelay: o.preStopDelay,
						ObserveOnly: o.observeOnly, Readers: o.readers, Logger: log, Registerer: metrics,
					})
					if err != nil {
						return err
					}
					manager.Handle(httpServer.ServeMux)
					ownerRoutes := manager.HandleRelay(httpServer.ServeMux, o.relayTokenFile)
					if o.ownerAddress != "" {
						group.Go(func() error { return serveOwners(ctx, o.ownerAddress, ownerRoutes, config, log) })
					}
					httpServer.handleProtected("GET "+kube.NodeDirectoryPath, manager.NodeDirectory())
					httpServer.trustAddresses(manager.SplitCallers)
					webhooks.openPods(manager, o.httpAddress)
					httpServer.setReadyCheck(manager.Ready)
					endStartup()
					return manager.Run(ctx)
				})
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.etcdOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	hostname, _ := os.Hostname()
	f.BoolVar(&o.gossipUsesHostNetwork, "gossip-on-nodes", false, "set it if agents gossip over the nodes' network (hostNetwork). The status of a node then names the network that failed")
	f.BoolVar(&o.newPodsGetReadinessGate, "gate-new-pods", false, "set it if a MutatingAdmissionPolicy adds the readiness gate rollcall.dev/accepting to new pods, like the chart's")
	f.BoolVar(&o.divertViaEndpointSlices, "divert-in-slices", false, "take pods out of service in their EndpointSlices. It needs the chart's MutatingAdmissionPolicy or its webhook (--webhook-listen)")
	f.StringVar(&o.nodeFailoverMode, "node-failover-mode", "", "keep nodes.failover.mode of the Presence nodes at this `mode`: Automatic, Advise or Off")
	f.StringVar(&o.derivedSettings, "derived-settings", "", "settings of the derived Presences in mode Automatic: failover, followEndpoints, interchangeable, overload and rebalance of spec.servers, as `JSON`")
	f.BoolVar(&o.watchServices, "watch-services", false, "derive a Presence from each Service. It advises, unless the label rollcall.dev/mode of the Service or its namespace is Automatic or Off")
	f.DurationVar(&o.preStopDelay, "prestop-delay", 0, "length of the preStop hook that the webhook adds to new pods of labelled Services; 0: none")
	f.BoolVar(&o.observeOnly, "observe-only", false, "only record what would be done, whatever the modes of Presences say. Rollcall's own heartbeat servers still fail over")
	f.StringVar(&o.replicaID, "id", hostname, "`name` of this replica's pod, and its name in the election of the leader")
	f.StringVar(&o.readers, "readers", "", "`namespaces`, IP addresses and CIDRs that may read recordings and evidence directly from --http, comma separated. Others must go through the API server")
	f.StringVar(&o.relayTokenFile, "relay-token-file", "/var/run/secrets/rollcall/relay-token", "`file` with a token for the audience "+routeAudience+". With it, the controller reads /metrics and /requests of the other parts for kubectl")
	f.StringVar(&o.ownerAddress, "owner-listen", "", "`address` at which the owner of a namespace gets the figures of kubectl presence top, such as :8091; empty: none")
	o.installationOptions.addFlags(f)
	o.fallbackObserverOptions.addFlags(f, "")
	o.recordingOptions.addFlags(f)
	o.webhookOptions.addFlags(f)
	f.StringVar(&o.node, "node", "", "name of this `node`, required with --token-file")
	f.StringVar(&o.zone, "zone", "", "topology.kubernetes.io/zone of this node")
	return cmd
}
