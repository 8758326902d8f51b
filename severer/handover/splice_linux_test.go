package handover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n\r\n"

func offer(protocol string) string {
	return "GET / HTTP/1.1\r\nHost: web\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\n\r\n"
}

func (p peer) isSpliced() bool {
	var index int
	p.control(func(fd int) (err error) {
		index, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX)
		return err
	})
	return index != 0
}

// finish sends the last answer, and checks that both ends see an orderly close.
func (s *script) finish(client, app peer) {
	s.Helper()
	app.send(answer)
	client.expect(closedAnswer)
	client.expectEnd(io.EOF)
	app.expectEnd(io.EOF)
	s.must(errors.Join(client.Close(), app.Close()))
}

// expectDirect waits until the severer has stepped out, and checks that the connection works without it.
func (s *script) expectDirect(client, app peer) {
	s.Helper()
	if s.awaitNoSocketFilters(); app.isSpliced() {
		s.Fatal("The application's socket is still bound to an interface")
	}
	client.tell(app, post)
	app.tell(client, answer)
}

func TestASplicedConnection(t *testing.T) {
	for name, play := range map[string]func(s *script, client, app peer){
		"ends with the answer of its own application": func(s *script, client, app peer) {
			client.tell(app, post)
			s.finish(client, app)
		},
		"needs no listener": func(s *script, client, app peer) {
			s.hung.Close()
			client.tell(app, post)
			s.finish(client, app)
			namespacetest.Listen(s, s.pod, "tcp", ":80") // a restarted application gets its port
		},
		"leaves the client's other connections alone": func(s *script, client, _ peer) {
			other, app := s.keptAlive(client.RemoteAddr().String())
			other.Close()
			app.Close()
			client.Close()
		},
		"counts once, and is drained once": func(s *script, client, _ peer) {
			p, _ := s.node.findPod(podUID)
			count := 0
			s.must(p.diag.List(s.Context(), sockets.Query{}, func(sockets.Socket) error { count++; return nil }))
			if s.expectDrained(0); count != 1 {
				s.Errorf("The pod seems to have %d connections", count)
			}
			client.Close()
		},
		"passes on that the application closes it": func(_ *script, client, app peer) {
			app.tell(client, "HTTP/1.1 408 Request Timeout\r\n\r\n")
			app.Close()
			client.expectEnd(io.EOF)
		},
		"passes on the application's reset": func(s *script, client, app peer) {
			s.must(errors.Join(app.Conn.(*net.TCPConn).SetLinger(0), app.Close()))
			client.expectEnd(syscall.ECONNRESET)
		},
		"passes on the client's reset": func(s *script, client, app peer) {
			s.must(errors.Join(client.Conn.(*net.TCPConn).SetLinger(0), client.Close()))
			app.expectEnd(syscall.ECONNRESET)
		},
		"can be reset at the deadline": func(s *script, client, app peer) {
			client.tell(app, post)
			p, _ := s.node.findPod(podUID)
			s.node.AllowResets(p.diag)
			s.must(p.diag.Destroy(s.Context(), s.node.clients(s)[0]))
			client.expectEnd(syscall.ECONNRESET)
		},
		"answers a client that has finished sending": func(s *script, client, app peer) {
			client.tell(app, post)
			s.must(client.Conn.(*net.TCPConn).CloseWrite())
			app.expectEnd(io.EOF)
			app.tell(client, answer)
		},
		"passes 100 Continue and chunks on unchanged": func(s *script, client, app peer) {
			client.tell(app, postHead+"Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n")
			app.tell(client, goOn)
			client.tell(app, "1\r\nh\r\n01\r\ni\r\n0\r\n\r\n")
			s.finish(client, app)
		},
		"delivers a large answer after the application has closed it": func(_ *script, client, app peer) {
			body := strings.Repeat("0123456789", 500_000)
			head := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n", len(body))
			client.tell(app, post)
			go func() { io.WriteString(app, head+"\r\n"+body); app.Close() }()
			client.expect(head + "Connection: close\r\n\r\n" + body)
			client.expectEnd(io.EOF)
		},
		"runs no request behind its last answer": func(_ *script, client, app peer) {
			client.tell(app, post)
			app.send(strings.TrimSuffix(answer, restOfAnswer))
			client.expect(strings.TrimSuffix(closedAnswer, restOfAnswer))
			client.send(post)
			app.tell(client, restOfAnswer)
			app.expectEnd(io.EOF)
		},
		"ends with the last answer to pipelined requests": func(s *script, client, app peer) {
			client.tell(app, post+"HEAD / HTTP/1.1\r\nHost: shop\r\n\r\n"+post)
			app.tell(client, answer+strings.TrimSuffix(answer, restOfAnswer))
			s.finish(client, app)
		},
		"stays if an earlier one of them has no length": func(s *script, client, app peer) {
			client.tell(app, post+post)
			app.tell(client, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"+answer)
			s.expectDirect(client, app)
		},
		"ends after an early answer, once the request is complete": func(s *script, client, app peer) {
			client.tell(app, strings.TrimSuffix(post, "hi"))
			app.tell(client, answer)
			client.tell(app, "hi")
			s.drainOne()
			client.tell(app, post)
			s.finish(client, app)
		},
		"stays for the next step of a login": func(s *script, client, app peer) {
			client.tell(app, postHead+"Authorization: NTLM first\r\n\r\n")
			app.tell(client, "HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: NTLM second\r\nContent-Length: 0\r\n\r\n")
			s.drainOne()
			client.tell(app, postHead+"Authorization: NTLM third\r\n\r\n")
			s.finish(client, app)
		},
		"has its unread request handed over if the pod hangs": func(s *script, client, app peer) {
			client.send(post)
			s.order.Receivers = newOrder().Receivers
			s.handOver(post).send(answer)
			client.expect(closedAnswer)
			app.expectEnd(io.EOF)
		},
		"is held once the pod stops answering": func(s *script, client, app peer) {
			s.order.Receivers = newOrder().Receivers
			s.holdOne()
			app.expectEnd(io.EOF)
			client.send(post)
			s.receiveRequest(post).send(answer)
			client.expect(closedAnswer)
		},
	} {
		for _, address := range []string{podAddress, podAddressIPv6} {
			t.Run(name+" at "+address, func(t *testing.T) {
				s := newScript(t)
				s.order.Receivers = nil
				client, app := s.keptAlive(address)
				s.drainOne()
				play(s, client, app)
			})
		}
	}
}

func TestARunningRequestIsTheLastOne(t *testing.T) {
	s := newScript(t)
	s.hung.Close()
	s.order.Receivers, s.order.PodEndsAt = nil, time.Now().Add(time.Hour)
	for _, address := range []string{podAddress, podAddressIPv6} {
		s.hung = namespacetest.Listen(t, s.pod, "tcp", address)
		client, app := s.connect(address), s.accept(s.hung)
		client.send(post)
		s.drainOne()
		app.expect(post)
		s.finish(client, app)
	}
}

func TestAClientThatComesBackFromTheSamePortIsSplicedAgain(t *testing.T) {
	s := newScript(t)
	for _, address := range []string{podAddress, podAddressIPv6} {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: 40000}, Timeout: patience}
		for range 2 {
			client := peer{n: s.network}
			s.must(sockets.RunInNamespace(s.outside, func() (err error) { client.Conn, err = dialer.Dial("tcp", address); return err }))
			client.SetDeadline(time.Now().Add(patience))
			app := s.accept(s.hung)
			client.tell(app, post)
			s.drainOne()
			s.finish(client, app)
			s.awaitNoSocketFilters()
		}
	}
}

