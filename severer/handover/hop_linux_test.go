package handover

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/lasthop"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// In these tests, the script's pod is the receiver.

var clientAddresses = map[string]netip.Addr{podAddress: netip.MustParseAddr("10.0.0.2"), podAddressIPv6: netip.MustParseAddr("fd00::2")}

// countRules counts the pod's routing rules, without those that every namespace has.
func (n *network) countRules() (count int) {
	n.must(sockets.RunInNamespace(n.pod, func() error {
		for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
			rules, err := netlink.RuleList(family)
			if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
				return err
			}
			for _, r := range rules {
				if r.Table > unix.RT_TABLE_LOCAL {
					count++
				}
			}
		}
		return nil
	}))
	return count
}

func (n *network) awaitNoRules() {
	n.Helper()
	n.await("the removal of the rules", func() bool { return n.countRules() == 0 })
}

// hop returns both ends of a served Hop. s.receivers stands for the channel between the severers.
func (s *script) hop(client netip.Addr) (sender, app peer) {
	s.Helper()
	h, err := s.node.Receive(s.Context(), podUID, client, 80)
	s.must(err)
	sender = s.connect(receiverAddress)
	go h.Serve(s.accept(s.receivers).Conn.(*net.TCPConn))
	return sender, s.accept(s.hung)
}

func (p peer) reset() { p.n.must(errors.Join(p.Conn.(*net.TCPConn).SetLinger(0), p.Close())) }

// watchLeaks returns a function that fails the test if the pod has sent a packet to a port of a Hop on the real client.
func (s *script) watchLeaks() (check func()) {
	var raws []net.PacketConn
	s.must(sockets.RunInNamespace(s.outside, func() error {
		v4, err4 := net.ListenPacket("ip4:tcp", "10.0.0.2")
		v6, err6 := net.ListenPacket("ip6:tcp", "fd00::2")
		raws = []net.PacketConn{v4, v6}
		return errors.Join(err4, err6)
	}))
	leaks := make(chan int, len(raws))
	for _, raw := range raws {
		s.Cleanup(func() { raw.Close() })
		go func() {
			for header := make([]byte, 100); ; {
				if _, _, err := raw.ReadFrom(header); err != nil {
					return
				} else if port := int(header[2])<<8 | int(header[3]); port <= lasthop.MaxPort && port != 80 {
					leaks <- port
					return
				}
			}
		}()
	}
	return func() {
		if len(leaks) > 0 {
			s.Errorf("The real client has got a packet for the port %d", <-leaks)
		}
	}
}

func TestTheReceiverSeesTheClientsAddressAndKeepsItsRealConnections(t *testing.T) {
	s := newScript(t)
	defer s.watchLeaks()()
	for address, client := range clientAddresses {
		earlier, earlierApp := s.keptAlive(address)
		sender, app := s.hop(client)
		if from := addressOf(app.RemoteAddr()); from.Addr() != client || from.Port() > lasthop.MaxPort {
			t.Errorf("The receiver sees %v, want a low port of %v", from, client)
		}
		s.keptAlive(address)
		earlier.tell(earlierApp, post)
		earlierApp.tell(earlier, answer)
		sender.tell(app, strings.Repeat(post, 50_000))
		sender.halfClose()
		app.expectEnd(io.EOF)
		long := strings.Repeat(answer, 50_000)
		go func() { io.WriteString(app, long); app.Close() }()
		sender.expect(long)
		sender.expectEnd(io.EOF)
		s.awaitNoRules()
	}
}

func TestAHopPassesResetsAndLateData(t *testing.T) {
	s := newScript(t)
	defer s.watchLeaks()()
	for _, client := range clientAddresses {
		sender, app := s.hop(client)
		app.send(answer)
		app.reset()
		sender.expect(answer)
		sender.expectEnd(syscall.ECONNRESET)

		sender, app = s.hop(client)
		sender.reset()
		app.expectEnd(syscall.ECONNRESET)

		sender, app = s.hop(client)
		app.halfClose()
		sender.expectEnd(io.EOF)
		sender.send(post)
		sender.Close()
		app.expect(post)
		app.expectEnd(io.EOF)

		// No read of the hop meets this reset.
		sender, app = s.hop(client)
		sender.halfClose()
		app.expectEnd(io.EOF)
		sender.reset()
		s.awaitNoRules()
		app.Write([]byte(answer))
	}
}

