package assess

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// minContradictionTime is how long two reports must contradict each other before the controller concludes that a
// pod's sockets are hidden. The observers report that they can connect, and the severer reports that the port is
// closed. A shorter contradiction may only mean that one of the reports is late.
const minContradictionTime = 5 * time.Second

// markHiddenSockets corrects the kernel's report on a pod with sockets that the node's kernel doesn't see. A
// sandbox such as Kata or gVisor has a kernel of its own. The severer then finds no connections, which must not
// count as a sign that the clients have left.
func (j *Judge) markHiddenSockets(now time.Time, spec *v1alpha1.ServersSpec, p cluster.Pod, e *verdict.PodEvidence) {
	k := &e.Kernel
	if k.Result == string(wire.ProbeSocketsUnreadable) && p.RuntimeClass != "" {
		k.Detail += fmt.Sprintf(". If its RuntimeClass %q is a sandbox, such as gVisor or Kata, the severer can't reach its connections. "+
			"Set servers.failover.restart to free its clients", p.RuntimeClass)
	}
	if k.Result != string(wire.ProbePortClosed) {
		delete(j.podsWithHiddenSockets, p.UID)
		return
	}
	// A probe contradicts the severer if it connects to servers.port. If it connects to another port, servers.port
	// may really be closed. Such a probe counts only if the pod is ready and has a RuntimeClass, which may be a
	// sandbox.
	probesMainPort := !spec.Probe.OnlyProgress() && spec.ProbePort() == spec.Port
	hasConnected := slices.ContainsFunc(e.Observations, func(o verdict.Observation) bool {
		isConnected := o.Result == string(wire.ProbeOK) || o.Result == string(wire.ProbeHung)
		return isConnected && o.ObserverOnline && o.ObserverHealthy && now.Sub(o.FirstSeenAt) >= minContradictionTime
	})
	// With probe.interval, the last successful probe may date from before the port was closed. So also wait until
	// each observer has had time to probe again.
	round := probeInterval(spec) * time.Duration(len(e.AssignedObservers))
	if hasConnected && !p.Terminating && now.Sub(k.FirstSeenAt) >= minContradictionTime+round && (probesMainPort || p.RuntimeClass != "" && p.Ready) {
		j.podsWithHiddenSockets[p.UID] = true
	}
	if !j.podsWithHiddenSockets[p.UID] {
		return
	}
	k.Result, k.Connections, k.OtherPortConnections = string(wire.ProbeSocketsUnreadable), -1, 0
	k.Detail = "the pod answers, but the node's kernel sees no socket on servers.port. " +
		"A sandbox such as Kata or gVisor hides its sockets, and so does a redirect to another port. Set servers.failover.restart to free its clients"
}
