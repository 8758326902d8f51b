package outcomes_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/outcomes/outcomestest"
)

type (
	steps  = []outcomestest.Step
	result = outcomestest.Result
)

const ms, s = time.Millisecond, time.Second

var ask, answer = client(0, outcomestest.Request), app(0, outcomestest.Answer)

func trace(name string, want result, parts ...steps) outcomestest.Trace {
	return outcomestest.Trace{Name: name, Steps: slices.Concat(parts...), Want: want}
}

func runTraces(t *testing.T, traces ...outcomestest.Trace) {
	c := load(t)
	for _, trace := range traces {
		t.Run(trace.Name, func(t *testing.T) {
			for _, address := range []string{"10.0.1.1:40000", "[fd00::1:1]:40000"} {
				p := newPod(t, c, outcomes.Target{})
				p.connect(address).run(trace.Steps...)
				p.expect(trace.Want)
			}
		})
	}
}

func TestProtocolsThatTakeTurns(t *testing.T) { runTraces(t, outcomestest.Turns()...) }

func record(kind byte, size int) string {
	return string([]byte{kind, 3, 3, byte(size >> 8), byte(size)}) + strings.Repeat("x", size)
}

func TestTLSHidesNoOutcome(t *testing.T) {
	const changeCipherSpec, alert, handshake, data = 20, 21, 22, 23
	hello := steps{accept(), client(0, record(handshake, 500)), app(0, record(handshake, 122)+record(data, 900))}
	finished, ticket := record(changeCipherSpec, 1)+record(data, 69), record(data, 250)
	request, response, closeNotify := record(data, 100), record(data, 300), record(data, 19)
	timeOut := steps{client(3*s, closeNotify), leave(0)}
	runTraces(t,
		trace("the handshake is no request", result{}, hello, steps{client(0, finished)}, timeOut),
		trace("the application doesn't answer the hello", result{Abandoned: 1}, hello[:2], steps{leave(3 * s)}),
		trace("two tickets are no answer", result{Abandoned: 1}, hello, steps{client(0, finished+request), app(0, ticket+ticket)}, timeOut),
		trace("two tickets take two packets", result{Abandoned: 1}, hello, steps{client(0, finished), client(0, request), app(0, ticket), app(0, ticket)}, timeOut),
		trace("the request passes a ticket", result{Abandoned: 1}, hello, steps{client(0, finished), app(0, ticket), client(0, request), app(0, ticket)}, timeOut),
		trace("the answer follows the tickets", result{Answered: 1}, hello, steps{client(0, finished+request), app(0, ticket), app(0, ticket), app(0, response)}, timeOut),
		trace("an application sends no ticket", result{Answered: 1}, hello, steps{client(0, finished+request), app(0, response)}, timeOut),
		trace("two answers have the same size", result{Answered: 2}, hello, steps{client(0, finished+request), app(0, response), client(0, request), app(0, response)}, timeOut),
		trace("an alert is no answer", result{Dropped: 1}, hello, steps{client(0, finished+request), app(s, closeNotify), drop(0)}),
		trace("TLS 1.2 has two round trips", result{Abandoned: 1}, hello, steps{
			client(0, record(handshake, 37)+record(changeCipherSpec, 1)+record(handshake, 40)), app(0, record(changeCipherSpec, 1)+record(handshake, 40)),
			client(0, request), client(3*s, record(alert, 26)), leave(0),
		}),
	)
}

func frames(write func(*http2.Framer) error) string {
	var b strings.Builder
	if err := write(http2.NewFramer(&b, nil)); err != nil {
		panic(err)
	}
	return b.String()
}

func headers(stream uint32) string {
	return frames(func(f *http2.Framer) error {
		return f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: []byte("fields"), EndHeaders: true})
	})
}

func data(stream uint32, size int, isLast bool) string {
	return frames(func(f *http2.Framer) error { return f.WriteData(stream, isLast, make([]byte, size)) })
}

