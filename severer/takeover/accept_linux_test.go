package takeover

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// awaitAccept polls until a thread of this process is blocked in accept4.
func awaitAccept(t *testing.T, thread int) {
	for {
		call, err := os.ReadFile(fmt.Sprint("/proc/self/task/", thread, "/syscall"))
		must(t, err)
		if strings.HasPrefix(string(call), fmt.Sprint(unix.SYS_ACCEPT4, " ")) {
			return
		}
		must(t, timing.Sleep(t.Context(), 5*time.Millisecond))
	}
}

// On a busy node, acceptOrGiveUp can replace the listener's descriptor while the kernel hands over a connection.
func TestAConnectionThatIsAcceptedLateStaysOpen(t *testing.T) {
	ns := namespacetest.New(t)
	l := namespacetest.Listen(t, ns, "tcp", "127.0.0.1:0")
	listener := copySocket(t, l)
	defer unix.Close(listener)
	must(t, unix.SetNonblock(listener, false))
	accepted, thread, done := -1, make(chan int), make(chan error)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- unix.Gettid()
		var err error
		accepted, err = accept(listener)
		done <- err
	}()
	awaitAccept(t, <-thread)

	must(t, unix.Dup3(unix.Stdin, listener, unix.O_CLOEXEC))
	client := namespacetest.Dial(t, ns, "", l.Addr().String())
	must(t, <-done)
	defer unix.Close(accepted)

	_, err := unix.Write(accepted, []byte("x"))
	must(t, err)
	_, err = client.Read(make([]byte, 1))
	must(t, err)
}
