package handover

import (
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// socketOf waits until the application's socket for a client has some unread bytes, and returns it.
func (s *script) socketOf(client peer, unread int) (found sockets.Socket) {
	s.Helper()
	p, _ := s.node.findPod(podUID)
	s.await("the data", func() bool {
		s.must(p.diag.List(s.Context(), sockets.Query{LocalPort: 80, WithTCPInfo: true}, func(c sockets.Socket) error {
			if c.Remote == addressOf(client.LocalAddr()) {
				found = c
			}
			return nil
		}))
		return found.Cookie != 0 && int(found.ReadQueue) == unread
	})
	return found
}

func (s *script) newDiscarder() Discarder {
	p, _ := s.node.findPod(podUID)
	return s.node.NewDiscarder(p.diag)
}

func TestAnApplicationThatWakesFindsNoDiscardedRequest(t *testing.T) {
	s := newScript(t)
	client, app := s.keptAlive(podAddress)
	client.send(post)
	socket, d := s.socketOf(client, len(post)), s.newDiscarder()
	if unread := d.Peek(socket); string(unread) != post {
		t.Errorf("Peek has returned %q, want the request", unread)
	}
	s.must(d.Discard(t.Context(), podUID, socket))
	client.expectEnd(syscall.ECONNRESET)
	if read, _ := io.ReadAll(app); len(read) > 0 {
		t.Errorf("The application has read %q after the reset", read)
	}
}

func TestADiscardedConnectionLeavesTheAcceptQueue(t *testing.T) {
	s := newScript(t)
	client, d := s.connect(podAddress), s.newDiscarder()
	client.send(post)
	socket := s.socketOf(client, len(post))
	s.await("the reset", func() bool { return d.Discard(t.Context(), podUID, socket) == nil })
	client.expectEnd(syscall.ECONNRESET)
	if s.node.DequeuedAt(podUID).IsZero() {
		t.Error("The shorter queue would look like work of the application")
	}
	next := s.connect(podAddress)
	if from := s.accept(s.hung).RemoteAddr().(*net.TCPAddr); addressOf(from) != addressOf(next.LocalAddr()) {
		t.Errorf("The application has accepted the connection from %v, want only the next one", from)
	}
}

func TestOpenRequestsShowWhetherAWriteCouldRunLate(t *testing.T) {
	const (
		get    = "GET /list HTTP/1.1\r\nHost: web\r\n\r\n"
		stream = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n"
		half   = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nhi"
	)
	for _, c := range []struct {
		name, read, written, unread string
		want                        OpenRequests
	}{
		{name: "an idle connection", want: OpenRequests{AreKnown: true}},
		{name: "an unread GET", unread: get, want: OpenRequests{AreKnown: true}},
		{name: "a running GET", read: get, want: OpenRequests{AreKnown: true, IsRead: true}},
		{name: "the stream of a GET", read: get, written: stream, want: OpenRequests{AreKnown: true, IsRead: true}},
		{name: "an unread POST", unread: post, want: OpenRequests{AreKnown: true, MayWrite: true}},
		{name: "a running POST", read: post, want: OpenRequests{AreKnown: true, MayWrite: true, IsRead: true}},
		{name: "the stream of a POST", read: post, written: stream, want: OpenRequests{AreKnown: true, MayWrite: true, IsRead: true}},
		{name: "half of a POST's answer", read: post, written: half, want: OpenRequests{AreKnown: true, MayWrite: true, IsRead: true}},
		{name: "a running POST before an unread GET", read: post, unread: get, want: OpenRequests{AreKnown: true, MayWrite: true, IsRead: true}},
		{name: "bytes that begin no request yet", unread: "\x17\x03\x03"},
	} {
		s := newScript(t)
		client, app := s.keptAlive(podAddress)
		client.tell(app, c.read)
		app.tell(client, c.written)
		client.send(c.unread)
		if got := s.node.OpenRequests(podUID, s.socketOf(client, len(c.unread))); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestAWriteThatWasHandedOverOutlastsTheLimitOfSilence(t *testing.T) {
	const get = "GET /list HTTP/1.1\r\nHost: web\r\n\r\n"
	s := newScript(t)
	s.order.MaxSilence, s.order.SparesWrites = 250*time.Millisecond, true
	writer, _ := s.keptAlive(podAddress)
	writer.send(post)
	receiver := s.handOver(post)
	reader, _ := s.keptAlive(podAddress)
	reader.send(get)
	s.handOver(get)
	reader.expectEnd(syscall.ECONNRESET)
	receiver.send(answer)
	writer.expect(closedAnswer)
}
