package controlplane

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
)

// The range of ports that FreePort chooses from. By default, Linux uses the ports from 32768 for outgoing
// connections. This range is lower, so that no client takes the port of a server while the server is down.
const minListenPort, maxListenPort = 20000, 32000

// startOnFreePort calls start with port. If port is zero, it calls start with a free one, and tries
// up to 5 ports if another process takes them first.
func startOnFreePort(port int, start func(port int) error) error {
	if port != 0 {
		return start(port)
	}
	var err error
	for range 5 {
		if port, err = FreePort(); err != nil {
			return err
		}
		if err = start(port); !errors.Is(err, errPortTaken) {
			return err
		}
	}
	return err
}

// FreePort returns a port on 127.0.0.1 that no process listens on.
func FreePort() (int, error) {
	for range 100 {
		port := minListenPort + rand.IntN(maxListenPort-minListenPort)
		if checkPortFree(port) == nil {
			return port, nil
		}
	}
	return 0, errors.New("found no free port on 127.0.0.1 in 100 attempts")
}

func checkPortFree(port int) error {
	listener, err := net.Listen("tcp", loopbackAddress(port))
	if err != nil {
		return err
	}
	return listener.Close()
}

func loopbackAddress(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
