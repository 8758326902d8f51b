package client

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func seededRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 1)) }

func TestChoosePrefersServersWithFreeCapacity(t *testing.T) {
	rnd, counts := seededRand(1), make([]int, 3)
	candidates := []wire.ServerHint{serverHint(addrA, 100), serverHint(addrB, 50), serverHint(addrC, 0)}
	const n = 30000
	for range n {
		counts[pickByFreeCapacity(rnd, candidates)]++
	}
	// The chances are in proportion to the free capacity: 1, 51 and 101.
	for i, want := range []float64{(1./52 + 1./102) / 3, (51./52 + 51./152) / 3, (101./102 + 101./152) / 3} {
		if got := float64(counts[i]) / n; got < want-0.01 || got > want+0.01 {
			t.Errorf("%s: chosen %.3f of the time, want %.3f", candidates[i].Address, got, want)
		}
	}
}

// All clients of a hung server have nearly the same, old list of servers. They must not all move to
// the same one.
func TestChooseDoesNotHerd(t *testing.T) {
	lessLoaded := func(rnd *rand.Rand, l []wire.ServerHint) int {
		i, j := rnd.IntN(len(l)), rnd.IntN(len(l)-1)
		if j >= i {
			j++
		}
		if l[j].Load < l[i].Load {
			return j
		}
		return i
	}
	worst := func(pick func(*rand.Rand, []wire.ServerHint) int, loads ...int) float64 {
		const each, capacity = 667, 2000
		rnd, held := seededRand(2), make([]int, len(loads))
		var l []wire.ServerHint
		for i, load := range loads {
			l = append(l, wire.ServerHint{Load: load})
			held[i] = each
		}
		for range each {
			held[pick(rnd, l)]++
		}
		mean := float64(each*(len(loads)+1)) / float64(len(loads))
		return float64(slices.Max(held)) / mean
	}
	for _, loads := range [][]int{{33, 34}, {30, 36}, {33, 33, 34, 34}} {
		ours, theirs := worst(pickByFreeCapacity, loads...), worst(lessLoaded, loads...)
		t.Logf("loads %v: the fullest receiver holds %.2f × the mean; %.2f if always the less loaded of two were taken", loads, ours, theirs)
		if ours > 1.1 {
			t.Errorf("loads %v: the fullest server holds %.2f × the mean, want at most 1.1", loads, ours)
		}
	}
}

func TestBackoffUsesFullJitterWithinBounds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		minimum := time.Duration(rapid.Int64Range(1, int64(time.Minute)).Draw(t, "least"))
		maximum := minimum + time.Duration(rapid.Int64Range(0, int64(time.Hour)).Draw(t, "more"))
		n := rapid.IntRange(0, 200).Draw(t, "n")
		rnd := seededRand(rapid.Uint64().Draw(t, "seed"))
		ceiling := maximum
		for d, i := minimum, 0; d < maximum; d, i = 2*d, i+1 {
			if i == n {
				ceiling = d
				break
			}
		}
		var sum time.Duration
		const draws = 200
		for range draws {
			d := jitteredBackoff(rnd, minimum, maximum, n)
			if d < 0 || d >= ceiling {
				t.Fatalf("backoff %v is not in [0, %v)", d, ceiling)
			}
			sum += d / draws
		}
		// In a uniform distribution, the mean of 200 values is within 6 standard errors of the
		// middle.
		if off := (sum - ceiling/2).Abs(); off > ceiling/8+draws {
			t.Fatalf("the mean backoff is %v, want about half of %v", sum, ceiling)
		}
	})
}

