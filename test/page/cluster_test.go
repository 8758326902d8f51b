package page

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// fakeCluster answers the plugin in place of an API server, a controller and the severers of three nodes. A real
// cluster with a hundred Services that call each other is too large for a test.
type fakeCluster struct {
	// mu guards all fields once the page is open.
	mu       sync.Mutex
	services map[string]*fakeService // by "namespace/name"
	pods     []*fakePod
	// onlyNamespace restricts the user to the role view in one namespace, unless it is empty.
	onlyNamespace   string
	deadNodes       []explain.Member
	lacksController bool
	apiServer       *httptest.Server
}

type fakeService struct {
	presence v1alpha1.Presence
	pods     []*fakePod
}

type fakePod struct {
	explain.Pod
	// ipv6 is its second address.
	ipv6     netip.Addr
	requests wire.TrafficSummary
	callers  []netip.Addr
}

func (p *fakePod) shortName() string { return filepath.Base(p.Name) }

// add adds a healthy Service, which the given Services call. The caller "" is a load balancer.
func (c *fakeCluster) add(key string, replicas int, perSecond, p90Millis float64, callers ...string) {
	namespace, name, _ := strings.Cut(key, "/")
	s := &fakeService{presence: v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name + ".derived", Labels: map[string]string{v1alpha1.DerivedLabel: "true"}},
		Spec:       v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: name, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic}}},
		Status: v1alpha1.PresenceStatus{
			Subject: v1alpha1.SubjectServers, Mode: "Automatic", Counts: v1alpha1.PresenceCounts{Members: int32(replicas), Alive: int32(replicas)},
			FromService: &v1alpha1.ServiceSettings{Service: name, Selector: map[string]string{"app": name}, Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}},
			Conditions: []metav1.Condition{
				{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging},
				{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonAllAlive},
			},
		},
	}}
	if replicas == 1 {
		s.presence.Status.Reason = v1alpha1.ReasonOnlyServer
	}
	var addresses []netip.Addr
	for _, caller := range callers {
		if caller == "" {
			addresses = append(addresses, netip.MustParseAddr("192.0.2.1"))
			continue
		}
		for _, p := range c.services[caller].pods {
			addresses = append(addresses, netip.MustParseAddr(p.IP))
		}
	}
	for i := range replicas {
		n, share := len(c.pods), perSecond/float64(replicas)
		p := &fakePod{
			Name: fmt.Sprintf("%s-%05x", key, crc32.ChecksumIEEE(fmt.Append(nil, key, i))>>12), State: "Alive",
			Presence: key + ".derived", Node: fmt.Sprint("node", n%3+1), IP: fmt.Sprintf("10.0.%d.%d", n/250, n%250+1), Clients: 2,
			ipv6: netip.MustParseAddr(fmt.Sprintf("fd00::%x", n+1)), callers: addresses,
			requests: wire.TrafficSummary{PerSecond: share, Ended: uint64(10 * share), P50Millis: p90Millis / 2, P90Millis: p90Millis},
		}
		s.pods, c.pods = append(s.pods, p), append(c.pods, p)
	}
	if c.services == nil {
		c.services = map[string]*fakeService{}
	}
	c.services[key] = s
}

// slowDown makes the first pod of the first Service slow. The first pod of each further Service waits for that of the
// one before. It returns the name of the culprit.
func (c *fakeCluster) slowDown(chain ...string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	since := metav1.NewMicroTime(time.Now().Add(-4 * time.Second))
	for i, key := range chain {
		s := c.services[key]
		pod, status := s.pods[0], &s.presence.Status
		pod.requests.P50Millis, pod.requests.P90Millis, pod.requests.Waiting = float64(790+10*i), float64(820+20*i), 9+i
		troubled := v1alpha1.TroubledPod{Name: pod.shortName(), Symptom: v1alpha1.SymptomSlow, Since: since}
		healthy := metav1.Condition{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonSlowAnswers}
		if i == 0 {
			pod.Slow, pod.Out, troubled.OutOfService = true, true, true
			troubled.Message = "Its clients wait 790 ms, and those of its peers 6 ms."
		} else {
			callee := c.services[chain[i-1]]
			troubled.WaitsFor = &v1alpha1.Callee{Namespace: callee.presence.Namespace, Presence: callee.presence.Name, Service: callee.presence.Spec.Servers.Service}
			if callee.presence.Namespace == s.presence.Namespace {
				troubled.WaitsFor.Pod = callee.pods[0].shortName()
			}
			pod.State, healthy.Status, healthy.Reason = "Suspect", metav1.ConditionFalse, v1alpha1.ReasonWaitsForCallee
			pod.requests.Failed, pod.requests.Abandoned = pod.requests.Ended/8, pod.requests.Ended/8
			status.NotAlive = []v1alpha1.MemberStatus{{Name: troubled.Name, State: pod.State, Since: since}}
		}
		status.Reason, status.TroubledPods = healthy.Reason, []v1alpha1.TroubledPod{troubled}
		meta.SetStatusCondition(&status.Conditions, healthy)
	}
	return c.services[chain[0]].pods[0].shortName()
}

