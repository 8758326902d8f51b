package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/access"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// serverOptions are the settings of a heartbeat server.
type serverOptions struct {
	commonOptions
	etcdOptions
	kubeOptions
	authOptions
	tlsServerOptions
	installationOptions
	listenerOptions
	connectionLimitOptions
	fallbackObserver                            fallbackObserverOptions // probes other servers if too few agents are available
	podName, podUID, zone, node                 string
	sessionCapacity, eventLoopCount, gcPercent  int
	memoryLimit                                 int64
	maxConnectsPerSecond, drainClientsPerSecond float64
	drainDuration                               time.Duration
	allowFaultInjection                         bool
}

func serverCommand() *cobra.Command {
	var o serverOptions
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run a heartbeat server, which clients and agents connect to",
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.tlsServerOptions.internalServerName = o.fallbackObserver.serverName
			o.fallbackObserver.node, o.fallbackObserver.zone = o.node, o.zone
			if err := o.validate(); err != nil {
				return err
			}
			return o.run(cmd.Context())
		},
	}
	o.addFlags(cmd.Flags())
	return cmd
}

func (o *serverOptions) addFlags(f *pflag.FlagSet) {
	o.commonOptions.addFlags(f)
	o.etcdOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	o.authOptions.addFlags(f)
	o.tlsServerOptions.addFlags(f)
	o.installationOptions.addFlags(f)
	o.listenerOptions.addFlags(f)
	o.connectionLimitOptions.addFlags(f)
	o.fallbackObserver.addFlags(f, "peer-")
	hostname, _ := os.Hostname()
	f.StringVar(&o.podName, "name", hostname, "`name` of this pod")
	f.StringVar(&o.podUID, "pod-uid", "", "`UID` of this pod. Together with the start time, it identifies this run of the server")
	f.StringVar(&o.zone, "zone", "", "topology.kubernetes.io/zone of this node")
	f.StringVar(&o.node, "node", "", "name of this `node`")
	f.IntVar(&o.eventLoopCount, "loops", 0, "number of event loops on Linux, for connections without TLS and again for those with TLS; 0: one for every two processors; -1: use a goroutine for each connection instead")
	f.IntVar(&o.gcPercent, "gc-percent", 0, "`percent` by which the heap grows before Go collects garbage, like GOGC; 0: the value of GOGC, or 100")
	f.Int64Var(&o.memoryLimit, "memory-limit", 0, "collect garbage more often if the server uses more than this many `bytes`, like GOMEMLIMIT; 0: the value of GOMEMLIMIT, or no limit")
	f.IntVar(&o.sessionCapacity, "capacity", 100000, "number of `sessions` for which this server is sized")
	f.Float64Var(&o.maxConnectsPerSecond, "connect-rate", 2000, "number of clients that can connect per second. The server tells others when to try again")
	f.DurationVar(&o.drainDuration, "drain-for", 0, "after SIGTERM, move the clients to other servers over this `time`; 0: tell all of them to leave at once")
	f.Float64Var(&o.drainClientsPerSecond, "drain-rate", 500, "number of clients to move per second with --drain-for. If --drain-for is too short for that, they move faster")
	f.BoolVar(&o.allowFaultInjection, "faults", false, "for demonstrations and tests: allow PUT /debug/answer-delay?delay=800ms on --http, which delays all answers")
}

func (o *serverOptions) validate() error {
	var c flagValidator
	o.commonOptions.validate(&c)
	o.etcdOptions.validate(&c)
	c.require("name", o.podName)
	o.installationOptions.validate(&c)
	o.tlsServerOptions.validate(&c)
	o.authOptions.validate(&c, o.tlsServerOptions.clientCAFile != "")
	o.listenerOptions.validate(&c, o.tlsAddress)
	o.connectionLimitOptions.validate(&c, o.tcpAddresses(o.tlsAddress))
	o.fallbackObserver.validate(&c)
	if o.sessionCapacity < 1 {
		c.addErrorf("capacity", "%d must be at least 1", o.sessionCapacity)
	}
	for _, rate := range []struct {
		flag  string
		value float64
	}{{"connect-rate", o.maxConnectsPerSecond}, {"drain-rate", o.drainClientsPerSecond}} {
		if rate.value <= 0 {
			c.addErrorf(rate.flag, "%g must be more than 0", rate.value)
		}
	}
	if o.drainDuration < 0 {
		c.addErrorf("drain-for", "%v must not be negative", o.drainDuration)
	}
	if o.gcPercent < 0 {
		c.addErrorf("gc-percent", "%d must not be negative", o.gcPercent)
	}
	if o.memoryLimit < 0 {
		c.addErrorf("memory-limit", "%d must not be negative", o.memoryLimit)
	}
	return c.err()
}