func TestOneClientHasMoreRequestsThanPorts(t *testing.T) {
	s := newScript(t)
	defer s.watchLeaks()()
	namespacetest.Listen(t, s.pod, "tcp", ":22")
	for i := range lasthop.MaxPort + 100 {
		sender, app := s.hop(clientAddresses[podAddress])
		// The end that closes first has the TIME_WAIT.
		ends := []peer{sender, app}
		ends[i%2].Close()
		ends[1-i%2].expectEnd(io.EOF)
		ends[1-i%2].Close()
	}
	s.awaitNoRules()
}

func TestAHopThatIsNotMadeOrNotServedLeavesNothing(t *testing.T) {
	s := newScript(t)
	client := clientAddresses[podAddress]
	if _, err := s.node.Receive(t.Context(), podUID, netip.MustParseAddr("127.0.0.1"), 80); !errors.Is(err, errNotAClient) {
		t.Errorf("A loopback address has got the error %v", err)
	}
	if _, err := s.node.Receive(t.Context(), podUID, client, 81); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("A closed port has got the error %v", err)
	}
	h, err := s.node.Receive(t.Context(), podUID, client, 80)
	s.must(err)
	if s.node.Conceal(&sockets.Socket{Cookie: cookieOf(h.conn.TCPConn)}) {
		t.Error("The hop's socket counts as the application's")
	}
	h.Close()
	s.awaitNoRules()
	p, _ := s.node.findPod(podUID)
	s.await("the release of the slots", p.isUnused)
}

func TestARequestThatBlocksTheReceiverIsASuspectThereAndGoesNoFurther(t *testing.T) {
	s := newScript(t)
	sender, app := s.hop(clientAddresses[podAddress])
	sender.send(blocker)
	s.expectNoHandover(1)
	app.expect(blocker)
	s.await("the suspect", func() bool { return s.node.HasSuspects(podUID) })
	if callers := s.node.UserCallers(podUID); len(callers) > 0 {
		t.Errorf("The hop counts as a caller of the receiver: %v", callers)
	}
	app.tell(sender, answer)
	s.await("the end of the suspicion", func() bool { return !s.node.HasSuspects(podUID) })
}

func TestAHopEndsWithItsPod(t *testing.T) {
	n, dir := newNetwork(t), t.TempDir()
	n.must(os.Symlink(filepath.Join(n.namespacesDir, "pod"), filepath.Join(dir, "pod")))
	n.namespacesDir = dir
	s := newScriptWith(t, n, nil)
	sender, _ := s.hop(clientAddresses[podAddress])
	s.must(os.Remove(filepath.Join(dir, "pod")))
	s.node.Watch(nil)
	sender.expectEnd(syscall.ECONNRESET)
	s.awaitNoRules()
}

func TestTheNextSevererRemovesTheRulesOfOneThatWasKilled(t *testing.T) {
	n := newNetwork(t)
	severer, app := n.start(nil, "severer", n.namespacesDir), n.start(n.pod, "http", "hung", os.DevNull)
	receivers := namespacetest.Listen(t, n.outside, "tcp", receiverAddress)
	n.must(app.stop())
	for address := range clientAddresses {
		n.connect(address).send(probe)
	}
	n.connect(podAddress).send(post)
	io.WriteString(severer.input, "\n")
	n.accept(receivers).expect(post)
	n.await("the rules", func() bool { return n.countRules() == 2 })
	n.must(severer.Process.Kill())
	severer.Wait()
	_, err := n.startNode("/proc", nil).CloseLeftovers(t.Context())
	if rules := n.countRules(); rules > 0 || err != nil {
		t.Errorf("%d rules are left, with the error %v", rules, err)
	}
}
