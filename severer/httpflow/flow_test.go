package httpflow

import (
	"bufio"
	"io"
	"math"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	get     = "GET / HTTP/1.1\r\nHost: web\r\n\r\n"
	post    = "POST / HTTP/1.1\r\nHost: web\r\n"
	chunked = "Transfer-Encoding: chunked\r\n\r\n"
	// holdsGet announces a body of the length of get.
	holdsGet = "Content-Length: 29\r\n\r\n"
	ok       = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
)

var testKey = Key{netip.MustParseAddrPort("10.0.0.1:80"), netip.MustParseAddrPort("10.0.0.2:999")}

// wire is a connection with sequence numbers that wrap soon.
type wire struct {
	*Table
	sent map[bool]int // by IsOutgoing
}

const firstSeq = math.MaxUint32 - 10

func newWire(budget Budget) wire {
	w := wire{NewTable(&budget), map[bool]int{}}
	w.Add(Segment{Key: testKey, IsOutgoing: true, Flags: FlagSYN | FlagACK, Seq: firstSeq - 1, Ack: firstSeq}, time.Time{})
	return w
}

// play sends each segment twice. The first character of a step says what happens: the client sends (>), the application
// sends (<), or the client sends and the table misses that (?).
func (w wire) play(segmentSize int, steps ...string) {
	for _, step := range steps {
		for data := range slices.Chunk([]byte(step[1:]), segmentSize) {
			s := Segment{Key: testKey, IsOutgoing: step[0] == '<', Data: data}
			s.Seq = firstSeq + uint32(w.sent[s.IsOutgoing])
			if w.sent[s.IsOutgoing] += len(data); step[0] != '?' {
				w.Add(s, time.Time{})
				w.Add(s, time.Time{})
			}
		}
	}
}

func TestOnlyTheEndOfAWholeExchangeIsABoundary(t *testing.T) {
	for want, scripts := range map[bool]map[string][]string{
		true: {
			"a new connection":               {},
			"two exchanges":                  {">" + get, "<" + ok, ">" + post + holdsGet + get, "<" + ok},
			"an early answer, then the body": {">" + post + holdsGet, "<" + ok, ">" + get},
			"a missed body":                  {">" + post + holdsGet, "?" + get, "<" + ok},
			"100 Continue":                   {">" + post + "Expect: 100-continue\r\n" + holdsGet, "<HTTP/1.1 100 Continue\r\n\r\n", ">" + get, "<" + ok},
			"chunks and a trailer":           {">" + post + chunked + "1d\r\n" + get + "\r\n0\r\nSum: 1\r\n\r\n", "<HTTP/1.1 200 OK\r\n" + chunked + "0\r\n\r\n"},
			"answered pipelining":            {">" + get + get, "<" + ok + ok},
			"HEAD":                           {">HEAD" + get[3:], "<HTTP/1.1 200 OK\r\n" + holdsGet},
			"304 with a length":              {">" + get, "<HTTP/1.1 304 Not Modified\r\n" + holdsGet},
			"a refused upgrade":              {">" + post + "Upgrade: h2c\r\n\r\n", "<" + ok},
		},
		false: {
			"a slow body":                {">" + post + holdsGet},
			"an early answer":            {">" + post + holdsGet, "<" + ok},
			"an early answer to chunks":  {">" + post + chunked + "1d\r\n", "<" + ok},
			"only 100 Continue":          {">" + post + "Expect: 100-continue\r\n" + holdsGet, "<HTTP/1.1 100 Continue\r\n\r\n"},
			"a refused expectation":      {">" + post + "Expect: 100-continue\r\n" + holdsGet, "<" + ok, ">" + get},
			"unanswered pipelining":      {">" + get + get, "<" + ok},
			"half a pipelined request":   {">" + get + post + "Note: ", "<" + ok},
			"half an answer":             {">" + get, "<" + ok[:len(ok)-1]},
			"a stream":                   {">" + get, "<HTTP/1.1 200 OK\r\n" + chunked + "1\r\nx\r\n"},
			"an answer without a length": {">" + get, "<HTTP/1.1 200 OK\r\n\r\n"},
			"an upgrade":                 {">" + post + "Upgrade: websocket\r\n\r\n", "<HTTP/1.1 101 Switching Protocols\r\n\r\n"},
			"a tunnel":                   {">CONNECT web:80 HTTP/1.1\r\n\r\n", "<" + ok},
			"a missed head":              {"?" + post + holdsGet, "<" + ok},
			"two lengths":                {">" + post + "content-length: 34\r\n" + chunked + "0\r\n\r\n", "<" + ok},
			"a space before a colon":     {">" + post + "Content-Length : 29\r\n\r\n", "<" + ok},
			"a folded line":              {">" + post + " " + holdsGet, "<" + ok},
			"a line without CR":          {">" + post + "\n" + holdsGet, "<" + ok},
			"chunks in HTTP/1.0":         {">POST / HTTP/1.0\r\n" + chunked, "<" + ok},
			"a chunk extension":          {">" + post + chunked + "0;x\r\n\r\n", "<" + ok},
			"a huge head":                {">" + post + "Note: " + strings.Repeat("x", MaxHeadSize) + "\r\n\r\n", "<" + ok},
			"HTTP/2":                     {">PRI * HTTP/2.0\r\n\r\n", "<" + ok},
			"TLS":                        {">\x16\x03\x01", "<\x16\x03\x03"},
		},
	} {
		for name, script := range scripts {
			for _, segmentSize := range []int{1, 7, 1500} {
				w := newWire(1 << 20)
				w.play(segmentSize, script...)
				read, written := uint64(w.sent[false]), uint64(w.sent[true])
				w.play(segmentSize, ">"+get)
				b, _ := w.Boundary(testKey)
				if got := b.Read == read && b.Written == written && b.Next.Kind == ForService; got != want {
					t.Errorf("After %s, in segments of %d bytes, a request is proven: %v, want %v", name, segmentSize, got, want)
				}
				if w.Add(Segment{Key: testKey, Flags: FlagFIN, IsOutgoing: true}, time.Time{}); *w.budget != 1<<20 {
					t.Errorf("After %s, the budget is off by %d", name, *w.budget-1<<20)
				}
			}
		}
	}
}

