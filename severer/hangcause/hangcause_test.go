package hangcause

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	ms       = time.Millisecond
	postgres = "10.96.0.9:5432"
	// firstLook is when a pod becomes Suspect, counted from the start of its hang.
	firstLook = 1500 * ms
)

var (
	hangBegan = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	testPod   = podconns.Pod{Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}, Port: 8080, Observers: map[netip.Addr]bool{netip.MustParseAddr("10.0.9.9"): true}}
)

// outgoing is a connection to a dependency. Its times count from the start of the hang.
type outgoing struct {
	to                      string // the default is postgres
	received, sent, acked   time.Duration
	segmentsIn, segmentsOut uint32
	unread, unacked         uint32
	isConnecting, ofSidecar bool
}

// query is a pooled connection with a request at the given time. longPoll is renewed right after each answer.
func query(at time.Duration) outgoing {
	return outgoing{received: -300 * ms, sent: at, acked: at + 40*ms, segmentsIn: 50, segmentsOut: 51}
}

func longPoll(at time.Duration) outgoing {
	return outgoing{received: at, sent: at, acked: at + 40*ms, segmentsIn: 50, segmentsOut: 51}
}

// fakePod has answered last 100 ms before its hang. A probe arrived at the start, and a client's request 200 ms later.
type fakePod struct {
	readsNothing, keepsAnswering bool
	// hasTwoProbes makes the second request a probe, too.
	hasTwoProbes bool
	// threads are those of the application. The default is one that sleeps. The first uses cpu of a core.
	threads                      []hungprocess.ThreadState
	cpu, sidecarCPU              float64
	throttled, memoryStall       float64
	memoryUsed                   uint64 // of 100 MiB
	majorFaults, refaults        float64
	conns                        []outgoing
	hidesProcesses, hidesCgroups bool
}

func (p fakePod) look(now time.Duration) Look {
	l := Look{At: hangBegan.Add(now), Sockets: NewSockets(testPod)}
	app := process{ID: 100, IDInContainer: 7, Name: "app"}
	add := func(s sockets.Socket, local, remote string, belongsToApp bool) {
		s.Local, s.Remote, s.Inode = netip.MustParseAddrPort(local), netip.MustParseAddrPort(remote), uint32(len(app.SocketInodes)+1)
		s.Cookie = uint64(s.Inode)
		if app.SocketInodes = append(app.SocketInodes, s.Inode); !belongsToApp {
			s.Inode += 1000
		}
		l.Sockets.Add(s)
	}
	add(sockets.Socket{State: sockets.Listen}, "0.0.0.0:8080", "0.0.0.0:0", true)
	senders := []string{"10.0.9.9:1000", "10.0.2.2:1000"}
	if p.hasTwoProbes {
		senders[1] = "10.0.9.9:1001"
	}
	for i, from := range senders {
		s := sockets.Socket{State: sockets.Established, TCPInfo: &sockets.TCPInfo{
			TimeSinceLastReceive: now - time.Duration(i)*200*ms, TimeSinceLastSend: now + 100*ms, DataSegmentsReceived: 10, DataSegmentsSent: 9,
		}}
		if p.readsNothing {
			s.ReadQueue = 80
		}
		add(s, "10.0.0.1:8080", from, true)
	}
	if p.keepsAnswering {
		add(sockets.Socket{State: sockets.Established, TCPInfo: &sockets.TCPInfo{DataSegmentsReceived: 9, DataSegmentsSent: 9}}, "10.0.0.1:8080", "10.0.2.3:1000", true)
	}
	for _, c := range p.conns {
		s := sockets.Socket{State: sockets.Established, ReadQueue: c.unread, WriteQueue: c.unacked, TCPInfo: &sockets.TCPInfo{
			TimeSinceLastReceive: now - c.received, TimeSinceLastSend: now - c.sent, TimeSinceLastAck: now - c.acked,
			BytesReceived: 100 * uint64(c.segmentsIn), DataSegmentsReceived: c.segmentsIn, DataSegmentsSent: c.segmentsOut,
		}}
		if c.isConnecting {
			s = sockets.Socket{State: sockets.SynSent, RetransmitTimeouts: 1}
		}
		add(s, "10.0.0.1:40000", cmp.Or(c.to, postgres), !c.ofSidecar)
	}
	total := func(share float64) time.Duration { return time.Minute + time.Duration(share*float64(now)) }
	app.Threads = []hungprocess.Thread{{ID: 100}}
	for i, state := range p.threads {
		app.Threads = append(app.Threads[:i], hungprocess.Thread{ID: 100 + i, State: state})
	}
	if app.Threads[0].CPUTime = total(p.cpu); !p.hidesProcesses {
		l.Processes = []process{app}
	}
	container := cgroup.Usage{
		CPUTimeUsed: total(p.cpu), CPUThrottled: total(p.throttled), MemoryStallTime: total(p.memoryStall),
		MemoryUsed: p.memoryUsed << 20, MemoryLimit: 100 << 20, MajorFaults: uint64(p.majorFaults * now.Seconds()), Refaults: uint64(p.refaults * now.Seconds()),
	}
	if !p.hidesCgroups {
		l.Cgroups = []cgroup.Usage{{CPUTimeUsed: total(p.cpu + p.sidecarCPU)}, container}
	}
	return l
}

