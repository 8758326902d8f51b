package e2e

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
)

// stoppedFor is how long a server stays suspended. After 60 s, its liveness probe would restart it.
const stoppedFor = 40 * time.Second

// proxiesFollow is how long kube-proxy may take to apply two changes of a Service. It applies changes
// once per second.
const proxiesFollow = 3 * time.Second

// servers and nodes are the names of the two Presences that Rollcall creates itself.
const servers, nodes = "servers", "nodes"

// stopped suspends a server's process. The kernel still accepts its connections.
func stopped(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	s.begin()
	resume := s.fault(func() { s.signal(t, victim, "STOP") }, func() { s.signal(t, victim, "CONT") })
	s.line.say("OVERLOADED 1 after %s", seconds(s.said(presences, servers, time.Minute, row{"Overloaded": "1"})))
	s.movedAway(victim.Name, time.Minute)
	s.lasts(stoppedFor)
	s.podWas(victim.Name)
	resume()
	s.line.say("after it resumed: HEALTHY again after %s", s.healthy(servers))
}

// severed suspends a server that has all the clients. On their own, the clients would only reconnect
// after a minute. So the severer has to close their connections.
func severed(t *testing.T, s *scene) {
	s.needFaults(t)
	needService(t)
	s.must(s.upgrade("agent.sever.enabled=true", "--wait"))
	s.must(s.policy(t.Context(), func(f *v1alpha1.FailoverPolicy) { f.Sever.Mode = v1alpha1.SeverPaced }))
	// All clients have the same IP address here, as behind a gateway. docs/operations.md describes this.
	_, err := s.faults.RunOnNode(t.Context(), s.home(t), "sh", "-c", "echo 1 >/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close")
	s.must(err)
	victim := s.victim(t)
	all := s.leadOnlyTo(t, victim)
	s.must(s.people.come(t.Context(), s.home(t), patientPod(patientName, patients, patientAlive)))
	s.people.strays = true
	s.await("all clients to be on "+victim.Name, 2*time.Minute, func() (bool, error) {
		n := s.witness.on(victim.Name)
		return n == s.people.count, fmt.Errorf("%d of %d clients are", n, s.people.count)
	})
	all()
	s.must(pause(t.Context(), proxiesFollow))
	s.line.say("%d of %d clients on this server", s.witness.on(victim.Name), s.people.count)
	s.begin()
	resume := s.fault(func() { s.signal(t, victim, "STOP") }, func() { s.signal(t, victim, "CONT") })
	s.line.say("OVERLOADED 1 after %s", seconds(s.said(presences, servers, time.Minute, row{"Overloaded": "1"})))
	s.movedAway(victim.Name, stoppedFor)
	// The severer reports the final number after the Failover has ended.
	s.await("the Failover to say how many connections were severed", 30*time.Second, func() (bool, error) {
		f, err := s.failover(victim.Name)
		if err != nil {
			return false, err
		}
		d := f.Status.Severed
		if d == nil || d.Connections == 0 {
			return false, fmt.Errorf("the severer's report in %s is %+v", f.Name, d)
		}
		if by := f.Status.MovedBy; by.Severed <= by.OwnTimeout {
			return false, fmt.Errorf("the clients of %s moved by %+v, want most of them severed", f.Name, by)
		}
		s.line.say("%d connections severed, the first after %s and the last after %s", d.Connections,
			seconds(d.FirstAt.Sub(s.began)), seconds(d.LastAt.Sub(s.began)))
		return true, nil
	})
	resume()
	s.line.say("after it resumed: HEALTHY again after %s", s.healthy(servers))
	s.line.kubernetes("established connections stay")
}

// leadOnlyTo makes the Service route to a single server, until all is called. It returns when new
// connections can't reach the other servers any more.
func (s *scene) leadOnlyTo(t *testing.T, server *corev1.Pod) (all func()) {
	t.Helper()
	lead := func(to string) {
		ctx, cancel := lasting(t)
		defer cancel()
		patch := fmt.Appendf(nil, `{"spec":{"selector":{"statefulset.kubernetes.io/pod-name":%s}}}`, to)
		if _, err := s.kube.CoreV1().Services(namespace).Patch(ctx, release, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			t.Error(err)
		}
	}
	all = sync.OnceFunc(func() { lead("null") })
	t.Cleanup(all)
	lead(fmt.Sprintf("%q", server.Name))
	s.await("the Service to route only to "+server.Name, time.Minute, func() (bool, error) {
		slices, err := s.kube.DiscoveryV1().EndpointSlices(namespace).List(t.Context(), metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + release})
		if err != nil {
			return false, err
		}
		var addresses []string
		for _, slice := range slices.Items {
			for _, e := range slice.Endpoints {
				addresses = append(addresses, e.Addresses...)
			}
		}
		return len(addresses) == 1 && addresses[0] == server.Status.PodIP, fmt.Errorf("it routes to %v", addresses)
	})
	s.must(pause(t.Context(), proxiesFollow))
	return all
}

// killed kills a server's process. The kubelet restarts it.
func killed(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	before := restarts(victim)
	s.begin()
	s.signal(t, victim, "KILL")
	s.await(victim.Name+" to be restarted", time.Minute, func() (bool, error) {
		r := s.world.line.says(podReady, victim.Name)
		return r["Restarts"] == fmt.Sprint(before+1) && r["Ready"] == "true", fmt.Errorf("its status is %v", r)
	})
	s.mend()
	s.await("all clients to be online", time.Minute, func() (bool, error) {
		n := s.witness.on("")
		return n == s.people.count, fmt.Errorf("%d are", n)
	})
	s.line.say("all clients online again after %s", seconds(time.Since(s.began)))
	s.saidOfServers()
	s.line.kubernetes("%s", s.unready(podReady, victim.Name))
}

