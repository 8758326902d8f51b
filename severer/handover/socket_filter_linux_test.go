package handover

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

func newBusyScript(t testing.TB) *script {
	n := newNetwork(t)
	return newScriptWith(t, n, n.startCounter())
}

// restOfAnswer ends the answer on a busy connection.
const restOfAnswer = "ok"

// busy returns a connection whose answer has begun, so that it needs a socket filter.
func (s *script) busy(address string) (client, app peer) {
	client, app = s.keptAlive(address)
	client.tell(app, post)
	app.tell(client, strings.TrimSuffix(answer, restOfAnswer))
	return client, app
}

// whileSevererHangs keeps the severer from looking at its socket filters.
func (s *script) whileSevererHangs(f func()) {
	p, _ := s.node.findPod(podUID)
	p.roundMu.Lock()
	defer p.roundMu.Unlock()
	f()
}

func (s *script) awaitNoSocketFilters() {
	p, _ := s.node.findPod(podUID)
	s.await("the end of all socket filters and splices", func() (isDone bool) {
		s.whileSevererHangs(func() { isDone = len(p.filtering.conns) == 0 && p.isUnused() })
		return isDone
	})
}

func (s *script) expectDrained(want int) {
	s.Helper()
	if count, err := s.drain(); count != want || err != nil {
		s.Fatalf("The severer has drained %d connections, want %d. The error is %v", count, want, err)
	}
}

func (p peer) control(f func(fd int) error) {
	raw, err := p.Conn.(*net.TCPConn).SyscallConn()
	p.n.must(err)
	p.n.must(raw.Control(func(fd uintptr) { p.n.must(f(int(fd))) }))
}

func TestABusyConnectionEndsWithItsNextAnswer(t *testing.T) {
	for size, address := range map[int]string{0: podAddress, 1: podAddressIPv6, 1000: podAddress, 100000: podAddressIPv6} {
		t.Run(fmt.Sprint(size*10, " bytes"), func(t *testing.T) {
			rest := fmt.Sprintf("Content-Length: %d\r\n\r\n%s", size*10, strings.Repeat("0123456789", size))
			s := newBusyScript(t)
			client, app := s.busy(address)
			s.drainOne()
			app.tell(client, restOfAnswer)
			client.tell(app, postHead+rest)
			go io.WriteString(app, "HTTP/1.1 200 OK\r\n"+rest)
			client.expect("HTTP/1.1 200 OK\r\n" + strings.Replace(rest, "\r\n", "\r\nConnection: close\r\n", 1))
			client.expectEnd(io.EOF)
		})
	}
}

func TestTheRequestAtASocketFilterNeedsNoRetransmission(t *testing.T) {
	s := newBusyScript(t)
	client, app := s.busy(podAddress)
	s.drainOne()
	s.whileSevererHangs(func() {
		app.tell(client, restOfAnswer)
		client.send(post)
		client.control(func(fd int) error { // the socket sends no more packets
			return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, math.MaxInt32)
		})
	})
	app.expect(post)
}

func TestABusyConnectionIsAlsoSplicedWithoutAnotherRequest(t *testing.T) {
	s := newBusyScript(t)
	client, app := s.busy(podAddress)
	s.drainOne()
	app.tell(client, restOfAnswer)
	s.await("the splice", app.isSpliced)
}

func TestEachBusyConnectionCountsOnceAgainstTheLimit(t *testing.T) {
	s := newBusyScript(t)
	for range 4 {
		s.busy(podAddress)
	}
	s.order.Limit = 1
	s.drainOne()
	s.order.Limit = 2
	for _, want := range []int{2, 1, 0} {
		s.expectDrained(want)
	}
}

func TestASocketFilterExpiresWithoutTheSeverer(t *testing.T) {
	s := newBusyScript(t)
	client, app := s.busy(podAddress)
	s.drainOne()
	s.whileSevererHangs(func() {
		app.tell(client, restOfAnswer)
		// The request and the FIN share a segment.
		client.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_CORK, 1) })
		client.send(post)
		s.must(client.Conn.(*net.TCPConn).CloseWrite())
		app.expect(post)
		app.expectEnd(io.EOF)
		app.tell(client, answer)
		app.Close()
		client.expectEnd(io.EOF)
	})
	s.awaitNoSocketFilters()
}

func TestTheRequestOfATerminatingPodWaitsForALateSeverer(t *testing.T) {
	s := newBusyScript(t)
	s.order.PodEndsAt = time.Now().Add(time.Hour)
	client, app := s.busy(podAddress)
	s.drainOne()
	s.whileSevererHangs(func() {
		app.tell(client, restOfAnswer)
		client.send(post)
		s.await("the client's second retransmission", func() (hasHappened bool) {
			client.control(func(fd int) error {
				info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
				hasHappened = err == nil && info.Total_retrans >= 2
				return err
			})
			return hasHappened
		})
	})
	app.expect(post)
	s.finish(client, app)
}

