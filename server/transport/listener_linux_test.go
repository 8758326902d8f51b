package transport

import (
	"testing"

	"golang.org/x/sys/unix"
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
