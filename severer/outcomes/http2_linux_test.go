package outcomes_test

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/outcomes/outcomestest"
)

func settings(all ...http2.Setting) string {
	return frames(func(f *http2.Framer) error { return f.WriteSettings(all...) })
}

func trailers(stream uint32) string {
	return frames(func(f *http2.Framer) error {
		return f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: []byte("status"), EndHeaders: true, EndStream: true})
	})
}

func goAway(lastStream uint32) string {
	return frames(func(f *http2.Framer) error { return f.WriteGoAway(lastStream, http2.ErrCodeNo, nil) })
}

func (w *wire) http2() outcomes.HTTP2 {
	h, _ := w.pod.counter.HTTP2(w.app, w.client)
	return h
}

// lastBoundary is the slow and obvious way to find the end of the last frame whose header is in some bytes. It is
// false after a GOAWAY, which the program may not follow.
func lastBoundary(sent string) (boundary uint64, isComparable bool) {
	for at := 0; at < len(sent); {
		f, err := http2.ReadFrameHeader(strings.NewReader(sent[at:]))
		if err != nil {
			break
		} else if f.Type == http2.FrameGoAway {
			return 0, false
		}
		at += 9 + int(f.Length)
		hasHeaders := f.Type == http2.FrameHeaders || f.Type == http2.FramePushPromise || f.Type == http2.FrameContinuation
		if !hasHeaders || f.Flags.Has(http2.FlagHeadersEndHeaders) {
			boundary = uint64(at)
		}
	}
	return boundary, true
}

// checkBoundaries sends an application's bytes in packets of random sizes, and repeats some of them.
func checkBoundaries(t *testing.T, p *pod, bytes string, seed uint64) {
	random, sent := rand.New(rand.NewPCG(seed, 0)), settings()
	w := p.connect("10.0.1.1:40000").run(accept(), app(0, sent), client(0, http2.ClientPreface+settings()))
	for bytes != "" {
		size := min(len(bytes), 1+random.IntN(1<<random.IntN(12)))
		again := min(len(sent), random.IntN(20)*random.IntN(2))
		sent, bytes = sent+bytes[:size], bytes[size:]
		w.appSeq -= uint32(again)
		w.run(app(0, sent[len(sent)-size-again:]))
		if want, isComparable := lastBoundary(sent); isComparable && (!w.http2().IsProven || w.http2().Boundary != want) {
			t.Fatalf("after %d bytes, got %+v, want the boundary %d", len(sent), w.http2(), want)
		}
	}
}

func TestTheProgramFindsTheEndOfEachFrame(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{})
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 1))
		bytes := frames(func(f *http2.Framer) error {
			for range 200 {
				payload := make([]byte, random.IntN(1<<random.IntN(10)))
				kind := []http2.FrameType{http2.FrameData, http2.FrameHeaders, http2.FrameContinuation, http2.FramePing, 0x10}[random.IntN(5)]
				if err := f.WriteRawFrame(kind, http2.Flags(random.IntN(8)), 1, payload); err != nil {
					return err
				}
			}
			return nil
		})
		checkBoundaries(t, p, bytes, seed)
	}
}

func FuzzFrames(f *testing.F) {
	f.Add(headers(1)+data(1, 30, true), uint64(1))
	c := load(f)
	f.Fuzz(func(t *testing.T, bytes string, seed uint64) {
		checkBoundaries(t, newPod(t, c, outcomes.Target{}), bytes, seed)
	})
}

