package recording

import (
	"bytes"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/replay"
)

// BenchmarkReplay shows what it costs to replay an hour of a cluster with 1,000 pods and 5,000 nodes.
func BenchmarkReplay(b *testing.B) {
	l := newLargeClusterLoop(Config{Time: 2 * time.Hour, Memory: 256 << 20})
	for range 3600 {
		l.sendNodeUpdates()
		l.flushEntries()
		l.now = l.now.Add(time.Second)
	}
	x, err := l.Since(testStartTime)
	if err != nil {
		b.Fatal(err)
	}
	var recording bytes.Buffer
	if err := x.Write(&recording); err != nil {
		b.Fatal(err)
	}
	began := processCPUTime(b)
	for b.Loop() {
		r, err := replay.Read(bytes.NewReader(recording.Bytes()))
		if err != nil {
			b.Fatal(err)
		}
		r.Timeline()
	}
	b.ReportMetric((processCPUTime(b)-began).Seconds()/float64(b.N), "cpu-s/op")
}
