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
	"github.com/rollcall-dev/rollcall/internal/server/memtrim"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/access"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// serverOptions are the settings of a heartbeat server.
type serverOptions struct {
	common
	etcdOptions
	kubeOptions
	accessOptions
	tlsServerOptions
	installationOptions
	listenerOptions
	doorOptions
	peers                      witnessOptions // for observing other servers
	name, podUID, zone, node   string
	capacity, loops, gcPercent int
	memoryLimit                int64
	connectRate, drainRate     float64
	drainFor                   time.Duration
	faults                     bool
}

func serverCommand() *cobra.Command {
	var o serverOptions
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run a heartbeat server, which clients and agents connect to",
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.tlsServerOptions.internal = o.peers.name
			o.peers.node, o.peers.zone = o.node, o.zone
			if err := o.check(); err != nil {
				return err
			}
			return o.run(cmd.Context())
		},
	}
	o.flags(cmd.Flags())
	return cmd
}

func (o *serverOptions) flags(f *pflag.FlagSet) {
	o.common.flags(f)
	o.etcdOptions.flags(f)
	o.kubeOptions.flags(f)
	o.accessOptions.flags(f)
	o.tlsServerOptions.flags(f)
	o.installationOptions.flags(f)
	o.listenerOptions.flags(f)
	o.doorOptions.flags(f)
	o.peers.flags(f, "peer-")
	hostname, _ := os.Hostname()
	f.StringVar(&o.name, "name", hostname, "`name` of this pod")
	f.StringVar(&o.podUID, "pod-uid", "", "`UID` of this pod. Together with the start time, it identifies this run of the server")
	f.StringVar(&o.zone, "zone", "", "topology.kubernetes.io/zone of this node")
	f.StringVar(&o.node, "node", "", "name of this `node`")
	f.IntVar(&o.loops, "loops", 0, "number of event loops on Linux, for connections without TLS and again for those with TLS; 0: one for every two processors; -1: use a goroutine for each connection instead")
	f.IntVar(&o.gcPercent, "gc-percent", 0, "`percent` by which the heap grows before Go collects garbage, like GOGC; 0: the value of GOGC, or 100")
	f.Int64Var(&o.memoryLimit, "memory-limit", 0, "collect garbage more often if the server uses more than this many `bytes`, like GOMEMLIMIT; 0: the value of GOMEMLIMIT, or no limit")
	f.IntVar(&o.capacity, "capacity", 100000, "number of `sessions` for which this server is sized")
	f.Float64Var(&o.connectRate, "connect-rate", 2000, "number of clients that can connect per second. The server tells others when to try again")
	f.DurationVar(&o.drainFor, "drain-for", 0, "after SIGTERM, move the clients to other servers over this `time`; 0: tell all of them to leave at once")
	f.Float64Var(&o.drainRate, "drain-rate", 500, "number of clients to move per second with --drain-for. If --drain-for is too short for that, they move faster")
	f.BoolVar(&o.faults, "faults", false, "for demonstrations and tests: allow PUT /debug/answer-delay?delay=800ms on --http, which delays all answers")
}

func (o *serverOptions) check() error {
	var c checks
	o.common.check(&c)
	o.etcdOptions.check(&c)
	c.needed("name", o.name)
	o.installationOptions.check(&c)
	o.tlsServerOptions.check(&c)
	o.accessOptions.check(&c, o.tlsServerOptions.ca != "")
	o.listenerOptions.check(&c, o.tlsListen)
	o.doorOptions.check(&c, o.addresses(o.tlsListen))
	o.peers.check(&c)
	if o.capacity < 1 {
		c.fail("capacity", "%d must be at least 1", o.capacity)
	}
	for _, rate := range []struct {
		flag  string
		value float64
	}{{"connect-rate", o.connectRate}, {"drain-rate", o.drainRate}} {
		if rate.value <= 0 {
			c.fail(rate.flag, "%g must be more than 0", rate.value)
		}
	}
	if o.drainFor < 0 {
		c.fail("drain-for", "%v must not be negative", o.drainFor)
	}
	if o.gcPercent < 0 {
		c.fail("gc-percent", "%d must not be negative", o.gcPercent)
	}
	if o.memoryLimit < 0 {
		c.fail("memory-limit", "%d must not be negative", o.memoryLimit)
	}
	return c.err()
}

