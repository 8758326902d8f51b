package e2e

import (
	"fmt"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// stuckClients is enough for each of three pods to get some.
	stuckClients                     = 24
	stuckSecondPort, stuckHealthPort = 9090, 9091
)

// nodeWorkersCommand returns the command for a Node server with the given number of processes.
func (p hostPrograms) nodeWorkersCommand(processes int) string {
	return fmt.Sprintf("exec %s %s %d 8080 %d %d", p.executablePath("node"), p.filePath("workers.js"), processes, stuckSecondPort, stuckHealthPort)
}

func secondPortCase(node int) stuckCase {
	return stuckCase{"second-port", "clients use a second port", "Node", func(r *stuckRun) { r.testSecondPort(node, httpProbeSettings) }}
}

func healthPortCase(node int) stuckCase {
	return stuckCase{"health-port", "clients use a second port, and the probe a third", "Node", func(r *stuckRun) {
		r.testSecondPort(node, "probe: {http: {}, port: health}")
	}}
}

// testSecondPort stops a pod that has all its clients on another port than servers.port.
func (r *stuckRun) testSecondPort(node int, probe string) {
	h := hang{
		workload: workload{Program: r.programs.nodeWorkersCommand(1), SecondPort: stuckSecondPort, HealthPort: stuckHealthPort},
		presence: presenceWith(probe, automaticFailoverSettings), library: "http", clients: stuckClients, victimNodes: []int{node}, limit: hangRecoveryLimit,
	}
	twin := r.startHang(h)
	r.awaitReason("")
	r.awaitStatus("status.otherPorts to list only the Service's second port", stuckStatusTimeout, func(s *v1alpha1.PresenceStatus) bool {
		return slices.Equal(s.OtherPorts, []int32{stuckSecondPort})
	})
	victim := r.measureHang(h, twin)
	r.expectMoved(victim, len(victim.waited))
}

func istioCase(node int) stuckCase {
	return stuckCase{"sidecar-istio", "a sidecar connects from 127.0.0.6 (imitation of Istio)", "Node behind HAProxy", func(r *stuckRun) { r.testSidecar(node, "127.0.0.6") }}
}

func linkerdCase(node int) stuckCase {
	return stuckCase{"sidecar-linkerd", "a sidecar connects from the pod's address (imitation of Linkerd)", "Node behind HAProxy", func(r *stuckRun) {
		r.testSidecar(node, "0.0.0.0") // The kernel chooses the pod's address.
	}}
}

// sidecarRules redirect the connections that reach a pod to the proxy of programs/haproxy-sidecar.cfg.
const sidecarRules = `add table ip mesh; add chain ip mesh inbound { type nat hook prerouting priority dstnat; }; ` +
	`add rule ip mesh inbound iifname != "lo" tcp dport 8080 redirect to :15006`

// testSidecar stops an application, but not the proxy in its pod. The proxy connects from the address source.
func (r *stuckRun) testSidecar(node int, source string) {
	p := r.programs
	h := hang{
		workload: workload{
			Program: fmt.Sprintf("set -e\n%s %s\nSOURCE=%s %s -db -f %s &\n%s",
				p.executablePath("nft"), shellQuote(sidecarRules), source, p.executablePath("haproxy"), p.filePath("haproxy-sidecar.cfg"), p.nodeWorkersCommand(1)),
			// The proxy accepts connections before the application listens.
			NetAdmin: true, Probes: "startupProbe: {httpGet: {port: app}, periodSeconds: 1, failureThreshold: 300}",
		},
		presence: presenceWith(httpProbeSettings, automaticFailoverSettings), library: "http", clients: stuckClients, victimNodes: []int{node}, oneProcess: true, limit: hangRecoveryLimit,
	}
	twin := r.startHang(h)
	r.awaitReason("")
	victim := r.measureHang(h, twin)
	// The sidecar also forwards the agents' probes, which must not count.
	for _, f := range r.expectMoved(victim, len(victim.waited)) {
		if int(f.Status.Moved) != len(victim.waited) {
			r.t.Errorf("the Failover %s has moved %d clients, want %d", f.Name, f.Status.Moved, len(victim.waited))
		}
	}
	r.awaitStatus(fmt.Sprintf("status.counts.connections to be %d, the number of clients", h.clients), stuckStartTimeout, func(s *v1alpha1.PresenceStatus) bool {
		return s.Counts.Connections != nil && int(*s.Counts.Connections) == h.clients
	})
}
