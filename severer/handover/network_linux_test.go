package handover

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

const (
	podUID                                      = "hung"
	podAddress, podAddressIPv6, receiverAddress = "10.0.0.1:80", "[fd00::1]:80", "10.0.0.2:80"
	// roleEnv makes the test program an application or a severer. patience only ends tests that have failed.
	roleEnv  = "ROLLCALL_TEST_ROLE"
	patience = time.Minute
)

var podAddresses = []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")}

func TestMain(m *testing.M) {
	switch os.Getenv(roleEnv) {
	case "http":
		panic(runHTTPApp(os.Args[1], os.Args[2]))
	case "grpc":
		panic(runGRPCApp(os.Args[1], os.Args[2]))
	case "severer":
		panic(runSeverer(os.Args[1], handOverAll))
	case "splicer":
		panic(runSeverer(os.Args[1], spliceAll))
	case "shim":
		panic(runShim())
	case "pause":
		panic(runSandbox())
	case "drainer":
		panic(runDrainer(os.Args[1]))
	}
	namespacetest.Main(m)
}

// runHTTPApp logs the path of each request before it reads the body. It answers with its name and a digest.
func runHTTPApp(name, logFile string) error {
	log, logErr := os.OpenFile(logFile, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	l, err := listen()
	if err := errors.Join(logErr, err); err != nil {
		return err
	}
	fmt.Println("ready")
	return http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(log, r.URL.Path)
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Server", name)
		io.WriteString(w, digest(r.URL.Path, body))
	}))
}

// listen listens on port 80, or on the address in the third argument of the process.
func listen() (net.Listener, error) { return net.Listen("tcp", append(os.Args, ":80")[3]) }

func digest(path string, body []byte) string { return fmt.Sprintf("%s %x", path, sha256.Sum256(body)) }

// runSeverer follows the pod. After a line of input, it also runs rounds.
func runSeverer(namespacesDir string, runRound func(context.Context, *Node) error) error {
	ctx := context.Background()
	n, err := newFollowingNode(ctx, namespacesDir, "/proc", nil, 80)
	if err != nil {
		return err
	}
	go n.Run(ctx)
	fmt.Println("ready")
	fmt.Scanln()
	for err == nil {
		err = runRound(ctx, n)
		timing.Sleep(ctx, 100*time.Millisecond)
	}
	return err
}

func handOverAll(ctx context.Context, n *Node) error {
	_, err := n.Round(ctx, newOrder())
	return err
}

// spliceAll prints a line for each splice.
func spliceAll(ctx context.Context, n *Node) error {
	p, _ := n.findPod(podUID)
	order := newOrder()
	order.OnTaken = func() { fmt.Println("spliced") }
	var conns []sockets.Socket
	listErr := p.diag.List(ctx, sockets.Query{}, func(s sockets.Socket) error { conns = append(conns, s); return nil })
	_, err := n.Drain(ctx, order, conns)
	return errors.Join(listErr, err)
}

func newFollowingNode(ctx context.Context, namespacesDir, procDir string, counter *outcomes.Counter, ports ...uint16) (*Node, error) {
	n, err := New(namespacesDir, procDir, counter)
	if err != nil {
		return nil, err
	}
	n.Watch(map[types.UID]Target{podUID: {Addresses: podAddresses, Ports: ports}})
	n.syncPods(ctx)
	return n, n.Problem(podUID)
}

func newOrder() Order {
	return Order{
		UID: podUID, Pod: podconns.Pod{Addresses: podAddresses, Port: 80}, Receivers: map[uint16]netip.AddrPort{80: netip.MustParseAddrPort(receiverAddress)},
		Limit: MaxRelays, MaxSilence: patience, MaxHold: patience, OnTaken: func() {}, OnEnd: func(error) {},
		MayMove: func(_ context.Context, callers []Caller) []bool { return slices.Repeat([]bool{true}, len(callers)) },
		Dial: func(ctx context.Context, _ netip.Addr, port uint16) (*net.TCPConn, error) {
			return dialOutside(ctx, netip.AddrPortFrom(netip.MustParseAddrPort(receiverAddress).Addr(), port))
		},
	}
}

// outsideEnv has the path of the namespace outside the pod, for the test and for the severers that it starts.
const outsideEnv = "ROLLCALL_TEST_OUTSIDE"

// dialOutside stands for the way to a receiver. The tests of Node.Receive have the real last hop.
func dialOutside(ctx context.Context, to netip.AddrPort) (conn *net.TCPConn, err error) {
	outside, err := os.Open(os.Getenv(outsideEnv))
	if err != nil {
		return nil, err
	}
	defer outside.Close()
	err = sockets.RunInNamespace(outside, func() (err error) {
		conn, err = new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, to)
		return err
	})
	return conn, err
}

// network is a pod, and a host outside it with the clients and the receiver.
type network struct {
	testing.TB
	pod, outside  *os.File
	namespacesDir string
}

