package services

import (
	"fmt"
	"net/netip"
	"slices"
	"time"
)

const (
	appPort = 8080
	// podStartTime is how long a new pod takes to be ready, and a restarted application to listen.
	podStartTime = 5 * time.Second
)

// pod is one pod of the Service, with its kernel's sockets and its application.
type pod struct {
	sim                       *simulation
	name                      string
	index, node, revision     int
	address                   netip.Addr
	isReady, isDeleted        bool
	createdAt, readyChangedAt time.Duration
	// isNeverPicked keeps the Service from routing to the pod, as routing within a zone may.
	isNeverPicked bool

	// conns are the sockets that the kernel lists. acceptQueue may also hold connections that were reset.
	conns, acceptQueue []*conn
	// tap is nil until a severer counts the requests.
	tap *tap

	// hasOutsideFault is true during a fault that a restart doesn't end.
	hasOutsideFault bool

	container
	application
}

// addPod adds a pod that isn't ready.
func (s *simulation) addPod(revision int) *pod {
	i := len(s.pods)
	p := &pod{sim: s, name: fmt.Sprint("web-", i), index: i, node: i % s.world.Nodes, revision: revision, address: addressOf(podNetwork, i)}
	s.pods = append(s.pods, p)
	p.container = container{isRunning: true, isListening: true, startedAt: s.now}
	p.createdAt, p.readyChangedAt = s.now, s.now
	p.startApplication()
	p.startKubeletProbes()
	return p
}

// startPod adds a pod while the world runs.
func (s *simulation) startPod(revision int) *pod {
	p := s.addPod(revision)
	s.podChanged(p)
	s.after(podStartTime, func() { p.setReady(true) })
	return p
}

// deletePod takes a pod out of the Service, and ends its connections once kube-proxy has followed.
func (s *simulation) deletePod(p *pod) {
	p.isDeleted, p.isReady = true, false
	s.podChanged(p)
	s.after(endpointsDelay+s.world.ProxyDelay+2*roundTrip, func() {
		for _, c := range slices.Clone(p.conns) {
			c.reset()
		}
	})
}

func (p *pod) setReady(isReady bool) {
	if p.isReady != isReady && !p.isDeleted {
		p.isReady, p.readyChangedAt = isReady, p.sim.now
		p.sim.note("kubelet: %s is ready: %t", p.name, isReady)
		p.sim.podChanged(p)
	}
}

func (s *simulation) podAt(address netip.Addr) *pod {
	return s.pods[slices.IndexFunc(s.pods, func(p *pod) bool { return p.address == address })]
}

func (p *pod) isAcceptQueueFull() bool { return len(p.acceptQueue) > p.sim.world.Application.Backlog }

// isReachable reports whether a handshake with the pod would succeed now.
func (p *pod) isReachable() bool { return !p.isDeleted && p.isListening && !p.isAcceptQueueFull() }

func (p *pod) String() string { return p.name }

// The networks of the addresses.
const (
	podNetwork = iota + 1
	clientNetwork
	nodeNetwork
	agentNetwork
)

func addressOf(network byte, index int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, network, byte((index + 1) >> 8), byte(index + 1)})
}
