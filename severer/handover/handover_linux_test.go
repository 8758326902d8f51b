package handover

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

const (
	postHead     = "POST /order HTTP/1.1\r\nhost: web\r\n"
	post         = postHead + "Content-Length: 2\r\n\r\nhi"
	answer       = "HTTP/1.1 200 OK\r\nconnection: keep-alive\r\nContent-Length: 2\r\n\r\nok"
	closedAnswer = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"
	goOn         = "HTTP/1.1 100 Continue\r\n\r\n"
)

// script lets a test play the client, the hung application and the receiver.
type script struct {
	*network
	node            *Node
	order           Order
	hung, receivers *net.TCPListener
	taken           atomic.Int32
}

func newScript(t *testing.T) *script { return newScriptWith(t, newNetwork(t), nil) }

func newScriptWith(t testing.TB, n *network, counter *outcomes.Counter) *script {
	// In this /proc, the test itself is a process of the pod.
	proc, id := t.TempDir(), fmt.Sprint(os.Getpid())
	namespace, err := os.Readlink(fmt.Sprint("/proc/self/fd/", n.pod.Fd()))
	n.must(errors.Join(err, os.MkdirAll(filepath.Join(proc, id, "ns"), 0o700), os.Symlink(id, proc+"/self"),
		os.Symlink(namespace, proc+"/self/ns/net"), os.Symlink("/proc/self/fd", proc+"/self/fd")))
	s := &script{network: n, node: n.startNode(proc, counter), order: newOrder(), hung: namespacetest.Listen(t, n.pod, "tcp", ":80"), receivers: namespacetest.Listen(t, n.outside, "tcp", receiverAddress)}
	s.order.OnTaken = func() { s.taken.Add(1) }
	return s
}

// keptAlive returns a connection that has had one exchange.
func (s *script) keptAlive(address string) (client, app peer) {
	client, app = s.connect(address), s.accept(s.hung)
	client.tell(app, post)
	app.tell(client, answer)
	return client, app
}

// handOver runs rounds until the receiver has got the beginning of a request, and returns its connection.
func (s *script) handOver(want string) peer {
	s.Helper()
	before := s.taken.Load()
	s.await("a handover", func() bool {
		if _, err := s.node.Round(s.Context(), s.order); !errors.Is(err, errStandstill) {
			s.must(err)
		}
		return s.taken.Load() > before
	})
	return s.receiveRequest(want)
}

// receiveRequest returns the receiver's next connection that carries a request.
func (s *script) receiveRequest(want string) peer {
	s.Helper()
	for {
		receiver := s.accept(s.receivers)
		if n, _ := receiver.Read(make([]byte, 1)); n > 0 { // an attempt that came too early sends nothing
			receiver.expect(want[1:])
			return receiver
		}
	}
}

// expectNoHandover runs a round when the given number of connections have unread data.
func (s *script) expectNoHandover(unread int) {
	s.Helper()
	p, _ := s.node.findPod(podUID)
	s.await("the data", func() bool {
		count := 0
		s.must(p.diag.List(s.Context(), sockets.Query{LocalPort: 80}, func(c sockets.Socket) error { count += min(1, int(c.ReadQueue)); return nil }))
		return count == unread
	})
	if begun, err := s.node.Round(s.Context(), s.order); begun != 0 || err != nil {
		s.Fatalf("The round has begun %d handovers, with the error %v", begun, err)
	}
}

func TestAnotherPodAnswersAnUnreadRequest(t *testing.T) {
	s := newScript(t)
	for _, address := range []string{podAddress, podAddressIPv6} {
		client, app := s.keptAlive(address)
		s.expectNoHandover(0)
		client.send(post)
		receiver := s.handOver(post)
		app.expectEnd(io.EOF)
		app.Write([]byte("HTTP/1.1 408 Request Timeout\r\n\r\n"))
		app.Close()
		receiver.send(answer)
		client.expect(closedAnswer)
		client.expectEnd(io.EOF)
	}
	s.hung.Close()
	namespacetest.Listen(t, s.pod, "tcp", ":80") // a restarted application gets its port
}

func TestABodyThatLooksLikeARequestStaysWithItsApplication(t *testing.T) {
	length := fmt.Sprintf("Content-Length: %d\r\n\r\n", len(post))
	s := newScript(t)
	for name, before := range map[string]struct{ read, written string }{
		"a slow body":     {postHead + length, ""},
		"an early answer": {postHead + length, answer},
		"100 Continue":    {postHead + "Expect: 100-continue\r\n" + length, goOn},
		"pipelining":      {post + postHead + length, answer},
		"a WebSocket":     {postHead + "Upgrade: websocket\r\n\r\n", "HTTP/1.1 101 Switching Protocols\r\n\r\n"},
	} {
		t.Log(name)
		client, app := s.keptAlive(podAddress)
		client.tell(app, before.read)
		app.tell(client, before.written)
		client.send(post)
		s.expectNoHandover(1)
		app.expect(post)
	}
}