func (o *serverOptions) run(ctx context.Context) error {
	authenticator, err := o.staticAuthenticator()
	if err != nil {
		return fmt.Errorf("--tokens: %w", err)
	}
	config, err := o.restConfig()
	if err != nil {
		return err
	}
	log, metrics := o.newLogger(), newMetricsRegistry()
	tlsConfig, err := o.tlsServerOptions.serverTLSConfig(log)
	if err != nil {
		return err
	}
	rbac, err := o.rbacAuthenticator(o.tlsServerOptions.clientCAFile != "", access.Config{
		Kubernetes: config, Namespace: o.namespace, Others: authenticator, Logger: log, Registerer: metrics,
	})
	if err != nil {
		return err
	}
	if rbac != nil {
		authenticator = rbac
	}
	return runComponent(ctx, func(ctx context.Context, group *errgroup.Group) error {
		httpServer := o.startStatusServer(ctx, group, metrics)
		if err := httpServer.reviewTokens(config, log); err != nil {
			return err
		}
		etcdStore, err := o.openStore(ctx, log, metrics)
		if err != nil {
			return err
		}
		if err := o.claimStoreOwnership(ctx, etcdStore); err != nil {
			return err
		}
		presences, err := presences.NewWatched(config, o.installation(), log)
		if err != nil {
			return err
		}
		observer, err := o.fallbackObserver.newFallbackObserver(etcdStore, record.ServerObserverName(o.namespace+"/"+o.podName), o.namespace, log, metrics)
		if err != nil {
			return err
		}
		c := server.Config{
			Name: o.podName, Namespace: o.namespace, Incarnation: newIncarnationID(o.podUID), Zone: o.zone, Node: o.node,
			Capacity: o.sessionCapacity, ConnectRate: o.maxConnectsPerSecond, DrainFor: o.drainDuration, DrainRate: o.drainClientsPerSecond, Loops: o.eventLoopCount,

			Listen: o.mqttAddress, ListenTLS: o.tlsAddress, TLS: tlsConfig, Advertise: normalizeHostPort(o.advertiseAddress),
			ListenWebSocket: o.webSocketAddress, ListenWebSocketTLS: o.webSocketTLSAddress, AdvertiseWebSocket: normalizeHostPort(o.webSocketAdvertiseAddress), WebSocketPing: o.webSocketPingInterval,
			ListenBeats: o.httpHeartbeatAddress, ListenBeatsTLS: o.httpsHeartbeatAddress, AdvertiseBeats: normalizeHostPort(o.httpHeartbeatAdvertiseAddress),
			ListenUDP: o.udpAddress, AdvertiseUDP: normalizeHostPort(o.udpAdvertiseAddress),
			ListenBalanced: o.balancedMQTTAddress, ListenBalancedWebSocket: o.balancedWebSocketAddress, ListenBalancedBeats: o.balancedHTTPAddress,
			AllowedOrigins: o.allowedOrigins,

			Listeners:             o.transportOptions(o.tcpAddresses(o.tlsAddress)),
			ConnectionsPerAddress: o.maxConnsPerAddress, MaxConnections: o.maxConns, SessionsPerPresence: o.maxSessionsPerPresence,

			Store: etcdStore, Presences: presences, Authenticator: authenticator, Logger: log, Registerer: metrics,
		}
		if observer != nil {
			c.Observes = observer.Identity().BootTime
			group.Go(func() error { return observer.Run(ctx) })
		}
		if o.allowFaultInjection {
			c.Faults = transport.NewFaults()
			httpServer.handleProtected("PUT /debug/answer-delay", answerDelayHandler(c.Faults))
		}
		s, err := server.New(c)
		if err != nil {
			return err
		}
		group.Go(func() error {
			return load.TrimMemory(ctx, load.TrimConfig{GCPercent: o.gcPercent, MemoryLimit: o.memoryLimit})
		})
		group.Go(func() error { return presences.Run(ctx) })
		ready := s.Ready
		if rbac != nil {
			group.Go(func() error { return rbac.Run(ctx) })
			ready = func() error { return cmp.Or(s.Ready(), rbac.Ready()) }
		}
		group.Go(func() error { return s.Run(ctx) })
		// The interval is short, because clients can come in a wave.
		group.Go(func() error { return idleCheaply(ctx, 400*time.Millisecond, log) })
		httpServer.Handle("GET /sessions", s.SessionsHandler()) // it checks the permission to watch itself
		httpServer.setReadyCheck(ready)
		return nil
	})
}

// newIncarnationID returns an ID that is unique to this run of the process.
func newIncarnationID(podUID string) string {
	if podUID == "" {
		podUID = fmt.Sprintf("pid-%d", os.Getpid())
	}
	return fmt.Sprintf("%s.%d", podUID, time.Now().UnixNano())
}

// answerDelayHandler returns the debug route that injects a delay into the server's answers.
func answerDelayHandler(faults *transport.Faults) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		delay, err := time.ParseDuration(r.FormValue("delay"))
		if err != nil || delay < 0 || delay > time.Minute {
			http.Error(w, fmt.Sprintf("delay=%q is not a duration from 0s to 1m", r.FormValue("delay")), http.StatusBadRequest)
			return
		}
		faults.SetAnswerDelay(delay)
		fmt.Fprintf(w, "All answers are delayed by %s.\n", delay)
	})
}
