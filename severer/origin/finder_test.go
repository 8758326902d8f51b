package origin

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const patience = 250 * time.Millisecond

var calledPod, service = netip.MustParseAddrPort("10.0.1.1:80"), netip.MustParseAddrPort("10.96.0.1:80")

// fakeNode has the tables and the pods of a node. The tests of Tables use the kernel's.
type fakeNode struct {
	destinations map[netip.AddrPort]netip.AddrPort // by Flow.Remote
	pods         map[netip.Addr]*corev1.Pod
	own, watcher netip.Addr
	problem      error
	isSilent     atomic.Bool
}

func (n *fakeNode) Destinations(_ context.Context, flows []Flow) (all []netip.AddrPort, _ error) {
	for _, f := range flows {
		all = append(all, n.destinations[f.Remote])
	}
	return all, nil
}

func (n *fakeNode) HasAddress(a netip.Addr) bool              { return a == n.own }
func (n *fakeNode) Problem(context.Context, netip.Addr) error { return n.problem }

func (n *fakeNode) IsConnectedTo(_ context.Context, pod netip.Addr, _ []netip.AddrPort) (bool, error) {
	return pod == n.watcher, nil
}

func (n *fakeNode) witness() *Witness {
	return NewWitness(WitnessConfig{
		Tables: n, PodAt: func(a netip.Addr) *corev1.Pod { return n.pods[a] },
		APIServers: func(context.Context) ([]netip.AddrPort, error) { return nil, nil },
	})
}

// fakeCluster has the nodes 1 to 3. Node n has the range 10.0.n.0/24, and the address 192.168.0.n. The called pod is on
// node 1.
type fakeCluster struct {
	*Finder
	nodes        map[string]*fakeNode
	directoryErr error

	mu    sync.Mutex
	asked []string
}

func newFakeCluster() *fakeCluster {
	c := &fakeCluster{nodes: map[string]*fakeNode{}}
	var agents []corev1.Pod
	for _, n := range []string{"1", "2", "3"} {
		c.nodes[n] = &fakeNode{destinations: map[netip.AddrPort]netip.AddrPort{}, pods: map[netip.Addr]*corev1.Pod{}, own: netip.MustParseAddr("192.168.0." + n)}
		agents = append(agents, corev1.Pod{Spec: corev1.PodSpec{NodeName: n}, Status: corev1.PodStatus{HostIP: "192.168.0." + n, PodIPs: []corev1.PodIP{{IP: "10.0." + n + ".2"}}}})
	}
	c.Finder = NewFinder(NewInquiry(InquiryConfig{Node: "1", Witness: c.nodes["1"].witness(), GuessNode: NewNeighbourhoods(agents).Guess, Ask: c.ask, LookUpPods: c.lookUpPods}))
	return c
}

func (c *fakeCluster) note(who string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked = append(c.asked, who)
}

func (c *fakeCluster) ask(ctx context.Context, node string, flows []Flow) ([]Testimony, error) {
	if c.note(node); c.nodes[node].isSilent.Load() {
		<-ctx.Done()
		return nil, errors.New("no answer")
	}
	return c.nodes[node].witness().Testify(ctx, flows)
}

func (c *fakeCluster) lookUpPods(_ context.Context, addresses []netip.Addr) (map[netip.Addr]string, error) {
	c.note("controller")
	found := map[netip.Addr]string{}
	for name, n := range c.nodes {
		for _, a := range addresses {
			if n.pods[a] != nil && c.directoryErr == nil {
				found[a] = name
			}
		}
	}
	return found, c.directoryErr
}

// connect makes a connection that leaves a node with an address. The called pod's node sees only its own translations.
func (c *fakeCluster) connect(node, address string, to netip.AddrPort) Flow {
	local := c.nodes["1"].destinations
	f := Flow{Local: calledPod, Remote: netip.MustParseAddrPort(fmt.Sprint(address, ":", 30000+len(local)))}
	local[f.Remote] = calledPod
	if n := c.nodes[node]; n != nil {
		n.destinations[f.Remote] = to
		if a := f.Remote.Addr(); a != n.own && n.pods[a] == nil {
			n.pods[a] = &corev1.Pod{}
		}
	}
	return f
}

