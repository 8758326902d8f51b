package httpflow

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"
)

func postOf(target, body string) string {
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: web\r\nContent-Length: %d\r\n\r\n%s", target, len(body), body)
}

func TestAFingerprintCoversTheWorkOfARequest(t *testing.T) {
	long := strings.Repeat("x", maxHashedBody)
	for name, c := range map[string]struct {
		a, b   string
		isSame bool
	}{
		"another request ID":      {post + "X-Request-Id: 1\r\n" + holdsGet + get, post + "X-Request-Id: 22\r\n" + holdsGet + get, true},
		"other chunks":            {post + chunked + "3\r\nabc\r\n0\r\n\r\n", post + chunked + "1\r\na\r\n2\r\nbc\r\n0\r\n\r\n", true},
		"a pipelined request":     {postOf("/", "a"), postOf("/", "a") + postOf("/", "b"), true},
		"the end of a long body":  {postOf("/", long+"a"), postOf("/", long+"b"), true},
		"the length of that body": {postOf("/", long+"a"), postOf("/", long+"aa"), false},
		"another method":          {get, "HEAD" + get[3:], false},
		"another query":           {postOf("/?id=1", ""), postOf("/?id=2", ""), false},
		"another body":            {postOf("/", long[1:]+"a"), postOf("/", long[1:]+"b"), false},
		"another last chunk":      {post + chunked + "1\r\na\r\n1\r\nb\r\n0\r\n\r\n", post + chunked + "1\r\na\r\n1\r\nc\r\n0\r\n\r\n", false},
	} {
		for _, segmentSize := range []int{1, 7, 1500} {
			w := newWire(1 << 20)
			w.play(segmentSize, ">"+get, "<"+ok, ">"+c.b)
			b, _ := w.Boundary(testKey)
			if got := b.Next.Fingerprint; got.body == 0 || (got == FingerprintOf([]byte(c.a))) != c.isSame {
				t.Errorf("With %s, in segments of %d bytes, the fingerprints are the same: %t, want %t", name, segmentSize, !c.isSame, c.isSame)
			}
		}
	}
}

func TestABodyWithAGapHasNoHash(t *testing.T) {
	for _, script := range [][]string{{">" + post + holdsGet, "?" + get[:9], ">" + get[9:]}, {">" + post + chunked + "2\r\n", "?ab", ">\r\n0\r\n\r\n"}} {
		w := newWire(1 << 20)
		w.play(1500, script...)
		if b, isFollowed := w.Boundary(testKey); !isFollowed || b.Next.Fingerprint.body != 0 {
			t.Errorf("After %q, the boundary is %+v", script, b)
		}
	}
}

// testPod is a Table with a clock, and with a connection for each request.
type testPod struct {
	*Table
	now  time.Time
	port uint16
	read map[Key]uint64
}

type testConn struct {
	*testPod
	key Key
}

func newTestPod() *testPod {
	return &testPod{Table: NewTable(new(Budget(1 << 20))), now: time.Unix(1000, 0), read: map[Key]uint64{}}
}

func (p *testPod) receives(request string) testConn {
	p.port++
	p.now = p.now.Add(time.Millisecond)
	k := Key{testKey.Local, netip.AddrPortFrom(testKey.Remote.Addr(), p.port)}
	p.Add(Segment{Key: k, IsOutgoing: true, Flags: FlagSYN | FlagACK, Ack: 1}, p.now)
	p.Add(Segment{Key: k, Seq: 1, Data: []byte(request)}, p.now)
	return testConn{p, k}
}

func (p *testPod) reads(request string) testConn {
	c := p.receives(request)
	p.read[c.key] = uint64(len(request))
	return c
}

func (p *testPod) suspects(request string) bool {
	return p.Suspects(func(k Key) uint64 { return p.read[k] }).Include(FingerprintOf([]byte(request)), false)
}

func (c testConn) after(d time.Duration) testConn { c.now = c.now.Add(d); return c }

func (c testConn) answers(status int) testConn {
	c.Add(Segment{Key: c.key, IsOutgoing: true, Seq: 1, Data: fmt.Appendf(nil, "HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", status)}, c.now)
	return c
}

