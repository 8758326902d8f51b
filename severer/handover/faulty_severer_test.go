//go:build linux

package handover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const httpPort, grpcPort = 80, 81

// runDrainer is a severer that hands over and drains whatever it can, without a rest.
func runDrainer(namespacesDir string) error {
	ctx, counter, order := context.Background(), outcomes.Load(), newOrder()
	n, err := newFollowingNode(ctx, namespacesDir, "/proc", counter, httpPort, grpcPort)
	if err != nil {
		return err
	}
	p, _ := n.findPod(podUID)
	_, watchErr := counter.Watch(p.diag.RunInNamespace, outcomes.Target{Addresses: podAddresses, Ports: []uint16{httpPort, grpcPort}})
	_, err = n.CloseLeftovers(ctx)
	if err := errors.Join(watchErr, err); err != nil {
		return err
	}
	go n.Run(ctx)
	go stopAtSystemCalls()
	fmt.Println("ready")
	for {
		var conns []sockets.Socket
		p.diag.List(ctx, sockets.Query{WithTCPInfo: true}, func(s sockets.Socket) error { conns = append(conns, s); return nil })
		n.Round(ctx, order)
		order.SilentPorts = map[uint16]bool{httpPort: time.Now().UnixMilli()/100%2 == 0} // splices and holds take turns
		n.Drain(ctx, order, conns)
	}
}

// stopAtSystemCalls waits for a line of input. From then on, it stops this process before every third connect or
// shutdown, on average. A takeover makes these calls, and is too short to be hit by chance.
func stopAtSystemCalls() {
	fmt.Scanln()
	const isEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: isEqual, K: unix.SYS_CONNECT, Jt: 2},
		{Code: isEqual, K: unix.SYS_SHUTDOWN, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_TSYNC|unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})))
	if errno != 0 {
		panic(os.NewSyscallError("seccomp", errno))
	}
	for {
		var call [10]uint64 // struct seccomp_notif, which begins with its ID
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call))); errno != 0 {
			continue
		}
		if rand.IntN(3) == 0 {
			unix.Kill(os.Getpid(), unix.SIGSTOP)
		}
		answer := [3]uint64{call[0], 0, unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE << 32} // struct seccomp_notif_resp
		unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&answer)))
	}
}

// A place is where the severer is when its fault begins.
type place string

const inSuspension, inTakeover, anywhere place = "suspension", "takeover", "anywhere"

// faultyRun has a pod with an HTTP and a gRPC application under load, and one severer after another.
type faultyRun struct {
	*network
	random  *rand.Rand
	diag    *sockets.DiagConn
	apps    []child
	severer child
	// progress counts the ended requests of each client.
	progress                 [8]atomic.Int64
	next, failed, handedOver atomic.Int64
	longestStandstill        time.Duration
}

// runFaults stops or kills the severer at some random moments, and checks the pod after each. Requests may fail then,
// but none may hang, or run twice.
func runFaults(t testing.TB, moments int) *faultyRun {
	if !namespacetest.IsRealRoot() {
		t.Skip("this process may not load an eBPF program: run the tests as root")
	}
	r, log := &faultyRun{network: newNetwork(t), random: rand.New(rand.NewPCG(1, 1))}, t.TempDir()+"/log"
	var err error
	r.diag, err = sockets.Open(r.pod)
	r.must(err)
	defer r.diag.Close()
	for role, address := range map[string]string{"http": fmt.Sprint(":", httpPort), "grpc": fmt.Sprint(":", grpcPort)} {
		r.apps = append(r.apps, r.start(r.pod, role, "hung", log, address))
		r.start(r.outside, role, "receiver", log, address)
	}
	r.severer = r.start(nil, "drainer", r.namespacesDir)
	stopClients := r.startClients()
	defer stopClients()
	for i := range moments {
		r.injectFault([]place{inSuspension, inTakeover, anywhere}[i%3], i%2 == 0)
	}
	stopClients()

	text, err := os.ReadFile(log)
	runs := slices.Sorted(strings.Lines(string(text)))
	if distinct := len(slices.Compact(runs)); len(runs) != distinct || int64(distinct) < r.next.Load()-r.failed.Load() || r.handedOver.Load() == 0 {
		t.Errorf("%d of %d requests have run %d times, and %d have failed (%v)", distinct, r.next.Load(), len(runs), r.failed.Load(), err)
	}
	return r
}

func (r *faultyRun) startClients() (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	var clients sync.WaitGroup
	for id := range r.progress {
		clients.Go(func() {
			sockets.RunInNamespace(r.outside, func() error {
				for random := rand.NewChaCha8([32]byte{byte(id)}); ctx.Err() == nil; {
					r.runSession(id, random)
				}
				return nil
			})
		})
	}
	return func() { cancel(); clients.Wait() }
}

// runSession sends some requests with HTTP or gRPC. A session ends, because a severer can move only the connections that
// it has seen from their start.
func (r *faultyRun) runSession(client int, random *rand.ChaCha8) {
	http := numberingClient{address: []string{podAddress, podAddressIPv6}[client/2%2], random: random}
	defer http.hangUp()
	ask := http.post
	if client%2 == 1 {
		channel := r.newChannel(withPort(http.address, grpcPort), withPort(receiverAddress, grpcPort))
		defer channel.Close()
		ask = func(number int64) (string, error) { return call(r.Context(), channel, fmt.Sprint(number), "hi") }
	}
	for range 50 {
		r.count(ask(r.next.Add(1)))
		r.progress[client].Add(1)
		timing.Sleep(r.Context(), 5*time.Millisecond)
	}
}

