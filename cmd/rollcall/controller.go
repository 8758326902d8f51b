package main

import (
	"context"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/controllers"
	"github.com/rollcall-dev/rollcall/controllers/uninstall"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// openWithin is how long a starting controller waits for etcd. After that, it makes new pods ready
// without etcd.
const openWithin = 5 * time.Second

func controllerCommand() *cobra.Command {
	var o struct {
		common
		etcdOptions
		kubeOptions
		installationOptions
		witnessOptions
		recordingOptions
		webhookOptions
		id             string
		gossipOnNodes  bool
		gateNewPods    bool
		divertInSlices bool
		nodeFailover   bool
	}
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "Run a controller, which detects failures and moves clients",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c checks
			o.common.check(&c)
			o.etcdOptions.check(&c)
			c.needed("id", o.id)
			o.installationOptions.check(&c)
			o.witnessOptions.check(&c)
			o.recordingOptions.check(&c)
			o.webhookOptions.check(&c)
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.rest()
			if err != nil {
				return err
			}
			return runPart(cmd.Context(), func(ctx context.Context, group *errgroup.Group) error {
				log, metrics := o.logger(), registry()
				web := o.serveHTTP(ctx, group, metrics)
				group.Go(func() error { return o.serveWebhook(ctx, o.namespace, log) })
				// This comes first, because Rollcall may be uninstalled while etcd is down.
				return uninstall.Around(ctx, uninstall.Config{RestConfig: config, Installation: o.installation(), Logger: log}, func(ctx context.Context) error {
					waiting, opened := context.WithCancel(ctx)
					defer opened()
					group.Go(func() error { return controllers.StartPods(waiting, openWithin, config, log) })
					records, err := o.open(ctx, log, metrics)
					if err != nil {
						return err
					}
					if err := o.claim(ctx, records); err != nil {
						return err
					}
					observer, err := o.witness(records, record.ControllerObserver(o.id), o.namespace, log, metrics)
					if err != nil {
						return err
					}
					manager, err := controllers.New(controllers.Config{
						Store: records, RestConfig: config, Namespace: o.namespace, LabelledOnly: !o.defaultInstallation, GossipOnNodes: o.gossipOnNodes,
						GatesNewPods: o.gateNewPods, DivertsInSlices: o.divertInSlices, NodeFailover: o.nodeFailover,
						ID: o.id, Witness: observer, RecordingTime: o.recordingOptions.time, RecordingMemory: o.recordingOptions.bytes(),
						Logger: log, Registerer: metrics,
					})
					if err != nil {
						return err
					}
					manager.Handle(web.ServeMux)
					web.readyWhen(manager.Ready)
					opened()
					return manager.Run(ctx)
				})
			})
		},
	}
	f := cmd.Flags()
	o.common.flags(f)
	o.etcdOptions.flags(f)
	o.kubeOptions.flags(f)
	hostname, _ := os.Hostname()
	f.BoolVar(&o.gossipOnNodes, "gossip-on-nodes", false, "set it if agents gossip over the nodes' network (hostNetwork). The status of a node then names the network that failed")
	f.BoolVar(&o.gateNewPods, "gate-new-pods", false, "set it if a MutatingAdmissionPolicy adds the readiness gate rollcall.dev/accepting to new pods, like the chart's")
	f.BoolVar(&o.divertInSlices, "divert-in-slices", false, "take pods out of service in their EndpointSlices. It needs the chart's MutatingAdmissionPolicy or its webhook (--webhook-listen)")
	f.BoolVar(&o.nodeFailover, "node-failover", false, "create the Presence nodes with nodes.failover.mode Automatic. It doesn't change a Presence that exists")
	f.StringVar(&o.id, "id", hostname, "`name` of this replica in the election of the leader")
	o.installationOptions.flags(f)
	o.witnessOptions.flags(f, "")
	o.recordingOptions.flags(f)
	o.webhookOptions.flags(f)
	f.StringVar(&o.node, "node", "", "name of this `node`, required with --token-file")
	f.StringVar(&o.zone, "zone", "", "topology.kubernetes.io/zone of this node")
	return cmd
}