// serve returns the address of the page of the real plugin, which looks at this cluster.
func (c *fakeCluster) serve(t *testing.T) string {
	t.Helper()
	return startUI(t, c.start(t))
}

// start returns the kubeconfig of this cluster.
func (c *fakeCluster) start(t testing.TB) string {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "status": {"allowed": %t}}`, c.onlyNamespace == "")
	})
	handle := func(pattern string, respond func(*http.Request) any) {
		mux.HandleFunc("GET "+pattern, func(w http.ResponseWriter, r *http.Request) {
			c.mu.Lock()
			defer c.mu.Unlock()
			w.Header().Set("Content-Type", "application/json")
			if c.onlyNamespace == "" || r.PathValue("namespace") == c.onlyNamespace {
				_ = json.NewEncoder(w).Encode(respond(r))
				return
			}
			status := apierrors.NewForbidden(corev1.Resource(filepath.Base(r.URL.Path)), "", os.ErrPermission).ErrStatus
			status.APIVersion, status.Kind = "v1", "Status"
			w.WriteHeader(http.StatusForbidden)
			_ = json.NewEncoder(w).Encode(status)
		})
	}
	for _, scope := range []string{"", "/namespaces/{namespace}"} {
		handle("/apis/rollcall.dev/v1alpha1"+scope+"/presences", c.listPresences)
		handle("/apis/rollcall.dev/v1alpha1"+scope+"/failovers", func(*http.Request) any { return v1alpha1.FailoverList{} })
	}
	handle("/apis/rollcall.dev/v1alpha1/namespaces/{namespace}/presences/{name}", func(r *http.Request) any {
		return c.services[r.PathValue("namespace")+"/"+strings.TrimSuffix(r.PathValue("name"), ".derived")].presence
	})
	handle("/api/v1/namespaces/{namespace}/pods", c.listPods)
	handle("/api/v1/namespaces/{namespace}/pods/{pod}", getPod)
	handle("/api/v1/namespaces/{namespace}/services", c.listServices)
	handle("/api/v1/namespaces/{namespace}/pods/{pod}/proxy"+explain.OverviewPath, c.overview)
	handle("/api/v1/namespaces/{namespace}/pods/{pod}/proxy"+wire.TrafficPath, c.trafficOfNodes)
	c.apiServer = httptest.NewServer(mux)
	t.Cleanup(c.apiServer.Close)
	kubeconfig := filepath.Join(t.TempDir(), "config")
	const format = `{current-context: example, contexts: [{name: example, context: {cluster: example, namespace: shop}}], clusters: [{name: example, cluster: {server: %q}}]}`
	if err := os.WriteFile(kubeconfig, fmt.Appendf(nil, "---\n"+format, c.apiServer.URL), 0o600); err != nil {
		t.Fatal(err)
	}
	return kubeconfig
}

func (c *fakeCluster) listPresences(r *http.Request) any {
	var list v1alpha1.PresenceList
	for _, s := range c.services {
		if namespace := r.PathValue("namespace"); namespace == "" || namespace == s.presence.Namespace {
			list.Items = append(list.Items, s.presence)
		}
	}
	slices.SortFunc(list.Items, func(a, b v1alpha1.Presence) int {
		return strings.Compare(a.Namespace+"/"+a.Name, b.Namespace+"/"+b.Name)
	})
	return list
}

// listPods lists the pods of an application, or else one of Rollcall's. A severer has the name of its node.
func (c *fakeCluster) listPods(r *http.Request) any {
	list, namespace := corev1.PodList{APIVersion: "v1", Kind: "PodList"}, r.PathValue("namespace")
	if r.URL.Query().Has("labelSelector") && !c.lacksController {
		name := "controller"
		if node, ok := strings.CutPrefix(r.URL.Query().Get("fieldSelector"), "spec.nodeName="); ok {
			name = node
		}
		list.Items = []corev1.Pod{{
			Namespace: namespace, Name: name, Labels: map[string]string{"app.kubernetes.io/component": "controller"},
			Status: corev1.PodStatus{Phase: corev1.PodRunning},
		}}
	}
	for _, p := range c.pods {
		if name, ok := strings.CutPrefix(p.Name, namespace+"/"); ok {
			list.Items = append(list.Items, corev1.Pod{
				Namespace: namespace, Name: name, Labels: labelsOf(name), Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: p.IP}, {IP: p.ipv6.String()}}},
			})
		}
	}
	return list
}

func (c *fakeCluster) listServices(r *http.Request) any {
	list := corev1.ServiceList{APIVersion: "v1", Kind: "ServiceList"}
	for _, s := range c.services {
		if p := &s.presence; p.Namespace == r.PathValue("namespace") {
			list.Items = append(list.Items, corev1.Service{Namespace: p.Namespace, Name: p.Spec.Servers.Service, Spec: corev1.ServiceSpec{Selector: p.Status.FromService.Selector}})
		}
	}
	return list
}

// getPod returns a pod of an application.
func getPod(r *http.Request) any {
	return corev1.Pod{Namespace: r.PathValue("namespace"), Name: r.PathValue("pod"), Labels: labelsOf(r.PathValue("pod"))}
}

// labelsOf returns the label that the Service of a pod selects.
func labelsOf(pod string) map[string]string {
	return map[string]string{"app": pod[:strings.LastIndex(pod, "-")]}
}

func (c *fakeCluster) overview(*http.Request) any {
	o := explain.Overview{At: time.Now(), Leading: true, Zones: []explain.Zone{{Nodes: 3, NotAlive: c.deadNodes}}}
	for _, p := range c.pods {
		o.Pods = append(o.Pods, p.Pod)
	}
	return o
}

func (c *fakeCluster) trafficOfNodes(r *http.Request) any {
	byNode := map[string]wire.NodeTraffic{}
	for node := range strings.SplitSeq(r.FormValue("nodes"), ",") {
		byNode[node] = wire.NodeTraffic{Pods: map[string]wire.TrafficSummary{}, Callers: map[string][]netip.Addr{}}
	}
	for _, p := range c.pods {
		if report, isAsked := byNode[p.Node]; isAsked {
			report.Pods[p.Name], report.Callers[p.Name] = p.requests, p.callers
		}
	}
	return byNode
}

// threeTiers has one Service in each tier.
func threeTiers() *fakeCluster {
	c := &fakeCluster{}
	c.add("shop/frontend", 3, 120, 31, "")
	c.add("shop/checkout", 3, 120, 22, "shop/frontend")
	c.add("shop/payment", 3, 120, 12, "shop/checkout")
	return c
}

// webShop has twelve Services, one of them in another namespace.
func webShop() *fakeCluster {
	c := &fakeCluster{}
	c.add("shop/frontend", 3, 240, 48, "")
	c.add("shop/checkout", 3, 36, 35, "shop/frontend")
	c.add("shop/recommendation", 2, 130, 14, "shop/frontend")
	c.add("shop/ads", 1, 110, 3, "shop/frontend")
	c.add("shop/cart", 2, 190, 7, "shop/frontend", "shop/checkout")
	c.add("shop/catalog", 3, 1250, 4, "shop/frontend", "shop/checkout", "shop/recommendation")
	c.add("shop/currency", 2, 640, 3, "shop/frontend", "shop/checkout")
	c.add("shop/payment", 3, 36, 12, "shop/checkout")
	c.add("shop/shipping", 1, 72, 2, "shop/frontend", "shop/checkout")
	c.add("shop/email", 1, 36, 6, "shop/checkout")
	c.add("shop/redis", 1, 260, 0.6, "shop/cart")
	c.add("bank/ledger", 3, 36, 8, "shop/payment")
	return c
}

// hundredServices has tiers of 4, 16, 40 and 40 Services in one namespace.
func hundredServices() *fakeCluster {
	c := &fakeCluster{}
	for i := range 4 {
		c.add(fmt.Sprint("shop/gateway-", i), 3, 900, 60, "")
	}
	for i := range 16 {
		c.add(fmt.Sprint("shop/api-", i), 3, 220, 40, fmt.Sprint("shop/gateway-", i%4))
	}
	for i := range 40 {
		c.add(fmt.Sprint("shop/worker-", i), 2, 90, 20, fmt.Sprint("shop/api-", i%16), fmt.Sprint("shop/api-", i*7%16))
	}
	for i := range 40 {
		c.add(fmt.Sprint("shop/store-", i), 2, 140, 4, fmt.Sprint("shop/worker-", i))
	}
	return c
}
