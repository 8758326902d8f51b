package progress

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

func mustParseQuery(t testing.TB, waiting, done string) *Query {
	t.Helper()
	q := &Query{}
	for _, l := range []struct {
		text string
		to   *[]MetricSelector
	}{{waiting, &q.WaitingGauges}, {done, &q.DoneCounters}} {
		for text := range strings.SplitSeq(l.text, ";") {
			s, err := ParseMetricSelector(text)
			if err != nil {
				t.Fatal(err)
			}
			*l.to = append(*l.to, s)
		}
	}
	return q
}

func TestReadParsesAllMetricsFormats(t *testing.T) {
	for name, c := range map[string]struct {
		page, waiting, done string
		want                [2]float64
	}{
		"the Prometheus text format": {
			"# HELP queue Requests.\n# TYPE queue gauge\nqueue 3\n# TYPE served_total counter\nserved_total{code=\"200\"} 17 1700000000000\n",
			"queue", "served_total", [2]float64{3, 17}},
		"OpenMetrics, where the type of a counter lacks its suffix": {
			"# TYPE queue gauge\nqueue 2.0\n# TYPE served counter\n# UNIT served x\nserved_total{code=\"200\"} 17.0 # {trace_id=\"queue 9\"} 1.0 1700000000.5\nserved_created{code=\"200\"} 1e9\n# EOF\n",
			"queue", "served_total", [2]float64{2, 17}},
		"names with the same beginning": {
			"queue_size 9\nqueue 1\nserved_total_bytes 9\nserved_total 1\n", "queue", "served_total", [2]float64{1, 1}},
		"several series and several metrics": {
			"queue{m=\"a\"} 1\nqueue{m=\"b\"} 2\nrunning 4\nserved_total{m=\"a\"} 10\nserved_total{m=\"b\"} 20\n", "queue;running", "served_total", [2]float64{7, 30}},
		"labels that match": {
			"queue 1\nserved_total{code=\"200\",path=\"/a\"} 1\nserved_total{code=\"200\",path=\"/metrics\"} 2\nserved_total{path=\"/a\",code=\"500\"} 4\nserved_total{path=\"/a\"} 8\n",
			"queue", `served_total{path!="/metrics",code=~"2..|"}`, [2]float64{1, 9}},
		"labels in any quotes, with escapes": {
			`queue{m="a\\b\"c\nd"} 5` + "\nserved_total{m=\"}\"} 1\n", `queue{m='a\\b"c\nd'}`, "served_total{m=`}`}", [2]float64{5, 1}},
		"names that need quotes": {
			"{\"my.queue\",m=\"a\"} 5\n{m=\"a\",\"my.served\"} 6\n{\"other\",m=\"my.queue\"} 9\n", `{"my.queue"}`, `{"my.served",m="a"}`, [2]float64{5, 6}},
		"blanks everywhere": {
			"  queue\t{ m = \"a\" , }\t 5  \r\nserved_total  7\n", `queue{m="a"}`, "served_total", [2]float64{5, 7}},
		"a last line without an end": {"queue 5\nserved_total 7", "queue", "served_total", [2]float64{5, 7}},
		"values that are no numbers of requests": {
			"queue{m=\"a\"} NaN\nqueue{m=\"b\"} -1\nqueue{m=\"c\"} 2\nserved_total 1e3\n", "queue", "served_total", [2]float64{2, 1000}},
		"a metric without series yet": {"# TYPE queue gauge\n# TYPE served counter\n", "queue", "served_total", [2]float64{}},
		"a line that is too long":     {"long{m=\"" + strings.Repeat("x", 3*maxLineBytes) + "\"} 1\nqueue 1\nserved_total 2\n", "queue", "served_total", [2]float64{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := mustParseQuery(t, c.waiting, c.done).Read(iotest.OneByteReader(strings.NewReader(c.page)))
			if err != nil || got.WaitingGaugesSum != c.want[0] || got.DoneCountersSum != c.want[1] {
				t.Errorf("got %v and %v (%v), want %v", got.WaitingGaugesSum, got.DoneCountersSum, err, c.want)
			}
		})
	}
}