func TestASpliceWorksForClientsBehindAGatewayWithAStrictReversePathFilter(t *testing.T) {
	s := newScript(t)
	s.must(sockets.RunInNamespace(s.pod, func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/rp_filter", []byte("1"), 0) }))
	for _, c := range []struct{ pod, gateway, client string }{{podAddress, "10.0.0.2", "10.9.0.1"}, {podAddressIPv6, "fd00::2", "fd09::1"}} {
		s.must(sockets.RunInNamespace(s.pod, func() error { return netlink.RouteAdd(&netlink.Route{Gw: net.ParseIP(c.gateway)}) }))
		var conn net.Conn
		s.must(sockets.RunInNamespace(s.outside, func() error {
			link, linkErr := netlink.LinkByName("eth0")
			addErr := netlink.AddrAdd(link, &netlink.Addr{IPNet: netlink.NewIPNet(net.ParseIP(c.client)), Flags: unix.IFA_F_NODAD})
			var err error
			conn, err = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.client)}, Timeout: patience}).Dial("tcp", c.pod)
			return errors.Join(linkErr, addErr, err)
		}))
		conn.SetDeadline(time.Now().Add(patience))
		client, app := peer{s.network, conn}, s.accept(s.hung)
		client.tell(app, post)
		s.drainOne()
		dependency := net.JoinHostPort(c.client, "5432")
		namespacetest.Listen(t, s.outside, "tcp", dependency)
		namespacetest.Dial(t, s.pod, "", dependency)
		s.finish(client, app)
	}
}

