package routes

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/origin"
)

const stays, moves, closes = "stays", "moves", "closes"

var (
	podAddress = netip.MustParseAddrPort("10.0.0.1:80")
	clusterIPs = map[string]string{"web": "10.96.0.1", "replicas": "10.96.0.2", "all": "10.96.0.3", "metrics": "10.96.0.4", "names": corev1.ClusterIPNone}
)

// world has pod 1 with a readiness probe every 2 s, and its Tracker.
type world struct {
	*testing.T
	Tracker
	now      time.Time
	current  *corev1.Pod
	services map[string]Service
	settings Settings
	conns    []Conn
	hasMore  bool
	fates    []Fate // one for each connection
}

// newWorld has the Service web with the pods 1, 2 and 3. Connection 0 has come through it.
func newWorld(t *testing.T) *world {
	w := &world{T: t, now: time.Unix(1e9, 0), services: map[string]Service{}, current: &corev1.Pod{
		UID: "1", Labels: map[string]string{"app": "web"},
		Spec:   corev1.PodSpec{NodeName: "here", Containers: []corev1.Container{{ReadinessProbe: &corev1.Probe{PeriodSeconds: 2}}}},
		Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}}},
	}}
	w.setReady(corev1.ConditionTrue)
	w.route("web", "1 2 3")
	w.connect()
	return w
}

func (w *world) spec(service string) *corev1.ServiceSpec {
	if w.services[service].Service == nil {
		w.services[service] = Service{Service: &corev1.Service{
			Name: service,
			Spec: corev1.ServiceSpec{ClusterIP: clusterIPs[service], Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}}},
		}}
	}
	return &w.services[service].Spec
}

// route sets the endpoints of a Service. "2?" is an unready pod, and "2!" a terminating one.
func (w *world) route(service, endpoints string) {
	spec := w.spec(service)
	slice := discoveryv1.EndpointSlice{Ports: []discoveryv1.EndpointPort{{Name: new(spec.Ports[0].Name), Port: new(spec.Ports[0].Port)}}}
	for e := range strings.FieldsSeq(endpoints) {
		endpoint := discoveryv1.Endpoint{
			Addresses: []string{"10.0.0." + e[:1]}, Conditions: discoveryv1.EndpointConditions{Ready: new(len(e) == 1), Terminating: new(e[1:] == "!")},
		}
		if spec.Selector != nil {
			endpoint.TargetRef = &corev1.ObjectReference{UID: types.UID(e[:1])}
		}
		slice.Endpoints = append(slice.Endpoints, endpoint)
	}
	w.services[service] = Service{w.services[service].Service, []discoveryv1.EndpointSlice{slice}}
	w.pass(0)
}

func (w *world) setReady(status corev1.ConditionStatus) {
	w.current.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: status, LastTransitionTime: metav1.NewTime(w.now)}}
}

func (w *world) terminate(endpoints string) {
	w.current.DeletionTimestamp = &metav1.Time{}
	w.route("web", endpoints)
}

func (w *world) turnUnready(endpoints string) {
	w.setReady(corev1.ConditionFalse)
	w.route("web", endpoints)
}

func (w *world) deselect(endpoints string) {
	w.spec("web").Selector["role"] = "primary"
	w.route("web", endpoints)
}

func (w *world) connect() { w.connectThrough("web") }

func (w *world) connectThrough(service string) {
	w.add(origin.Origin{Destination: netip.MustParseAddrPort(clusterIPs[service] + ":80")}, OwnRequests)
}

func (w *world) connectDirectly() {
	w.add(origin.Origin{Destination: podAddress, Caller: origin.Workload}, OwnRequests)
}

func (w *world) add(o origin.Origin, speech Speech) {
	n := len(w.conns)
	flow := origin.Flow{Local: podAddress, Remote: netip.AddrPortFrom(netip.MustParseAddr("10.1.0.1"), uint16(40000+n)), Cookie: uint64(n)}
	w.conns, w.fates = append(w.conns, Conn{Flow: flow, Origin: o, Speech: speech}), append(w.fates, Fate{})
}

// addNames gives the pod a DNS name, as a StatefulSet does.
func (w *world) addNames() {
	w.current.Spec.Hostname, w.current.Spec.Subdomain, w.settings.Callers.HasIdentity = "web-0", "names", true
	w.route("names", "1 2 3")
	w.pass(time.Minute)
}

