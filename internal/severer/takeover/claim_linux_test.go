package takeover

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func listen(t testing.TB) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// copySocket returns another descriptor of a connection, as the severer has one.
func copySocket(t testing.TB, c net.Conn) (fd int) {
	raw, err := c.(*net.TCPConn).SyscallConn()
	must(t, err)
	must(t, raw.Control(func(own uintptr) { fd, err = unix.Dup(int(own)) }))
	must(t, err)
	return fd
}

func TestAServerThatHasBegunToReadKeepsTheRest(t *testing.T) {
	const request = "GET / HTTP/1.0\r\n\r\n"
	l := listen(t)
	client, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	defer client.Close()
	server, err := l.Accept()
	must(t, err)
	defer server.Close()
	old := copySocket(t, server)
	defer unix.Close(old)
	_, err = io.WriteString(client, request)
	must(t, err)
	_, err = server.Read(make([]byte, 1))
	must(t, err)

	if err := claim(old, Point{MaxUnread: len(request)}, make([]byte, len(request))); !errors.Is(err, ErrChanged) {
		t.Errorf("got %v, want %v", err, ErrChanged)
	}
	client.Close()
	if rest, err := io.ReadAll(server); string(rest) != request[1:] {
		t.Errorf("the server read %q (%v), want %q", rest, err, request[1:])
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
	l, accepted := listen(b), make(chan net.Conn)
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