// In a round, the client never tries an address twice. It never tries an excluded address, or one
// before the time that the server asked for. It returns to a server that it has left only if there
// is no other one.
func TestRoutesSkipTriedExcludedAndBusyServers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		addresses := []string{"a:1", "b:1", "c:1", "d:1", "e:1"}
		address := rapid.SampledFrom(addresses)
		excluded := rapid.SampledFrom(addresses[1:]).Draw(t, "excluded")
		r := newServerPicker(rapid.SliceOfN(address, 1, 3).Draw(t, "bootstrap"), 30*time.Second, func(x string) bool { return x == excluded })
		rnd, now := seededRand(rapid.Uint64().Draw(t, "seed")), epoch
		left, busy := map[string]time.Time{}, map[string]time.Time{}
		tried := map[string]bool{}
		known := func() map[string]bool {
			m := map[string]bool{}
			for _, x := range r.bootstrapAddresses {
				m[x] = true
			}
			for _, h := range r.knownServers {
				m[h.Address] = true
			}
			return m
		}
		t.Repeat(map[string]func(*rapid.T){
			"time passes": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.IntRange(1, 20000).Draw(t, "ms")) * time.Millisecond)
			},
			"a server list arrives": func(t *rapid.T) {
				var g routingHints
				g.hasServerList = true
				for _, x := range rapid.SliceOfDistinct(address, rapid.ID[string]).Draw(t, "list") {
					g.servers = append(g.servers, serverHint(x, rapid.IntRange(0, 100).Draw(t, "load")))
				}
				g.redirectAddresses = rapid.SliceOfN(address, 0, 2).Draw(t, "references")
				r.applyHints(now, address.Draw(t, "from"), g)
			},
			"a new round": func(*rapid.T) { r.resetTriedAddresses(); clear(tried) },
			"try": func(t *rapid.T) {
				x, ok := r.pickNext(now, rnd)
				if !ok {
					for k := range known() {
						if k != excluded && !tried[k] && !left[k].After(now) && !busy[k].After(now) {
							t.Fatalf("%s was not tried in this round", k)
						}
					}
					if at := r.nextDialRoundAt(now); at.Before(now) {
						t.Fatalf("the next attempt is in the past")
					}
					return
				}
				if x == excluded || tried[x] || busy[x].After(now) {
					t.Fatalf("got %s, which is excluded, was already tried or asked to wait", x)
				}
				if left[x].After(now) {
					for k := range known() {
						if k != x && k != excluded && !left[k].After(now) && (!tried[k] || busy[k].After(now)) {
							t.Fatalf("returned to %s, want %s, which the client hasn't left", x, k)
						}
					}
				}
				tried[x] = true
				switch rapid.IntRange(0, 3).Draw(t, "outcome") {
				case 0:
					r.markFailed(now, x)
				case 1:
					after := rapid.IntRange(1, 40).Draw(t, "retry after")
					r.applyHints(now, x, routingHints{retryAfter: time.Duration(after) * time.Second})
					r.markBusy(now, x)
					busy[x] = now.Add(time.Duration(after) * time.Second)
				default:
					r.markConnected(now, x, "")
					delete(left, x)
					delete(busy, x)
					now = now.Add(time.Second)
					r.markServerLeft(now, x, "")
					left[x] = now.Add(30 * time.Second)
					r.resetTriedAddresses()
					clear(tried)
				}
			},
		})
	})
}

func newDefaultTracker(misses int) *heartbeatTracker {
	return newTestTracker(5*time.Second, 0, misses)
}

// newTestTracker returns a heartbeatTracker with a fixed answer timeout of 1 s.
func newTestTracker(interval time.Duration, jitter float64, misses int) *heartbeatTracker {
	r := newIntervalPolicy(Config{Interval: interval, BackgroundInterval: interval, Jitter: jitter})
	return &heartbeatTracker{intervalPolicy: &r, rtt: rttEstimator{minTimeout: time.Second, maxTimeout: time.Second}, maxMisses: misses}
}

func TestSuspendedClientForgivesServerOnce(t *testing.T) {
	rnd, now := seededRand(1), epoch
	b := newDefaultTracker(1)
	b.start(now, rnd)
	now = now.Add(10 * time.Second) // this process was suspended
	if v := b.tick(now, rnd, tcpAckUnknown); v != decisionSendPing {
		t.Fatalf("verdict %d, want another beat", v)
	}
	now = now.Add(10 * time.Second) // it was suspended again, before the server answered
	if v := b.tick(now, rnd, tcpAckUnknown); v != decisionLeaveServer {
		t.Fatalf("verdict %d, want to leave", v)
	}
}

func TestAnyPacketResetsMissedHeartbeats(t *testing.T) {
	rnd, now := seededRand(1), epoch
	b := newDefaultTracker(2)
	b.start(now, rnd)
	if v := b.tick(now.Add(time.Second), rnd, tcpAckUnknown); v != decisionReportLateAnswer {
		t.Fatalf("verdict %d, want late", v)
	}
	b.recordReceive(now.Add(1500*time.Millisecond), false, rnd)
	if v := b.tick(now.Add(2500*time.Millisecond), rnd, tcpAckUnknown); v != decisionWait || b.consecutiveMisses != 0 {
		t.Fatalf("verdict %d after %d missed answers, want to wait after 0", v, b.consecutiveMisses)
	}
}