func (c testConn) clientSends(flags uint8) testConn {
	c.Add(Segment{Key: c.key, Flags: flags}, c.now)
	return c
}

func TestASuspectIsReadAndNotAnswered(t *testing.T) {
	r, probe := postOf("/import", "a"), "GET / HTTP/1.1\r\nUser-Agent: kube-probe/1.36\r\n\r\n"
	for want, stories := range map[bool]map[string]func(*testPod){
		true: {
			"it runs":                      func(p *testPod) { p.reads(r) },
			"its client has closed":        func(p *testPod) { p.reads(r).clientSends(FlagFIN) },
			"its client has reset":         func(p *testPod) { p.reads(r).clientSends(FlagRST) },
			"only another process works":   func(p *testPod) { p.reads(r).clientSends(FlagFIN).reads(get).answers(200) },
			"only a probe was answered":    func(p *testPod) { p.reads(r).clientSends(FlagRST).reads(probe).answers(200) },
			"the pod's proxy has given up": func(p *testPod) { p.reads(r).answers(504).reads(get).answers(502) },
			"an answer began before its end": func(p *testPod) {
				first, other := p.reads(r), p.reads(get)
				first.after(time.Second).clientSends(FlagRST)
				other.answers(200)
			},
			"another body was answered":     func(p *testPod) { p.reads(postOf("/import", "b")).answers(200).reads(r) },
			"its last answer was slow":      func(p *testPod) { p.reads(r).after(2 * HarmlessAnswerTime).answers(200).reads(r) },
			"its last answer is old":        func(p *testPod) { p.reads(r).answers(200).after(2 * HarmlessFor).reads(r) },
			"its last answer was a refusal": func(p *testPod) { p.reads(r).answers(429).reads(r) },
		},
		false: {
			"it is unread":                      func(p *testPod) { p.receives(r) },
			"its client has left it unread":     func(p *testPod) { p.receives(r).clientSends(FlagFIN) },
			"the application has read one byte": func(p *testPod) { p.read[p.receives(r).key] = 1 },
			"another body runs":                 func(p *testPod) { p.reads(postOf("/import", "b")) },
			"it was answered late":              func(p *testPod) { p.reads(r).clientSends(FlagFIN).after(time.Minute).answers(200) },
			"the pod works again":               func(p *testPod) { p.reads(r).clientSends(FlagRST).reads(get).answers(200) },
			"the same one was answered":         func(p *testPod) { p.reads(r).answers(200).reads(r).after(time.Hour).clientSends(FlagFIN) },
			"it is common and got a late 504":   func(p *testPod) { p.reads(r).answers(200).reads(r).after(2 * HarmlessFor).answers(504) },
			"it is common and got a late reset": func(p *testPod) { p.reads(r).answers(200).reads(r).after(2 * HarmlessFor).clientSends(FlagRST) },
			"the severer has taken it":          func(p *testPod) { c := p.receives(r); p.Forget(c.key); c.clientSends(FlagRST) },
		},
	} {
		for name, play := range stories {
			p := newTestPod()
			if play(p); p.suspects(r) != want {
				t.Errorf("If %s, the request is a suspect: %t, want %t", name, !want, want)
			}
		}
	}
}

func TestAnUnansweredProbeIsNoSuspect(t *testing.T) {
	p := newTestPod()
	if p.reads("GET / HTTP/1.1\r\nHost: web\r\nUser-Agent: kube-probe/1.36\r\n\r\n"); p.suspects("GET / HTTP/1.1\r\nHost: web\r\n\r\n") {
		t.Error("A client's request counts as a repeat of the probe")
	}
}