func call(stream uint32) string { return headers(stream) + data(stream, 10, true) }

func reset(stream uint32, code http2.ErrCode) string {
	return frames(func(f *http2.Framer) error { return f.WriteRSTStream(stream, code) })
}

func TestHTTP2CountsByStream(t *testing.T) {
	ping := frames(func(f *http2.Framer) error { return f.WritePing(false, [8]byte{}) })
	start := steps{accept(), app(0, settings()), client(0, http2.ClientPreface+settings())}
	cancel := func(stream uint32) outcomestest.Step { return client(5*s, reset(stream, http2.ErrCodeCancel)) }
	long := data(1, 2000, false) + headers(3)
	var many string
	for stream := uint32(1); stream < 64; stream += 2 {
		many += call(stream)
	}
	runTraces(t,
		trace("a packet has 64 frames", result{Answered: 32}, start, steps{client(0, many), app(0, many)}),
		trace("each call ends by itself", result{Answered: 1, Abandoned: 1}, start, steps{client(0, call(1)+call(3)), app(0, ping+headers(3)+data(3, 5, false)+headers(3)), cancel(1)}),
		trace("both sides cancel at the deadline", result{Abandoned: 1}, start, steps{client(0, call(1)), app(5*s, reset(1, http2.ErrCodeCancel)), cancel(1)}),
		trace("gRPC's application notices the deadline first", result{Answered: 2}, start, steps{
			client(0, call(1)+call(3)+call(5)), app(0, headers(1)+trailers(1)+trailers(3)), app(5*s, trailers(5)),
		}),
		trace("a long poll has no content", result{Answered: 1}, start, steps{client(0, call(1)), app(20*s, trailers(1))}),
		trace("a hedged call is cancelled", result{}, start, steps{client(0, call(1)), client(50*ms, reset(1, http2.ErrCodeCancel))}),
		trace("a watch is cancelled after its headers", result{Answered: 1}, start, steps{client(0, call(1)), app(0, headers(1)), cancel(1)}),
		trace("a client still sends", result{}, start, steps{client(0, headers(1)+data(1, 10, false)), cancel(1)}),
		trace("a client's pod ends", result{}, start, steps{client(0, call(1)), leave(5 * s)}),
		trace("the application refuses one call and resets another", result{Shed: 1, Dropped: 1}, start, steps{
			client(0, call(1)+call(3)), app(0, reset(1, http2.ErrCodeRefusedStream)+reset(3, http2.ErrCodeInternal)),
		}),
		trace("a frame takes two packets", result{Answered: 1}, start, steps{client(0, call(3)), app(0, long[:1000]), app(0, long[1000:]), cancel(3)}),
		trace("a header takes two packets", result{Answered: 1}, start, steps{client(0, call(1)), app(0, headers(1)[:4]), app(0, headers(1)[4:]), cancel(1)}),
		trace("an answer that is missed on an old connection is no failure", result{Abandoned: 1}, steps{
			client(0, call(1)), app(100*ms, headers(1)[:4]), app(0, headers(1)[4:]), app(0, ping), cancel(1), client(0, call(3)), cancel(3),
		}),
		trace("the connection is older than the severer", result{Answered: 1, Abandoned: 1}, steps{client(0, call(901)+call(903)), app(0, ping+headers(901)), cancel(903)}),
	)
}

func TestRetransmissionsCountOnce(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{})
	w := p.connect("10.0.1.1:40000").run(accept())
	request, response := w.packet(outcomestest.ClientSends, outcomestest.Request), w.packet(outcomestest.AppSends, outcomestest.Answer)
	for range 2 {
		must(t, p.counter.Inject(request))
		must(t, p.counter.Inject(response))
	}
	p.expect(result{Answered: 1})
}

