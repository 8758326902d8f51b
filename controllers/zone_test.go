package controllers

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/webhook"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// writeProxy counts the writes of a controller by resource. While it is overloaded, it answers all of them with 429,
// except for those of EndpointSlices. It also stands in for the admission policy, which this API server lacks.
type writeProxy struct {
	env *testEnv

	mu           sync.Mutex
	isOverloaded bool
	writes       map[string]int
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func (p *writeProxy) config() *rest.Config {
	paths := request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}
	config := p.env.controlPlane.AdminConfig()
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			info, err := paths.NewRequestInfo(r)
			if err != nil || r.Method == http.MethodGet || r.URL.Query().Has("dryRun") {
				return next.RoundTrip(r)
			}
			if !p.admit(info.Resource) {
				return &http.Response{StatusCode: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"1"}}, Body: io.NopCloser(strings.NewReader("")), Request: r}, nil
			}
			if info.Resource == "endpointslices" {
				defer p.markEndpoints(r.Context(), info.Name)
			}
			return next.RoundTrip(r)
		})
	})
	return config
}

func (p *writeProxy) admit(resource string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isOverloaded && resource != "endpointslices" {
		resource = "refused"
	}
	p.writes[resource]++
	return resource != "refused"
}

// markEndpoints ignores errors, because the controller then writes the slice again.
func (p *writeProxy) markEndpoints(ctx context.Context, name string) {
	var slice discoveryv1.EndpointSlice
	if p.env.api.Get(ctx, client.ObjectKey{Namespace: p.env.namespace, Name: name}, &slice) == nil {
		_ = p.env.api.Update(ctx, webhook.MarkOutOfService(&slice, p.env.namespace))
	}
}

// restart returns the counts since its last call.
func (p *writeProxy) restart(isOverloaded bool) map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	writes := maps.Clone(p.writes)
	p.isOverloaded, p.writes = isOverloaded, map[string]int{}
	return writes
}

// zonedCluster has nodes with one pod of the Service web each. Every third node is in the zone that fails.
type zonedCluster struct {
	*testEnv
	server           *fakeServer // the heartbeat server
	lost             []string
	sessionRevisions map[string]int64
}

func newZonedCluster(env *testEnv, nodes, podsPerSlice int) *zonedCluster {
	z := &zonedCluster{testEnv: env, server: env.serversByPod["server-0"], sessionRevisions: map[string]int64{}}
	env.divertsInSlices = true
	env.createServiceSelecting("web", map[string]string{"app": "web"})
	var endpoints []discoveryv1.Endpoint
	for i := range nodes {
		node, ip := fmt.Sprint(env.namespace, "-node-", i), fmt.Sprint("10.1.0.", i+1)
		if i%3 == 0 {
			z.addNodeOfLostZone(node)
		} else {
			env.addAgentNode(node, agentZones[i%3])
			env.writeSessions(z.server.name(), z.server.record.Incarnation, "nodes", node+":2")
		}
		pod := env.createServicePod(fmt.Sprint("web-", i), node).pod
		pod.Status.PodIP = ip
		if err := env.api.Status().Update(env.t.Context(), pod); err != nil {
			env.t.Fatal(err)
		}
		endpoints = append(endpoints, discoveryv1.Endpoint{Addresses: []string{ip}, TargetRef: &corev1.ObjectReference{UID: pod.UID}})
	}
	for part := range slices.Chunk(endpoints, podsPerSlice) {
		env.create(&discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, Endpoints: part,
			Namespace: env.namespace, GenerateName: "web-",
			Labels: map[string]string{discoveryv1.LabelServiceName: "web", discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}})
	}
	z.setPower(true)
	return z
}

func (z *zonedCluster) addNodeOfLostZone(name string) {
	z.lost = append(z.lost, name)
	for _, o := range []client.Object{
		&corev1.Node{Name: name, Labels: map[string]string{corev1.LabelTopologyZone: "lost"}},
		&coordinationv1.Lease{Namespace: corev1.NamespaceNodeLease, Name: name, Spec: coordinationv1.LeaseSpec{RenewTime: new(metav1.NowMicro())}},
	} {
		z.create(o)
		z.t.Cleanup(func() { _ = z.api.Delete(context.Background(), o) })
	}
}

