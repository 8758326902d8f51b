package sampler

import (
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// orderSpy is a sever.Sweeper that keeps the last order.
type orderSpy struct {
	order atomic.Pointer[v1alpha1.SweepOrder]
}

func (*orderSpy) Forget(*v1alpha1.Failover) {}
func (s *orderSpy) Follow(fo *v1alpha1.Failover) {
	if fo.Status.Node != nil {
		s.order.Store(fo.Status.Node.Sweep)
	}
}

type failoverWatchCounter struct {
	http.RoundTripper
	watches *atomic.Int32
}

func (c failoverWatchCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := c.RoundTripper.RoundTrip(r)
	if err == nil && response.StatusCode == http.StatusOK && strings.HasSuffix(r.URL.Path, "/failovers") && r.URL.Query().Has("watch") {
		c.watches.Add(1)
	}
	return response, err
}

func TestSamplerAndSevererShareOneWatchOfFailovers(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	cp, sweeper, watches := controlplane.ForTest(t), &orderSpy{}, &atomic.Int32{}
	namespace, config := cp.CreateNamespace(t, "shared"), cp.AdminConfig()
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return failoverWatchCounter{next, watches} })
	k, err := NewCluster(config, v1alpha1.Installation{Namespace: namespace, LabelledOnly: true}, "shared-here")
	must(err)
	severer, err := sever.New(sever.Config{
		RestConfig: config, Node: "shared-here", Namespace: namespace, Namespaces: t.TempDir(), Followed: k, Sweeper: sweeper,
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	must(err)
	harness.Start(t, severer)
	harness.Start(t, k)
	harness.Eventually(t, "the severer is ready", func() bool { return severer.Ready() == nil })

	api, err := kube.New(cp.AdminConfig())
	must(err)
	fo := &v1alpha1.Failover{Namespace: namespace, Name: "dead", Spec: v1alpha1.FailoverSpec{Presence: "nodes", Server: "dead", Scope: v1alpha1.ScopeNode, Reason: v1alpha1.FailoverDead}}
	must(api.Create(t.Context(), fo))
	for _, reason := range []string{v1alpha1.ReasonMoving, v1alpha1.ReasonRecovered} {
		fo.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: reason, LastTransitionTime: metav1.Now()}}
		fo.Status.Node = &v1alpha1.NodeFailoverStatus{Sweep: &v1alpha1.SweepOrder{Round: 1, Addresses: []string{"10.0.0.1"}, RenewedAt: metav1.NowMicro()}}
		must(api.Status().Update(t.Context(), fo))
		harness.Eventually(t, "both know the Failover with the reason "+reason, func() bool {
			return sweeper.order.Load() != nil && k.Moving(types.NamespacedName{Namespace: namespace, Name: "nodes"}) == (reason == v1alpha1.ReasonMoving)
		})
	}
	if watches.Load() != 1 {
		t.Errorf("got %d watches of Failovers, want one", watches.Load())
	}
}

func TestTheAPIServerSendsNoFailoversOfOtherShards(t *testing.T) {
	t.Parallel()
	cp, node := controlplane.ForTest(t), strings.Repeat("long.", 40)+"name"
	namespace := cp.CreateNamespace(t, "shards")
	k, err := NewCluster(cp.AdminConfig(), v1alpha1.Installation{Namespace: namespace, LabelledOnly: true}, node)
	if err != nil {
		t.Fatal(err)
	}
	harness.Start(t, k)
	api, err := kube.New(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	create := func(name string, labels map[string]string) types.NamespacedName {
		fo := &v1alpha1.Failover{Namespace: namespace, Name: name, Labels: labels, Spec: v1alpha1.FailoverSpec{Presence: "web", Server: name}}
		if err := api.Create(t.Context(), fo); err != nil {
			t.Fatal(err)
		}
		return types.NamespacedName{Namespace: namespace, Name: name}
	}
	isCached := func(key types.NamespacedName) bool {
		return k.nodeLocalCache.Get(t.Context(), key, &v1alpha1.Failover{}) == nil
	}
	other := create("other", map[string]string{pods.NodeShardLabel: pods.NodeShardOf("dead")})
	own, unlabelled := create("own", map[string]string{pods.NodeShardLabel: pods.NodeShardOf(node)}), create("unlabelled", nil)
	harness.Eventually(t, "the severer has the Failover of its shard, and that without one", func() bool { return isCached(own) && isCached(unlabelled) })
	if isCached(other) { // a watch keeps the order of the writes
		t.Error("the severer has the Failover of another shard")
	}
}
