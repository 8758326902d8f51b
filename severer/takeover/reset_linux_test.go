package takeover

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// port is a listening socket of this process, in a network of its own.
type port struct {
	*testing.T
	*net.TCPListener
	resetter *Resetter
}

func openPort(t *testing.T) port {
	diag, err := sockets.Open(nil)
	must(t, err)
	l := namespacetest.Listen(t, nil, "tcp", "127.0.0.1:0")
	t.Cleanup(func() { diag.Close() })
	return port{t, l, NewResetter("/proc", diag)}
}

func (p port) connect() *net.TCPConn { return namespacetest.Dial(p, nil, "", p.Addr().String()) }

// reset repeats Reset until it succeeds.
func (p port) reset(client net.Conn) {
	for err := sockets.ErrSocketGone; err != nil; timing.Sleep(p.Context(), 10*time.Millisecond) {
		var found sockets.Socket
		must(p, p.resetter.diag.List(p.Context(), sockets.Query{}, func(s sockets.Socket) error {
			if s.Remote.String() == client.LocalAddr().String() {
				found = s
			}
			return nil
		}))
		if err = p.resetter.Reset(p.Context(), found); !errors.Is(err, sockets.ErrSocketGone) {
			must(p, err)
		}
	}
}

func expectReset(t *testing.T, c net.Conn) {
	t.Helper()
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}

func TestAResetterClosesOneConnectionThroughItsSocket(t *testing.T) {
	if !namespacetest.RerunInIsolatedNetwork(t) {
		return
	}
	p := openPort(t)
	accept := func() net.Conn {
		app, err := p.Accept()
		must(t, err)
		t.Cleanup(func() { app.Close() })
		return app
	}
	client, app := p.connect(), accept()
	other, otherApp := p.connect(), accept()
	p.reset(client)
	expectReset(t, client)
	expectReset(t, app)

	ahead, queued, behind := p.connect(), p.connect(), p.connect()
	p.reset(queued)
	expectReset(t, ahead)
	expectReset(t, queued)

	for client, app := range map[net.Conn]net.Conn{other: otherApp, behind: accept()} {
		_, writeErr := client.Write([]byte("x"))
		_, readErr := app.Read(make([]byte, 1))
		must(t, errors.Join(writeErr, readErr))
	}
}

func TestAResetterLeavesTheQueuesOfOtherAddressesAlone(t *testing.T) {
	if !namespacetest.RerunInIsolatedNetwork(t) {
		return
	}
	p := openPort(t)
	_, number, _ := net.SplitHostPort(p.Addr().String())
	firstClients := map[net.Listener]net.Conn{}
	for network, host := range map[string]string{"tcp4": "127.0.0.2", "tcp6": "::"} {
		other := port{T: t, TCPListener: namespacetest.Listen(t, nil, network, net.JoinHostPort(host, number))}
		firstClients[other.TCPListener] = other.connect()
		other.connect() // this queue is now the longer one
	}
	queued := p.connect()
	p.reset(queued)
	expectReset(t, queued)
	for l, client := range firstClients {
		if _, err := client.Write([]byte("x")); err != nil {
			t.Errorf("the client of %v got %v", l.Addr(), err)
		}
	}
}

// An IPv4 client of a listener for both IP versions has an IPv6 socket.
func TestAResetterFindsTheQueueOfAListenerOnAllAddresses(t *testing.T) {
	if !namespacetest.RerunInIsolatedNetwork(t) {
		return
	}
	p := openPort(t)
	namespacetest.Listen(t, nil, "tcp", ":80")
	queued := namespacetest.Dial(t, nil, "", "127.0.0.1:80")
	p.reset(queued)
	expectReset(t, queued)
}

func TestAcceptGivesUpIfTheApplicationHasTakenTheConnectionFirst(t *testing.T) {
	listener, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	must(t, errors.Join(err, unix.Bind(listener, &unix.SockaddrUnix{}), unix.Listen(listener, 1)))
	defer unix.Close(listener)
	if _, err := acceptOrGiveUp(listener); !errors.Is(err, ErrChanged) {
		t.Errorf("got %v, want %v", err, ErrChanged)
	}
}
