package transport

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/server/session"
)

func TestKernelHasRoomForAllConnectionsFromTheStart(t *testing.T) {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	for _, connections := range []int{3000, maxReservedDescriptors} { // the second is often more than a process may open
		cfg := testConfig(session.NewClock(nil))
		cfg.MaxConnections = connections
		New(cfg)
		if got, want := descriptorTableSize(t), min(uint64(connections), files.Cur); got < want {
			t.Errorf("with %d connections, the table has room for %d descriptors, want at least %d", connections, got, want)
		}
	}
}

// descriptorTableSize returns how many descriptors fit into the kernel's table of this process.
func descriptorTableSize(t *testing.T) (size uint64) {
	t.Helper()
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	_, field, _ := strings.Cut(string(status), "FDSize:")
	if _, err := fmt.Sscan(field, &size); err != nil {
		t.Fatal(err)
	}
	return size
}