func TestARequestWithIPv4OptionsCounts(t *testing.T) {
	const ethernetSize, ipv4Size, noOperation = 14, 20, 1
	p := newPod(t, load(t), outcomes.Target{})
	w := p.connect("10.0.1.1:40000").run(accept())
	packet := slices.Insert(w.packet(outcomestest.ClientSends, outcomestest.Request), ethernetSize+ipv4Size, noOperation, 0, 0, 0)
	packet[ethernetSize]++      // the header's length, in words
	packet[ethernetSize+3] += 4 // the packet's length
	must(t, p.counter.Inject(packet))
	w.run(answer)
	p.expect(result{Answered: 1})
}

func TestProbesAreNoClients(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{KubeletAddresses: []netip.Prefix{netip.MustParsePrefix("169.254.0.0/16")}})
	p.connect("169.254.1.1:40000").run(accept(), ask, leave(s))
	agent := p.connect("10.0.1.1:40000").run(accept(), ask, answer)
	p.expect(result{Answered: 1})

	must(t, p.counter.SetObservers(map[netip.Addr]bool{agent.client.Addr(): true}))
	agent.run(client(2*s, outcomestest.Request), answer, ask, leave(s))
	p.expect(result{Answered: 1})

	must(t, p.counter.SetObservers(nil))
	p.connect("10.0.1.1:40001").run(accept(), ask, answer)
	p.expect(result{Answered: 2})
}

func TestWaitsAndGroups(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{DoErrorsFail: true})
	p.connect("10.0.1.1:40000").run(accept(), ask, app(3*s, outcomestest.Answer), ask, app(time.Hour, outcomestest.Answer))
	p.connect("10.0.1.2:40000").run(accept(), ask, app(300*ms, "HTTP/1.1 500 Oops\r\n"))
	p.connect("10.0.1.2:40002").run(accept(), ask, leave(5*s))

	c := p.counts()
	if want := [outcomes.WaitBuckets]uint64{9: 1, 12: 1, outcomes.WaitBuckets - 1: 1}; c.AnswerWaits != want {
		t.Errorf("got the histogram %v, want %v", c.AnswerWaits, want)
	}
	if answers, abandons := (c.AnswerWaitMicros+5e5)/1e6, (c.AbandonWaitMicros+5e5)/1e6; answers != 3603 || abandons != 5 {
		t.Errorf("answers took %d s and the abandoned request %d s, want 3603 and 5", answers, abandons)
	}
	used := func(groups [outcomes.Groups]outcomes.Tally) string {
		var all []string
		for _, g := range groups {
			if g.Ended > 0 {
				all = append(all, fmt.Sprint(g.Failed, "/", g.Ended))
			}
		}
		slices.Sort(all)
		return strings.Join(all, " ")
	}
	if byAddress, byConn := used(c.ByAddress), used(c.ByConn); byAddress != "0/2 2/2" || byConn != "0/2 1/1 1/1" {
		t.Errorf("got %q by address, and %q by connection", byAddress, byConn)
	}
}

func TestWhichTimeIsAWait(t *testing.T) {
	for _, trace := range outcomestest.Times() {
		t.Run(trace.Name, func(t *testing.T) {
			p := newPod(t, load(t), outcomes.Target{})
			p.connect("10.0.1.1:40000").run(trace.Steps...)
			must(t, trace.Check(p.counts()))
		})
	}
}

func TestOnlyOpenRequestsWait(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{})
	p.connect("10.0.1.1:1").run(accept(), ask) // its client goes without a packet
	p.connect("10.0.1.1:2").run(accept(), client(10*time.Minute, outcomestest.Request))
	p.connect("10.0.1.1:3").run(accept(), ask, answer)
	p.connect("10.0.1.1:4").run(accept(), ask, client(s, outcomestest.Request))
	p.connect("10.0.1.1:5").run(client(0, call(1)+call(3)+call(5)), app(0, headers(1)))
	p.connect("10.0.1.1:6").run(client(0, call(1)), leave(0))

	if w := p.waits(); len(w.Open) != 3 || w.Open[2] < s {
		t.Errorf("got %+v, want 3 open requests, one of them for a second", w)
	}
}