// pass lets time pass. Like the severer, it scans only if the Tracker asks for that.
func (w *world) pass(d time.Duration) {
	w.now = w.now.Add(d)
	w.Update(w.now, w.current, slices.Collect(maps.Values(w.services))...)
	clear(w.fates)
	if w.NeedsScan() {
		w.fates = w.Scan(w.now, w.settings, w.conns, w.hasMore)
	}
}

// expect lets time pass, and checks the fate of each connection.
func (w *world) expect(seconds float64, want ...Obstacle) {
	w.Helper()
	w.pass(time.Duration(seconds * float64(time.Second)))
	var got []Obstacle
	for _, f := range w.fates {
		switch {
		case f.MayDrain:
			got = append(got, moves)
		case f.MayClose:
			got = append(got, closes)
		case f.Obstacle == "":
			got = append(got, stays)
		default:
			got = append(got, f.Obstacle)
		}
	}
	if !slices.Equal(got, want) {
		w.Errorf("got the fates %v, want %v", got, want)
	}
}

func runWorlds(t *testing.T, stories map[string]func(*world)) {
	for name, story := range stories {
		t.Run(name, func(t *testing.T) { story(newWorld(t)) })
	}
}

func TestClientsMove(t *testing.T) {
	runWorlds(t, map[string]func(*world){
		"from a terminating pod, after the proxies have followed": func(w *world) {
			w.terminate("1! 2! 3")
			w.expect(0.9, stays)
			w.expect(0.1, moves)
		},
		"later, if the cluster's proxies are slow": func(w *world) {
			w.Tracker = Tracker{ProxyDelay: 10 * time.Second}
			w.pass(0)
			w.terminate("1! 2 3")
			w.expect(9.9, stays)
			w.expect(0.1, moves)
			w.connect()
			w.pass(5 * time.Second)
			w.expect(1, moves, moves)
		},
		"from an unready pod, after one more probe, until it returns": func(w *world) {
			w.turnUnready("1? 2 3")
			w.expect(2.9, stays)
			w.expect(0.1, moves)
			w.route("web", "1 2 3")
			w.expect(0, stays)
			if w.NeedsScan() {
				w.Errorf("want no more scans")
			}
		},
		"from a former primary, except those of its other Services": func(w *world) {
			w.route("all", "1 2 3")
			w.connectThrough("all")
			w.route("replicas", "1 3")
			w.deselect("2")
			w.connectThrough("replicas")
			w.expect(1, moves, stays, stays)
		},
		"from a StatefulSet's pod, unless they have used its name": func(w *world) {
			w.addNames()
			w.connectDirectly()
			w.terminate("1! 2 3")
			w.route("names", "1! 2 3")
			w.expect(1, moves, PickedPod)
		},
		"although the port is renamed": func(w *world) {
			w.deselect("2")
			w.spec("web").Ports[0].Name = "http"
			w.route("web", "2")
			w.expect(1, moves)
		},
		"if a gateway has sent them": func(w *world) {
			w.settings.Callers.RoutedServices = []string{"web"}
			w.add(origin.Origin{Destination: podAddress, Caller: origin.PossibleGateway}, ForwardedRequests)
			w.terminate("1! 2 3")
			w.expect(1, moves, moves)
		},
		"if any pod can serve any caller, but not if they come back on purpose": func(w *world) {
			w.settings.Callers.AreInterchangeable = true
			w.connectDirectly()
			w.deselect("2")
			w.expect(1, moves, moves)
			w.connectDirectly()
			w.expect(9, moves, moves, stays)
			w.expect(60, moves, moves, stays)
		},
		"once the Presence has followed a switch of the selector": func(w *world) {
			w.settings.Service = "web"
			w.deselect("4 5")
			w.expect(5, stays)
			w.HasLeftPresence = true
			w.expect(0.9, stays)
			w.expect(0.1, moves)
		},
		"if an operator writes the endpoints": func(w *world) {
			w.spec("web").Selector = nil
			w.route("web", "1")
			w.expect(5, stays)
			w.route("web", "2")
			w.expect(1, moves)
		},
		"although a Service routes to another port": func(w *world) {
			w.spec("metrics").Ports[0].Port = 9090
			w.route("metrics", "1")
			w.settings.Callers.AreInterchangeable = true
			w.connectDirectly()
			w.deselect("2")
			w.expect(1, moves, moves)
		},
		"after their first request, if a slow proxy has brought them": func(w *world) {
			w.deselect("2")
			w.connect()
			w.expect(5, moves, stays)
			w.expect(1, moves, moves)
		},
		"if they didn't fit into the first scans": func(w *world) {
			w.hasMore = true
			w.deselect("2")
			w.pass(time.Minute)
			w.hasMore = false
			w.connect()
			w.expect(0, moves, moves)
			w.connect()
			w.expect(5, moves, moves, stays)
		},
		"if they have arrived before the pod was seen to join": func(w *world) {
			w.Tracker = Tracker{}
			w.route("web", "2")
			w.route("web", "1 2")
			w.terminate("1! 2")
			w.expect(1, moves)
		},
		"from a pod that was unready before the severer started": func(w *world) {
			w.Tracker = Tracker{}
			w.current.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
			w.turnUnready("1? 2 3")
			w.expect(3, moves)
		},
	})
}

