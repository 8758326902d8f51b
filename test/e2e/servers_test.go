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

// serverStopDuration is how long a server stays suspended. After 60 s, its liveness probe would restart it.
const serverStopDuration = 40 * time.Second

// kubeProxySyncDelay is how long kube-proxy may take to apply two changes of a Service. It applies changes
// once per second.
const kubeProxySyncDelay = 3 * time.Second

// serversPresence and nodesPresence are the names of the two Presences that Rollcall creates itself.
const serversPresence, nodesPresence = "servers", "nodes"

// testServerStopped suspends a server's process. The kernel still accepts its connections. Meanwhile a
// back end looks up the states of clients.
func testServerStopped(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	finishLookups := s.startLookups(victim.Name)
	s.markFaultStarted()
	resume := s.injectFault(func() { s.signalPod(t, victim, "STOP") }, func() { s.signalPod(t, victim, "CONT") })
	s.result.addObservation("OVERLOADED 1 after %s", formatSeconds(s.waitForRow(kindPresence, serversPresence, time.Minute, tableRow{"Overloaded": "1"})))
	s.waitForClientsMoved(victim.Name, time.Minute)
	s.holdFaultFor(serverStopDuration)
	finishLookups()
	s.notePodReadiness(victim.Name)
	resume()
	s.result.addObservation("after it resumed: HEALTHY again after %s", s.waitUntilPresenceHealthy(serversPresence))
}

// testServerStoppedWithSevering suspends a server that has all the clients. On their own, the clients would only reconnect
// after a minute. So the severer has to close their connections.
func testServerStoppedWithSevering(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	if *serviceImage == "" {
		t.Fatal("-service must name an image that the cluster can pull, with the program of test/e2e/service/cmd as its entry point")
	}
	s.must(s.upgradeRelease("agent.sever.enabled=true", "--wait"))
	s.must(s.updateFailoverPolicy(t.Context(), func(f *v1alpha1.FailoverPolicy) { f.Sever.Mode = v1alpha1.SeverPaced }))
	// All clients have the same IP address here, as behind a gateway. docs/limits.md describes this.
	_, err := s.faults.RunOnNode(t.Context(), s.clientNode(t), "sh", "-c", "echo 1 >/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close")
	s.must(err)
	victim := s.victimServer(t)
	restoreRouting := s.routeOnlyTo(t, victim)
	s.must(s.heartbeatClients.startPods(t.Context(), s.clientNode(t), pahoPod(pahoPodName, pahoClientCount, pahoKeepAliveSeconds)))
	s.heartbeatClients.ignoreRedirects = true
	s.waitFor("all clients to be on "+victim.Name, 2*time.Minute, func() (bool, error) {
		n := s.sessions.onlineCount(victim.Name)
		return n == s.heartbeatClients.wantOnline, fmt.Errorf("%d of %d clients are", n, s.heartbeatClients.wantOnline)
	})
	restoreRouting()
	s.must(sleep(t.Context(), kubeProxySyncDelay))
	s.result.addObservation("%d of %d clients on this server", s.sessions.onlineCount(victim.Name), s.heartbeatClients.wantOnline)
	s.markFaultStarted()
	resume := s.injectFault(func() { s.signalPod(t, victim, "STOP") }, func() { s.signalPod(t, victim, "CONT") })
	s.result.addObservation("OVERLOADED 1 after %s", formatSeconds(s.waitForRow(kindPresence, serversPresence, time.Minute, tableRow{"Overloaded": "1"})))
	s.waitForClientsMoved(victim.Name, serverStopDuration)
	// The severer reports the final number after the Failover has ended.
	s.waitFor("the Failover to say how many connections were severed", 30*time.Second, func() (bool, error) {
		f, err := s.latestFailover(victim.Name)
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
		s.result.addObservation("%d connections severed, the first after %s and the last after %s", d.Connections,
			formatSeconds(d.FirstAt.Sub(s.faultStartedAt)), formatSeconds(d.LastAt.Sub(s.faultStartedAt)))
		return true, nil
	})
	resume()
	s.result.addObservation("after it resumed: HEALTHY again after %s", s.waitUntilPresenceHealthy(serversPresence))
	s.result.addKubernetesReaction("established connections stay")
}