func TestTheEndOfADrainClosesIdleConnectionsOnlyOnRequest(t *testing.T) {
	s := newScript(t)
	kept, keptApp := s.keptAlive(podAddressIPv6)
	s.drainOne()
	s.order.ClosesIdle = true
	idle, idleApp := s.keptAlive(podAddress)
	s.drainOne()
	running, runningApp := s.keptAlive(podAddress)
	s.drainOne()
	running.tell(runningApp, post)
	idle.expectEnd(io.EOF)
	idleApp.expectEnd(io.EOF)
	s.expectDirect(kept, keptApp)
	runningApp.tell(running, answer)
}

func TestAnOfferToUpgradeIsAnOrdinaryRequestInADrain(t *testing.T) {
	s := newScript(t)
	for _, protocol := range []string{"websocket", "h2c", "TLS/1.2"} {
		t.Log(protocol)
		client, app := s.connect(podAddress), s.accept(s.hung)
		client.tell(app, offer(protocol))
		app.tell(client, answer)
		s.drainOne()
		client.tell(app, offer(protocol))
		s.finish(client, app)

		client, app = s.keptAlive(podAddress)
		s.drainOne()
		client.tell(app, offer(protocol))
		app.tell(client, switching+"\x00a greeting")
		client.tell(app, "\x00a message")
		s.expectDirect(client, app)
		s.expectDrained(0)
	}
}

func TestAnOfferToUpgradeIsAnOrdinaryRequestInAHang(t *testing.T) {
	s, ends := newScript(t), make(chan error, 1)
	s.order.OnEnd = func(err error) { ends <- err }
	for protocol, want := range map[string]string{"TLS/1.2": offer("TLS/1.2"), "h2c": "GET / HTTP/1.1\r\nHost: web\r\n\r\n"} {
		t.Log(protocol)
		client, _ := s.keptAlive(podAddress)
		client.send(offer(protocol) + post)
		receiver := s.handOver(want)
		s.finish(client, receiver)
		s.must(<-ends)
	}
	for _, protocol := range []string{"SPDY/3.1", "TLS/1.2"} {
		client := s.connect(podAddress)
		client.send(offer(protocol))
		receiver := s.handOver(offer(protocol))
		client.send("an early message")
		receiver.tell(client, switching+"a greeting")
		receiver.expect("an early message")
		s.must(<-ends) // the Failover doesn't wait for the connection's end
		client.tell(receiver, "a message")
		receiver.Close()
		client.expectEnd(io.EOF)
	}
}

func TestTheHandshakeOfAWebSocketWaitsForItsApplication(t *testing.T) {
	s := newScript(t)
	client, app := s.keptAlive(podAddress)
	client.send(offer("websocket"))
	s.expectNoHandover(1)
	app.expect(offer("websocket"))
}

func TestAConnectionWithALoginIsNotHandedOver(t *testing.T) {
	s := newScript(t)
	client, app := s.keptAlive(podAddress)
	client.tell(app, postHead+"Authorization: Negotiate ticket\r\n\r\n")
	app.tell(client, answer)
	client.send(post)
	s.expectNoHandover(1)
}

