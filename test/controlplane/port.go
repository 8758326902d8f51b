package controlplane

import (
	"net"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/testport"
)

// FreePort returns a port on 127.0.0.1 that no process listens on. It stays reserved until this process ends.
func FreePort() (int, error) { return testport.Reserve() }

// startOnFreePort calls start with port, or with a free one if port is zero.
func startOnFreePort(port int, start func(port int) error) (err error) {
	if port == 0 {
		if port, err = FreePort(); err != nil {
			return err
		}
	}
	return start(port)
}

// hasListener connects to find out. A listener of its own could outlive Close, and block the port.
func hasListener(port int) bool {
	conn, err := net.DialTimeout("tcp", loopbackAddress(port), time.Second)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

func loopbackAddress(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
