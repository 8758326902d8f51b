package controlplane

import (
	"net"
	"strconv"

	"github.com/rollcall-dev/rollcall/test/testport"
)

// FreePort returns a port on 127.0.0.1 that no process listens on. It stays reserved until this process ends.
func FreePort() (int, error) { return testport.Reserve() }

// portOrFree returns port, or a free one if port is zero.
func portOrFree(port int) (int, error) {
	if port != 0 {
		return port, nil
	}
	return FreePort()
}

func loopbackAddress(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
