package guard

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func pod(namespace string, changes ...func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{
		Namespace: namespace, UID: types.UID(namespace),
		Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIPs: []corev1.PodIP{{IP: "10.0.0.5"}, {IP: "fd00::5"}}},
	}
	for _, change := range changes {
		change(p)
	}
	return p
}

func ended(p *corev1.Pod)       { p.Status.Phase = corev1.PodFailed }
func terminating(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{} }
func hostNetwork(p *corev1.Pod) { p.Spec.HostNetwork = true }

// replica makes a pod one of the agents' DaemonSet, with the given address.
func replica(address string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.UID, p.Status.PodIPs = types.UID(address), []corev1.PodIP{{IP: address}}
		p.OwnerReferences = []metav1.OwnerReference{{UID: "agents", Controller: new(true)}}
	}
}

func podCaller(address string, pods ...*corev1.Pod) caller {
	return identify(netip.MustParseAddr(address), slices.Values(pods))
}

func TestDirectRequestsNeedAReader(t *testing.T) {
	list, err := ParseReaders("monitoring, 10.8.0.0/16,10.9.0.1,fd01::/64,")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name   string
		caller caller
		add    string // what the refusal says to add; empty if there is none
	}{
		{"port-forward", podCaller("127.0.0.1"), ""},
		{"port-forward over IPv6", podCaller("::1"), ""},
		{"a sidecar that forwards for others", podCaller("127.0.0.6"), "127.0.0.6"},
		{"a listed network", podCaller("10.8.1.1"), ""},
		{"a listed address on a socket for both families", podCaller("::ffff:10.9.0.1"), ""},
		{"the neighbour of a listed address", podCaller("10.9.0.2"), "10.9.0.2"},
		{"a listed IPv6 network", podCaller("fd01::7%eth0"), ""},
		{"a reader", podCaller("10.0.0.5", pod("monitoring")), ""},
		{"a reader's second address", podCaller("fd00::5", pod("monitoring")), ""},
		{"a stranger", podCaller("10.0.0.5", pod("default")), "default"},
		{"a stranger's second address", podCaller("fd00::5", pod("default")), "default"},
		{"a pod whose status lacks its address", podCaller("10.0.0.6", pod("monitoring")), "10.0.0.6"},
		{"the address of a reader that has ended", podCaller("10.0.0.5", pod("monitoring", ended)), "10.0.0.5"},
		{"the address of a terminating reader", podCaller("10.0.0.5", pod("monitoring", terminating)), "10.0.0.5"},
		{"a reader with the address of a stranger that has ended", podCaller("10.0.0.5", pod("default", ended), pod("monitoring")), ""},
		{"a reader with the address of a terminating stranger", podCaller("10.0.0.5", pod("default", terminating), pod("monitoring")), ""},
		{"an address that a reader and a stranger claim", podCaller("10.0.0.5", pod("default"), pod("monitoring")), "10.0.0.5"},
		{"the node of a reader with hostNetwork", podCaller("10.0.0.5", pod("monitoring", hostNetwork)), "10.0.0.5"},
	} {
		t.Run(c.name, func(t *testing.T) {
			action, refusal := decide(request{Caller: c.caller}, list, searches{})
			if c.add == "" && action != actionAnswer || c.add != "" && (action != actionRefuse || !strings.Contains(refusal, "add "+c.add+" to the Helm value")) {
				t.Errorf("got the action %d, %q", action, refusal)
			}
		})
	}
}

func TestOnlyASearchIdentifiesTheAPIServer(t *testing.T) {
	start := time.Unix(1000, 0)
	node, agent, stranger := podCaller("10.1.0.1"), podCaller("10.0.0.5", pod("kube-system")), podCaller("10.0.0.9")
	found := searches{}.With(search{EndedAt: start, Found: []caller{node, agent, podCaller("10.2.0.1", pod("kube-system", replica("10.2.0.1")))}})
	failed := found.With(search{EndedAt: start.Add(time.Minute), Failure: "it has no permission"})
	for _, c := range []struct {
		name     string
		searches searches
		request  request
		after    time.Duration
		want     action
		refusal  string
	}{
		{"the first request starts a search", searches{}, request{Caller: node, ClaimsProxy: true}, 0, actionSearchFirst, ""},
		{"a partial search rules nobody out", searches{}.With(search{EndedAt: start, Found: []caller{agent}, IsPartial: true}), request{Caller: node, ClaimsProxy: true}, 0, actionSearchFirst, ""},
		{"an address that was found is answered", found, request{Caller: node, ClaimsProxy: true}, time.Minute, actionAnswer, ""},
		{"a pod that was found is answered", found, request{Caller: agent, ClaimsProxy: true}, time.Minute, actionAnswer, ""},
		{"so are its replicas", found, request{Caller: podCaller("10.2.0.2", pod("kube-system", replica("10.2.0.2"))), ClaimsProxy: true}, time.Minute, actionAnswer, ""},
		{"a pod of another namespace is no replica", found, request{Caller: podCaller("10.2.0.2", pod("default", replica("10.2.0.2"))), ClaimsProxy: true}, time.Minute, actionSearchFirst, ""},
		{"pods without a workload are no replicas", found, request{Caller: podCaller("fd00::5", pod("kube-system")), ClaimsProxy: true}, time.Minute, actionSearchFirst, ""},
		{"another program at that address is refused", found, request{Caller: node}, 0, actionRefuse, "not through the API server"},
		{"an old result expires", found, request{Caller: node, ClaimsProxy: true}, sightingLifetime, actionSearchFirst, ""},
		{"the result expires when the pod ends", found, request{Caller: podCaller("10.0.0.5", pod("kube-system", ended)), ClaimsProxy: true}, time.Minute, actionSearchFirst, ""},
		{"the result expires when another pod has the address", found, request{Caller: podCaller("10.0.0.5", pod("kube-system"), pod("default")), ClaimsProxy: true}, time.Minute, actionSearchFirst, ""},
		{"an address that wasn't found gets another try", found, request{Caller: stranger, ClaimsProxy: true}, 0, actionRepeat, ""},
		{"it is refused after the last try", found, request{Caller: stranger, ClaimsProxy: true, Repeats: maxRepeats}, minSearchInterval / 2, actionRefuse, "doesn't know as the API server"},
		{"a failed search admits nobody", failed, request{Caller: stranger, ClaimsProxy: true}, time.Minute, actionRefuse, "because it has no permission"},
		{"a failed search keeps earlier results", failed, request{Caller: node, ClaimsProxy: true}, time.Minute, actionAnswer, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.request.ArrivedAt = start.Add(c.after)
			if action, refusal := decide(c.request, Readers{}, c.searches); action != c.want || !strings.Contains(refusal, c.refusal) {
				t.Errorf("got the action %d, %q, want %d, %q", action, refusal, c.want, c.refusal)
			}
		})
	}
}

func TestParseNamesInvalidEntry(t *testing.T) {
	for _, entry := range []string{"team-*", "Monitoring", "10.0.0.0/33", "10.0.0", "shop/web", "10.0.0.1:80"} {
		if _, err := ParseReaders("shop," + entry); err == nil || !strings.Contains(err.Error(), entry) {
			t.Errorf("%s: got %v", entry, err)
		}
	}
}