// setPower writes what the other agents report about the lost zone's nodes. Then it writes the sessions of these nodes
// at once, so that no node is dead before the others.
func (z *zonedCluster) setPower(isOn bool) {
	state, suspicions := wire.NodeDead, map[string]wire.Suspicion{}
	if isOn {
		state = wire.NodeAlive
	}
	for _, node := range z.lost {
		suspicions[node] = wire.Suspicion{State: state, Since: time.Now()}
	}
	for _, r := range z.reportsByNode {
		z.reportSeq++
		r.Seq, r.NodeSuspicions = z.reportSeq, suspicions
		r.Observations = map[string]wire.Observation{
			z.server.name(): {Result: wire.ProbeOK, Address: z.server.record.Address, Incarnation: z.server.record.Incarnation, AnswerTimeMicros: 1000},
		}
		if err := z.store.PutAgentReport(z.t.Context(), r); err != nil {
			z.t.Fatal(err)
		}
	}
	z.writeLostSessions(isOn)
}

func (z *zonedCluster) writeLostSessions(online bool) {
	write := store.SessionWrite{Session: record.Session{
		Server: z.server.name(), Incarnation: z.server.record.Incarnation, Since: time.Now().UnixMilli(), HeartbeatIntervalMillis: 1000, Offline: !online,
	}}
	if online {
		bucket, err := z.store.NewLeaseBucket(z.t.Context(), z.server.name(), z.server.record.Incarnation)
		if err != nil {
			z.t.Fatal(err)
		}
		write.Bucket = bucket.ID
	}
	var writes []store.SessionWrite
	for _, node := range z.lost {
		write.Key, write.Revision = record.SessionKey{Namespace: z.namespace, Presence: "nodes", Client: node + ":0"}, z.sessionRevisions[node]
		writes = append(writes, write)
	}
	done, err := z.store.WriteSessions(z.t.Context(), writes)
	if err != nil {
		z.t.Fatal(err)
	}
	for i, node := range z.lost {
		z.sessionRevisions[node] = done[i].Revision
	}
}

func (z *zonedCluster) countListedPods() (n int) {
	var all discoveryv1.EndpointSliceList
	if err := z.api.List(z.t.Context(), &all, client.InNamespace(z.namespace)); err != nil {
		z.t.Fatal(err)
	}
	for i := range all.Items {
		n += len(cluster.OutOfServicePods(&all.Items[i], z.namespace))
	}
	return n
}

func TestTheClientsOfAZoneLeaveWhileTheAPIServerRefusesAllElse(t *testing.T) {
	const nodes, podsPerSlice = 3 * (maxIndividualLeaseReads + 1), 21
	env := newTestEnv(t, 1)
	z, proxy := newZonedCluster(env, nodes, podsPerSlice), &writeProxy{env: env, writes: map[string]int{}}
	env.createServersPresence(v1alpha1.ModeAdvise)
	env.createNodesPresence(v1alpha1.OnDeadAdvise)
	env.createWebPresence()
	c, stop := env.startControllerAs("one", proxy.config())
	env.waitUntilReady(c)
	env.eventually("all nodes are Alive", func() bool { return env.getPresence("nodes").Status.Counts.Alive >= nodes })

	proxy.restart(true)
	failedAt := time.Now()
	z.setPower(false)
	env.eventually("the pods of the zone are out", func() bool { return z.countListedPods() == len(z.lost) })
	t.Logf("The pods were out after %v", time.Since(failedAt))
	env.consistently("no Failover exists", 2*time.Second, func() bool { return len(env.listFailovers()) == 0 })
	refusing := proxy.restart(false)

	env.eventually("each node has one Failover with an order", func() bool {
		all := env.listFailovers()
		return len(all) == len(z.lost) && !slices.ContainsFunc(all, func(fo v1alpha1.Failover) bool { return fo.Status.Node == nil || fo.Status.Node.Sweep == nil })
	})
	env.eventually("the status counts the dead nodes", func() bool { return int(env.getPresence("nodes").Status.Counts.Dead) == len(z.lost) })
	accepting := proxy.restart(false)
	t.Logf("Writes during the overload: %v. Afterwards: %v", refusing, accepting)
	if got := refusing["endpointslices"] + accepting["endpointslices"]; got != nodes/podsPerSlice {
		t.Errorf("%d slices were written %d times, want once each", nodes/podsPerSlice, got)
	}

	stop()
	z.setPower(true)
	env.startControllerAs("two", proxy.config())
	env.eventually("the next controller puts the pods back", func() bool { return z.countListedPods() == 0 })
}
