package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/severer/channel"
	"github.com/rollcall-dev/rollcall/severer/memo"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/sampler"
)

// directoryTimeout limits a question to the controller.
const directoryTimeout = 2 * time.Second

var errNoController = errors.New("the severer has no flag --controller, so it can't find the nodes of some callers")

// channelOptions are the flags with which a severer reaches the other severers and the controller.
type channelOptions struct {
	channelTokenFile, controllerURL string
	channelPort                     uint16
}

func (o *channelOptions) addFlags(f *pflag.FlagSet) {
	f.Uint16Var(&o.channelPort, "channel-port", channel.DefaultPort, "TCP `port` on which all severers answer each other")
	f.StringVar(&o.channelTokenFile, "channel-token-file", "/var/run/secrets/rollcall/relay-token",
		"`file` with this pod's token for the audience "+routeAudience+". It is sent to other severers and to the controller")
	f.StringVar(&o.controllerURL, "controller", "", "`URL` of the controllers' HTTP port. They know the nodes of all pods; empty: the severer can only guess them")
}

// severerLinks are a severer's ways to other nodes.
type severerLinks struct {
	channel *channel.Channel
	witness *origin.Witness
	origins *origin.Finder
}

// linkConfig has what connect needs from the severer's other flags.
type linkConfig struct {
	api             *rest.Config
	namespace, node string
	cluster         *sampler.KubeCluster
	tables          origin.TablesConfig
}

// connect sends no request. Call serve once all routes are on the channel.
func (o *channelOptions) connect(cfg linkConfig) (severerLinks, error) {
	config := rest.CopyConfig(cfg.api)
	config.QPS = -1 // clients wait for these requests
	api, err := kubernetes.NewForConfig(config)
	if err != nil {
		return severerLinks{}, fmt.Errorf("creating the client of the Kubernetes API: %w", err)
	}
	token := cachedToken(o.channelTokenFile)
	others := channel.New(channel.Config{API: api, Namespace: cfg.namespace, Token: token, Audience: routeAudience, Port: o.channelPort})
	witness := origin.NewWitness(origin.WitnessConfig{
		Tables: origin.NewTables(cfg.tables), PodAt: cfg.cluster.PodAt,
		APIServerClusterIP: apiServerService().Addr(), APIServers: sampler.APIServers(api, apiServerService()),
	})
	channel.HandleCalls(others, origin.Path, func(ctx context.Context, _ string, flows []origin.Flow) ([]origin.Testimony, error) {
		return witness.Testify(ctx, flows)
	})
	directory := &http.Client{Timeout: directoryTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	inquiry := origin.NewInquiry(origin.InquiryConfig{
		Node: cfg.node, Witness: witness, GuessNode: cfg.cluster.GuessNode,
		Ask: func(ctx context.Context, node string, flows []origin.Flow) (answers []origin.Testimony, err error) {
			err = others.Call(ctx, node, origin.Path, flows, &answers)
			return answers, err
		},
		LookUpPods: func(ctx context.Context, addresses []netip.Addr) (map[netip.Addr]string, error) {
			if o.controllerURL == "" {
				return nil, errNoController
			}
			secret, err := token(ctx)
			if err != nil {
				return nil, err
			}
			return kube.AskNodeDirectory(ctx, directory, o.controllerURL, secret, addresses)
		},
	})
	return severerLinks{others, witness, origin.NewFinder(inquiry)}, nil
}

// serve answers the other severers until ctx ends.
func (o *channelOptions) serve(ctx context.Context, group *errgroup.Group, c *channel.Channel) error {
	address := ":" + strconv.Itoa(int(o.channelPort))
	var config net.ListenConfig
	config.SetMultipathTCP(false) // like the other listeners
	listener, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return wrapListenError("channel-port", address, err)
	}
	group.Go(func() error { return c.Serve(ctx, listener) })
	return nil
}

// apiServerService returns the cluster IP and the port of the API server. The kubelet sets this variable. Where it holds
// a name, as on AKS, the result is zero.
func apiServerService() netip.AddrPort {
	const port = 443
	address, _ := netip.ParseAddr(os.Getenv("KUBERNETES_PORT_443_TCP_ADDR"))
	return netip.AddrPortFrom(address, port)
}

// cachedToken reads a token's file only every few seconds, because each handover needs the token. The kubelet renews it
// minutes before it expires.
func cachedToken(file string) func(context.Context) (string, error) {
	tokens := memo.New(1, 10*time.Second, func(ctx context.Context, file string) (string, error) { return client.TokenFile(file)(ctx) })
	return func(ctx context.Context) (string, error) { return tokens.Get(ctx, file) }
}
