package handover

import (
	"errors"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// clients lists the pod's connections as the severer sees them.
func (n *Node) clients(t testing.TB) (all []sockets.Socket) {
	p, _ := n.findPod(podUID)
	err := p.diag.List(t.Context(), sockets.Query{LocalPort: 80, WithTCPInfo: true}, func(s sockets.Socket) error {
		if n.Conceal(&s) {
			all = append(all, s)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	return all
}

func (s *script) drain() (count int, err error) {
	drained, err := s.node.Drain(s.Context(), s.order, s.node.clients(s))
	return len(drained), err
}

func (s *script) drainOne() {
	s.await("a drain", func() bool {
		count, err := s.drain()
		s.must(err)
		return count > 0
	})
}

// holdOne drains an application that doesn't answer. It also accepts the connection with which the severer tries the
// receiver.
func (s *script) holdOne() {
	s.order.SilentPorts = silentPorts
	s.drainOne()
	s.accept(s.receivers).expectEnd(io.EOF)
}

var silentPorts = map[uint16]bool{80: true}

func TestAnotherPodAnswersTheNextRequestOfAHeldConnection(t *testing.T) {
	s := newScript(t)
	client, app := s.keptAlive(podAddressIPv6)
	s.holdOne()
	app.expectEnd(io.EOF)
	client.send(post)
	receiver := s.accept(s.receivers)
	receiver.expect(post)
	receiver.send(answer)
	client.expect(closedAnswer)
	client.expectEnd(io.EOF)
}

// nginx closes a socket without removing it from epoll. An event after that would point to freed memory.
func TestAnApplicationGetsNoEventForASocketThatItHasClosed(t *testing.T) {
	s := newScript(t)
	client, app := s.keptAlive(podAddress)
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	s.must(err)
	defer unix.Close(epoll)
	raw, err := app.Conn.(*net.TCPConn).SyscallConn()
	s.must(err)
	s.must(raw.Control(func(fd uintptr) {
		s.must(unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, int(fd), &unix.EpollEvent{Events: unix.EPOLLRDHUP | unix.EPOLLET}))
	}))
	awaitEvents := func(milliseconds int) (count int) {
		for count = -1; count < 0; { // Go's own signals interrupt the wait
			count, _ = unix.EpollWait(epoll, make([]unix.EpollEvent, 1), milliseconds)
		}
		return count
	}
	var woken sync.WaitGroup
	woken.Go(func() { awaitEvents(int(patience.Milliseconds())); app.Close() })
	s.holdOne()
	woken.Wait()
	client.send(post)
	s.accept(s.receivers).expect(post)
	if awaitEvents(0) > 0 {
		t.Error("The closed socket has had another event")
	}
}

func TestANewSevererClosesTheSocketsThatItsPredecessorHasCutOff(t *testing.T) {
	s := newScript(t)
	waiting, cutOff := s.keptAlive(podAddress)
	client, app := s.keptAlive(podAddress)
	raw, err := cutOff.Conn.(*net.TCPConn).SyscallConn()
	s.must(err)
	s.must(raw.Control(func(fd uintptr) {
		s.must(unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, math.MaxInt32))
	}))
	if closed, err := s.node.CloseLeftovers(t.Context()); closed != 1 || err != nil {
		t.Fatalf("The severer has closed %d sockets, with the error %v", closed, err)
	}
	waiting.expectEnd(syscall.ECONNRESET)
	cutOff.expectEnd(syscall.ECONNRESET)
	client.tell(app, post)
}

func TestAHeldConnectionMayStillAskForAWebSocket(t *testing.T) {
	const upgrade = postHead + "Upgrade: websocket\r\n\r\n"
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	s.holdOne()
	client.send(upgrade)
	receiver := s.accept(s.receivers)
	receiver.expect(upgrade)
	receiver.tell(client, "HTTP/1.1 101 Switching Protocols\r\n\r\n")
	client.tell(receiver, "a message")
}

func TestWithoutTheEBPFProgramNothingIsRefused(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	client.send(post)
	if isRefused, err := s.node.Refuse(t.Context(), s.order, s.node.clients(t)[0], true); isRefused || err != nil {
		t.Errorf("The connection was refused: %t, with the error %v", isRefused, err)
	}
}

func TestAHeldConnectionWithoutARequestEndsWithoutAReset(t *testing.T) {
	s, ended := newScript(t), make(chan error, 1)
	s.order.MaxHold, s.order.OnEnd = time.Millisecond, func(err error) { ended <- err }
	client, _ := s.keptAlive(podAddress)
	s.holdOne()
	if client.expectEnd(io.EOF); !errors.Is(<-ended, ErrNoHandover) {
		t.Error("The end would count as a failed handover")
	}
}

func TestADrainLeavesAloneWhatItCouldFail(t *testing.T) {
	s := newScript(t)
	running, app := s.keptAlive(podAddress)
	running.tell(app, post)
	scraper, scraped := s.connect(podAddress), s.accept(s.hung)
	scraper.tell(scraped, "GET /metrics HTTP/1.1\r\nHost: 10.0.0.1\r\nUser-Agent: Prometheus/3.5.0\r\n\r\n")
	scraped.tell(scraper, answer)
	s.keptAlive(podAddress)
	s.holdOne()
	if count, err := s.drain(); count != 0 || err != nil {
		t.Errorf("The severer has drained %d more connections, with the error %v", count, err)
	}
	var protocols []Protocol
	for _, c := range s.node.clients(t) {
		protocols = append(protocols, s.node.Protocol(podUID, c))
	}
	if slices.Sort(protocols); !slices.Equal(protocols, []Protocol{Other, HTTP1}) {
		t.Errorf("The application keeps connections with the protocols %v", protocols)
	}
	app.tell(running, answer)
}

func TestWithoutAReceiverTheApplicationKeepsItsIdleConnections(t *testing.T) {
	s := newScript(t)
	s.order.SilentPorts = silentPorts
	s.receivers.Close()
	client, app := s.keptAlive(podAddress)
	s.await("the error", func() bool { _, err := s.drain(); return errors.Is(err, syscall.ECONNREFUSED) })
	client.tell(app, post)
}

func TestASilentConnectionDoesNotBlockTheAcceptQueue(t *testing.T) {
	s := newScript(t)
	silent, client := s.connect(podAddress), s.connect(podAddress)
	client.send(post)
	s.handOver(post).send(answer)
	client.expect(closedAnswer)
	silent.send(post)
	receiver := s.accept(s.receivers)
	receiver.expect(post)
	receiver.send(answer)
	silent.expect(closedAnswer)
}

func TestBehindAProxyARunningRequestIsTheLastAndAnIdleClientMoves(t *testing.T) {
	s := newScript(t)
	s.order.SilentPorts, s.order.ProxiedPorts = silentPorts, silentPorts
	waiting, proxy := s.keptAlive(podAddress)
	waiting.tell(proxy, post)
	s.drainOne()
	idle, unused := s.keptAlive(podAddress)
	s.drainOne()
	s.accept(s.receivers).expectEnd(io.EOF)
	unused.expectEnd(io.EOF)
	idle.send(post)
	s.accept(s.receivers).expect(post)

	const timeout = "HTTP/1.1 504 Gateway Timeout\r\nContent-Length: 0\r\n"
	proxy.send(timeout + "\r\n")
	waiting.expect(string(withConnectionClose([]byte(timeout + "\r\n"))))
	waiting.expectEnd(io.EOF)
}