func TestASocketFilterDelaysAPipeliningClientOnceUnlessItsPodTerminates(t *testing.T) {
	s := newBusyScript(t)
	client, app := s.busy(podAddress)
	s.drainOne()
	client.tell(app, post)
	s.awaitNoSocketFilters()
	app.tell(client, restOfAnswer+strings.TrimSuffix(answer, restOfAnswer))
	s.expectDrained(0)
	s.order.PodEndsAt = time.Now().Add(time.Hour) // another delay is better than a failed request
	s.expectDrained(1)
}

func TestASocketFilterEndsWithItsOrder(t *testing.T) {
	s := newBusyScript(t)
	client, app := s.busy(podAddress)
	s.drainOne()
	s.awaitNoSocketFilters()
	app.tell(client, restOfAnswer)
	client.tell(app, post)
	s.expectDrained(1)
}

func TestUploadsAndSocketsWithTheirOwnFilterGetNoSocketFilter(t *testing.T) {
	s := newBusyScript(t)
	s.busy(podAddress)
	s.drainOne()
	_, filtered := s.busy(podAddress)
	filtered.control(func(fd int) error {
		passAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: maxPacketSize}}
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, passAll)
	})
	client, app := s.keptAlive(podAddress)
	client.tell(app, strings.TrimSuffix(post, "hi"))
	s.expectDrained(0)
	client.tell(app, "hi")
	s.expectDrained(1)
}

func TestEachRequestRunsOnceWhileBusyClientsAreDrained(t *testing.T) {
	n, log := newNetwork(t), t.TempDir()+"/log"
	node, order := n.startCountingNode(), newOrder()
	order.Receivers = nil
	n.start(n.pod, "http", "hung", log)
	var sent, moved, finished atomic.Int64
	var clients sync.WaitGroup
	const clientCount = 16
	for id := range clientCount {
		clients.Go(func() {
			defer finished.Add(1)
			sockets.RunInNamespace(n.outside, func() error {
				c := numberingClient{address: []string{podAddress, podAddressIPv6}[id%2], random: rand.NewChaCha8([32]byte{byte(id)})}
				defer c.hangUp()
				for !t.Failed() && (int(sent.Load()) < *posts || moved.Load() == 0) {
					if app, err := c.post(sent.Add(1)); err != nil {
						t.Error(err)
					} else if app == "drained" {
						moved.Add(1)
					}
				}
				return nil
			})
		})
	}
	defer clients.Wait()
	// Each wait has its own time limit, because an emulated machine needs about a minute for all requests.
	for wanted := 100; finished.Load() < clientCount; wanted += 100 {
		n.await("more answers", func() bool {
			_, err := node.Drain(t.Context(), order, node.clients(t))
			n.must(err)
			return finished.Load() == clientCount || wanted < *posts && int(sent.Load()) >= wanted
		})
	}
	text, err := os.ReadFile(log)
	runs := slices.Sorted(strings.Lines(string(text)))
	if distinct := len(slices.Compact(runs)); len(runs) != distinct || distinct != int(sent.Load()) {
		t.Errorf("%d of %d requests have run %d times (%v)", distinct, sent.Load(), len(runs), err)
	}
	t.Logf("%d requests, %d moved", sent.Load(), moved.Load())
}

// BenchmarkDrain drains 20 clients from a pod that answers in about 300 ms. A client gives up after 20 answers.
func BenchmarkDrain(b *testing.B) {
	for _, delay := range []time.Duration{0, time.Millisecond, 5 * time.Millisecond, 50 * time.Millisecond} {
		b.Run(fmt.Sprintf("delay=%v", delay), func(b *testing.B) {
			for b.Loop() {
				newBusyScript(b).measureDrain(b, delay)
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

func (s *script) measureDrain(b *testing.B, delay time.Duration) {
	const clientCount, maxAnswers = 20, 20
	ctx, cancel := context.WithCancel(b.Context())
	var slowAnswers atomic.Int64
	go http.Serve(s.hung, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		timing.Sleep(ctx, 250*time.Millisecond+rand.N(100*time.Millisecond))
		slowAnswers.Add(1)
		io.WriteString(w, digest("/", nil))
	}))
	var clients sync.WaitGroup
	var moved atomic.Int64
	for range clientCount {
		c := s.connect(podAddress)
		clients.Go(func() {
			defer c.Close()
			for range maxAnswers {
				io.WriteString(c, post)
				r, err := http.ReadResponse(bufio.NewReader(c), nil)
				if err != nil {
					b.Error(err)
					return
				}
				if r.Body.Close(); r.Close {
					moved.Add(1)
					return
				}
				timing.Sleep(ctx, delay)
			}
		})
	}
	go func() { clients.Wait(); cancel() }()
	for ; ctx.Err() == nil; timing.Sleep(ctx, 50*time.Millisecond+rand.N(100*time.Millisecond)) {
		_, err := s.drain()
		s.must(err)
	}
	b.ReportMetric(float64(moved.Load()), "moved")
	b.ReportMetric(float64(slowAnswers.Load())/clientCount, "slow-answers/client")
}