func TestOnlyAConnectionThatWasSeenFromItsStartIsProven(t *testing.T) {
	hello := http2.ClientPreface + settings()
	for name, c := range map[string]struct {
		steps                steps
		isProven, isDraining bool
	}{
		"the application speaks first":     {steps{accept(), app(0, settings()), client(0, hello)}, true, false},
		"the client speaks first":          {steps{accept(), client(0, hello), app(0, settings())}, true, false},
		"hundreds of frames in one packet": {steps{accept(), client(0, hello), app(0, strings.Repeat(settings(), 300))}, true, false},
		"the application shuts down":       {steps{accept(), client(0, hello), app(0, settings()+goAway(math.MaxInt32))}, true, true},
		"it has refused streams":           {steps{accept(), client(0, hello), app(0, settings()+goAway(7))}, false, true},
		"another protocol looks the same":  {steps{accept(), app(0, settings()), client(0, "hello, this is no preface")}, false, false},
		"an upgrade from HTTP/1.1":         {steps{accept(), ask, answer, client(0, hello), app(0, settings())}, false, false},
		"it is older than the severer":     {steps{client(0, call(901)), app(0, headers(901))}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			h := newPod(t, load(t), outcomes.Target{}).connect("10.0.1.1:40000").run(c.steps...).http2()
			if h.IsProven != c.isProven || h.IsDraining != c.isDraining {
				t.Errorf("got %+v", h)
			}
		})
	}
}

func TestAMissedHeaderEndsTheProof(t *testing.T) {
	long := data(1, 3000, false)
	for missed, isProven := range map[string]bool{long[1000:2000]: true, long[1000:] + headers(1): false} {
		t.Run("", func(t *testing.T) {
			w := newPod(t, load(t), outcomes.Target{}).connect("10.0.1.1:40000")
			w.run(accept(), client(0, http2.ClientPreface+settings()), app(0, settings()+long[:1000]))
			w.appSeq += uint32(len(missed))
			if h := w.run(app(0, long[2000:])).http2(); h.IsProven != isProven {
				t.Errorf("got %+v, want a proof: %t", h, isProven)
			}
		})
	}
}

func TestSettingsTellLibrariesFromProxies(t *testing.T) {
	noPush, window := http2.Setting{ID: http2.SettingEnablePush}, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 22}
	c := load(t)
	for first, want := range map[string]bool{
		settings():       true,
		settings(window): true,
		settings(noPush, window, http2.Setting{ID: 0xfe03, Val: 1}): true,
		settings(noPush, window):                                    false,
	} {
		w := newPod(t, c, outcomes.Target{}).connect("10.0.1.1:40000")
		if w.run(accept(), client(0, http2.ClientPreface), client(0, first+call(1)), app(0, settings()+headers(1))); w.http2().IsFromGRPCLibrary {
			t.Errorf("%q: nothing has shown gRPC yet", first)
		}
		if w.run(app(0, trailers(1))).http2().IsFromGRPCLibrary != want {
			t.Errorf("%q: want a library: %t", first, want)
		}
	}
}

// The kinds of settings are those that each program sends by default.
func TestSettingsTellWhetherCallsSurviveAGoAway(t *testing.T) {
	kinds := func(ids ...http2.SettingID) string {
		var all []http2.Setting
		for _, id := range ids {
			all = append(all, http2.Setting{ID: id})
		}
		return settings(all...)
	}
	node, nodeWithoutPush, goProxy, nginx, cCore := kinds(), kinds(2), kinds(2, 4, 5, 6), kinds(1, 2, 4), kinds(2, 3, 4, 5, 6, 0xfe03)
	pythonH2, tomcat, grpcGo := kinds(1, 2, 4, 5, 3, 6), kinds(3), kinds(5)
	for name, c := range map[string]struct {
		client, app  string
		isGRPC, want bool
	}{
		"Node and Tomcat":                 {node, tomcat, false, false},
		"Node without push, and Tomcat":   {nodeWithoutPush, tomcat, false, false},
		"Node and an unknown application": {node, kinds(4, 5), false, false},
		"grpc-js and Tomcat":              {node, tomcat, true, false},
		"grpc-js and grpclib":             {node, pythonH2, true, false},
		"grpclib and grpc-go":             {pythonH2, grpcGo, true, false},
		"grpc-js or grpc-go and grpc-go":  {node, grpcGo, true, true},
		"gRPC's C core and Tomcat":        {cCore, tomcat, true, true},
		"Traefik and Tomcat":              {goProxy, tomcat, false, true},
		"nginx and grpc-go":               {nginx, grpcGo, true, true},
	} {
		end := data(1, 0, true)
		if c.isGRPC {
			end = trailers(1)
		}
		w := newPod(t, load(t), outcomes.Target{}).connect("10.0.1.1:40000")
		if h := w.run(accept(), client(0, http2.ClientPreface+c.client+call(1)), app(0, c.app+headers(1))).http2(); h.IsIdle {
			t.Errorf("%s: the connection is idle during a call", name)
		}
		if h := w.run(app(0, end)).http2(); h.DoCallsSurviveGoAway != c.want || !h.IsIdle {
			t.Errorf("%s: got %+v, want an idle connection whose calls survive: %t", name, h, c.want)
		}
	}
}

