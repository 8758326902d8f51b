package handover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/lasthop"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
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

func onlyIPv4(_ context.Context, callers []Caller) (mayMove []bool) {
	for _, c := range callers {
		mayMove = append(mayMove, c.Remote.Addr().Is4())
	}
	return mayMove
}

func (s *script) pinIPv6() { s.order.MayMove = onlyIPv4 }

// acceptFrom lets the hung application accept a request, which must come from a client's address.
func (s *script) acceptFrom(client peer, request string) peer {
	s.Helper()
	app := s.accept(s.hung)
	app.expect(request)
	if got, want := addressOf(app.RemoteAddr()).Addr(), addressOf(client.LocalAddr()).Addr(); got != want {
		s.Errorf("The application sees the client at %s, want %s", got, want)
	}
	return app
}

// awaitReturned returns the application's sockets once the given number of returned requests wait in its accept queue.
func (s *script) awaitReturned(count int) (found []sockets.Socket) {
	s.Helper()
	p, _ := s.node.findPod(podUID)
	s.await("the returned requests", func() bool {
		found = nil
		s.must(p.diag.List(s.Context(), sockets.Query{LocalPort: 80, WithTCPInfo: true}, func(c sockets.Socket) error {
			if c.Remote.Port() <= lasthop.MaxPort && c.ReadQueue > 0 && s.node.Conceal(&c) {
				found = append(found, c)
			}
			return nil
		}))
		return len(found) == count
	})
	return found
}

// overtake lets a new client get the receiver's answer.
func (s *script) overtake() {
	s.Helper()
	client := s.connect(podAddress)
	client.send(otherImport)
	receiver := s.handOver(otherImport)
	receiver.send(answer)
	client.expect(closedAnswer)
	s.must(errors.Join(client.Close(), receiver.Close()))
}

func TestPinnedRequestsStayWhereTheyAre(t *testing.T) {
	s := newScript(t)
	s.pinIPv6()
	accepted, app := s.keptAlive(podAddressIPv6)
	accepted.send(post)
	s.connect(podAddress).send(post)
	queued := s.connect(podAddressIPv6)
	queued.send(post)
	s.handOver(post)
	s.runRound()
	s.expectNoHandover(2)
	app.expect(post)
	if from := s.acceptFrom(queued, post).RemoteAddr().String(); from != queued.LocalAddr().String() {
		t.Errorf("The request comes from %s, want the client's own connection", from)
	}
}

func TestPinnedRequestsLetOthersPassAndRunOnceInTheirOwnPod(t *testing.T) {
	const count = 200
	s := newScript(t)
	s.pinIPv6()
	s.order.MaxSilence = time.Second
	clients := map[string]peer{}
	for i := range count {
		request := fmt.Sprintf("POST /%03d HTTP/1.1\r\nHost: web\r\nContent-Length: 2\r\n\r\nhi", i)
		clients[request] = s.connect(podAddressIPv6)
		clients[request].send(request)
	}
	for began, passes := time.Now(), 0; passes < 10 || time.Since(began) < 2*s.order.MaxSilence; passes++ {
		s.overtake()
		s.awaitReturned(count)
	}
	if rules := s.countRules(); rules != count {
		t.Errorf("The pod has %d rules, want one for each request", rules)
	}
	size := len(slices.Collect(maps.Keys(clients))[0])
	for range count {
		app, request := s.accept(s.hung), make([]byte, size)
		_, err := io.ReadFull(app, request)
		s.must(err)
		client, isOpen := clients[string(request)]
		if delete(clients, string(request)); !isOpen {
			t.Fatalf("The application has got %q twice", request)
		}
		app.send(answer)
		client.expect(closedAnswer)
		client.Close()
	}
	s.awaitNoRules()
	s.awaitReturned(0)
}

func TestAReturnedUploadArrivesWhole(t *testing.T) {
	s := newScript(t)
	s.pinIPv6()
	var body strings.Builder
	for i := range 500_000 {
		fmt.Fprintln(&body, i)
	}
	client, request := s.connect(podAddressIPv6), fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", postHead, body.Len(), &body)
	client.send(request[:1000])
	go io.WriteString(client, request[1000:])
	for range 3 {
		s.overtake()
		s.awaitReturned(1)
	}
	s.acceptFrom(client, request).send(answer)
	client.expect(closedAnswer)
}

func TestAReturnedRequestWaitsForRoomInTheQueue(t *testing.T) {
	s := newScript(t)
	client := takenEarly["in a drain"](s)
	raw, err := s.hung.SyscallConn()
	s.must(errors.Join(err, raw.Control(func(fd uintptr) { s.must(unix.Listen(int(fd), 0)) })))
	s.connect(podAddress)
	client.send(probe)
	seen := map[uint64]bool{}
	p, _ := s.node.findPod(podUID)
	all, err := sockets.Open(p.namespace)
	s.must(err)
	defer all.Close()
	s.await("a second attempt", func() bool {
		s.must(all.List(t.Context(), sockets.Query{States: []sockets.State{sockets.SynSent}}, func(c sockets.Socket) error { seen[c.Cookie] = true; return nil }))
		return len(seen) > 1
	})
	s.accept(s.hung)
	s.acceptFrom(client, probe).send(answer)
	client.expect(closedAnswer)
}