func TestReadExplainsUnusableMetrics(t *testing.T) {
	for name, c := range map[string]struct{ page, want string }{
		"a metric that doesn't exist":  {"queue 1\n", "its metrics have no served_total: correct servers.probe.progress.done, or wait"},
		"labels that nothing has":      {"queue 1\nserved_total{m=\"b\"} 1\n", `no series of its metrics matches served_total{m="a"}: correct the labels in servers.probe.progress.done`},
		"a counter instead of a gauge": {"# TYPE queue counter\nqueue 1\nserved_total{m=\"a\"} 1\n", "queue is a counter, and never falls: set servers.probe.progress.waiting to a gauge"},
		"a web page":                   {"<html><body>Welcome</body></html>", "its metrics have no queue: correct servers.probe.progress.waiting"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := mustParseQuery(t, "queue", `served_total{m="a"}`).Read(strings.NewReader(c.page))
			if p, ok := errors.AsType[MetricsError](err); !ok || !strings.HasPrefix(string(p), c.want) {
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}

func TestReadFailsIfThePageBreaksOff(t *testing.T) {
	page := io.MultiReader(strings.NewReader("queue 1\nserved_total 1\n"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if _, err := mustParseQuery(t, "queue", "served_total").Read(page); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want io.ErrUnexpectedEOF", err)
	}
}

// zeroReader is an endless page.
type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

func TestReadRefusesEndlessPage(t *testing.T) {
	_, err := mustParseQuery(t, "queue", "served_total").Read(zeroReader{})
	if p, ok := errors.AsType[MetricsError](err); !ok || !strings.Contains(string(p), "longer than 64 MiB") {
		t.Errorf("got %v", err)
	}
}

func TestFingerprintChangesWithValuesButNotWithOrder(t *testing.T) {
	q := mustParseQuery(t, "queue", "served_total")
	read := func(done ...string) uint64 {
		page := "queue 1\n# TYPE served counter\n"
		for i, d := range done {
			page += fmt.Sprintf("served_total{m=\"%d\"} %s\n", i, d)
		}
		r, err := q.Read(strings.NewReader(page))
		if err != nil {
			t.Fatal(err)
		}
		return r.DoneCountersHash
	}
	if read("0.1", "1e15", "0.3") != read("0.3", "0.1", "1e15") {
		t.Error("the order of the metrics changes the fingerprint")
	}
	if read("0.1", "1e17") == read("0.2", "1e17") {
		t.Error("a small counter beside a large one doesn't count")
	}
	if read("5") != read("5", "0") {
		t.Error("a new counter at 0 counts as work")
	}
}

// bigPage returns a page of about 10 MB, as a pod with many labels has it.
func bigPage() []byte {
	var b bytes.Buffer
	b.WriteString("# TYPE queue gauge\nqueue 3\n# TYPE request_seconds histogram\n")
	for i := 0; b.Len() < 10<<20; i++ {
		fmt.Fprintf(&b, "request_seconds_bucket{method=\"GET\",path=\"/users/%d/orders\",code=\"200\",le=\"0.%d\"} %d\n", i/12, i%12, i)
	}
	b.WriteString("# TYPE served_total counter\nserved_total{code=\"200\"} 17\n")
	return b.Bytes()
}

func TestReadNeedsLittleMemoryForLargePage(t *testing.T) {
	page, q := bigPage(), mustParseQuery(t, "queue", "served_total")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r, err := q.Read(bytes.NewReader(page))
	runtime.ReadMemStats(&after)
	if err != nil || r.DoneCountersSum != 17 {
		t.Fatal(r, err)
	}
	if used := after.TotalAlloc - before.TotalAlloc; used > 2*maxLineBytes {
		t.Errorf("reading %d bytes took %d bytes of memory", len(page), used)
	}
}

func BenchmarkRead10MB(b *testing.B) {
	page, q := bigPage(), mustParseQuery(b, "queue;running", `served_total{code!~"5.."};tokens_total`)
	page = append(page, "running 1\ntokens_total 1\n"...)
	b.Run("Rollcall", func(b *testing.B) {
		b.SetBytes(int64(len(page)))
		b.ReportAllocs()
		for b.Loop() {
			if _, err := q.Read(bytes.NewReader(page)); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("expfmt", func(b *testing.B) {
		text := string(page)
		b.SetBytes(int64(len(page)))
		b.ReportAllocs()
		for b.Loop() {
			if parseWithPrometheus(text) == nil {
				b.Fatal("expfmt refuses the page")
			}
		}
	})
}

// FuzzRead compares Read with the parser of Prometheus, which needs much more memory.
func FuzzRead(f *testing.F) {
	for _, page := range []string{
		"queue 3\nserved_total 17\n",
		"# TYPE queue gauge\nqueue{m=\"a\"} 3 1700000000000\n# TYPE served_total counter\nserved_total{m=\"a\",code=\"200\"} 17\n",
		"# HELP queue a \\n b\nqueue{m=\"}\\\"\\\\\\n\",} +Inf\nserved_total\t{m=\"a\"} 1e3\n",
		"{\"queue\",m=\"a\"} 1\n{\"served_total\"} 2\n",
		"# TYPE served_total histogram\nserved_total_bucket{le=\"+Inf\"} 1\nserved_total_sum 1\nserved_total_count 1\nqueue -1\n",
		"queue \nserved_total{}\nserved_total{m=\"a\n",
		"queue NaN\n\n  # a comment\nqueue{m=\"b\"} 0x1p-2\nserved_total 1_000\n",
	} {
		f.Add(page)
	}
	q := mustParseQuery(f, `queue`, `served_total{m=~"a*"}`)
	f.Fuzz(func(t *testing.T, page string) {
		got, err := q.Read(strings.NewReader(page))
		if again, err2 := q.Read(iotest.HalfReader(strings.NewReader(page))); again != got || (err == nil) != (err2 == nil) {
			t.Errorf("read in parts: %v (%v), at once: %v (%v)", again, err2, got, err)
		}
		families := parseWithPrometheus(page)
		if families == nil {
			return // the page isn't valid, so any result is right that doesn't panic
		}
		var want MetricsReading
		if family := families["queue"]; family != nil && err == nil {
			for _, m := range family.Metric {
				if v := metricValue(m); v > 0 {
					want.WaitingGaugesSum += v
				}
			}
		}
		if err == nil && (got.WaitingGaugesSum != want.WaitingGaugesSum) {
			t.Errorf("waiting is %v, want %v", got.WaitingGaugesSum, want.WaitingGaugesSum)
		}
		done := 0.0
		if family := families["served_total"]; family != nil && err == nil {
			for _, m := range family.Metric {
				label := ""
				for _, l := range m.Label {
					if l.GetName() == "m" {
						label = l.GetValue()
					}
				}
				if v := metricValue(m); strings.Trim(label, "a") == "" && !math.IsNaN(v) {
					done += v
				}
			}
		}
		if err == nil && got.DoneCountersSum != done && !(math.IsNaN(got.DoneCountersSum) && math.IsNaN(done)) {
			t.Errorf("done is %v, want %v", got.DoneCountersSum, done)
		}
	})
}

// parseWithPrometheus returns nil if the page isn't valid. The parser panics for some of those.
func parseWithPrometheus(page string) (families map[string]*dto.MetricFamily) {
	defer func() {
		if recover() != nil {
			families = nil
		}
	}()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(page))
	if err != nil {
		return nil
	}
	return families
}

func metricValue(m *dto.Metric) float64 {
	switch {
	case m.Gauge != nil:
		return m.Gauge.GetValue()
	case m.Counter != nil:
		return m.Counter.GetValue()
	case m.Untyped != nil:
		return m.Untyped.GetValue()
	}
	return 0 // a histogram or a summary, whose series have other names
}