func TestTheCallersNodeIsAsked(t *testing.T) {
	nodePort, direct := netip.MustParseAddrPort("192.168.0.3:30080"), Origin{Destination: calledPod, Caller: Workload}
	for name, c := range map[string]struct {
		node, address string
		to            netip.AddrPort
		want          Origin
		wantAsked     []string
	}{
		"a Service's client on the same node": {"1", "10.0.1.9", service, Origin{Destination: service}, nil},
		"a direct caller on the same node":    {"1", "10.0.1.9", calledPod, direct, nil},
		"a Service's client on another node":  {"2", "10.0.2.9", service, Origin{Destination: service}, []string{"2"}},
		"a direct caller on another node":     {"3", "10.0.3.9", calledPod, direct, []string{"3"}},
		"a node port":                         {"3", "192.168.0.3", nodePort, Origin{Destination: nodePort}, []string{"3"}},
		"a program on another node":           {"3", "192.168.0.3", calledPod, Origin{Destination: calledPod, Caller: Node}, []string{"3"}},
		"a network without ranges":            {"3", "10.0.2.9", service, Origin{Destination: service}, []string{"2", "controller", "3"}},
		"an address far from all agents":      {"3", "172.16.0.1", service, Origin{Destination: service}, []string{"controller", "3"}},
		"a caller outside the cluster":        {"", "192.0.2.1", calledPod, Origin{Destination: calledPod, Caller: Outside}, []string{"controller"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newFakeCluster()
			got := cluster.Find(t.Context(), []Flow{cluster.connect(c.node, c.address, c.to)}, patience)
			if got[0] != c.want || !slices.Equal(cluster.asked, c.wantAsked) {
				t.Errorf("%s: got %+v from %v, want %+v from %v", name, got[0], cluster.asked, c.want, c.wantAsked)
			}
		})
	}
}

func TestEachNodeIsAskedOnceForAllItsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster()
		var flows []Flow
		for i := range 1000 {
			flows = append(flows, c.connect("3", fmt.Sprint("10.0.2.", 10+i%100), service))
		}
		for range 10 {
			c.Find(t.Context(), flows, patience)
			pass(time.Second)
		}
		c.Find(t.Context(), []Flow{c.connect("3", "10.0.2.10", service)}, patience)
		if want := []string{"2", "controller", "3", "3"}; !slices.Equal(c.asked, want) {
			t.Errorf("the Finder has asked %v, want %v", c.asked, want)
		}
		if pass(2 * resultLifetime); len(c.results) > 0 || c.upkeep != nil {
			t.Errorf("an unused Finder keeps %d results, or its timer", len(c.results))
		}
	})
}

func TestASilentNodeDelaysFewRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := newFakeCluster(), time.Now()
		c.nodes["2"].isSilent.Store(true)
		flows := []Flow{c.connect("3", "10.0.3.9", service)}
		var got []Origin
		for range 100 {
			flows = append(flows, c.connect("2", "10.0.2.9", service))
			got = c.Find(t.Context(), flows, patience)
			pass(100 * time.Millisecond)
		}
		if waited := time.Since(began) - 10*time.Second; waited > 6*patience || got[0].Destination != service || got[1].Problem == "" {
			t.Errorf("got %+v after waiting for %v", got[:2], waited)
		}
		c.nodes["2"].isSilent.Store(false)
		for range 20 {
			got = c.Find(t.Context(), flows, patience)
			pass(time.Second)
		}
		if got[1].Destination != service {
			t.Errorf("got %+v after the node has come back", got[1])
		}
		pass(lookupTimeout)
	})
}

func TestACallerIsNotCalledDirectOnWeakEvidence(t *testing.T) {
	for name, spoil := range map[string]func(*fakeCluster){
		"its node has a proxy that can't be read": func(c *fakeCluster) { c.nodes["3"].problem = errors.New("an unknown proxy") },
		"the controller doesn't answer":           func(c *fakeCluster) { c.directoryErr = errors.New("refused") },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster()
			spoil(c)
			if got := c.Find(t.Context(), []Flow{c.connect("3", "172.16.0.1", calledPod)}, patience)[0]; got.Destination.IsValid() || got.Problem == "" {
				t.Errorf("%s: got %+v, want only the cause", name, got)
			}
		})
	}
}

func TestAWitnessDescribesItsCallers(t *testing.T) {
	c := newFakeCluster()
	flows := []Flow{c.connect("2", "10.0.2.7", calledPod), c.connect("2", "10.0.2.8", calledPod), c.connect("2", "10.0.2.9", calledPod)}
	n := c.nodes["2"]
	n.watcher = flows[0].Remote.Addr()
	n.pods[flows[1].Remote.Addr()].Labels = map[string]string{"gateway.networking.k8s.io/gateway-name": "shop"}
	n.pods[flows[2].Remote.Addr()].OwnerReferences = []metav1.OwnerReference{{UID: "db", Controller: new(true)}}
	got, err := n.witness().Testify(t.Context(), flows)
	gateway := Testimony{Destination: calledPod, Caller: PossibleGateway}
	if want := []Testimony{gateway, gateway, {Destination: calledPod, Caller: Workload, Owner: "db"}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v and the error %v, want %+v", got, err, want)
	}
}

// pass lets the time of a synctest bubble pass, and its goroutines finish their work.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