func withPort(address string, port uint16) string {
	return netip.AddrPortFrom(netip.MustParseAddrPort(address).Addr(), port).String()
}

func (r *faultyRun) count(app string, err error) {
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded), status.Code(err) == codes.DeadlineExceeded:
		r.Errorf("A client has waited in vain: %v", err)
	case err != nil:
		r.failed.Add(1)
	case app == "receiver":
		r.handedOver.Add(1)
	}
}

// injectFault stops the severer in the given place. It then kills the severer, or leaves it stopped. Afterwards it
// starts the next one.
func (r *faultyRun) injectFault(at place, kills bool) {
	severer := r.severer
	r.stopSeverer(at)
	began := time.Now()
	if kills {
		r.must(severer.Process.Kill())
	}
	r.await("the end of the suspension and of the shield", func() bool { isShielded, _ := r.inspectPort(); return !isShielded && !r.isSuspended() })
	r.longestStandstill = max(r.longestStandstill, time.Since(began))
	r.must(r.connect(podAddress).Close())
	// A severer that is left stopped must let its clients go on, or die. Only a client whose socket is cut off also needs
	// the next severer.
	if _, isCutOff := r.inspectPort(); !kills && !isCutOff {
		r.awaitClients()
		severer.Process.Kill()
	}
	severer.Wait()
	r.severer = r.start(nil, "drainer", r.namespacesDir)
	r.awaitClients()
}

// stopSeverer stops and continues the severer until it stands in the given place.
func (r *faultyRun) stopSeverer(at place) {
	sleepUpTo := func(d time.Duration) { timing.Sleep(r.Context(), time.Duration(r.random.Int64N(int64(d)))) }
	sleepUpTo(200 * time.Millisecond)
	if at != anywhere {
		defer r.stutterApps()()
	}
	stop := func() error { sleepUpTo(2 * time.Millisecond); return r.severer.stop() }
	if at == inTakeover {
		fmt.Fprintln(r.severer.input)
		stop = r.severer.awaitStop
	}
	var stops atomic.Int64
	giveUp := time.AfterFunc(patience, func() {
		r.Errorf("None of %d stops has found the severer in a %s", stops.Load(), at)
		r.severer.Process.Kill()
	})
	defer giveUp.Stop()
	for r.must(stop()); at != anywhere && r.place() != at; r.must(stop()) {
		stops.Add(1)
		r.must(r.severer.Process.Signal(syscall.SIGCONT))
	}
}

// stutterApps leaves requests unread, so that the severer has some to take. An application that runs reads nearly every
// request before the severer can.
func (r *faultyRun) stutterApps() (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	var stutters sync.WaitGroup
	for _, app := range r.apps {
		seed := r.random.Uint64()
		stutters.Go(func() { app.stutter(ctx, seed) })
	}
	return func() { cancel(); stutters.Wait() }
}

func (r *faultyRun) awaitClients() {
	for id := range r.progress {
		before := r.progress[id].Load()
		r.await("a client", func() bool { return r.progress[id].Load() > before })
	}
}

func (r *faultyRun) place() place {
	if isShielded, isCutOff := r.inspectPort(); isShielded || isCutOff {
		return inTakeover
	} else if r.isSuspended() {
		return inSuspension
	}
	return anywhere
}

// inspectPort finds the traces of a takeover. The shield listens on the pod's address, and the application on all
// addresses.
func (r *faultyRun) inspectPort() (isShielded, isCutOff bool) {
	q := sockets.Query{LocalPort: httpPort, States: []sockets.State{sockets.Listen, sockets.Established}}
	r.must(r.diag.List(r.Context(), q, func(s sockets.Socket) error {
		isShielded = isShielded || s.State == sockets.Listen && !s.Local.Addr().IsUnspecified()
		isCutOff = isCutOff || takeover.IsCutOff(s)
		return nil
	}))
	return isShielded, isCutOff
}

func (r *faultyRun) isSuspended() bool {
	return slices.ContainsFunc(r.apps, func(app child) bool {
		threads, _ := filepath.Glob(fmt.Sprint("/proc/", app.Process.Pid, "/task/*/stat"))
		return slices.ContainsFunc(threads, func(file string) bool {
			stat, _ := os.ReadFile(file)
			return strings.Contains(string(stat), ") t ")
		})
	})
}

func TestAPodOutlivesASevererThatStopsOrDies(t *testing.T) { runFaults(t, 6) }

// BenchmarkFaultySeverer takes about five minutes. Two thirds of its faults begin inside a suspension or a takeover.
func BenchmarkFaultySeverer(b *testing.B) {
	for b.Loop() {
		r := runFaults(b, 200)
		if r.longestStandstill > 2*time.Second {
			b.Errorf("An application has stood still for %v", r.longestStandstill)
		}
		b.ReportMetric(r.longestStandstill.Seconds(), "s-longest-standstill")
		b.ReportMetric(float64(r.next.Load()), "requests")
		b.ReportMetric(float64(r.handedOver.Load()), "moved")
		b.ReportMetric(float64(r.failed.Load()), "failed")
	}
	b.ReportMetric(0, "ns/op")
}