func newNetwork(t testing.TB) *network {
	n := &network{t, namespacetest.New(t), namespacetest.New(t), t.TempDir()}
	namespacetest.BindMount(t, n.pod, n.namespacesDir, "pod")
	t.Setenv(outsideEnv, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), n.outside.Fd()))
	link := netlink.NewVeth(netlink.NewLinkAttrs())
	link.Name, link.PeerName, link.PeerNamespace = "eth0", "eth0", netlink.NsFd(n.outside.Fd())
	n.must(sockets.RunInNamespace(n.pod, func() error { return netlink.LinkAdd(link) }))
	for i, ns := range []*os.File{n.pod, n.outside} {
		n.must(sockets.RunInNamespace(ns, func() error {
			link, err := netlink.LinkByName("eth0")
			for _, format := range []string{"10.0.0.%d/24", "fd00::%d/64"} {
				address, _ := netlink.ParseAddr(fmt.Sprintf(format, i+1))
				address.Flags = unix.IFA_F_NODAD
				err = errors.Join(err, netlink.AddrAdd(link, address))
			}
			return errors.Join(err, netlink.LinkSetUp(link))
		}))
	}
	return n
}

func (n *network) must(err error) {
	if n.Helper(); err != nil {
		n.Fatal(err)
	}
}

// await polls, because the kernel has no event for these changes.
func (n *network) await(what string, isDone func() bool) {
	n.Helper()
	for deadline := time.Now().Add(patience); !isDone(); timing.Sleep(n.Context(), 5*time.Millisecond) {
		if time.Now().After(deadline) {
			n.Fatal("Waited in vain for", what)
		}
	}
}

// loadCounter loads the program once, because older kernels take long to verify it.
var loadCounter = sync.OnceValue(outcomes.Load)

// startCountingNode also has the eBPF program, which HTTP/2 needs. The IPv6 clients have the kubelet's address, as those
// of a NodePort do.
func (n *network) startCountingNode() *Node { return n.startNode("/proc", n.startCounter()) }

func (n *network) startCounter() *outcomes.Counter {
	if !namespacetest.IsRealRoot() {
		n.Skip("this process may not load an eBPF program: run the tests as root")
	}
	counter := loadCounter()
	target := outcomes.Target{Addresses: podAddresses, Ports: []uint16{80}, KubeletAddresses: []netip.Prefix{netip.MustParsePrefix("fd00::2/128")}}
	tap, err := counter.Watch(func(f func() error) error { return sockets.RunInNamespace(n.pod, f) }, target)
	n.must(err)
	n.Cleanup(func() { n.must(tap.Close()) })
	return counter
}

func (n *network) startNode(procDir string, counter *outcomes.Counter) *Node {
	node, err := newFollowingNode(n.Context(), n.namespacesDir, procDir, counter, 80)
	n.must(err)
	var done sync.WaitGroup
	done.Go(func() { node.Run(n.Context()) })
	n.Cleanup(done.Wait)
	return node
}

// child is a process that has printed its first line.
type child struct {
	*exec.Cmd
	input  io.Writer
	output *bufio.Reader
}

// start runs the test program in another role.
func (n *network) start(ns *os.File, role string, args ...string) child {
	cmd := exec.CommandContext(n.Context(), "/proc/self/exe", args...)
	cmd.Env = append(os.Environ(), roleEnv+"="+role, "GOMAXPROCS=1")
	return n.run(ns, cmd)
}

func (n *network) run(ns *os.File, cmd *exec.Cmd) child {
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	n.must(errors.Join(inErr, outErr, sockets.RunInNamespace(ns, cmd.Start)))
	n.Cleanup(func() { cmd.Wait() })
	c := child{cmd, in, bufio.NewReader(out)}
	_, err := c.output.ReadString('\n')
	n.must(err)
	return c
}

// stop returns when all threads have stopped.
func (c child) stop() error {
	return errors.Join(c.Process.Signal(syscall.SIGSTOP), c.awaitStop())
}

func (c child) awaitStop() error {
	return unix.Waitid(unix.P_PID, c.Process.Pid, &unix.Siginfo{}, unix.WSTOPPED, nil)
}

// peer is one end of a connection.
type peer struct {
	n *network
	net.Conn
}

func (n *network) connect(address string) peer {
	c := namespacetest.Dial(n, n.outside, "", address)
	c.SetDeadline(time.Now().Add(patience))
	return peer{n, c}
}

func (n *network) accept(l *net.TCPListener) peer {
	n.Helper()
	l.SetDeadline(time.Now().Add(patience))
	c, err := l.Accept()
	n.must(err)
	n.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	return peer{n, c}
}

func (p peer) send(text string) {
	p.n.Helper()
	_, err := io.WriteString(p, text)
	p.n.must(err)
}

func (p peer) expect(want string) {
	p.n.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(p, got); string(got) != want {
		p.n.Fatalf("got %.200q (%v), want %.200q", got[:n], err, want)
	}
}

func (p peer) expectEnd(want error) {
	p.n.Helper()
	if n, err := p.Read(make([]byte, 100)); !errors.Is(err, want) {
		p.n.Fatalf("got %d bytes and %v, want %v", n, err, want)
	}
}

// tell sends text, and checks that it arrives unchanged.
func (p peer) tell(other peer, text string) {
	p.n.Helper()
	go io.WriteString(p, text)
	other.expect(text)
}
