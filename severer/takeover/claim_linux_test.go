package takeover

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

func TestMain(m *testing.M) {
	switch os.Getenv(roleEnv) {
	case "echo":
		runEcho()
	case "exec":
		panic(runExecLoop())
	case "frozen":
		panic(freezeDuringSuspension(os.Args[1]))
	case "watchdog":
		runWatchdogSteps(os.Args[1])
	default:
		namespacetest.Main(m)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// copySocket returns another descriptor of a socket, as the severer has one.
func copySocket(t testing.TB, c syscall.Conn) (fd int) {
	raw, err := c.SyscallConn()
	must(t, err)
	must(t, raw.Control(func(own uintptr) { fd, err = unix.Dup(int(own)) }))
	must(t, err)
	return fd
}

// connection has a request that the application has received, and hasn't read. old is a copy of the application's
// socket.
type connection struct {
	client, app net.Conn
	old         int
}

func sendRequest(t *testing.T, request []byte) connection {
	ns := namespacetest.New(t)
	l := namespacetest.Listen(t, ns, "tcp", "127.0.0.1:0")
	client := namespacetest.Dial(t, ns, "", l.Addr().String())
	app, err := l.AcceptTCP()
	must(t, err)
	old := copySocket(t, app)
	t.Cleanup(func() { unix.Close(old); app.Close() })
	must(t, unix.SetsockoptInt(old, unix.SOL_SOCKET, unix.SO_RCVLOWAT, len(request))) // this also grows the buffer
	_, err = client.Write(request)
	must(t, err)
	for ready := 0; ready <= 0; { // Go's own signals interrupt poll
		ready, _ = unix.Poll([]unix.PollFd{{Fd: int32(old), Events: unix.POLLIN}}, -1)
	}
	must(t, unix.SetsockoptInt(old, unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1))
	return connection{client, app, old}
}

func TestAnApplicationThatHasBegunToReadKeepsTheRest(t *testing.T) {
	request := "GET /" + strings.Repeat("x", 8000) + " HTTP/1.0\r\n\r\n"
	for _, isNonblocking := range []bool{true, false} {
		c := sendRequest(t, []byte(request))
		_, err := c.app.Read(make([]byte, 1))
		must(t, errors.Join(err, unix.SetNonblock(c.old, isNonblocking)))

		if err := claim(c.old, Point{MaxUnread: len(request)}, make([]byte, len(request))); !errors.Is(err, ErrChanged) {
			t.Errorf("got %v, want %v", err, ErrChanged)
		}
		c.client.Close()
		if rest, err := io.ReadAll(c.app); string(rest) != request[1:] {
			t.Errorf("the application has read %d more bytes (%v), want %d", len(rest), err, len(request)-1)
		}
	}
}

func TestClaimTakesAllBytes(t *testing.T) {
	request := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(request)
	for _, isNonblocking := range []bool{true, false} {
		c, got := sendRequest(t, request), make([]byte, len(request))
		must(t, unix.SetNonblock(c.old, isNonblocking))

		if err := claim(c.old, Point{MaxUnread: len(request)}, got); err != nil || !bytes.Equal(got, request) {
			t.Errorf("claim has returned other bytes than the client has sent (%v)", err)
		}
	}
}

func TestAnApplicationThatReadsAtTheLastMomentGetsTheRequestOrOnlyHarmlessBytes(t *testing.T) {
	const request = "GET / HTTP/1.0\r\n\r\n"
	for _, test := range []struct {
		read, harmless int
		want           error
	}{
		{read: 0, harmless: 0, want: nil},
		{read: 1, harmless: 1, want: nil},
		{read: 1, harmless: 0, want: ErrTorn},
		{read: 2, harmless: 1, want: ErrTorn},
		{read: len(request), harmless: len(request), want: ErrChanged},
	} {
		c, unread := sendRequest(t, []byte(request)), []byte(request)
		_, err := io.ReadFull(c.app, make([]byte, test.read))
		must(t, err)

		if err := consume(c.old, unread, test.harmless); !errors.Is(err, test.want) || string(unread) != request {
			t.Errorf("%+v: got %v, and the copy is now %q", test, err, unread)
		}
		c.client.Close()
		if rest, err := io.ReadAll(c.app); len(rest) > 0 || err != nil {
			t.Errorf("%+v: the application has also read %q (%v)", test, rest, err)
		}
	}
}