func TestMonitorsAreKnownByTheirUserAgent(t *testing.T) {
	const scrape = "GET /metrics HTTP/1.1\r\nHost: 10.0.0.1:80\r\nUser-Agent: "
	for head, want := range map[string]Kind{
		"OPTIONS / HTTP/1.0":        FromMonitor,
		scrape + "kube-probe/1.36":  FromMonitor,
		scrape + "Envoy/HC":         FromMonitor,
		scrape + "Prometheus/3.5.0": FromMonitor,
		scrape + "curl/8.5.0":       ForService,
		post + "User-Agent: Prometheus/3.5.0\r\nContent-Length: 9": ForService,
		post + "Upgrade: websocket":                                ForService,
		"PUT / HTTP/1.1\r\nHost: db-0.db.shop":                     ForService,
	} {
		if r, err := ParseRequest([]byte(head + "\r\n\r\n")); r.Kind != want {
			t.Errorf("%q has the kind %d (%v), want %d", head, r.Kind, err, want)
		}
	}
}

func TestAConnectionBeyondTheBudgetHasNoProof(t *testing.T) {
	w := newWire(flowSize + 8)
	if w.play(100, ">"+post); w.Len() != 0 || newWire(flowSize-1).Len() != 0 {
		t.Error("The table exceeds its budget")
	}
}

// FuzzRequestsEndWhereNetHTTPSaysSo compares the table with an application that reads all bytes.
func FuzzRequestsEndWhereNetHTTPSaysSo(f *testing.F) {
	f.Add(get+post+holdsGet+get+post+chunked+"1\r\nx\r\n0\r\nSum: 1\r\n\r\n"+get, uint8(5))
	f.Fuzz(func(t *testing.T, data string, segmentSize uint8) {
		w := newWire(1 << 20)
		if w.play(int(segmentSize)+1, ">"+data); w.Len() == 0 {
			return
		}
		source := strings.NewReader(data)
		in := bufio.NewReader(source)
		for _, end := range w.flows[testKey].in.ends {
			r, err := http.ReadRequest(in)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				return // an application ends the connection here
			}
			if want := len(data) - source.Len() - in.Buffered(); int(end) != want {
				t.Fatalf("A request ends at %d, want %d", end, want)
			}
		}
	})
}

func FuzzParseSegment(f *testing.F) {
	f.Add([]byte("\x45\x00\x00\x29\x00\x00\x40\x00\x40\x06ckfromdestporT-seq-ack\x50\x10wickurXpadding"))
	f.Fuzz(func(t *testing.T, packet []byte) {
		if s, ok := ParseSegment(packet, false); ok && (!s.Local.IsValid() || len(s.Data) > len(packet)-minHeaderSize) {
			t.Errorf("got %+v", s)
		}
	})
}

func BenchmarkExchange(b *testing.B) {
	w := newWire(1 << 20)
	request := Segment{Key: testKey, Seq: firstSeq, Data: []byte(post + "User-Agent: test\r\nAccept: */*\r\n" + holdsGet + get)}
	answer := Segment{Key: testKey, Seq: firstSeq, Data: []byte(ok), IsOutgoing: true}
	for b.Loop() {
		for _, s := range []*Segment{&request, &answer} {
			w.Add(*s, time.Time{})
			s.Seq += uint32(len(s.Data))
		}
	}
	if w.Len() != 1 {
		b.Fatal("The connection has lost its proof")
	}
}

func TestAPacketOfBIGTCPHasNoLength(t *testing.T) {
	for name, c := range map[string]struct {
		header map[int]byte
		size   int
	}{
		"IPv4":                       {map[int]byte{0: 0x45, 9: protocolTCP}, minHeaderSize},
		"IPv6":                       {map[int]byte{0: 0x60, 6: protocolTCP}, ipv6HeaderSize},
		"IPv6 with its jumbo header": {map[int]byte{0: 0x60, ipv6HeaderSize: protocolTCP}, ipv6HeaderSize + jumboHeaderSize},
	} {
		packet := make([]byte, 1<<16)
		for at, value := range c.header {
			packet[at] = value
		}
		packet[c.size+12] = 5 << 4
		if s, ok := ParseSegment(packet, true); !ok || len(s.Data) != len(packet)-c.size-minHeaderSize {
			t.Errorf("%s: got %d bytes of data (%t)", name, len(s.Data), ok)
		}
	}
}

func TestAClientSendsUntilItsOnlyRequestIsWhole(t *testing.T) {
	for sent, want := range map[string]bool{
		"": false, get: false, post + holdsGet + get: false, post + chunked + "0\r\n\r\n": false,
		post: true, post + holdsGet + "GET": true, post + chunked: true, get + get: true,
	} {
		w := newWire(1 << 20)
		w.play(7, ">"+get, "<"+ok, ">"+sent)
		if b, isFollowed := w.Boundary(testKey); !isFollowed || b.IsClientSending != want {
			t.Errorf("After %q, the boundary is %+v", sent, b)
		}
	}
}