// The server answers heartbeats in order, after random delays. The client may report a late answer
// or leave only if a delay was longer than its timeout of 1 s. It leaves after misses late answers,
// and its next heartbeat is always due within the interval.
func TestHeartbeatTimeoutsMatchModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		misses := rapid.IntRange(1, 4).Draw(t, "misses")
		interval := time.Duration(rapid.IntRange(200, 10000).Draw(t, "interval")) * time.Millisecond
		delays := rapid.SliceOfN(rapid.IntRange(0, 1500), 1, 40).Draw(t, "delays")
		rnd := seededRand(1)
		b := newTestTracker(interval, 0.1, misses)
		now := epoch
		var answers []time.Time // when each answer is due, in order
		longest := time.Duration(0)
		send := func(n int) {
			d := time.Duration(delays[n%len(delays)]) * time.Millisecond
			longest = max(longest, d)
			at := now.Add(d)
			if k := len(answers); k > 0 && at.Before(answers[k-1]) {
				at = answers[k-1]
			}
			answers = append(answers, at)
		}
		b.start(now, rnd)
		send(0)
		for n := 1; n < 200; {
			if len(answers) > 0 && !answers[0].After(b.nextWakeup()) {
				now, answers = answers[0], answers[1:]
				b.recordReceive(now, true, rnd)
				continue
			}
			now = b.nextWakeup()
			v := b.tick(now, rnd, tcpAckUnknown)
			switch v {
			case decisionLeaveServer:
				if b.consecutiveMisses != misses || longest <= time.Second {
					t.Fatalf("left after %d late answers, the longest of them %v; want %d, and one of more than 1 s", b.consecutiveMisses, longest, misses)
				}
				return
			case decisionReportLateAnswer:
				if longest <= time.Second {
					t.Fatalf("got late, but no answer took more than %v", longest)
				}
				fallthrough
			case decisionSendPing:
				send(n)
				n++
			}
			if b.nextSendAt.Sub(now) > interval {
				t.Fatalf("the next beat is in %v, want at most %v", b.nextSendAt.Sub(now), interval)
			}
		}
	})
}

func TestHeartbeatJitterStaysWithinBounds(t *testing.T) {
	rnd, b := seededRand(3), newTestTracker(5*time.Second, 0.1, 1)
	minimum, maximum := time.Hour, time.Duration(0)
	for range 10000 {
		b.recordPing(epoch, rnd)
		minimum, maximum = min(minimum, b.nextSendAt.Sub(epoch)), max(maximum, b.nextSendAt.Sub(epoch))
	}
	if minimum < 4500*time.Millisecond || maximum > 5*time.Second || minimum > 4510*time.Millisecond || maximum < 4990*time.Millisecond {
		t.Errorf("beats every %v to %v, want 4.5 s to 5 s", minimum, maximum)
	}
	// The second heartbeat of a connection can come at any time in the interval.
	minimum, maximum = time.Hour, 0
	for range 10000 {
		b.start(epoch, rnd)
		minimum, maximum = min(minimum, b.nextSendAt.Sub(epoch)), max(maximum, b.nextSendAt.Sub(epoch))
	}
	if minimum < 0 || maximum > 5*time.Second || minimum > 10*time.Millisecond || maximum < 4990*time.Millisecond {
		t.Errorf("the first beats after %v to %v, want 0 to 5 s", minimum, maximum)
	}
}

func TestKeepAliveIsNeverShorterThanTheInterval(t *testing.T) {
	for interval, want := range map[time.Duration]uint16{
		5 * time.Second: 5, 5001 * time.Millisecond: 6, 500 * time.Millisecond: 1, 10 * time.Second: 10, 65535 * time.Second: 65535,
	} {
		if got := keepAliveSeconds(interval); got != want {
			t.Errorf("interval %v: got a keepalive of %d s, want %d", interval, got, want)
		}
	}
}

func TestEventsBeforeStartAreIgnored(t *testing.T) {
	c := newStateMachine(Config{Servers: []string{addrA}, Presence: "x/y", ClientID: "z"}.withDefaults(), seededRand(1))
	for _, e := range []any{packetReceivedEvent{}, connFailedEvent{}, connectFailedEvent{}, disconnectEvent{refusal: &Refusal{}}, heartbeatPublishedEvent{}, intervalRefusedEvent{}, deviceWakeEvent{}, serverSwitchRequestedEvent{}, networkChangedEvent{}, foregroundEvent{}} {
		if out := c.handleEvent(epoch, e); out != nil || c.phase != phaseNotStarted {
			t.Errorf("%T before the start: got actions %v, want none", e, out)
		}
	}
	if out := c.handleEvent(epoch, connectAcceptedEvent{attemptID: 7}); len(out) != 1 || out[0] != any(discardSessionAction{}) {
		t.Errorf("a connection that wasn't requested: got actions %v, want to discard it", out)
	}
}
