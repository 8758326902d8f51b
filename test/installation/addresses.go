package installation

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"

	"github.com/rollcall-dev/rollcall/test/testport"
)

// loopbackNetwork is the network 127.X.0.0/16, where X is secondOctet. Every pod and node gets its own
// address in this network, as in a cluster.
type loopbackNetwork struct {
	secondOctet        int
	mqttPort, httpPort int // all addresses use the same ports
	gossipPort         int
	// reservation keeps other installations out of the network. It is nil until reserve has succeeded.
	reservation io.Closer
}

func (b loopbackNetwork) serverIP(i int) string {
	return fmt.Sprintf("127.%d.1.%d", b.secondOctet, i+1)
}
func (b loopbackNetwork) agentIP(i int) string { return fmt.Sprintf("127.%d.2.%d", b.secondOctet, i+1) }
func (b loopbackNetwork) nodeIP(i int) string  { return fmt.Sprintf("127.%d.3.%d", b.secondOctet, i+1) }
func (b loopbackNetwork) controllerIP(i int) string {
	return fmt.Sprintf("127.%d.4.%d", b.secondOctet, i+1)
}

// reserveFreeNetwork reserves a loopback network with free ports. The caller must release the network.
func reserveFreeNetwork(servers, agents, controllers int) (loopbackNetwork, error) {
	var lastErr error
	for range 50 {
		b := loopbackNetwork{secondOctet: 64 + rand.IntN(128), mqttPort: 1883, gossipPort: 7946, httpPort: 8080}
		if lastErr != nil { // try other ports, because another program may be listening on the default ports of all addresses
			b.mqttPort, b.gossipPort, b.httpPort = 20000+rand.IntN(3000), 23000+rand.IntN(3000), 26000+rand.IntN(3000)
		}
		if lastErr = b.reserve(); lastErr != nil {
			continue
		}
		if lastErr = b.checkPortsFree(servers, agents, controllers); lastErr == nil {
			return b, nil
		}
		b.release()
	}
	return loopbackNetwork{}, fmt.Errorf("finding free ports on the loopback interface: %w", lastErr)
}

// reserve claims the network. Free ports aren't enough, because an installation listens only once its API server
// runs. The claim is an abstract Unix socket, which Linux frees even if this process is killed.
func (b *loopbackNetwork) reserve() (err error) {
	b.reservation, err = net.Listen("unix", fmt.Sprintf("@rollcall-test-network-127.%d", b.secondOctet))
	return err
}

func (b *loopbackNetwork) release() {
	if b.reservation != nil {
		_ = b.reservation.Close()
	}
}

func (b loopbackNetwork) checkPortsFree(servers, agents, controllers int) error {
	var addresses []string
	for i := range servers {
		addresses = append(addresses, fmt.Sprintf("%s:%d", b.serverIP(i), b.mqttPort), fmt.Sprintf("%s:%d", b.serverIP(i), b.httpPort))
	}
	for i := range agents {
		addresses = append(addresses, fmt.Sprintf("%s:%d", b.agentIP(i), b.gossipPort), fmt.Sprintf("%s:%d", b.agentIP(i), b.httpPort))
	}
	for i := range controllers {
		addresses = append(addresses, fmt.Sprintf("%s:%d", b.controllerIP(i), b.httpPort))
	}
	for _, a := range addresses {
		if testport.HasListener(a) {
			return fmt.Errorf("%s is in use", a)
		}
	}
	for i := range agents {
		p, err := net.ListenPacket("udp", fmt.Sprintf("%s:%d", b.agentIP(i), b.gossipPort))
		if err != nil {
			return err
		}
		_ = p.Close()
	}
	return nil
}