// observe looks at a pod twice a second, and returns the results without repetitions.
func observe(in *Investigation, p fakePod, from, to time.Duration) (all []Cause) {
	for now := from; now < to; now += 500 * ms {
		all = append(all, in.Observe(p.look(now)))
	}
	return slices.Compact(all)
}

func TestCauses(t *testing.T) {
	threads := func(all ...hungprocess.ThreadState) []hungprocess.ThreadState { return all }
	running, stopped, blocked := threads(hungprocess.Running), threads(hungprocess.Stopped), threads(hungprocess.InSocketCall)
	oneBlocked := threads(hungprocess.Sleeping, hungprocess.InSocketCall)
	conns := func(all ...outgoing) []outgoing { return all }
	connecting, answered := outgoing{isConnecting: true}, outgoing{received: 900 * ms, sent: 890 * ms, segmentsIn: 9, segmentsOut: 9}
	for _, c := range []struct {
		name  string
		pod   fakePod
		want  Reason
		words string
	}{
		{"one thread spins", fakePod{readsNothing: true, threads: running, cpu: 1}, BurnsCPU, `process 7 ("app") and answers nothing`},
		{"one thread spins on a busy node", fakePod{readsNothing: true, threads: running, cpu: 0.3}, BurnsCPU, ""},
		{"it spins, and its processes are hidden", fakePod{hidesProcesses: true, cpu: 1}, BurnsCPU, ""},
		{"it spins, and its cgroups are hidden", fakePod{hidesCgroups: true, threads: running, cpu: 1}, BurnsCPU, ""},
		{"it spins under a CPU limit", fakePod{threads: running, cpu: 0.2, throttled: 0.8}, BurnsCPU, "CPU limit throttles it 80 %"},
		{"it spins while a query is unanswered", fakePod{readsNothing: true, threads: running, cpu: 1, conns: conns(query(0))}, BurnsCPU, ""},
		{"it gets no processor", fakePod{threads: running, cpu: 0.02}, Unknown, "little CPU time"},
		{"only a sidecar spins", fakePod{sidecarCPU: 1}, Unknown, ""},
		{"it is throttled, and answers late", fakePod{keepsAnswering: true, threads: running, cpu: 0.1, throttled: 0.9}, Throttled, "90 % of the time."},
		{"it gets too little CPU time for one request", fakePod{threads: running, cpu: 0.01, throttled: 0.99}, Throttled, "may also be in an endless loop"},

		{"it thrashes", fakePod{memoryUsed: 99, majorFaults: 300, refaults: 9000, cpu: 0.9, threads: running}, MemoryLimit, "100 MiB"},
		{"it stalls at its memory limit", fakePod{memoryUsed: 99, memoryStall: 0.6}, MemoryLimit, ""},
		{"its page cache is full during a deadlock", fakePod{memoryUsed: 100}, Idle, "deadlock"},
		{"it reads a large file again and again", fakePod{memoryUsed: 100, refaults: 9000}, Unknown, "large files"},
		{"it waits for a disk, far below its limit", fakePod{memoryUsed: 10, majorFaults: 300, refaults: 9000, threads: threads(hungprocess.Uninterruptible)}, Unknown, "disk"},

		{"it is stopped", fakePod{readsNothing: true, threads: stopped}, Idle, "The pod is stopped"},
		{"it is stopped during its queries", fakePod{threads: stopped, conns: conns(query(0), query(200*ms))}, Idle, "stopped"},
		{"a deadlock has an old long poll", fakePod{threads: oneBlocked, conns: conns(longPoll(-20 * time.Second))}, Idle, "deadlock"},
		{"a deadlock renews its long poll", fakePod{threads: oneBlocked, conns: conns(longPoll(900 * ms))}, Idle, ""},
		{"a long poll began just before a deadlock", fakePod{threads: oneBlocked, conns: conns(longPoll(-200 * ms))}, Unknown, ""},
		{"several long polls began together, just before a deadlock", fakePod{threads: oneBlocked, conns: conns(longPoll(-200*ms), longPoll(-199*ms))}, Unknown, ""},
		{"a deadlock has an idle pool", fakePod{conns: conns(outgoing{received: -100 * ms, sent: -100 * ms, acked: -100 * ms, segmentsIn: 9, segmentsOut: 9})}, Idle, ""},
		{"a deadlock logs each request to a peer", fakePod{conns: conns(outgoing{received: -time.Hour, sent: 0, segmentsOut: 900})}, Idle, ""},
		{"a deadlock logs over TLS", fakePod{conns: conns(outgoing{received: -time.Hour, sent: 0, segmentsIn: 4, segmentsOut: 900})}, Idle, ""},
		{"the collector of its logs reads nothing", fakePod{conns: conns(outgoing{received: -time.Hour, sent: 0, segmentsOut: 900, unacked: 9000})}, Unknown, ""},
		{"a deadlock leaves an answer unread", fakePod{readsNothing: true, conns: conns(outgoing{received: 5 * ms, segmentsIn: 9, segmentsOut: 9, unread: 20})}, Idle, ""},
		{"a blocked event loop has sent a query", fakePod{readsNothing: true, conns: conns(query(0), query(-100*ms))}, Unknown, ""},
		{"a sidecar waits for the application", fakePod{conns: conns(outgoing{to: "127.0.0.1:8080", received: -100 * ms, segmentsIn: 9, segmentsOut: 10, ofSidecar: true})}, Idle, ""},
		{"it waits for a sidecar", fakePod{threads: blocked, conns: conns(outgoing{to: "127.0.0.1:6432", received: -100 * ms, segmentsIn: 9, segmentsOut: 10})}, Unknown, ""},
		{"only a sidecar waits for a peer", fakePod{conns: conns(outgoing{received: -100 * ms, segmentsIn: 9, segmentsOut: 10, ofSidecar: true})}, Unknown, ""},
		{"its only thread waits for something that isn't TCP", fakePod{threads: blocked}, Unknown, ""},
		{"it answers other requests", fakePod{keepsAnswering: true}, Unknown, ""},
		{"only its sockets are visible", fakePod{hidesProcesses: true, hidesCgroups: true}, Unknown, "neither"},

		{"its only thread waits for a query", fakePod{threads: blocked, conns: conns(query(-150 * ms))}, WaitsForPeer, postgres},
		{"a query follows the probe", fakePod{conns: conns(query(2 * ms))}, WaitsForPeer, postgres},
		{"a query follows an answer within one tick of the clock", fakePod{conns: conns(longPoll(2 * ms))}, WaitsForPeer, postgres},
		{"all threads wait for queries", fakePod{readsNothing: true, threads: oneBlocked, conns: conns(query(-90*ms), query(100*ms))}, WaitsForPeer, postgres},
		{"requests share one connection", fakePod{conns: conns(query(201 * ms))}, WaitsForPeer, postgres},
		{"a new connection gets no greeting", fakePod{conns: conns(outgoing{received: ms, sent: 2 * ms, segmentsOut: 1})}, WaitsForPeer, postgres},
		{"it has a watch, and waits for a query", fakePod{conns: conns(query(2*ms), outgoing{to: "10.96.0.1:443", received: -time.Minute, sent: -time.Minute + ms, segmentsIn: 5, segmentsOut: 5})}, WaitsForPeer, postgres},
		{"attempts to connect pile up", fakePod{conns: conns(connecting, connecting)}, WaitsForPeer, postgres},
		{"one attempt to connect may be in the background", fakePod{conns: conns(connecting)}, Unknown, ""},
		{"the peer answers on another connection", fakePod{conns: conns(query(2*ms), answered)}, Unknown, ""},
		{"a lock in the peer holds up every probe", fakePod{hasTwoProbes: true, keepsAnswering: true, conns: conns(query(2*ms), query(202*ms), answered)}, WaitsForPeer, postgres},
		{"a slow query follows only one probe", fakePod{hasTwoProbes: true, keepsAnswering: true, conns: conns(query(2*ms), answered)}, Unknown, ""},
		{"its pool has waited since long before the hang", fakePod{conns: conns(longPoll(-20*time.Second), longPoll(-19*time.Second))}, Unknown, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			all := slices.DeleteFunc(observe(&Investigation{}, c.pod, firstLook, 10*time.Second), func(c Cause) bool { return c.Reason == "" })
			if len(all) != 1 || all[0].Reason != c.want || !strings.Contains(all[0].Message, c.words) {
				t.Errorf("got %+v, want only %s with %q", all, c.want, c.words)
			}
		})
	}
}