// routeOnlyTo makes the Service route to a single server, until restore is called. It returns when new
// connections can't reach the other servers any more.
func (s *faultScenario) routeOnlyTo(t *testing.T, server *corev1.Pod) (restore func()) {
	t.Helper()
	setSelector := func(to string) {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		patch := fmt.Appendf(nil, `{"spec":{"selector":{"statefulset.kubernetes.io/pod-name":%s}}}`, to)
		if _, err := s.kube.CoreV1().Services(rollcallNamespace).Patch(ctx, releaseName, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			t.Error(err)
		}
	}
	restore = sync.OnceFunc(func() { setSelector("null") })
	t.Cleanup(restore)
	setSelector(fmt.Sprintf("%q", server.Name))
	s.waitFor("the Service to route only to "+server.Name, time.Minute, func() (bool, error) {
		slices, err := s.kube.DiscoveryV1().EndpointSlices(rollcallNamespace).List(t.Context(), metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + releaseName})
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
	s.must(sleep(t.Context(), kubeProxySyncDelay))
	return restore
}

// testServerKilled kills a server's process. The kubelet restarts it.
func testServerKilled(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	before := restartCount(victim)
	s.markFaultStarted()
	s.signalPod(t, victim, "KILL")
	s.waitFor(victim.Name+" to be restarted", time.Minute, func() (bool, error) {
		r := s.timeline.currentRow(kindPod, victim.Name)
		return r["Restarts"] == fmt.Sprint(before+1) && r["Ready"] == "true", fmt.Errorf("its status is %v", r)
	})
	s.markRepaired()
	s.waitFor("all clients to be online", time.Minute, func() (bool, error) {
		n := s.sessions.onlineCount("")
		return n == s.heartbeatClients.wantOnline, fmt.Errorf("%d are", n)
	})
	s.result.addObservation("all clients online again after %s", formatSeconds(time.Since(s.faultStartedAt)))
	s.noteServerStates()
	s.result.addKubernetesReaction("%s", s.describeNotReady(kindPod, victim.Name))
}

// testServerCPUStarved limits a server to 1 ms of CPU time per second.
func testServerCPUStarved(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	id := mustContainerID(t, victim)
	s.markFaultStarted()
	removeQuota := s.injectFault(func() {
		s.must(fault.SetCPUQuota(t.Context(), s.faults, victim.Spec.NodeName, id, 1000))
	}, func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		s.must(fault.SetCPUQuota(ctx, s.faults, victim.Spec.NodeName, id, 0))
	})
	s.result.addObservation("OVERLOADED 1 after %s", formatSeconds(s.waitForRow(kindPresence, serversPresence, 2*time.Minute, tableRow{"Overloaded": "1"})))
	s.waitForClientsMoved(victim.Name, 2*time.Minute)
	s.notePodReadiness(victim.Name)
	removeQuota()
	s.result.addObservation("after it had its CPU again: HEALTHY after %s", s.waitUntilPresenceHealthy(serversPresence))
}

// testServersUpgraded upgrades the release and rolls it back. Both replace one server after the other.
func testServersUpgraded(t *testing.T, s *faultScenario) {
	s.markFaultStarted()
	s.must(s.upgradeRelease("server.podAnnotations.upgraded=yes"))
	s.result.addObservation("all three replaced after %s", formatSeconds(s.waitForServerRollout(t)))
	s.must(s.waitUntilAllReady(t.Context()))
	rollbackAt := time.Now()
	_, err := s.runCommand(t.Context(), "", s.helm, "rollback", releaseName, "--namespace", rollcallNamespace)
	s.must(err)
	s.waitForServerRollout(t)
	s.markRepaired()
	s.result.addObservation("and %s after they were rolled back", formatSeconds(time.Since(rollbackAt)))
	s.noteServerStates()
	events, err := s.heartbeatClients.countSDKEvents(t.Context(), sdkPodName, s.faultStartedAt)
	s.must(err)
	s.result.addObservation("clients of the SDK moved %d times, %d of them by a directive", events["Moved"], events["Moved directed"])
	s.result.addKubernetesReaction("the same, and connections end with their pods")
}