func TestAReturnedRequestIsHandedOverOnceItMayMove(t *testing.T) {
	s, ends := newScript(t), make(chan error, 2)
	s.pinIPv6()
	client := s.connect(podAddressIPv6)
	client.send(post)
	s.overtake()
	s.awaitReturned(1)
	s.order.MayMove, s.order.OnEnd = newOrder().MayMove, func(err error) { ends <- err }
	s.handOver(post).send(answer)
	client.expect(closedAnswer)
	s.must(<-ends)
	s.awaitReturned(0)
}

func TestAReturnedRequestCountsAsItsClientsAndGetsItsReset(t *testing.T) {
	const request = postHead + "X-Forwarded-For: 192.0.2.1\r\n\r\n"
	for _, discards := range []bool{true, false} {
		s := newScript(t)
		s.pinIPv6()
		client := s.connect(podAddressIPv6)
		client.send(request)
		if !s.node.CallerOf(podUID, s.socketOf(client, len(request))).IsForwarded {
			t.Error("The request doesn't count as forwarded")
		}
		arrivedBy := time.Now()
		s.overtake()
		s.awaitReturned(1)
		s.overtake()
		waited, socket := time.Since(arrivedBy), s.awaitReturned(1)[0]
		want := Caller{Local: socket.Local, Remote: addressOf(client.LocalAddr()), IsForwarded: true}
		got := s.node.CallerOf(podUID, socket)
		got.Cookie = 0 // the client's first socket is gone
		if got != want || !s.order.Pod.IsClient(socket) || !slices.Contains(s.node.UserCallers(podUID), want) {
			t.Errorf("got %v among %v, want the client %v", got, s.node.UserCallers(podUID), want)
		}
		if got := s.node.OpenRequests(podUID, socket); got != (OpenRequests{AreKnown: true, MayWrite: true}) || socket.TCPInfo.TimeSinceLastReceive < waited {
			t.Errorf("got %+v after %v, want an unread write after %v", got, socket.TCPInfo.TimeSinceLastReceive, waited)
		}
		p, _ := s.node.findPod(podUID)
		s.node.AllowResets(p.diag)
		s.await("the reset", func() bool {
			if discards {
				return s.newDiscarder().Discard(t.Context(), podUID, socket) == nil
			}
			return p.diag.Destroy(t.Context(), socket) == nil
		})
		client.expectEnd(syscall.ECONNRESET)
		s.awaitNoRules()
	}
}

func TestAProbeLetsOthersPassAndEndsWhenItGivesUp(t *testing.T) {
	s := newScript(t)
	patient, impatient := s.connect(podAddress), s.connect(podAddress)
	patient.send(probe)
	s.overtake()
	s.acceptFrom(patient, probe).send(answer)
	patient.expect(closedAnswer)
	patient.Close()
	impatient.send(probe)
	s.awaitReturned(1)
	impatient.halfClose()
	impatient.expectEnd(syscall.ECONNRESET)
	s.awaitNoRules()
}

func TestThePodsOwnConnectionReturnsToIt(t *testing.T) {
	s := newScript(t)
	local := peer{s.network, namespacetest.Dial(t, s.pod, "", podAddress)}
	local.send("\x00hello")
	s.connect(podAddress).send(post)
	s.handOver(post)
	s.acceptFrom(local, "\x00hello").tell(local, "hello")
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

// The application has woken and emptied the queue, so the severer accepts a connection that it hasn't surveyed.
func TestALostRaceLosesNoRequest(t *testing.T) {
	s := newScript(t)
	p, _ := s.node.findPod(podUID)
	listeners, err := podconns.ListListeners(t.Context(), p.diag, 80, nil)
	s.must(err)
	listener, err := p.findSocket(listeners.Inodes[0])
	s.must(err)
	acceptUnsurveyed := func(request string) peer {
		client := s.connect(podAddress)
		client.send(request)
		d := &dequeuer{pod: p, order: s.order, queue: &queue{port: 80, oldest: Caller{Local: netip.MustParseAddrPort(podAddress)}}, left: 1}
		d.run(map[appSocket]int{listener: 1})
		s.accept(s.receivers) // it was meant for a surveyed request
		return client
	}
	s.acceptFrom(acceptUnsurveyed(probe), probe)
	client := acceptUnsurveyed(post)
	receiver := s.accept(s.receivers)
	receiver.expect(post)
	receiver.send(answer)
	client.expect(closedAnswer)
}
