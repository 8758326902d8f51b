package outcomes_test

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

const (
	nginxConfig = `daemon off; master_process off; pid nginx.pid; events { worker_connections 4096; }
http { access_log off; keepalive_requests 1000000000; server { listen 8080; return 200 "ok\n"; } }`
	connsPerLink = 10
)

// nginx is an application that does nothing but answer. Several veth pairs lead to its network.
type nginx struct {
	pid     int
	network *os.File
	links   []*link
}

// link is a veth pair with the connections that use it. address and index are those of the application's end.
type link struct {
	address netip.Addr
	index   int
	sockets []int
}

func startNginx(b *testing.B, links int) *nginx {
	path, err := exec.LookPath("nginx")
	if err != nil {
		b.Skip("nginx is missing: install Debian's package nginx-light")
	}
	n, outside, dir := &nginx{network: namespacetest.New(b)}, namespacetest.New(b), b.TempDir()
	must(b, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(nginxConfig), 0o600))
	cmd := exec.CommandContext(b.Context(), path, "-e", "stderr", "-p", dir, "-c", "nginx.conf")
	cmd.Stderr = os.Stderr
	must(b, n.inNetwork(cmd.Start))
	b.Cleanup(func() { cmd.Wait() })
	n.pid = cmd.Process.Pid
	for i := range links {
		l := n.addLink(b, outside, byte(i))
		for range connsPerLink {
			l.connect(b, outside)
		}
		n.links = append(n.links, l)
	}
	return n
}

func (n *nginx) inNetwork(f func() error) error { return sockets.RunInNamespace(n.network, f) }

func (n *nginx) addLink(b *testing.B, outside *os.File, number byte) *link {
	l := &link{address: netip.AddrFrom4([4]byte{10, 0, number, 1})}
	veth := netlink.NewVeth(netlink.NewLinkAttrs())
	veth.Name, veth.PeerName, veth.PeerNamespace = fmt.Sprint("eth", number), fmt.Sprint("eth", number), netlink.NsFd(outside.Fd())
	must(b, n.inNetwork(func() error { return netlink.LinkAdd(veth) }))
	l.index = veth.Index
	for ns, ip := range map[*os.File]netip.Addr{n.network: l.address, outside: l.address.Next()} {
		must(b, sockets.RunInNamespace(ns, func() error {
			end, linkErr := netlink.LinkByName(veth.Name)
			address, err := netlink.ParseAddr(ip.String() + "/24")
			return errors.Join(linkErr, err, netlink.AddrAdd(end, address), netlink.LinkSetUp(end))
		}))
	}
	return l
}

// connect adds a socket that blocks, so that Go's poller has no part in the times.
func (l *link) connect(b *testing.B, outside *os.File) {
	address := netip.AddrPortFrom(l.address, port).String()
	conn, err := namespacetest.TryDial(b, outside, "", address)
	for attempt := 0; err != nil && attempt < 100; attempt++ {
		must(b, timing.Sleep(b.Context(), 50*time.Millisecond))
		conn, err = namespacetest.TryDial(b, outside, "", address)
	}
	must(b, err)
	raw, err := conn.SyscallConn()
	must(b, err)
	var fd int
	must(b, raw.Control(func(original uintptr) { fd, err = unix.FcntlInt(original, unix.F_DUPFD_CLOEXEC, 0) }))
	must(b, err)
	b.Cleanup(func() { unix.Close(fd) })
	must(b, errors.Join(conn.Close(), unix.SetNonblock(fd, false)))
	l.sockets = append(l.sockets, fd)
}

// sendBurst sends a request on each connection, and then reads the answers. It returns the nanoseconds for each request.
func (l *link) sendBurst(b *testing.B) float64 {
	request, answer := []byte("GET / HTTP/1.1\r\nHost: shop.example\r\nAccept: */*\r\n\r\n"), make([]byte, 1024)
	start := time.Now()
	for _, fd := range l.sockets {
		if _, err := unix.Write(fd, request); err != nil {
			b.Fatal(err)
		}
	}
	for _, fd := range l.sockets {
		if n, err := unix.Read(fd, answer); n <= 0 {
			b.Fatalf("nginx hasn't answered: %v", err)
		}
	}
	return float64(time.Since(start)) / connsPerLink
}

// cpuTime returns the nanoseconds for which nginx has run.
func (n *nginx) cpuTime(b *testing.B) float64 {
	const schedulerClock = 2 // see clock_getcpuclockid(3)
	var t unix.Timespec
	must(b, unix.ClockGettime(int32(^n.pid<<3|schedulerClock), &t))
	return float64(t.Nano())
}

// pin keeps a thread on the nth processor that this process may use. The thread 0 is the caller's. When it wakes, it
// lets the running thread go on, so each burst has the same number of context switches.
func pin(b *testing.B, thread, nth int) {
	var allowed, chosen unix.CPUSet
	must(b, unix.SchedGetaffinity(os.Getppid(), &allowed))
	if nth >= allowed.Count() {
		b.Skipf("this benchmark needs %d processors", nth+1)
	}
	for cpu := 0; chosen.Count() == 0; cpu++ {
		if !allowed.IsSet(cpu) {
			continue
		}
		if nth--; nth < 0 {
			chosen.Set(cpu)
		}
	}
	attributes, err := unix.SchedGetAttr(thread, 0)
	must(b, err)
	attributes.Policy = unix.SCHED_BATCH
	must(b, errors.Join(unix.SchedSetaffinity(thread, &chosen), unix.SchedSetAttr(thread, attributes, 0)))
}
