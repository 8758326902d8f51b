package handover

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

func TestACrowdWaitsWithoutSplicesAndLeavesWithItsAnswers(t *testing.T) {
	s := newBusyScript(t)
	var clients, apps []peer
	const surplus = 10
	for range MaxHeld + surplus {
		client, app := s.keptAlive(podAddress)
		clients, apps = append(clients, client), append(apps, app)
	}
	drained := 0
	s.await("the drain of all connections", func() bool {
		count, err := s.drain()
		s.must(err)
		drained += count
		return drained >= len(clients)
	})
	if p, _ := s.node.findPod(podUID); !p.isUnused() {
		t.Error("idle connections have taken slots")
	}
	for i := range surplus - 1 { // the others are still a crowd
		// On a slow machine, a filter can expire before its splice. The client then gets its answer, and leaves with a later one.
		s.await("an answer that ends the connection", func() bool {
			_, err := s.drain()
			s.must(err)
			return s.isNextAnswerLast(clients[i], apps[i])
		})
		clients[i].expectEnd(io.EOF)
		apps[i].expectEnd(io.EOF)
		s.must(errors.Join(clients[i].Close(), apps[i].Close()))
	}
}

// isNextAnswerLast passes one request and its answer, which must both arrive whole.
func (s *script) isNextAnswerLast(client, app peer) bool {
	client.tell(app, post)
	app.send(answer)
	response, err := http.ReadResponse(bufio.NewReader(client), nil)
	s.must(err)
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); string(body) != "ok" || err != nil {
		s.Fatalf("the answer has the body %q (%v)", body, err)
	}
	return response.Close
}

// queuedInSeverer returns how many bytes wait in the sockets that the severer has in the pod.
func (s *script) queuedInSeverer() (bytes uint32) {
	diag, err := sockets.Open(s.pod)
	s.must(err)
	defer diag.Close()
	s.must(diag.List(s.Context(), sockets.Query{States: openStates}, func(c sockets.Socket) error {
		if s.node.owns(c.Cookie) {
			bytes += c.ReadQueue + c.WriteQueue
		}
		return nil
	}))
	return bytes
}

func TestASlowDownloadWaitsInItsApplication(t *testing.T) {
	s := newScript(t)
	client, app := s.keptAlive(podAddress)
	s.drainOne()
	client.tell(app, post)
	body, most := bytes.Repeat([]byte("0123456789abcdef"), 1<<19), uint32(0)
	head := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n", len(body))
	go app.Write(append([]byte(head+"\r\n"), body...))
	client.expect(head + "Connection: close\r\n\r\n")
	client.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 64<<10) })
	for part := range slices.Chunk(body, 64<<10) {
		most = max(most, s.queuedInSeverer())
		client.expect(string(part))
	}
	client.expectEnd(io.EOF)
	if most == 0 || most > 256<<10 {
		t.Errorf("up to %d bytes have waited in the severer's sockets", most)
	}
}

func TestARelayKeepsItsPodUntilTheClientHasItsAnswer(t *testing.T) {
	p := newTerminatingPod(t, time.Hour)
	p.idle.Close()
	// The client gets no packets for now.
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	p.busy.control(func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
	})
	p.receiver.send(answer)
	if _, err := readWithin(p.busy, make([]byte, 1), 2*CloseGrace); !os.IsTimeout(err) || p.hasSandboxEnded() {
		t.Fatal("containerd would remove the network before the answer has arrived. The client's error is", err)
	}
	p.busy.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) })
	p.busy.SetDeadline(time.Now().Add(patience))
	p.busy.expect(closedAnswer)
	p.await("the end of the sandbox", p.hasSandboxEnded)
}