// waitForServerRollout waits until every server is replaced, and returns the time since the fault began.
func (s *faultScenario) waitForServerRollout(t *testing.T) time.Duration {
	t.Helper()
	return s.waitFor("every server to be replaced", 6*time.Minute, func() (bool, error) {
		set, err := s.kube.AppsV1().StatefulSets(rollcallNamespace).Get(t.Context(), releaseName+"-server", metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		st := set.Status
		return st.ObservedGeneration >= set.Generation && st.UpdatedReplicas == *set.Spec.Replicas && st.AvailableReplicas == *set.Spec.Replicas &&
			st.CurrentRevision == st.UpdateRevision, fmt.Errorf("the status of the StatefulSet is %+v", st)
	})
}

// upgradeRelease upgrades the release with one more value.
func (s *faultScenario) upgradeRelease(value string, flags ...string) error {
	args := append([]string{"upgrade", releaseName, s.repoRoot + "/charts/rollcall", "--namespace", rollcallNamespace, "--reuse-values", "--timeout", "10m",
		"--set", value}, helmImageArgs(s.t)...)
	_, err := s.runCommand(s.t.Context(), "", s.helm, append(args, flags...)...)
	return err
}

// waitUntilPresenceHealthy waits until a Presence is healthy, and returns the time since the fault was repaired.
func (s *faultScenario) waitUntilPresenceHealthy(presence string) string {
	s.t.Helper()
	s.waitFor(presence+" to be healthy", 2*time.Minute, func() (bool, error) {
		r := s.timeline.currentRow(kindPresence, presence)
		return r["Healthy"] == "True" && r["Ready"] == "True", fmt.Errorf("it shows %v", r)
	})
	return formatSeconds(time.Since(s.repairedAt))
}

// holdFaultFor waits until the fault has lasted for d.
func (s *faultScenario) holdFaultFor(d time.Duration) {
	s.t.Helper()
	s.must(sleep(s.t.Context(), d-time.Since(s.faultStartedAt)))
}

// injectFault calls inject, and returns a function that calls repair. If the test ends before that, even in
// the middle of inject, the fault is repaired at the end. repair is called only once.
func (s *faultScenario) injectFault(inject, repair func()) func() {
	done := false
	once := func() {
		if !done {
			done = true
			repair()
			s.markRepaired()
		}
	}
	s.t.Cleanup(once)
	inject()
	return once
}

// notePodReadiness records whether Kubernetes noticed that a server failed.
func (s *faultScenario) notePodReadiness(name string) {
	s.result.addKubernetesReaction("%s", s.describeNotReady(kindPod, name))
}

// describeNotReady describes when a node or a pod became not ready.
func (s *faultScenario) describeNotReady(kind, name string) string {
	at := s.timeline.firstMatchAt(s.faultStartedAt, kind, name, func(r tableRow) bool { return r["Ready"] != "True" && r["Ready"] != "true" })
	what := map[string]string{kindNode: "the node", kindPod: "the pod (httpGet, every 2 s, 3 failures)"}[kind]
	if at.IsZero() {
		return what + " stayed Ready"
	}
	return fmt.Sprintf("%s became not Ready after %s", what, formatSeconds(at.Sub(s.faultStartedAt)))
}

// noteServerStates records which bad states the heartbeat servers had.
func (s *faultScenario) noteServerStates() {
	s.noteNonZeroColumns(serversPresence, "Suspect", "Overloaded", "Dead")
}

// noteNonZeroColumns records when the given columns of a Presence were first not 0.
func (s *faultScenario) noteNonZeroColumns(presence string, columns ...string) {
	quiet := true
	for _, column := range columns {
		at := s.timeline.firstMatchAt(s.faultStartedAt, kindPresence, presence, func(r tableRow) bool { return r[column] != "" && r[column] != "0" })
		if !at.IsZero() {
			quiet = false
			s.result.addObservation("%s: %s after %s", presence, column, formatSeconds(at.Sub(s.faultStartedAt)))
		}
	}
	if quiet {
		s.result.addObservation("%s: none was %s", presence, strings.Join(columns, " or "))
	}
}
