package cost

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/sampler"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// watcherKind starts the watches of one node's program, and returns when they have begun.
type watcherKind func(ctx context.Context, g *watcherGroup, config *rest.Config, node string)

// watcherGroup is a number of programs, each with its own connection to the API server.
type watcherGroup struct {
	b       *testing.B
	running sync.WaitGroup
	// bytes counts what the API server has sent, with TLS and HTTP/2. sliceWatches is a part of watches.
	bytes, watches, sliceWatches atomic.Int64
}

// startWatchers starts a program on each of the first nodes.
func startWatchers(b *testing.B, admin *rest.Config, kind watcherKind, nodes int) (_ *watcherGroup, stop func()) {
	g := &watcherGroup{b: b}
	ctx, cancel := context.WithCancel(b.Context())
	var starts sync.WaitGroup
	for node := range nodes {
		config := rest.CopyConfig(admin)
		config.Dial = func(dialCtx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(dialCtx, network, address)
			if err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() { conn.Close() })
			return countingConn{conn, &g.bytes}, nil
		}
		transport, err := rest.TransportFor(config)
		must(b, err)
		starts.Go(func() {
			kind(ctx, g, &rest.Config{Host: admin.Host, QPS: -1, Transport: watchCounter{transport, g}}, nodeName(node))
		})
	}
	starts.Wait()
	harness.Eventually(b, "all programs watch EndpointSlices", func() bool { return g.sliceWatches.Load() >= int64(nodes) })
	return g, func() {
		cancel()
		g.running.Wait()
	}
}

func nodeName(n int) string { return fmt.Sprintf("ip-10-0-0-%d.ec2.internal", n) }

type countingConn struct {
	net.Conn
	bytes *atomic.Int64
}

func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

type watchCounter struct {
	next  http.RoundTripper
	group *watcherGroup
}

func (c watchCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := c.next.RoundTrip(r)
	if err == nil && response.StatusCode == http.StatusOK && r.URL.Query().Get("watch") == "true" {
		c.group.watches.Add(1)
		if strings.HasSuffix(r.URL.Path, "/endpointslices") {
			c.group.sliceWatches.Add(1)
		}
	}
	return response, err
}

// realSeverer runs all parts of a severer that read from the API server. Its node has no network namespaces.
func realSeverer(ctx context.Context, g *watcherGroup, config *rest.Config, node string) {
	cluster, err := sampler.NewCluster(config, v1alpha1.Installation{Namespace: ownNamespace}, node)
	if err != nil {
		g.b.Error(err)
		return
	}
	severer, err := sever.New(sever.Config{
		RestConfig: config, Node: node, Namespace: ownNamespace, Namespaces: g.b.TempDir(), Followed: cluster,
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		g.b.Error(err)
		return
	}
	for _, run := range []func(context.Context) error{cluster.Run, severer.Run} {
		g.running.Go(func() {
			if err := run(ctx); err != nil && ctx.Err() == nil {
				g.b.Error(err)
			}
		})
	}
}

// imitatedKubeProxy has the informers of kube-proxy 1.37.1, with its selectors and its content type: see
// ProxyServer.Run in cmd/kube-proxy/app/server.go, and newNodeManager in pkg/proxy/node.go.
func imitatedKubeProxy(ctx context.Context, g *watcherGroup, config *rest.Config, node string) {
	config.ContentType = runtime.ContentTypeProtobuf
	set, err := kubernetes.NewForConfig(config)
	if err != nil {
		g.b.Error(err)
		return
	}
	inform := func(client rest.Interface, resource string, kind runtime.Object, labels, fields string) {
		source := toolscache.NewFilteredListWatchFromClient(client, resource, metav1.NamespaceAll, func(o *metav1.ListOptions) {
			o.LabelSelector, o.FieldSelector = labels, fields
		})
		g.running.Go(func() { toolscache.NewSharedInformer(source, kind, 0).RunWithContext(ctx) })
	}
	inform(set.CoreV1().RESTClient(), "nodes", &corev1.Node{}, "", "metadata.name="+node)
	inform(set.CoreV1().RESTClient(), "services", &corev1.Service{}, "!service.kubernetes.io/service-proxy-name", "spec.clusterIP!=None")
	inform(set.DiscoveryV1().RESTClient(), "endpointslices", &discoveryv1.EndpointSlice{}, "!"+corev1.IsHeadlessService, "")
	inform(set.NetworkingV1().RESTClient(), "servicecidrs", &networkingv1.ServiceCIDR{}, "", "")
}
