package handover

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/podconns"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets/namespacetest"
)

const probe = "GET /admin HTTP/1.1\r\nUser-Agent: kube-probe/1.36\r\n\r\n"

func (p peer) halfClose() { p.n.must(p.Conn.(*net.TCPConn).CloseWrite()) }

// runRound runs one round, and waits until it has left the accept queue.
func (s *script) runRound() {
	_, err := s.node.Round(s.Context(), s.order)
	if !errors.Is(err, errStandstill) {
		s.must(err)
	}
	p, _ := s.node.findPod(podUID)
	s.await("the end of the round", func() bool { return !p.isDequeuing.Load() })
}

func TestAQueuedClientKeepsItsAddress(t *testing.T) {
	for name, c := range map[string]struct{ to, request string }{
		"it calls itself a probe":                  {podAddress, probe},
		"it shares a node's address with an agent": {podAddressIPv6, post},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			s.order.Pod.Observers = map[netip.Addr]bool{netip.MustParseAddr("fd00::2"): true}
			client := s.connect(c.to)
			client.send(c.request)
			s.connect(podAddress).send(post)
			s.runRound()
			woken := s.accept(s.hung)
			woken.expect(c.request)
			if got, want := woken.RemoteAddr().String(), client.LocalAddr().String(); got != want {
				t.Errorf("The server sees the client at %s, want %s", got, want)
			}
		})
	}
}

func TestAHalfClosedProbeNeverReachesTheServer(t *testing.T) {
	s := newScript(t)
	client := s.connect(podAddress)
	client.send(probe)
	client.halfClose()
	s.connect(podAddress).send(post)
	s.handOver(post)
	client.expectEnd(syscall.ECONNRESET)
	next := s.connect(podAddress)
	if from := s.accept(s.hung).RemoteAddr().String(); from != next.LocalAddr().String() {
		t.Errorf("The server has got a connection from %s", from)
	}
}

func TestThePodsOwnConnectionReturnsToIt(t *testing.T) {
	s := newScript(t)
	local := peer{s.network, namespacetest.Dial(t, s.pod, "", podAddress)}
	local.send(probe)
	s.connect(podAddress).send(post)
	s.handOver(post)
	s.accept(s.hung).expect(probe)
}

func TestTheReceiverAnswersAHalfClosedClient(t *testing.T) {
	s := newScript(t)
	client := s.connect(podAddress)
	client.send(post)
	client.halfClose()
	s.connect(podAddress).send(post)
	s.handOver(post).send(answer)
	s.receiveRequest(post).send(answer)
	client.expect(closedAnswer)
}

// The server has woken and emptied the queue, so the severer accepts a connection that it hasn't surveyed.
func TestALostRaceGivesNoClientThePodsAddress(t *testing.T) {
	s := newScript(t)
	p, _ := s.node.findPod(podUID)
	listeners, err := podconns.ListListeners(t.Context(), p.diag, 80, nil)
	s.must(err)
	listener, err := p.findSocket(listeners.Inodes[0])
	s.must(err)
	acceptUnsurveyed := func(request string) peer {
		client := s.connect(podAddress)
		client.send(request)
		d := &dequeuer{pod: p, order: s.order, queue: &queue{port: 80}, left: 1}
		d.run(map[serverSocket]int{listener: 1})
		s.accept(s.receivers) // it was meant for a surveyed request
		return client
	}
	acceptUnsurveyed(probe).expectEnd(syscall.ECONNRESET)
	client := acceptUnsurveyed(post)
	receiver := s.accept(s.receivers)
	receiver.expect(post)
	receiver.send(answer)
	client.expect(closedAnswer)
}

func TestAProbeBlocksOnlyTheRequestsBehindIt(t *testing.T) {
	at := time.Unix(100, 0)
	q := queue{probedAt: at, arrivals: []time.Time{at.Add(-time.Second), at.Add(-time.Millisecond), at.Add(time.Second)}}
	if got := q.reachableRequests(); got != 1 {
		t.Errorf("got %d requests, want the one that is surely ahead of the probe", got)
	}
}