func TestFirstLookNamesOnlyAPeerThatMayBeTheCause(t *testing.T) {
	for dependency, pod := range map[netip.AddrPort]fakePod{
		netip.MustParseAddrPort(postgres): {conns: []outgoing{query(2 * ms)}},
		{}:                                {conns: []outgoing{longPoll(-20 * time.Second)}},
	} {
		if got := new(Investigation).Observe(pod.look(firstLook)); got != (Cause{Dependency: dependency}) {
			t.Errorf("got %+v, want no reason yet, and the peer %v", got, dependency)
		}
	}
}

func TestPeerStaysTheCauseUntilSomeTimeAfterItAnswers(t *testing.T) {
	var in Investigation
	observe(&in, fakePod{conns: []outgoing{query(2 * ms)}}, firstLook, 3*time.Second)
	reconnected := fakePod{conns: []outgoing{{received: 3 * time.Second, sent: 3 * time.Second, segmentsOut: 1}}}
	if got := observe(&in, reconnected, 3*time.Second, time.Minute); len(got) != 1 || got[0].Reason != WaitsForPeer {
		t.Fatalf("after the pod has reconnected, got %+v, want WaitsForPeer", got)
	}
	recovered := fakePod{keepsAnswering: true}
	if got := observe(&in, recovered, time.Minute, time.Minute+causeHoldTime-time.Second); len(got) != 1 || got[0].Reason != WaitsForPeer {
		t.Fatalf("just after the recovery, got %+v, want WaitsForPeer", got)
	}
	if got := in.Observe(recovered.look(time.Minute + causeHoldTime)); got != (Cause{}) {
		t.Errorf("later, got %+v, want no result", got)
	}
}

