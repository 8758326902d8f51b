package handover

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

var posts = flag.Int("posts", 3000, "the number of requests in TestEachRequestRunsOnceWhileApplicationsStopAndWake")

// ask sends a POST, and returns the name of the application that has answered it.
func ask(c net.Conn, path string, body []byte) (string, error) {
	if _, err := fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: web\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body); err != nil {
		return "", err
	}
	return readAnswer(c, path, body)
}

func readAnswer(c net.Conn, path string, body []byte) (string, error) {
	c.SetDeadline(time.Now().Add(patience))
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	got, err := io.ReadAll(r.Body)
	if want := digest(path, body); err == nil && string(got) != want {
		err = fmt.Errorf("got the answer %q, want %q", got, want)
	}
	if r.Close && r.Header.Get("Server") == "hung" {
		return "drained", err
	}
	return r.Header.Get("Server"), err
}

// The rounds have no delay between them, and don't wait for a request to be late. So they also race with an application
// that runs.
func TestEachRequestRunsOnceWhileApplicationsStopAndWake(t *testing.T) {
	t.Run("all clients may move", func(t *testing.T) { runWhileAppsStopAndWake(t, false) })
	t.Run("the IPv6 clients are pinned", func(t *testing.T) { runWhileAppsStopAndWake(t, true) })
}

func runWhileAppsStopAndWake(t *testing.T, pinsIPv6 bool) {
	n, log := newNetwork(t), t.TempDir()+"/log"
	var node *Node
	if namespacetest.IsRealRoot() { // the other tests have the filter that needs no eBPF
		node = n.startCountingNode()
	} else {
		node = n.startNode("/proc", nil)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var background, clients sync.WaitGroup
	var next, handedOver, returned, stops atomic.Int64
	for i, app := range []child{n.start(n.pod, "http", "hung", log), n.start(n.outside, "http", "receiver", log)} {
		background.Go(func() { stops.Add(app.stutter(ctx, uint64(i))) })
	}
	background.Go(func() {
		order := newOrder()
		if pinsIPv6 {
			order.MayMove = onlyIPv4
		}
		order.OnEnd = func(err error) {
			if err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		}
		for timing.Sleep(ctx, time.Millisecond) == nil {
			node.Round(ctx, order)
		}
	})
	for id := range 32 {
		clients.Go(func() {
			sockets.RunInNamespace(n.outside, func() error {
				c := numberingClient{address: []string{podAddress, podAddressIPv6}[id%2], random: rand.NewChaCha8([32]byte{byte(id)})}
				defer c.hangUp()
				for number := next.Add(1); int(number) <= *posts; number = next.Add(1) {
					if app, err := c.post(number); err != nil {
						t.Errorf("Request %d: %v", number, err)
					} else if app == "receiver" && pinsIPv6 && c.address == podAddressIPv6 {
						t.Errorf("The pinned request %d was handed over", number)
					} else if app == "drained" {
						returned.Add(1)
					} else if app == "receiver" {
						handedOver.Add(1)
					}
				}
				return nil
			})
		})
	}
	clients.Wait()
	cancel()
	background.Wait()
	text, err := os.ReadFile(log)
	runs := slices.Sorted(strings.Lines(string(text)))
	if distinct := len(slices.Compact(runs)); len(runs) != *posts || distinct != *posts || handedOver.Load() == 0 {
		t.Errorf("%d requests have run %d times (%v)", distinct, len(runs), err)
	}
	t.Logf("%d requests, %d handed over, %d returned, %d stops", *posts, handedOver.Load(), returned.Load(), stops.Load())
}

// stutter stops and continues a process until ctx ends, and leaves it running.
func (c child) stutter(ctx context.Context, seed uint64) (stops int64) {
	for random := rand.New(rand.NewPCG(1, seed)); ctx.Err() == nil; stops++ {
		for _, signal := range []os.Signal{syscall.SIGSTOP, syscall.SIGCONT} {
			c.Process.Signal(signal)
			timing.Sleep(ctx, time.Duration(random.Int64N(int64(40*time.Millisecond))))
		}
	}
	return stops
}

// numberingClient sends bodies of 16 bytes to 32 KiB. It never repeats a request.
type numberingClient struct {
	address string
	random  *rand.ChaCha8
	conn    net.Conn
}

func (c *numberingClient) post(number int64) (app string, err error) {
	if c.conn == nil {
		if c.conn, err = net.Dial("tcp", c.address); err != nil {
			return "", err
		}
	}
	body := make([]byte, 16<<(c.random.Uint64()%12))
	c.random.Read(body)
	if app, err = ask(c.conn, fmt.Sprint("/", number), body); app != "hung" {
		c.hangUp()
	}
	return app, err
}

func (c *numberingClient) hangUp() {
	if c.conn != nil {
		c.conn.Close()
	}
	c.conn = nil
}

// BenchmarkHandover gives a severer with one processor a request on each connection, without a limit of the rate.
func BenchmarkHandover(b *testing.B) {
	for _, count := range []int{1000, 10000} {
		b.Run(fmt.Sprint(count, "-connections"), func(b *testing.B) {
			for b.Loop() {
				measureHandover(b, count)
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

func measureHandover(b *testing.B, count int) {
	const exchanges = 30000
	n := newNetwork(b)
	severer, app := n.start(nil, "severer", n.namespacesDir), n.start(n.pod, "http", "hung", os.DevNull)
	n.start(n.outside, "http", "receiver", os.DevNull)
	usage := func() (cpuSeconds, peakMiB float64) {
		process, err := procfs.NewProc(severer.Process.Pid)
		stat, statErr := process.Stat()
		status, statusErr := process.NewStatus()
		n.must(errors.Join(err, statErr, statusErr))
		return stat.CPUTime(), float64(status.VmHWM) / (1 << 20)
	}
	idleCPU, idleMiB := usage()
	var clients []peer
	for i := range exchanges {
		if i < count {
			clients = append(clients, n.connect(podAddress))
		}
		_, err := ask(clients[i%count], "/", nil)
		n.must(err)
	}
	followCPU, followMiB := usage()
	n.must(app.stop())
	var answers sync.WaitGroup
	for _, c := range clients {
		c.send(post)
		answers.Go(func() {
			defer c.Close()
			if _, err := readAnswer(c, "/order", []byte("hi")); err != nil {
				b.Error(err)
			}
		})
	}
	began := time.Now()
	fmt.Fprintln(severer.input)
	answers.Wait()
	b.ReportMetric(time.Since(began).Seconds(), "s-until-all-answered")
	cpu, peakMiB := usage()
	b.ReportMetric((followCPU-idleCPU)*1e6/exchanges, "CPU-µs/followed-request")
	b.ReportMetric((cpu-followCPU)*1e6/float64(count), "CPU-µs/handover")
	b.ReportMetric(followMiB-idleMiB, "MiB-to-follow")
	b.ReportMetric(peakMiB-idleMiB, "MiB-at-peak")
}
