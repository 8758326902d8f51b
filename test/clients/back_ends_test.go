package clients

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// forwardUntilCut passes the connections to an address on to a backend. cut resets them, as the death of a server does.
func forwardUntilCut(t *testing.T, address string, backend net.Addr) (cut func()) {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			front, err := l.Accept()
			if err != nil {
				return
			}
			_ = front.(*net.TCPConn).SetLinger(0)
			defer front.Close() //nolint:gocritic // all connections end with the listener
			if back, err := net.Dial("tcp", backend.String()); err == nil {
				wg.Go(func() { _, _ = io.Copy(back, front); back.Close() })
				wg.Go(func() { _, _ = io.Copy(front, back); front.Close() })
			}
		}
	})
	cut = func() { l.Close(); wg.Wait() }
	t.Cleanup(cut)
	return cut
}

// connectWithWill connects a client that has the will "offline". leave ends its session with a DISCONNECT code.
func connectWithWill(t *testing.T, at *testServer, id string) (leave func(code byte)) {
	conn, err := net.Dial("tcp", at.Addr().String())
	if err != nil {
		t.Error(err)
		return func(byte) {}
	}
	t.Cleanup(func() { conn.Close() })
	c := paho.NewClient(paho.ClientConfig{Conn: packets.NewThreadSafeConn(conn), PacketTimeout: waitTimeout})
	if _, err := c.Connect(t.Context(), &paho.Connect{
		ClientID: id, KeepAlive: 60, UsernameFlag: true, Username: "im/workers", PasswordFlag: true, Password: []byte("secret"),
		WillMessage: &paho.WillMessage{Topic: "$rollcall/presence/im/workers/" + id, Payload: []byte("offline")},
	}); err != nil {
		t.Error(err)
	}
	return func(code byte) { _ = c.Disconnect(&paho.Disconnect{ReasonCode: code}) }
}

// followGuide grants the guide's permissions, and returns the command of each of its back ends, by the name of a pod.
func (c *testCluster) followGuide(t *testing.T, edit *strings.Replacer) map[string][]string {
	t.Helper()
	programs := map[string][]string{}
	for _, b := range readCodeBlocks(t) {
		switch {
		case b.Page != "docs/mqtt-clients.md":
		case strings.Contains(b.Code, "kind: RoleBinding"):
			c.kubectl(t, b.Code, "apply", "-f", "-")
		case b.Language == "python":
			programs["worker-python"] = []string{harness.RequirePython(t, pahoModule), "-c", edit.Replace(b.Code)}
		case b.Language == "js":
			programs["worker-js"] = []string{"node", writeNodeScript(t, edit.Replace(b.Code))}
		}
	}
	c.waitUntilAuthorized(t, "workers", "worker")
	if len(programs) != 2 {
		t.Fatalf("the guide has %d back ends, want one in Python and one in JavaScript", len(programs))
	}
	return programs
}

// The guide says: "In the programs above, replace presence with users".
func TestBackEndsOfTheGuideCanWatchUsers(t *testing.T) {
	c := newTestCluster(t, nil)
	for pod, args := range c.followGuide(t, strings.NewReplacer("presence", "users")) {
		o := c.newPodSandbox(t, "worker", pod).startProgram(t, args[0], args[1:]...)
		o.waitForLine("^online: worker$")
		leave := connectWithWill(t, c.testServer, "phones:"+pod)
		o.waitForLine("^online: phones worker$")
		leave(packets.DisconnectDisconnectWithWillMessage)
		o.waitForLine("^online: worker$")
	}
}

func TestBackEndsOfTheGuideKeepACorrectList(t *testing.T) {
	c := newTestCluster(t, nil)
	programs := c.followGuide(t, strings.NewReplacer())
	other := startServerWithEtcd(t, c.etcd, c.configureServer, func(config *server.Config) {
		config.Name, config.Incarnation, config.ListenTLS, config.ListenBeatsTLS, config.GapAfter = "server-1", "server-1.1", "127.0.0.1:0", "", time.Hour
	})
	running := map[string]*programOutput{}
	startAll := func() {
		for pod, args := range programs {
			running[pod] = c.newPodSandbox(t, "worker", pod).startProgram(t, args[0], args[1:]...)
		}
	}
	expect := func(devices string) {
		t.Helper()
		for _, o := range running {
			o.waitForLine("^online: " + devices + "( worker-[a-z]+)*$")
		}
	}
	leave := map[string]func(byte){}
	for _, id := range []string{"a", "b", "c", "d", "e"} {
		leave[id] = connectWithWill(t, other, id)
	}
	leaveUnseen := func(id string) {
		leave[id](0)
		eventually(t, id+" is offline", func() bool { _, online := other.readSession(t, "workers", id); return !online })
	}
	startAll()
	expect("a b c d e")

	t.Log("A client's will is published")
	leave["a"](packets.DisconnectDisconnectWithWillMessage)
	expect("b c d e")

	t.Log("Twenty clients connect and leave at once")
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() { connectWithWill(t, other, fmt.Sprint("brief", i))(0) })
	}
	wg.Wait()
	connectWithWill(t, other, "f")
	expect("b c d e f")

	t.Log("The server shuts down")
	c.stop()
	leaveUnseen("b")
	cut := forwardUntilCut(t, c.address+":8883", other.AddrOf(transport.TLS))
	expect("c d e f")

	t.Log("The server dies")
	cut()
	leaveUnseen("c")
	forwardUntilCut(t, c.address+":8883", other.AddrOf(transport.TLS))
	expect("d e f")

	t.Log("The back ends restart")
	for _, o := range running {
		o.kill()
	}
	leaveUnseen("d")
	startAll()
	expect("e f")
}