// The clients of a NodePort arrive with the node's address.
func TestAConnectionFromTheKubeletsAddressIsProvenButNotCounted(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{KubeletAddresses: []netip.Prefix{netip.MustParsePrefix("10.0.9.1/32")}})
	w := p.connect("10.0.9.1:40000").run(accept(), app(0, settings()), client(0, http2.ClientPreface+settings()+call(1)+call(3)+call(5)))
	w.run(app(0, headers(1)+trailers(1)), client(5*s, reset(3, http2.ErrCodeCancel)))
	p.connect("10.0.9.1:40001").run(accept(), ask, leave(5*s))
	if h := w.http2(); !h.IsProven || !h.IsFromGRPCLibrary {
		t.Errorf("got %+v", h)
	}
	if p.expect(result{}); outcomestest.WaitResultOf(p.waits()) != (outcomestest.WaitResult{}) {
		t.Errorf("got %+v", p.waits())
	}
}

func TestAnIPv6PacketWithAJumboHeaderKeepsTheProof(t *testing.T) {
	const ethernetSize, ipv6Size = 14, 40
	w := newPod(t, load(t), outcomes.Target{}).connect("[fd00::1:1]:40000")
	w.run(accept(), client(0, http2.ClientPreface+settings()), app(0, settings()))
	big := data(1, 1000, false)
	packet := slices.Insert(w.packet(outcomestest.AppSends, big), ethernetSize+ipv6Size, unix.IPPROTO_TCP, 0, 0xc2, 4, 0, 1, 0, 0)
	copy(packet[ethernetSize+4:], []byte{0, 0, unix.IPPROTO_HOPOPTS}) // the length and the next header
	must(t, w.pod.counter.Inject(packet))
	if h := w.run(app(0, headers(3))).http2(); !h.IsProven || h.Boundary != uint64(len(settings()+big+headers(3))) {
		t.Errorf("got %+v", h)
	}
}

