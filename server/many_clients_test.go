package server_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"runtime"
	"testing"
	"time"

	mqtt3 "github.com/eclipse/paho.mqtt.golang"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/test/harness"
)

var (
	pingreqPacket    = []byte{0xc0, 0}
	pingrespPacket   = []byte{0xd0, 0}
	connack311Packet = []byte{0x20, 2, 0, 0} // a successful CONNACK of version 3.1.1
)

// expectBytes reads the next bytes from c, and fails the test unless they equal want.
func expectBytes(t *testing.T, c net.Conn, want []byte, label string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s: got answer % x, error %v", label, got, err)
	}
}

// The server must also answer the heartbeats of all idle clients, and other MQTT clients must be
// able to connect in between. The test takes much CPU time, so it runs alone.
func TestIdleClientsNeedNoGoroutine(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes a while")
	}
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) { c.Capacity, c.ConnectRate = 10000, 1e6 })
	before := runtime.NumGoroutine()
	idle := make([]net.Conn, 2000)
	for i := range idle {
		c, err := net.Dial("tcp", a.addr())
		if err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(5 * time.Minute))
		connect := connect311Packet(4, fmt.Sprintf("idle-%d", i), "im/phone", "alice")
		connect[10], connect[11] = 0, 0 // no keep-alive: the longest that the Presence allows
		if _, err := c.Write(connect); err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
		expectBytes(t, c, connack311Packet, fmt.Sprint("client ", i))
		idle[i] = c
	}
	if configuredLoops() >= 0 && runtime.GOOS == "linux" {
		eventually(t, "idle clients need no goroutines", func() bool { return runtime.NumGoroutine() < before+1000 }) // other tests run as well
	}
	mustConnect(t, a.addr(), withClientID("paho5"))
	three := mqtt3.NewClient(mqtt3.NewClientOptions().AddBroker("tcp://" + a.addr()).SetClientID("paho3").
		SetUsername("im/phone").SetPassword("bob").SetProtocolVersion(4))
	if token := three.Connect(); !token.WaitTimeout(testTimeout) || token.Error() != nil {
		t.Fatalf("paho.mqtt.golang: %v", token.Error())
	}
	three.Disconnect(0)
	t.Run("mosquitto_pub connects", func(t *testing.T) { publishWithMosquitto(t, a.addr()) })
	for i, c := range idle {
		if _, err := c.Write(pingreqPacket); err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
	}
	for i, c := range idle {
		expectBytes(t, c, pingrespPacket, fmt.Sprint("client ", i))
	}
}

// publishWithMosquitto publishes a heartbeat with Debian's mosquitto_pub.
func publishWithMosquitto(t *testing.T, addr string) {
	t.Helper()
	pub := harness.RequireProgram(t, "mosquitto_pub")
	host, port, _ := net.SplitHostPort(addr)
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	for _, version := range []string{"mqttv311", "mqttv5"} {
		out, err := exec.CommandContext(ctx, pub, "-h", host, "-p", port, "-V", version, "-i", "mosquitto", "-u", "im/phone", "-P", "alice",
			"-t", "$rollcall/beat", "-q", "1", "-m", `{"attributes":{"by":"mosquitto_pub"}}`).CombinedOutput()
		if err != nil || len(out) > 0 {
			t.Errorf("mosquitto_pub, %s: %v: %s", version, err, out)
		}
	}
}

// blockingAuthenticator waits for its channel before it accepts the client "slow".
type blockingAuthenticator struct {
	passwordAuthenticator
	release chan struct{}
}

func (s blockingAuthenticator) Authenticate(ctx context.Context, c auth.Credentials) (auth.Principal, error) {
	if c.ClientID == "slow" {
		select {
		case <-s.release:
		case <-ctx.Done():
			return auth.Principal{}, ctx.Err()
		}
	}
	return s.passwordAuthenticator.Authenticate(ctx, c)
}

func TestSlowAuthenticatorDoesntBlockOtherClients(t *testing.T) {
	t.Parallel()
	authenticator := blockingAuthenticator{release: make(chan struct{})}
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) {
		c.Authenticator = authenticator
		if c.Loops == 0 {
			c.Loops = 1 // so that one loop has both connections
		}
	})
	waiting, other := dialRaw(t, a.addr()), dialRaw(t, a.addr())
	// The server handles what a client sends after its CONNECT only when it has checked the
	// CONNECT.
	waiting.send(append(connect311Packet(4, "slow", "im/phone", "alice"), pingreqPacket...))
	other.send(connect311Packet(4, "quick", "im/phone", "alice"))
	expectBytes(t, other.conn, connack311Packet, "the other client")
	for range 5 { // few enough to finish before the slow client's authentication times out
		other.send(pingreqPacket)
		expectBytes(t, other.conn, pingrespPacket, "the other client")
	}
	close(authenticator.release)
	expectBytes(t, waiting.conn, connack311Packet, "the waiting client")
	expectBytes(t, waiting.conn, pingrespPacket, "the packet after the waiting client's CONNECT")
}
