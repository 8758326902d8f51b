package outcomes

import (
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// Inject runs the program for one Ethernet frame.
func (c *Counter) Inject(frame []byte) error {
	_, err := c.kernel.Program.Run(&ebpf.RunOptions{Data: frame})
	return err
}

// AdvanceClock sets the program's clock to a time after the one that the last call has set. The time that a slow
// machine has spent since then doesn't count.
func (c *Counter) AdvanceClock(d time.Duration) error {
	var monotonic unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &monotonic); err != nil {
		return err
	}
	testClock += d
	return c.kernel.ClockOffset.Set(uint64(testClock.Nanoseconds() - monotonic.Nano()))
}

var testClock = time.Hour

// MaxConns returns the size of the map of connections.
func (c *Counter) MaxConns() int { return int(c.kernel.Conns.MaxEntries()) }

// Program returns the program that counts.
func (c *Counter) Program() *ebpf.Program { return c.kernel.Program }

// CopyFilter returns the program that FilterCopies attaches.
func (c *Counter) CopyFilter() *ebpf.Program { return c.kernel.CopyFilter }

// OpenPacketSocket lets a benchmark attach another program as a tap would.
var OpenPacketSocket = openPacketSocket
