package transport

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/server/session"
)

// Go uses Multipath TCP by default. Older kernels reject options of the event loops on such
// sockets.
func TestListenersDoNotUseMultipathTCP(t *testing.T) {
	raw, err := newTestHTTPListener(t, true).socket.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	protocol := 0
	if err := raw.Control(func(fd uintptr) { protocol, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PROTOCOL) }); err != nil {
		t.Fatal(err)
	}
	if err != nil || protocol != unix.IPPROTO_TCP {
		t.Errorf("The listener's protocol is %d (%v), want TCP, %d", protocol, err, unix.IPPROTO_TCP)
	}
}

func TestLoopsAcceptConnectionsWhenTheirFirstBytesArrive(t *testing.T) {
	listeners := New(testConfig(session.NewClock(nil)))
	listener, err := listeners.listen(Plain, "127.0.0.1:0", Options{})
	if err != nil {
		t.Fatal(err)
	}
	loops, err := listeners.listenPlain(listener)
	if err != nil {
		t.Fatal(err)
	}
	defer loops.Close()
	seconds, err := unix.GetsockoptInt(loops.(*eventLoopGroup).listenFD, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT)
	if err != nil || seconds != 1 {
		t.Errorf("The kernel holds a silent connection back for %d s (%v), want 1 s", seconds, err)
	}
}