// routing returns the pod's rules and routes. It first has the kernel collect the routes that have expired.
func (n *network) routing() (all []string) {
	n.must(sockets.RunInNamespace(n.pod, func() error {
		_ = os.WriteFile("/proc/sys/net/ipv6/route/flush", []byte("1"), 0) // otherwise the kernel does so within 30 s
		rules, rulesErr := netlink.RuleList(netlink.FAMILY_ALL)
		routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{}, netlink.RT_FILTER_TABLE)
		all = []string{fmt.Sprint(rules)}
		for _, r := range routes {
			if !r.Dst.IP.IsLinkLocalUnicast() && !r.Dst.IP.IsMulticast() { // the kernel adds these in the first seconds
				all = append(all, r.String())
			}
		}
		return errors.Join(rulesErr, err)
	}))
	return all
}

func TestNothingStaysInAPodAfterTheSevererIsKilled(t *testing.T) {
	n := newNetwork(t)
	severer := n.start(nil, "splicer", n.namespacesDir)
	n.start(n.pod, "http", "old", os.DevNull)
	clients := []peer{n.connect(podAddress), n.connect(podAddressIPv6), n.connect(podAddressIPv6)}
	for _, c := range clients {
		_, err := ask(c, "/", nil)
		n.must(err)
	}
	before := n.routing()
	fmt.Fprintln(severer.input)
	for range clients {
		_, err := severer.output.ReadString('\n')
		n.must(err)
	}

	// While the severer lives, it renews the routes.
	if _, err := readWithin(clients[2].Conn.(*net.TCPConn), make([]byte, 1), takeover.RouteLifetime+time.Second); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("The idle connection has ended:", err)
	}
	clients[2].SetDeadline(time.Now().Add(patience))
	_, err := ask(clients[2], "/", nil)
	n.must(err)
	if clients[2].expectEnd(io.EOF); len(n.routing()) != len(before)+2 {
		t.Errorf("The pod has %v, want two more routes than %v", n.routing(), before)
	}

	n.must(severer.Process.Kill())
	diag, err := sockets.Open(n.pod)
	n.must(err)
	defer diag.Close()
	for _, c := range clients[:2] {
		c.expectEnd(syscall.ECONNRESET)
	}
	n.await("the end of all connections and routes", func() bool {
		count := 0
		n.must(diag.List(t.Context(), sockets.Query{}, func(sockets.Socket) error { count++; return nil }))
		return count == 0 && slices.Equal(n.routing(), before)
	})
	for _, address := range []string{podAddress, podAddressIPv6} {
		_, err := ask(n.connect(address), "/", nil)
		n.must(err)
	}
}

func TestNoRequestFailsWhileSplicesBeginAndStepOut(t *testing.T) {
	n := newNetwork(t)
	s := &script{network: n, node: n.startNode("/proc", nil), order: newOrder()}
	s.order.OnTaken = func() { s.taken.Add(1) }
	n.start(n.pod, "http", "hung", os.DevNull)
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	for id := range 16 {
		clients.Go(func() {
			sockets.RunInNamespace(n.outside, func() error {
				c := numberingClient{address: []string{podAddress, podAddressIPv6}[id%2], random: rand.NewChaCha8([32]byte{byte(id)})}
				defer c.hangUp()
				// The rests grow on a slow machine, where the severer would otherwise hardly find an idle connection.
				var took time.Duration
				for number := int64(0); timing.Sleep(ctx, rand.N(150*time.Millisecond+20*took)) == nil; number++ {
					began := time.Now()
					if _, err := c.post(number); err != nil {
						t.Error(err)
					}
					took = time.Since(began)
				}
				return nil
			})
		})
	}
	p, _ := s.node.findPod(podUID)
	// Each wait has its own time limit, because an emulated machine can need over a minute for all splices.
	for wanted := 10; wanted <= 500; wanted += 10 {
		s.await("more splices", func() bool {
			p.splicing.byCookie.Range(func(_, x any) bool { x.(*splice).stepOut(); return true })
			_, err := s.drain()
			s.must(err)
			return int(s.taken.Load()) >= wanted
		})
	}
}