func (o *serverOptions) run(ctx context.Context) error {
	authenticator, err := o.others()
	if err != nil {
		return fmt.Errorf("--tokens: %w", err)
	}
	config, err := o.rest()
	if err != nil {
		return err
	}
	log, metrics := o.logger(), registry()
	secure, err := o.tlsServerOptions.config(log)
	if err != nil {
		return err
	}
	rbac, err := o.access(o.tlsServerOptions.ca != "", access.Config{
		Kubernetes: config, Namespace: o.namespace, Others: authenticator, Logger: log, Registerer: metrics,
	})
	if err != nil {
		return err
	}
	if rbac != nil {
		authenticator = rbac
	}
	return runPart(ctx, func(ctx context.Context, group *errgroup.Group) error {
		web := o.serveHTTP(ctx, group, metrics)
		records, err := o.open(ctx, log, metrics)
		if err != nil {
			return err
		}
		if err := o.claim(ctx, records); err != nil {
			return err
		}
		presences, err := presences.NewWatched(config, o.installation(), log)
		if err != nil {
			return err
		}
		observer, err := o.peers.witness(records, record.ServerObserver(o.namespace+"/"+o.name), o.namespace, log, metrics)
		if err != nil {
			return err
		}
		c := server.Config{
			Name: o.name, Namespace: o.namespace, Incarnation: incarnation(o.podUID), Zone: o.zone, Node: o.node,
			Capacity: o.capacity, ConnectRate: o.connectRate, DrainFor: o.drainFor, DrainRate: o.drainRate, Loops: o.loops,

			Listen: o.listen, ListenTLS: o.tlsListen, TLS: secure, Advertise: told(o.advertise),
			ListenWebSocket: o.webSocket, ListenWebSocketTLS: o.webSocketTLS, AdvertiseWebSocket: told(o.webSocketAdvertised), WebSocketPing: o.webSocketPing,
			ListenBeats: o.beats, ListenBeatsTLS: o.beatsTLS, AdvertiseBeats: told(o.beatsAdvertised),
			ListenUDP: o.udp, AdvertiseUDP: told(o.udpAdvertise),
			ListenBalanced: o.balanced, ListenBalancedWebSocket: o.balancedWebSocket, ListenBalancedBeats: o.balancedBeats,
			AllowedOrigins: o.allowedOrigins,

			Listeners:             o.doors(o.addresses(o.tlsListen)),
			ConnectionsPerAddress: o.perAddress, MaxConnections: o.connections, SessionsPerPresence: o.perPresence,

			Store: records, Presences: presences, Authenticator: authenticator, Logger: log, Registerer: metrics,
		}
		if observer != nil {
			c.Observes = observer.Identity().BootTime
			group.Go(func() error { return observer.Run(ctx) })
		}
		if o.faults {
			c.Faults = transport.NewFaults()
			faultRoutes(web.ServeMux, c.Faults)
		}
		s, err := server.New(c)
		if err != nil {
			return err
		}
		group.Go(func() error { return memtrim.Keep(ctx, memtrim.Config{Percent: o.gcPercent, Limit: o.memoryLimit}) })
		group.Go(func() error { return presences.Run(ctx) })
		ready := s.Ready
		if rbac != nil {
			group.Go(func() error { return rbac.Run(ctx) })
			ready = func() error { return cmp.Or(s.Ready(), rbac.Ready()) }
		}
		group.Go(func() error { return s.Run(ctx) })
		web.Handle("GET /sessions", s.SessionsHandler())
		web.readyWhen(ready)
		return nil
	})
}

// incarnation identifies this run of the process.
func incarnation(podUID string) string {
	if podUID == "" {
		podUID = fmt.Sprintf("pid-%d", os.Getpid())
	}
	return fmt.Sprintf("%s.%d", podUID, time.Now().UnixNano())
}

// faultRoutes adds the route that delays the server's answers.
func faultRoutes(mux *http.ServeMux, faults *transport.Faults) {
	mux.HandleFunc("PUT /debug/answer-delay", func(w http.ResponseWriter, r *http.Request) {
		delay, err := time.ParseDuration(r.FormValue("delay"))
		if err != nil || delay < 0 || delay > time.Minute {
			http.Error(w, fmt.Sprintf("delay=%q is not a duration from 0s to 1m", r.FormValue("delay")), http.StatusBadRequest)
			return
		}
		faults.SetAnswerDelay(delay)
		fmt.Fprintf(w, "All answers are delayed by %s.\n", delay)
	})
}
