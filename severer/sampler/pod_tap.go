package sampler

import (
	"net/netip"
	"slices"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// maxFormerPorts keeps edits of one Service from filling the eBPF maps, which all pods of the node share.
const maxFormerPorts = 16

// podTap is the eBPF program's tap in a pod. An HTTP/2 connection can be drained only if one tap has seen all of it. So
// the tap stays open for as long as the pod is a target and keeps its network. Each watcher passes it on to the next.
type podTap struct {
	outcomes.Tap   // nil if none is open
	namespaceInode uint64
	addresses      []netip.Addr
}

// openTap updates the pod's tap, or opens one if the namespace that the watcher has entered has none.
func (w *podWatcher) openTap() error {
	t := outcomes.Target{
		Addresses: w.target.Addresses, Ports: w.target.followedPorts(), KubeletAddresses: w.pod().KubeletAddresses(), DoErrorsFail: w.target.actsOnErrors,
	}
	inode, err := w.podSockets.NamespaceInode()
	if err != nil {
		return err
	}
	if p := w.podTap; p.Tap != nil && p.namespaceInode == inode && slices.Equal(p.addresses, t.Addresses) {
		return p.Update(t)
	}
	w.closeTap()
	tap, err := w.podSockets.CountRequests(t)
	if err == nil {
		w.podTap = podTap{tap, inode, t.Addresses}
	}
	return err
}

// closeTap closes the pod's tap, which would keep the network namespace alive. The watcher must have stopped counting.
func (w *podWatcher) closeTap() {
	if w.podTap.Tap == nil {
		return
	}
	if err := w.podTap.Close(); err != nil {
		w.log.Warn("Can't stop counting the requests of a server", "server", w.target.PodKey, "error", err)
	}
	w.podTap = podTap{}
}

// followedPorts returns the ports on which the severer follows connections. They include former ports, where clients
// may still have to be moved. Such a port also returns if a Service's selector is switched back.
func (t Target) followedPorts() []uint16 {
	if t.Refused != "" {
		return slices.Clone(t.formerPorts)
	}
	return append(t.ports(), t.formerPorts...)
}

// withFormerPorts adds the ports that only the pod's previous target has followed, the most recent first.
func (t Target) withFormerPorts(previous Target) Target {
	current := t.followedPorts()
	former := slices.DeleteFunc(previous.followedPorts(), func(port uint16) bool { return slices.Contains(current, port) })
	t.formerPorts = former[:min(len(former), maxFormerPorts)]
	return t
}
