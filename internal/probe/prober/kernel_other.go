//go:build !linux

package prober

import (
	"net"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// socket knows nothing on this operating system. So if a server doesn't answer, the probe blames
// the network, and never reports that the server hangs.
type socket struct{}

func newSocket(net.Conn) (socket, probe.Kernel) { return socket{}, probe.Kernel{} }

func (socket) sample() (probe.Kernel, bool) { return probe.Kernel{}, false }