func TestUploadsAndAnswersStream(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	head := postHead + "Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n"
	client.send(head)
	receiver := s.handOver(head)
	receiver.tell(client, goOn)
	client.tell(receiver, "2\r\nhi\r\n")
	receiver.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
	client.expect("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n")
	receiver.tell(client, "5\r\nearly\r\n")
	client.tell(receiver, "0\r\nSum: 1\r\n\r\n")
	receiver.tell(client, "0\r\n\r\n")
	client.expectEnd(io.EOF)
}

func TestAnUploadThatHasFilledTheBufferGoesOn(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	var body strings.Builder
	for i := range 500_000 {
		fmt.Fprintln(&body, i)
	}
	request := fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", postHead, body.Len(), &body)
	go io.WriteString(client, request)
	s.handOver(request).tell(client, "HTTP/1.0 200 OK\r\nConnection: close\r\n\r\n"+body.String())
}

func TestOnlyTheFirstOfPipelinedRequestsRuns(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	client.send(post + post)
	receiver := s.handOver(post)
	receiver.send(answer)
	client.expect(closedAnswer)
	client.expectEnd(io.EOF)
	receiver.expectEnd(io.EOF)
}

func TestTheAcceptQueueKeepsWhatIsForThePod(t *testing.T) {
	const tlsHello = "\x16\x03\x01"
	s := newScript(t)
	s.order.Pod.Observers = map[netip.Addr]bool{netip.MustParseAddr("fd00::2"): true}
	s.connect(podAddress).send(tlsHello)
	gone, agent, client := s.connect(podAddress), s.connect(podAddressIPv6), s.connect(podAddress)
	gone.send(otherImport)
	s.must(errors.Join(gone.Conn.(*net.TCPConn).SetLinger(0), gone.Close()))
	agent.send(probe)
	client.send(post)
	s.expectNoHandover(3)
	s.accept(s.hung).expect(tlsHello)

	s.handOver(post).send(answer)
	client.expect(closedAnswer)
	woken := s.accept(s.hung)
	woken.expect(probe)
	woken.send(answer)
	agent.expect(closedAnswer)
	if s.node.DequeuedAt(podUID).IsZero() {
		t.Error("The shorter queue would count as the application's work")
	}
}

func TestWithoutAReceiverTheApplicationKeepsItsRequests(t *testing.T) {
	s := newScript(t)
	s.receivers.Close()
	client, app := s.keptAlive(podAddress)
	client.send(post)
	s.connect(podAddress).send(post)
	s.await("the error", func() bool { _, err := s.node.Round(s.Context(), s.order); return errors.Is(err, syscall.ECONNREFUSED) })
	app.expect(post)
	app.tell(client, answer)
	s.accept(s.hung).expect(post)
}

func TestTheClientOfAFailingReceiverGetsAReset(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	client.send(post)
	s.handOver(post).Close()
	client.expectEnd(syscall.ECONNRESET)

	s.order.MaxSilence = 2 * time.Second
	client = s.connect(podAddress)
	client.send(post)
	s.handOver(post)
	client.expectEnd(syscall.ECONNRESET)
}

func TestTheEndOfTheSevererOrTheApplicationResetsTheClient(t *testing.T) {
	for victim := range 2 {
		n := newNetwork(t)
		severer, app := n.start(nil, "severer", n.namespacesDir), n.start(n.pod, "http", "hung", os.DevNull)
		receivers := namespacetest.Listen(t, n.outside, "tcp", receiverAddress)
		accepted := n.connect(podAddress)
		_, err := ask(accepted, "/", nil)
		n.must(errors.Join(err, app.stop()))
		clients := []peer{accepted, n.connect(podAddress)}
		fmt.Fprintln(severer.input)
		for _, c := range clients {
			c.send(post)
			n.accept(receivers).expect(post)
		}
		n.must([]child{severer, app}[victim].Process.Kill())
		for _, c := range clients {
			c.expectEnd(syscall.ECONNRESET)
		}
	}
}

// The request has run, so a reset would lose its answer.
func TestAnAmbiguousAnswerReachesTheClient(t *testing.T) {
	const head, body = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n", "\r\nyes"
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	client.send(post)
	receiver := s.handOver(post)
	receiver.send(head + body)
	receiver.Close()
	client.expect(head + "Connection: close\r\n" + body)
	client.expectEnd(io.EOF)
}
