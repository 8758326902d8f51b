package outcomes_test

import (
	"encoding/binary"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/outcomes/outcomestest"
)

const (
	port = 8080
	// The flags of TCP.
	fin, syn, ack = 0x01, 0x02, 0x10
)

var podAddresses = []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// loadOnce spares the tests the verifier of older kernels, which takes half a minute on an emulated processor.
var loadOnce = sync.OnceValue(outcomes.Load)

func load(t testing.TB) *outcomes.Counter {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("this process may not load an eBPF program: run the tests as root")
	}
	c := loadOnce()
	if err := c.Problem(); err != nil {
		t.Fatalf("%+v", err)
	}
	return c
}

// pod gives packets straight to the program, and sets its clock.
type pod struct {
	testing.TB
	counter *outcomes.Counter
	tap     outcomes.Tap
}

func newPod(t testing.TB, c *outcomes.Counter, target outcomes.Target) *pod {
	target.Addresses, target.Ports = podAddresses, []uint16{port}
	tap, err := c.Watch(func(func() error) error { return nil }, target)
	must(t, err)
	t.Cleanup(func() { must(t, tap.Close()) })
	return &pod{t, c, tap}
}

func (p *pod) counts() *outcomes.Counts {
	var c outcomes.Counts
	must(p, p.tap.Read(port, &c))
	return &c
}

// waits moves the clock, so that the last list of open requests is too old.
func (p *pod) waits() outcomes.Waits {
	must(p, p.counter.AdvanceClock(2*time.Second))
	w, err := p.tap.Waits(port)
	must(p, err)
	return w
}

func (p *pod) expect(want outcomestest.Result) {
	p.Helper()
	if got := outcomestest.ResultOf(p.counts()); got != want {
		p.Errorf("got %+v, want %+v", got, want)
	}
}

// wire is a connection to a pod. Its sequence numbers soon wrap around.
type wire struct {
	pod               *pod
	client, app       netip.AddrPort
	clientSeq, appSeq uint32
}

func (p *pod) connect(client string) *wire {
	w := &wire{pod: p, client: netip.MustParseAddrPort(client), app: netip.AddrPortFrom(podAddresses[0], port), clientSeq: 1<<32 - 20, appSeq: 1<<31 - 20}
	if w.client.Addr().Is6() {
		w.app = netip.AddrPortFrom(podAddresses[1], port)
	}
	return w
}

func (w *wire) run(steps ...outcomestest.Step) *wire {
	for _, s := range steps {
		must(w.pod, w.pod.counter.AdvanceClock(s.After))
		must(w.pod, w.pod.counter.Inject(w.packet(s.Event, s.Data)))
	}
	return w
}

// packet returns the next Ethernet frame of the connection.
func (w *wire) packet(event outcomestest.Event, data string) []byte {
	from, to, seq, acknowledged := w.app, w.client, &w.appSeq, w.clientSeq
	frame := make([]byte, 12)
	if event == outcomestest.ClientSends || event == outcomestest.ClientCloses {
		from, to, seq, acknowledged = w.client, w.app, &w.clientSeq, w.appSeq
	} else {
		frame[0] = 2 // the frame isn't for this host
	}
	flags := map[outcomestest.Event]byte{outcomestest.Accept: syn, outcomestest.ClientCloses: fin, outcomestest.AppCloses: fin}[event]

	be := binary.BigEndian
	segment := be.AppendUint16(be.AppendUint16(nil, from.Port()), to.Port())
	segment = be.AppendUint32(be.AppendUint32(segment, *seq), acknowledged)
	segment = append(append(segment, 5<<4, flags|ack, 0, 0, 0, 0, 0, 0), data...)
	if *seq += uint32(len(data)); flags != 0 {
		*seq++
	}

	if from.Addr().Is4() {
		frame = be.AppendUint16(append(be.AppendUint16(frame, unix.ETH_P_IP), 0x45, 0), uint16(20+len(segment)))
		frame = append(frame, 0, 0, 0, 0, 64, unix.IPPROTO_TCP, 0, 0)
	} else {
		frame = be.AppendUint16(append(be.AppendUint16(frame, unix.ETH_P_IPV6), 0x60, 0, 0, 0), uint16(len(segment)))
		frame = append(frame, unix.IPPROTO_TCP, 64)
	}
	return append(append(append(frame, from.Addr().AsSlice()...), to.Addr().AsSlice()...), segment...)
}

func accept() outcomestest.Step { return outcomestest.Step{Event: outcomestest.Accept} }

func client(after time.Duration, data string) outcomestest.Step {
	return outcomestest.Step{After: after, Event: outcomestest.ClientSends, Data: data}
}

func app(after time.Duration, data string) outcomestest.Step {
	return outcomestest.Step{After: after, Event: outcomestest.AppSends, Data: data}
}

func leave(after time.Duration) outcomestest.Step {
	return outcomestest.Step{After: after, Event: outcomestest.ClientCloses}
}

func drop(after time.Duration) outcomestest.Step {
	return outcomestest.Step{After: after, Event: outcomestest.AppCloses}
}