func TestHashingAndRememberingARequestAllocatesNothing(t *testing.T) {
	var h history
	var hasher bodyHasher
	body, now := make([]byte, 2*maxHashedBody), time.Unix(1000, 0)
	head := &http.Request{Method: http.MethodPost, RequestURI: "/import", URL: &url.URL{Path: "/import"}, ContentLength: int64(len(body))}
	allocations := testing.AllocsPerRun(100, func() {
		r := Request{Kind: ForService, Fingerprint: fingerprintOfHead(head)}
		hasher.begin()
		hasher.expect(0, uint64(len(body)), true)
		hasher.add(0, body)
		r.Fingerprint.body = hasher.sum()
		h.noteAnswer(r, 200, now, now)
	})
	if allocations > 0 {
		t.Errorf("A request takes %v allocations", allocations)
	}
}

func TestARequestWithoutItsBodyMayBeARepeat(t *testing.T) {
	p, r := newTestPod(), postOf("/import", "abc")
	if p.reads(r); !p.suspects(r[:len(r)-1]) {
		t.Error("A request is cleared before its body has arrived")
	}
	p = newTestPod()
	if p.reads(r[:len(r)-1]); p.suspects(r) {
		t.Error("A slow upload makes all others suspect")
	}
}

func TestTheVictimsOfAHangDontDisplaceItsCause(t *testing.T) {
	p := newTestPod()
	for i := range 3 * maxAbandoned {
		p.reads(postOf("/", fmt.Sprint(i))).clientSends(FlagRST)
	}
	if !p.suspects(postOf("/", "0")) || len(p.history.abandoned) != maxAbandoned || p.Len() != 0 {
		t.Errorf("The table has %d requests and %d connections", len(p.history.abandoned), p.Len())
	}
}

func TestAConnectionThatItsClientHasClosedHasNoProof(t *testing.T) {
	c := newTestPod().reads(get).clientSends(FlagFIN)
	if _, hasProof := c.Boundary(c.key); hasProof || c.answers(200).Len() != 0 {
		t.Errorf("It has a proof: %t. %d connections remain after the answer", hasProof, c.Len())
	}
}

func TestTheBudgetCoversAFlow(t *testing.T) {
	if size := unsafe.Sizeof(flow{}) + unsafe.Sizeof(Request{}) + unsafe.Sizeof(Key{}); size > flowSize {
		t.Errorf("A flow has %d bytes, and flowSize is %d", size, flowSize)
	}
}

// FuzzPacketsDontChangeAFingerprint compares small segments with one that has all data.
func FuzzPacketsDontChangeAFingerprint(f *testing.F) {
	f.Add(post+chunked+"1\r\nx\r\n0\r\n\r\n"+get, uint8(5))
	f.Fuzz(func(t *testing.T, data string, segmentSize uint8) {
		whole, divided := FingerprintOf([]byte(data)), newFlow(0, 0, time.Time{})
		var seq uint32
		for part := range slices.Chunk([]byte(data), int(segmentSize)+1) {
			if !divided.addFromClient(Segment{Seq: seq, Data: part}, nil, time.Time{}) {
				return
			}
			seq += uint32(len(part))
		}
		if got := divided.boundary().Next.Fingerprint; got != whole {
			t.Errorf("got %v, want %v", got, whole)
		}
	})
}

func TestTheLastPodGetsNoRequestWithTheMethodAndPathOfASuspect(t *testing.T) {
	p := newTestPod()
	p.reads("GET /export?month=1 HTTP/1.1\r\nHost: web\r\n\r\n")
	p.reads(postOf("/import", "a"))
	suspects := p.Suspects(func(k Key) uint64 { return p.read[k] })
	for request, isAlike := range map[string]bool{
		"GET /export?month=2 HTTP/1.1\r\nHost: web\r\n\r\n": true,
		"GET /export HTTP/1.1\r\nHost: web\r\n\r\n":         true,
		postOf("/import", "a longer body"):                  true,
		postOf("/export", "a"):                              false,
		"GET /list?month=1 HTTP/1.1\r\nHost: web\r\n\r\n":   false,
	} {
		fingerprint := FingerprintOf([]byte(request))
		if got := suspects.Include(fingerprint, true); got != isAlike {
			t.Errorf("%q: withheld from the last pod: %t, want %t", request, got, isAlike)
		}
		if suspects.Include(fingerprint, false) {
			t.Errorf("%q is withheld although a spare pod works", request)
		}
	}
}
