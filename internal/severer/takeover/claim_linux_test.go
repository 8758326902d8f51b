package takeover

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) {
	if os.Getenv(echoEnv) != "" {
		runEcho()
		return
	}
	namespacetest.Main(m)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// copySocket returns another descriptor of a connection, as the severer has one.
func copySocket(t testing.TB, c net.Conn) (fd int) {
	raw, err := c.(*net.TCPConn).SyscallConn()
	must(t, err)
	must(t, raw.Control(func(own uintptr) { fd, err = unix.Dup(int(own)) }))
	must(t, err)
	return fd
}

// connection has a request that the server has received, and hasn't read. old is a copy of the server's socket.
type connection struct {
	client, server net.Conn
	old            int
}

func sendRequest(t *testing.T, request []byte) connection {
	ns := namespacetest.New(t)
	l := namespacetest.Listen(t, ns, "tcp", "127.0.0.1:0")
	client := namespacetest.Dial(t, ns, "", l.Addr().String())
	server, err := l.AcceptTCP()
	must(t, err)
	old := copySocket(t, server)
	t.Cleanup(func() { unix.Close(old); server.Close() })
	must(t, unix.SetsockoptInt(old, unix.SOL_SOCKET, unix.SO_RCVLOWAT, len(request))) // this also grows the buffer
	_, err = client.Write(request)
	must(t, err)
	for ready := 0; ready <= 0; { // Go's own signals interrupt poll
		ready, _ = unix.Poll([]unix.PollFd{{Fd: int32(old), Events: unix.POLLIN}}, -1)
	}
	must(t, unix.SetsockoptInt(old, unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1))
	return connection{client, server, old}
}

func TestAServerThatHasBegunToReadKeepsTheRest(t *testing.T) {
	request := "GET /" + strings.Repeat("x", usualReadSize) + " HTTP/1.0\r\n\r\n"
	for _, isNonblocking := range []bool{true, false} {
		c := sendRequest(t, []byte(request))
		_, err := c.server.Read(make([]byte, 1))
		must(t, errors.Join(err, unix.SetNonblock(c.old, isNonblocking)))

		if err := claim(c.old, Point{MaxUnread: len(request)}, make([]byte, len(request))); !errors.Is(err, ErrChanged) {
			t.Errorf("got %v, want %v", err, ErrChanged)
		}
		c.client.Close()
		if rest, err := io.ReadAll(c.server); string(rest) != request[1:] {
			t.Errorf("the server has read %d more bytes (%v), want %d", len(rest), err, len(request)-1)
		}
	}
}

func TestClaimTakesAllBytesAndRestoresTheSocket(t *testing.T) {
	request := make([]byte, 1<<20) // more than a pipe holds
	rand.NewChaCha8([32]byte{}).Read(request)
	for _, isNonblocking := range []bool{true, false} {
		c, got := sendRequest(t, request), make([]byte, len(request))
		must(t, unix.SetNonblock(c.old, isNonblocking))

		if err := claim(c.old, Point{MaxUnread: len(request)}, got); err != nil || !bytes.Equal(got, request) {
			t.Errorf("claim has returned other bytes than the client has sent (%v)", err)
		}
		repair, repairErr := unix.GetsockoptInt(c.old, unix.IPPROTO_TCP, unix.TCP_REPAIR)
		reuse, reuseErr := unix.GetsockoptInt(c.old, unix.SOL_SOCKET, unix.SO_REUSEADDR)
		if must(t, errors.Join(repairErr, reuseErr)); repair != 0 || reuse != 1 {
			t.Errorf("got TCP_REPAIR=%d and SO_REUSEADDR=%d, want 0 and 1", repair, reuse)
		}
	}
}

// readExclusively relies on this behaviour of the kernel.
func TestRepairModeRefusesTheServerButNotThePipe(t *testing.T) {
	const request = "GET / HTTP/1.0\r\n\r\n"
	c, got := sendRequest(t, []byte(request)), make([]byte, len(request))
	var pipe [2]int
	must(t, errors.Join(unix.Pipe(pipe[:]), setRepair(c.old, unix.TCP_REPAIR_ON)))
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])

	if n, err := c.server.Read(got); !errors.Is(err, unix.EPERM) {
		t.Errorf("the server got %d bytes and %v, want %v", n, err, unix.EPERM)
	}
	if n, err := readThroughPipe(c.old, pipe, got); string(got[:n]) != request {
		t.Errorf("got %q (%v), want %q", got[:n], err, request)
	}
}

// BenchmarkClaimAgainstAReadingServer aims each claim at the moment at which Go's HTTP server reads the request.
// A request is lost if neither of them gets all of it. The race needs two processors here.
func BenchmarkClaimAgainstAReadingServer(b *testing.B) {
	for _, size := range []int{2000, 16000} {
		b.Run(fmt.Sprint(size, "-bytes"), func(b *testing.B) { raceWithServer(b, size) })
	}
}

func raceWithServer(b *testing.B, bodySize int) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(b, err)
	defer l.Close()
	accepted := make(chan net.Conn)
	server := http.Server{
		Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				panic(http.ErrAbortHandler)
			}
		}),
		ConnState: func(c net.Conn, state http.ConnState) {
			if state == http.StateNew {
				accepted <- c
			}
		},
	}
	go server.Serve(l)
	request := fmt.Appendf(nil, "POST / HTTP/1.1\r\nHost: web\r\nContent-Length: %d\r\n\r\n%s", bodySize, make([]byte, bodySize))
	buffer, random := make([]byte, len(request)), rand.New(rand.NewPCG(1, 1))
	var taken, lost float64
	for b.Loop() {
		client, err := net.Dial("tcp", l.Addr().String())
		must(b, err)
		old := copySocket(b, <-accepted)
		_, err = client.Write(request)
		must(b, errors.Join(err, client.(*net.TCPConn).SetLinger(0)))
		for until := time.Now().Add(time.Duration(random.IntN(50_000))); time.Now().Before(until); {
		}
		err = claim(old, Point{MaxUnread: len(request)}, buffer)
		unix.Close(old)
		if err == nil {
			taken++
		} else if errors.Is(err, ErrTorn) {
			lost++
		} else if _, err := client.Read(buffer); err != nil {
			lost++
		}
		client.Close()
	}
	b.ReportMetric(taken, "taken")
	b.ReportMetric(lost, "lost")
}