func TestClientsStay(t *testing.T) {
	runWorlds(t, map[string]func(*world){
		"until another pod is ready": func(w *world) {
			w.terminate("1! 2! 3?")
			w.expect(1, NoReadyPod)
			w.connect()
			w.pass(0)
			w.expect(20, NoReadyPod, NoReadyPod)
			w.route("web", "1! 3")
			w.expect(0.9, stays, stays)
			w.expect(0.1, moves, moves)
		},
		"if the pod has joined their Service after it left the Presence": func(w *world) {
			w.HasLeftPresence = true
			w.deselect("2")
			w.route("replicas", "1 3")
			w.pass(time.Minute)
			w.connectThrough("replicas")
			w.setReady(corev1.ConditionFalse)
			w.route("replicas", "1? 3")
			w.expect(60, moves, stays)
		},
		"if a node-local Service has its other pods elsewhere": func(w *world) {
			w.spec("web").InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal)
			w.terminate("1! 2 3")
			w.expect(1, NoReadyPod)
		},
		"with sessionAffinity": func(w *world) {
			w.spec("web").SessionAffinity = corev1.ServiceAffinityClientIP
			w.terminate("1! 2 3")
			w.expect(1, SessionAffinity)
		},
		"while the Presence reports an ingress's affinity": func(w *world) {
			w.Affinities = []v1alpha1.SessionAffinity{{Service: "web"}}
			w.terminate("1! 2 3")
			w.expect(1, SessionAffinity)
			w.Affinities = []v1alpha1.SessionAffinity{{Service: "other"}}
			w.pass(0)
			w.expect(1, moves)
		},
		"with an ingress's affinity, although the Presence has lost the Service": func(w *world) {
			w.Affinities = []v1alpha1.SessionAffinity{{Service: "web"}}
			w.pass(0)
			w.Affinities = nil
			w.deselect("4 5")
			w.expect(1, SessionAffinity)
		},
		"if they have picked the pod, or no node can tell": func(w *world) {
			w.connectDirectly()
			w.add(origin.Origin{}, OwnRequests)
			w.terminate("1! 2 3")
			w.expect(1, moves, PickedPod, PickedPod)
		},
		"if they may have used the pod's name, although any pod can serve them": func(w *world) {
			w.settings.Callers.AreInterchangeable = true
			w.addNames()
			w.connectDirectly()
			w.turnUnready("1? 2 3")
			w.route("names", "1? 2 3")
			w.expect(3, moves, PickedPod)
		},
		"while most pods are unready, or have just returned": func(w *world) {
			w.turnUnready("1? 2? 3")
			w.expect(3, FewReadyPods)
			w.route("web", "1? 2 3")
			w.expect(29, FewReadyPods)
			w.expect(1, stays)
			w.expect(1, moves)
		},
		"unless minHealthy allows fewer pods": func(w *world) {
			w.settings.MinHealthy = intstr.FromInt32(1)
			w.turnUnready("1? 2? 3")
			w.expect(3, moves)
		},
		"longer on a pod that flaps": func(w *world) {
			w.turnUnready("1? 2 3")
			w.route("web", "1 2 3")
			w.pass(20 * time.Second)
			w.route("web", "1? 2 3")
			w.expect(29, stays)
			w.expect(1, moves)
		},
		"on a pod that is still starting": func(w *world) {
			w.Tracker = Tracker{}
			w.turnUnready("1? 2 3")
			w.expect(60, stays)
		},
		"if the Service is deleted": func(w *world) {
			w.services["web"] = Service{Service: &corev1.Service{Name: "web"}}
			w.pass(0)
			w.expect(60, stays)
		},
		"if Rollcall has marked the endpoint": func(w *world) {
			w.route("web", "1! 2 3")
			w.expect(60, stays)
		},
		"if Rollcall has changed the label": func(w *world) {
			w.spec("web").Selector[v1alpha1.AcceptingLabel], w.current.Labels[v1alpha1.AcceptingLabel] = "true", "false"
			w.route("web", "2 3")
			w.expect(60, stays)
		},
		"if Rollcall has closed the readiness gate": func(w *world) {
			w.setReady(corev1.ConditionFalse)
			w.current.Status.Conditions = append(w.current.Status.Conditions, corev1.PodCondition{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionFalse})
			w.route("web", "1? 2 3")
			w.expect(60, stays)
		},
	})
}