// starved limits a server to 1 ms of CPU time per second.
func starved(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	id := container(t, victim)
	s.begin()
	feed := s.fault(func() {
		s.must(fault.SetCPUQuota(t.Context(), s.faults, victim.Spec.NodeName, id, 1000))
	}, func() {
		ctx, cancel := lasting(t)
		defer cancel()
		s.must(fault.SetCPUQuota(ctx, s.faults, victim.Spec.NodeName, id, 0))
	})
	s.line.say("OVERLOADED 1 after %s", seconds(s.said(presences, servers, 2*time.Minute, row{"Overloaded": "1"})))
	s.movedAway(victim.Name, 2*time.Minute)
	s.podWas(victim.Name)
	feed()
	s.line.say("after it had its CPU again: HEALTHY after %s", s.healthy(servers))
}

// upgraded upgrades the release and rolls it back. Both replace one server after the other.
func upgraded(t *testing.T, s *scene) {
	s.begin()
	s.must(s.upgrade("server.podAnnotations.upgraded=yes"))
	s.line.say("all three replaced after %s", seconds(s.replaced(t)))
	s.must(s.allReady(t.Context()))
	back := time.Now()
	_, err := s.run(t.Context(), "", s.helm, "rollback", release, "--namespace", namespace)
	s.must(err)
	s.replaced(t)
	s.mend()
	s.line.say("and %s after they were rolled back", seconds(time.Since(back)))
	s.saidOfServers()
	told, err := s.people.heard(t.Context(), sdkName, s.began)
	s.must(err)
	s.line.say("clients of the SDK moved %d times, %d of them by a directive", told["Moved"], told["Moved directed"])
	s.line.kubernetes("the same, and connections end with their pods")
}

// replaced waits until every server is replaced, and returns the time since the fault began.
func (s *scene) replaced(t *testing.T) time.Duration {
	t.Helper()
	return s.await("every server to be replaced", 6*time.Minute, func() (bool, error) {
		set, err := s.kube.AppsV1().StatefulSets(namespace).Get(t.Context(), release+"-server", metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		st := set.Status
		return st.ObservedGeneration >= set.Generation && st.UpdatedReplicas == *set.Spec.Replicas && st.AvailableReplicas == *set.Spec.Replicas &&
			st.CurrentRevision == st.UpdateRevision, fmt.Errorf("the status of the StatefulSet is %+v", st)
	})
}

// upgrade upgrades the release with one more value.
func (s *scene) upgrade(value string, flags ...string) error {
	args := append([]string{"upgrade", release, s.root + "/charts/rollcall", "--namespace", namespace, "--reuse-values", "--timeout", "10m",
		"--set", value}, imageValues(s.t)...)
	_, err := s.run(s.t.Context(), "", s.helm, append(args, flags...)...)
	return err
}

// healthy waits until a Presence is healthy, and returns the time since the fault was repaired.
func (s *scene) healthy(presence string) string {
	s.t.Helper()
	s.await(presence+" to be healthy", 2*time.Minute, func() (bool, error) {
		r := s.world.line.says(presences, presence)
		return r["Healthy"] == "True" && r["Ready"] == "True", fmt.Errorf("it shows %v", r)
	})
	return seconds(time.Since(s.mended))
}

// lasts waits until the fault has lasted for d.
func (s *scene) lasts(d time.Duration) {
	s.t.Helper()
	s.must(pause(s.t.Context(), d-time.Since(s.began)))
}

// fault calls do to make a fault, and returns a function that repairs it with mend. If the test ends
// before that, even in the middle of do, the fault is repaired at the end. mend is called only once.
func (s *scene) fault(do, mend func()) func() {
	done := false
	once := func() {
		if !done {
			done = true
			mend()
			s.mend()
		}
	}
	s.t.Cleanup(once)
	do()
	return once
}

// podWas records whether Kubernetes noticed that a server failed.
func (s *scene) podWas(name string) { s.line.kubernetes("%s", s.unready(podReady, name)) }

// unready describes when a node or a pod became not ready.
func (s *scene) unready(kind, name string) string {
	at := s.world.line.first(s.began, kind, name, func(r row) bool { return r["Ready"] != "True" && r["Ready"] != "true" })
	what := map[string]string{nodeReady: "the node", podReady: "the pod (httpGet, every 2 s, 3 failures)"}[kind]
	if at.IsZero() {
		return what + " stayed Ready"
	}
	return fmt.Sprintf("%s became not Ready after %s", what, seconds(at.Sub(s.began)))
}

// saidOfServers records which bad states the heartbeat servers had.
func (s *scene) saidOfServers() { s.saidOf(servers, "Suspect", "Overloaded", "Dead") }

// saidOf records when the given columns of a Presence were first not 0.
func (s *scene) saidOf(presence string, columns ...string) {
	quiet := true
	for _, column := range columns {
		at := s.world.line.first(s.began, presences, presence, func(r row) bool { return r[column] != "" && r[column] != "0" })
		if !at.IsZero() {
			quiet = false
			s.line.say("%s: %s after %s", presence, column, seconds(at.Sub(s.began)))
		}
	}
	if quiet {
		s.line.say("%s: none was %s", presence, strings.Join(columns, " or "))
	}
}