func TestOneHungProcessIsJudgedAlone(t *testing.T) {
	var in Investigation
	var got Cause
	for now := firstLook; now < 3*time.Second; now += 500 * ms {
		l := fakePod{readsNothing: true, cpu: 1, threads: []hungprocess.ThreadState{hungprocess.Running}}.look(now)
		hung := process{ID: 101, IDInContainer: 8, Name: "worker", SocketInodes: []uint32{3}, Threads: []hungprocess.Thread{{ID: 101}}}
		l.Processes, l.HungProcess = append(l.Processes, hung), hung.ID
		got = in.Observe(l)
	}
	if want := `Process 8 ("worker") does nothing at all, as in a deadlock.`; got.Message != want {
		t.Errorf("got %+v, want %q", got, want)
	}
}

func TestPeersAreOutsideThePod(t *testing.T) {
	s := NewSockets(testPod)
	for _, c := range []struct {
		state         sockets.State
		local, remote string
	}{
		{sockets.Listen, "0.0.0.0:9090", "0.0.0.0:0"},
		{sockets.Established, "10.0.0.1:9090", "10.0.3.3:50000"},
		{sockets.TimeWait, "10.0.0.1:8080", "10.0.2.2:50000"},
		{sockets.Established, "127.0.0.1:40000", "127.0.0.1:6379"},
		{sockets.Established, "10.0.0.1:40001", "10.96.0.1:443"},
		{sockets.TimeWait, "10.0.0.1:40002", postgres},
		{sockets.TimeWait, "10.0.0.1:40003", postgres},
	} {
		s.Add(sockets.Socket{State: c.state, Local: netip.MustParseAddrPort(c.local), Remote: netip.MustParseAddrPort(c.remote)})
	}
	if got, want := s.Dependencies(), []netip.AddrPort{netip.MustParseAddrPort(postgres), netip.MustParseAddrPort("10.96.0.1:443")}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestTheApplicationBehindAProxyIsTheOneThatHangs(t *testing.T) {
	for state, want := range map[hungprocess.ThreadState]string{
		hungprocess.Stopped:      "The server behind the pod's proxy is stopped",
		hungprocess.InSocketCall: "The server behind the pod's proxy waits for " + postgres,
	} {
		var in Investigation
		var cause Cause
		for _, at := range []time.Duration{firstLook, firstLook + time.Second} {
			l := fakePod{conns: []outgoing{query(210 * ms)}}.look(at)
			const listener = 77
			proxy := &l.Processes[0]
			proxySockets, database := proxy.SocketInodes[:3], proxy.SocketInodes[3]
			proxy.SocketInodes, l.BackendInodes = proxySockets, []uint32{listener}
			l.Processes = append(l.Processes, process{
				ID: 200, SocketInodes: []uint32{listener, database}, Threads: []hungprocess.Thread{{ID: 200, State: state}},
			})
			cause = in.Observe(l)
		}
		if !strings.HasPrefix(cause.Message, want) {
			t.Errorf("got %+v, want %q", cause, want)
		}
	}
}