func TestCloseAfterAlsoResetsPinnedCallers(t *testing.T) {
	stories := map[string]func(*world){
		"but not again when they come back": func(w *world) {
			w.deselect("2")
			w.expect(3, moves, closes)
			w.pass(10 * time.Second)
			w.connectDirectly()
			w.expect(60, moves, closes, stays)
		},
		"of a former primary that has just become a replica": func(w *world) {
			w.route("replicas", "1 3")
			w.pass(time.Second / 2)
			w.deselect("2")
			w.expect(3, moves, closes)
		},
		"unless another Service has long had the pod": func(w *world) {
			w.route("all", "1 2 3")
			w.pass(time.Minute)
			w.deselect("2")
			w.expect(3, moves, OtherService)
			w.settings.IgnoresOtherServices = true
			w.expect(1, moves, closes)
		},
		"unless the pod has a DNS name": func(w *world) {
			w.addNames()
			w.turnUnready("1? 2 3")
			w.route("names", "1? 2 3")
			w.expect(3, moves, PickedPod)
			w.settings.IgnoresOtherServices = true
			w.pass(0)
			w.expect(1, moves, closes)
		},
	}
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.settings.CloseAfter = new(3 * time.Second)
			w.connectDirectly()
			story(w)
		})
	}
}

func TestACallerThatKeepsItsPortIsResetOnlyAFewTimes(t *testing.T) {
	w, resets := newWorld(t), 0
	w.settings.CloseAfter = new(time.Duration(0))
	w.deselect("2")
	for range 60 {
		if w.pass(time.Second); w.fates[0].MayClose {
			w.NoteReset(w.now, w.conns[0])
			w.conns[0].Cookie++
			resets++
		}
	}
	if resets != 1+maxReturns {
		t.Errorf("the caller has got %d resets, want %d", resets, 1+maxReturns)
	}
}

func TestReplicasShareAnOwnerOrAnApplication(t *testing.T) {
	pod := func(owner types.UID, app, instance string) *corev1.Pod {
		return &corev1.Pod{
			OwnerReferences: []metav1.OwnerReference{{UID: owner, Controller: new(true)}},
			Labels:          map[string]string{"app": app, "app.kubernetes.io/instance": instance}}
	}
	for name, c := range map[string]struct {
		a, b *corev1.Pod
		want bool
	}{
		"one StatefulSet":        {pod("1", "", ""), pod("1", "", ""), true},
		"two StatefulSets":       {pod("1", "db", "shop"), pod("2", "db", "shop"), true},
		"a client":               {pod("1", "db", "shop"), pod("2", "web", "shop"), false},
		"another instance":       {pod("1", "db", "shop"), pod("2", "db", "bank"), false},
		"no name, and one chart": {pod("1", "", "shop"), pod("2", "", "shop"), false},
	} {
		if got := AreReplicas(c.a, c.b); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