func TestWaitsShowOpenRequestsAndWork(t *testing.T) {
	ping := record(23, 34)
	traces := append(outcomestest.Waits(),
		outcomestest.WaitTrace{Name: "a ping inside TLS is no work", Steps: steps{client(0, record(23, 100)), app(0, ping)}},
		outcomestest.WaitTrace{Name: "a reply within a stream is", Steps: steps{client(0, headers(1)+data(1, 5, false)), app(0, headers(1)+data(1, 5, false))}, Want: outcomestest.WaitResult{HasAnswered: true}},
		outcomestest.WaitTrace{Name: "an HTTP/2 answer is", Steps: steps{client(0, call(1)), app(0, headers(1))}, Want: outcomestest.WaitResult{HasAnswered: true}},
	)
	c := load(t)
	for _, trace := range traces {
		t.Run(trace.Name, func(t *testing.T) {
			p := newPod(t, c, outcomes.Target{})
			p.connect("10.0.1.1:40000").run(trace.Steps...)
			if got := outcomestest.WaitResultOf(p.waits()); got != trace.Want {
				t.Errorf("got %+v, want %+v", got, trace.Want)
			}
		})
	}
}

func TestAConnectionThatTheSevererHasTakenIsNotCounted(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{})
	w := p.connect("10.0.1.1:40000").run(accept(), ask)
	p.counter.Ignore(w.app, w.client)
	w.run(answer, drop(0))
	if p.expect(result{}); outcomestest.WaitResultOf(p.waits()) != (outcomestest.WaitResult{}) {
		t.Errorf("got %+v", p.waits())
	}
}

func TestAFullMapFailsNoRequest(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{})
	forgotten := p.connect("10.0.1.1:40000").run(accept(), ask)
	for i := range 2 * p.counter.MaxConns() {
		must(t, p.counter.Inject(p.connect(fmt.Sprint("10.0.2.1:", i)).packet(outcomestest.ClientSends, outcomestest.Request)))
	}
	forgotten.run(answer, leave(90*s))
	p.expect(result{})
	p.connect("10.0.1.1:40001").run(accept(), ask, answer)
	p.expect(result{Answered: 1})
}

func TestANewPodGetsNoCountsOfTheLastOne(t *testing.T) {
	c := load(t)
	last := newPod(t, c, outcomes.Target{})
	w := last.connect("10.0.1.1:40000").run(accept(), ask, answer, ask)
	next := newPod(t, c, outcomes.Target{})
	if err := last.tap.Read(port, &outcomes.Counts{}); err == nil {
		t.Error("the last pod reads the counts of the next one")
	}
	must(t, last.tap.Close())
	w.run(leave(5 * s))
	next.expect(result{})
}

// Whatever the bytes look like, a client that has got each answer hasn't timed out.
func TestNoDataMakesAnAnsweredRequestFail(t *testing.T) {
	p, random := newPod(t, load(t), outcomes.Target{}), rand.NewChaCha8([32]byte{})
	message := func() string {
		b := make([]byte, 1+random.Uint64()%200)
		random.Read(b)
		for i := range min(len(b), 12) {
			b[i] &= []byte{0, 7, 31, 255}[random.Uint64()%4] // small numbers look like frames and records
		}
		return string(b)
	}
	for i := range 500 {
		w := p.connect(fmt.Sprint("10.0.1.1:", i)).run(accept())
		for range 4 {
			w.run(client(s, message()), app(s, message()))
		}
		w.run(leave(90 * s))
	}
	if c := p.counts(); c.Failed() > 0 || c.Answered < 1900 {
		t.Errorf("got %+v for 2,000 answers", outcomestest.ResultOf(c))
	}
}

func BenchmarkRead(b *testing.B) {
	p, counts := newPod(b, load(b), outcomes.Target{}), &outcomes.Counts{}
	b.ReportAllocs()
	for b.Loop() {
		must(b, p.tap.Read(port, counts))
	}
}
