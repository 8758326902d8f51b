package gossip

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// A probe of memberlist may go on for seconds after Shutdown.
func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "8") // the tests mostly wait, so many can run in parallel
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probe"))
}

// waitTimeout limits each wait. It is long because the machine may be busy.
const waitTimeout = time.Minute

type testAgent struct {
	*Gossip
	t      *testing.T
	cancel context.CancelFunc
	done   chan error
}

func startAgent(t *testing.T, node string, key []byte) *testAgent {
	t.Helper()
	address := "127.0.0.1"
	if runtime.GOOS == "linux" { // a separate address for each agent, so that no other test takes its port
		address = fmt.Sprintf("127.0.77.%d", startedAgents.Add(1))
	}
	return startAgentAt(t, address, node, key)
}

var startedAgents atomic.Int32

func startAgentAt(t *testing.T, address, node string, key []byte) *testAgent {
	t.Helper()
	g, err := New(Config{
		Node: node, BindAddr: address, AdvertiseAddr: address, BindPort: testport.For(t), Key: key,
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	a := &testAgent{Gossip: g, t: t, cancel: stop, done: make(chan error, 1)}
	go func() { a.done <- g.Run(ctx) }()
	t.Cleanup(a.stopAndWait)
	return a
}

func (a *testAgent) stopAndWait() {
	a.cancel()
	if err := <-a.done; err != nil {
		a.t.Errorf("%s: %v", a.cfg.Node, err)
	}
	a.done <- nil
}

func (a *testAgent) asPeer() Peer {
	return Peer{Node: a.cfg.Node, Address: net.JoinHostPort(a.cfg.BindAddr, fmt.Sprint(a.cfg.BindPort))}
}

// waitForState waits until a member is in a state.
func (a *testAgent) waitForState(node string, want State) Member {
	a.t.Helper()
	timeout := time.After(waitTimeout)
	for {
		m, ok := a.Member(node)
		if ok && m.State == want {
			return m
		}
		select {
		case <-a.Changed():
		case <-timeout:
			a.t.Fatalf("%s has %s as %q (known: %v), want %q", a.cfg.Node, node, m.State, ok, want)
		}
	}
}

func TestAgentsDetectLostAndReturnedMembers(t *testing.T) {
	t.Parallel()
	key := []byte("0123456789abcdef")
	var agents []*testAgent
	var peers []Peer
	for i := range 5 {
		a := startAgent(t, fmt.Sprintf("node-%d", i), key)
		agents = append(agents, a)
		peers = append(peers, a.asPeer())
	}
	for _, a := range agents {
		a.SetPeers(peers)
	}
	for _, a := range agents {
		for _, b := range agents {
			a.waitForState(b.cfg.Node, Alive)
		}
		harness.Eventually(t, fmt.Sprintf("%s knows 4 live members", a.cfg.Node), func() bool { return a.Alive() == 4 })
	}
	harness.Eventually(t, "a live agent answers a ping", func() bool {
		_, err := agents[0].Ping("node-1", "")
		return err == nil
	})
	harness.Eventually(t, "a ping of a live member goes to its own address", func() bool {
		_, err := agents[0].Ping("node-1", peers[2].Address)
		return err == nil
	})

	answered := func() time.Time {
		m, _ := agents[0].Member("node-1")
		return m.Answered
	}
	var first time.Time
	harness.Eventually(t, "an answer to memberlist's own probe is recorded", func() bool {
		first = answered()
		return !first.IsZero()
	})
	harness.Eventually(t, "a second answer is recorded", func() bool { return answered().After(first) })

	t.Log("node-4 fails")
	at := time.Now()
	agents[4].skipGracefulLeave = true
	agents[4].stopAndWait()
	for _, a := range agents[:4] {
		a.waitForState("node-4", Lost)
	}
	t.Logf("all agents detected this after %v", time.Since(at))
	if _, err := agents[0].Ping("node-4", peers[4].Address); err == nil {
		t.Error("a dead agent answered a ping")
	}

	t.Log("node-3 leaves")
	agents[3].stopAndWait()
	for _, a := range agents[:3] {
		a.waitForState("node-3", Left)
	}

	t.Log("node-3 and node-4 come back with other addresses")
	for _, i := range []int{3, 4} {
		a := startAgent(t, fmt.Sprintf("node-%d", i), key)
		peers[i] = a.asPeer()
	}
	for _, a := range agents[:3] {
		a.SetPeers(peers)
	}
	for _, a := range agents[:3] {
		for _, p := range peers[3:] {
			if m := a.waitForState(p.Node, Alive); m.Address != p.Address {
				t.Errorf("%s has the address %s, want %s", p.Node, m.Address, p.Address)
			}
		}
	}
}

func TestAgentWithWrongKeyIsNotMember(t *testing.T) {
	t.Parallel()
	a := startAgent(t, "a", []byte("0123456789abcdef"))
	b := startAgent(t, "b", []byte("fedcba9876543210"))
	a.SetPeers([]Peer{b.asPeer()})
	if _, err := a.Ping("b", b.asPeer().Address); err == nil {
		t.Error("an agent with another key answered")
	}
	if _, ok := a.Member("b"); ok {
		t.Error("an agent with another key is a member")
	}
}

func TestConfigIsChecked(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg  Config
		want string
	}{
		"without a node name":                 {Config{}, "no node name"},
		"a key of a wrong size":               {Config{Node: "a", Key: []byte("short")}, "key of 5 bytes"},
		"an address that isn't an IP address": {Config{Node: "a", AdvertiseAddr: "node-1"}, "not an IP address"},
		"a port above 65535":                  {Config{Node: "a", BindPort: 70000}, "between 1 and 65535"},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.Registerer = prometheus.NewRegistry()
			if _, err := New(c.cfg); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want one with %q", err, c.want)
			}
		})
	}
}

func TestAgentsGossipByIPv6(t *testing.T) {
	t.Parallel()
	a, b := startAgentAt(t, "::1", "a", nil), startAgentAt(t, "::1", "b", nil)
	a.SetPeers([]Peer{b.asPeer()})
	a.waitForState("b", Alive)
	b.waitForState("a", Alive)
	b.stopAndWait()
	a.waitForState("b", Left)
}

func TestTakenPortIsAnError(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	g, err := New(Config{
		Node: "a", BindAddr: "127.0.0.1", BindPort: l.Addr().(*net.TCPAddr).Port,
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "address already in use") {
		t.Errorf("got error %v, want that the address is already in use", err)
	}
}

func TestMemberlistMessagesAreLogged(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	w := memberlistLogWriter{slog.New(slog.NewTextHandler(&b, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		},
	}))}
	for _, line := range []string{"[WARN] memberlist: refuting\n", "[DEBUG] memberlist: chatter\n", "something else\n", "[odd\n"} {
		if n, err := w.Write([]byte(line)); n != len(line) || err != nil {
			t.Fatalf("Write = %d, %v", n, err)
		}
	}
	want := `level=INFO msg="Message from memberlist" text=refuting
level=INFO msg="Message from memberlist" text="something else"
level=INFO msg="Message from memberlist" text=[odd
`
	if got := b.String(); got != want {
		t.Errorf("got %s", got)
	}
}