func TestUnreadCallsFollowAllThatTheApplicationHasBegun(t *testing.T) {
	for name, c := range map[string]struct {
		read, written, unread string
		want                  outcomes.UnreadCalls
	}{
		"the first call is unread":          {"", "", call(1), outcomes.UnreadCalls{FirstID: 1, AreComplete: true, AreAlone: true}},
		"an earlier call has ended":         {call(1), headers(1) + trailers(1), call(3) + call(5), outcomes.UnreadCalls{FirstID: 3, AreComplete: true, AreAlone: true}},
		"it was cancelled":                  {call(1), "", reset(1, http2.ErrCodeCancel) + call(3), outcomes.UnreadCalls{FirstID: 3, AreComplete: true, AreAlone: true}},
		"it runs":                           {call(1), "", call(3), outcomes.UnreadCalls{FirstID: 3, AreComplete: true}},
		"it streams":                        {call(1), headers(1), call(3), outcomes.UnreadCalls{FirstID: 3, AreComplete: true}},
		"the application has read one byte": {call(1)[:1], "", call(1)[1:] + call(3), outcomes.UnreadCalls{FirstID: 3, AreComplete: true}},
		"the client still sends":            {"", "", call(1) + headers(3), outcomes.UnreadCalls{FirstID: 1, AreAlone: true}},
	} {
		t.Run(name, func(t *testing.T) {
			read := http2.ClientPreface + settings() + c.read
			w := newPod(t, load(t), outcomes.Target{}).connect("10.0.1.1:40000")
			w.run(accept(), client(0, read), app(0, settings()+c.written), client(0, c.unread))
			got := w.pod.counter.UnreadCalls(w.http2(), uint64(len(read)))
			if got.Wait = 0; got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestOnlyCleartextHTTPCountsAsMissed(t *testing.T) {
	counter := load(t)
	type steps = []outcomestest.Step
	ask, answer := client(0, "GET / HTTP/1.1\r\n\r\n"), app(0, "HTTP/1.1 204 No Content\r\n\r\n")
	const record = "\x17\x03\x03\x00\x09encrypted"
	for name, c := range map[string]struct {
		steps             steps
		staysCopied, want bool
	}{
		"new HTTP/1.1":                    {steps{accept(), ask, answer}, true, false},
		"old HTTP/1.1":                    {steps{ask, answer}, true, true},
		"HTTP/1.1 after handover was off": {steps{accept(), ask, answer}, false, true},
		"HTTP/2 after handover was off":   {steps{accept(), client(0, http2.ClientPreface+settings())}, false, false},
		"old HTTP/2":                      {steps{client(0, trailers(7))}, true, true},
		"old TLS":                         {steps{client(0, record), app(0, record)}, true, false},
		"old WebSocket":                   {steps{ask, answer, ask, app(0, "HTTP/1.1 101 Switching Protocols\r\n\r\n")}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM, 0)
			must(t, err)
			defer unix.Close(fd)
			startCopying := func() (stop func()) {
				stop, err := counter.FilterCopies(fd, podAddresses, []uint16{port})
				must(t, err)
				return stop
			}
			stop := startCopying()
			w := newPod(t, counter, outcomes.Target{}).connect("10.0.1.1:40000").run(c.steps...)
			if c.staysCopied {
				defer stop()
			} else {
				stop()
			}
			defer startCopying()()
			if got := counter.HasMissedStart(w.app, w.client); got != c.want {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestTheSeverersOwnAnswersAreNotCopied(t *testing.T) {
	counter := load(t)
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM, 0)
	must(t, err)
	defer unix.Close(fd)
	stop, err := counter.FilterCopies(fd, podAddresses, []uint16{port})
	must(t, err)
	defer stop()
	pod := newPod(t, counter, outcomes.Target{})
	w := pod.connect("10.0.1.1:40000").run(accept(), client(0, "GET / HTTP/1.1\r\n\r\n"))
	isAnswerCopied := func() bool {
		size, err := counter.CopyFilter().Run(&ebpf.RunOptions{Data: w.packet(outcomestest.AppSends, "data")})
		must(t, err)
		return size > 0
	}
	if !isAnswerCopied() {
		t.Error("the application's answer isn't copied")
	}
	if counter.Ignore(w.app, w.client); isAnswerCopied() {
		t.Error("the severer's answer is copied")
	}
	if w.run(accept()); !isAnswerCopied() {
		t.Error("the answer on a new connection with the same ports isn't copied")
	}
}

func TestAnUpdateKeepsThePortsThatStay(t *testing.T) {
	p := newPod(t, load(t), outcomes.Target{})
	w := p.connect("10.0.1.1:40000").run(accept(), app(0, settings()), client(0, http2.ClientPreface+settings()))
	for _, doErrorsFail := range []bool{false, true, true, false} {
		must(t, p.tap.Update(outcomes.Target{Addresses: podAddresses, Ports: []uint16{9090, port}, DoErrorsFail: doErrorsFail}))
		p.connect("10.0.1.1:40001").run(accept(), client(0, "GET / HTTP/1.1\r\n\r\n"), app(0, "HTTP/1.1 500 Error\r\n\r\n"))
	}
	if !slices.ContainsFunc(p.counts().ByConn[:], func(g outcomes.Tally) bool { return g.Ended == 4 && g.Failed == 2 }) || !w.http2().IsProven {
		t.Errorf("got %+v and %+v, want two failures of four, and a proof", p.counts().ByConn, w.http2())
	}
	must(t, p.tap.Update(outcomes.Target{Addresses: podAddresses, Ports: []uint16{9090}}))
	must(t, p.tap.Update(outcomes.Target{Addresses: podAddresses, Ports: []uint16{port}}))
	if w.http2().IsProven {
		t.Error("a connection keeps its proof, although the program may have missed frames")
	}
}
