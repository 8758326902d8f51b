package recording

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
)

// fakeLoop drives a core and a recording as the controller's loop does.
type fakeLoop struct {
	*Recording
	core        *core.Core
	now         time.Time
	updateCount int
}

func newFakeLoop(cfg Config, now time.Time) *fakeLoop {
	cfg.Logger = slog.New(slog.DiscardHandler)
	l := &fakeLoop{Recording: New(cfg), now: now, core: core.New(core.Config{Installation: v1alpha1.Installation{Namespace: "rollcall-system"}}, now)}
	l.Begin(now, l.core.Snapshot())
	return l
}

// advanceTime lets time go by. Every ten seconds, a node changes.
func (l *fakeLoop) advanceTime(d time.Duration) {
	for end := l.now.Add(d); l.now.Before(end); l.now = l.now.Add(10 * time.Second) {
		l.updateCount++
		in := core.ObjectUpdate{Node: &corev1.Node{
			Name: fmt.Sprintf("node-%d", l.updateCount%20), Labels: map[string]string{"n": rand.Text()}}}
		l.Input(l.now, in)
		l.core.Apply(l.now, in)
		l.decide()
	}
}

func (l *fakeLoop) decide() {
	l.Decision(l.now, 0, l.core.Decide(l.now, 0))
	if l.NeedsNewSegment(l.now) {
		l.Begin(l.now, l.core.Snapshot())
	}
}

// replayExcerpt replays an excerpt and returns how many decisions it has. The replay must make
// the same decisions.
func replayExcerpt(t *testing.T, x Excerpt) (decisions int) {
	t.Helper()
	var lines bytes.Buffer
	if err := x.Write(&lines); err != nil {
		t.Fatal(err)
	}
	err := core.Replay(&lines, func(_ time.Time, now, recorded []byte) error {
		decisions++
		if !bytes.Equal(now, recorded) {
			return fmt.Errorf("decided %s, and recorded was %s", now, recorded)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return decisions
}

var testStartTime = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func TestARecordingKeepsTheLastHour(t *testing.T) {
	l := newFakeLoop(Config{Time: time.Hour, Memory: 64 << 20}, testStartTime)
	l.advanceTime(150 * time.Minute)
	all, err := l.Since(time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	if covered := l.now.Sub(all.From); covered < time.Hour || covered > 70*time.Minute {
		t.Errorf("the recording covers %v, want 60 to 70 minutes", covered)
	}
	if n, want := replayExcerpt(t, all), int(l.now.Sub(all.From)/(10*time.Second)); n < want-1 || n > want {
		t.Errorf("%d decisions were replayed, want %d", n, want)
	}
	half, err := l.Since(l.now.Add(-30 * time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	if covered := l.now.Sub(half.From); covered < 30*time.Minute || covered > 40*time.Minute {
		t.Errorf("requested the last 30 minutes, got %v", covered)
	}
	replayExcerpt(t, half)
}

func TestRecordingStaysWithinMemoryLimit(t *testing.T) {
	const limit = 64 << 10
	l := newFakeLoop(Config{Time: 1000 * time.Hour, Memory: limit}, testStartTime)
	for range 20 {
		l.advanceTime(30 * time.Minute)
		if _, err := l.Since(time.Time{}); err != nil {
			t.Fatal(err)
		}
		size := int64(0)
		for _, s := range l.segments {
			size += s.memoryBytes()
		}
		if size > limit || l.now.Sub(testStartTime) > 5*time.Hour && size < limit/2 {
			t.Fatalf("after %v, the recording takes %d bytes, want at most the limit, and later at least half of it", l.now.Sub(testStartTime), size)
		}
	}
	x, err := l.Since(time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	if !x.From.After(testStartTime) {
		t.Error("the recording still goes back to the start")
	}
	replayExcerpt(t, x)
}

func TestRecordingRestartsWhenQueueIsFull(t *testing.T) {
	l := newFakeLoop(Config{Time: time.Hour, Memory: 64 << 20}, testStartTime)
	l.advanceTime(time.Minute)
	if _, err := l.Since(time.Time{}); err != nil { // Since flushes the pending entries
		t.Fatal(err)
	}
	for range 3 * maxPendingEntries {
		l.Input(l.now, core.StoreDataLost{}) // the core never gets these inputs, so a replay that contains any would differ
	}
	if n := len(l.pendingEntries); n > maxPendingEntries {
		t.Errorf("%d entries wait to be written, want at most maxPendingEntries", n)
	}
	if x, err := l.Since(time.Time{}); err != nil || replayExcerpt(t, x) != 6 {
		t.Errorf("earlier entries were lost: %v", err)
	}
	restartedAt := l.now
	l.advanceTime(time.Minute)
	x, err := l.Since(time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	if n := replayExcerpt(t, x); !x.From.Equal(restartedAt) || n != 5 {
		t.Errorf("%d decisions since %v were replayed, want 5 since %v", n, x.From, restartedAt)
	}
}

func TestWithoutRoomForASnapshotNothingIsRecorded(t *testing.T) {
	l := newFakeLoop(Config{Time: time.Hour, Memory: 400}, testStartTime)
	l.advanceTime(time.Minute)
	if _, err := l.Since(time.Time{}); err == nil || !strings.Contains(err.Error(), "--recording-memory") {
		t.Errorf("got error %v, want one that names --recording-memory", err)
	}
	if l.NeedsNewSegment(l.now.Add(time.Hour)) {
		t.Error("another snapshot is due, though there is no room for it")
	}
}

func TestRecordingHTTPEndpoints(t *testing.T) {
	l := newFakeLoop(Config{Time: time.Hour, Memory: 64 << 20}, time.Now().Add(-20*time.Minute))
	l.advanceTime(20 * time.Minute)
	get := func(r *Recording, path string, header ...string) *httptest.ResponseRecorder {
		mux := http.NewServeMux()
		(&Handler{Recording: r, ID: "controller-0", Leading: func() bool { return true }}).Register(mux)
		request := httptest.NewRequest(http.MethodGet, path, nil)
		if len(header) > 0 {
			request.Header.Set("Accept-Encoding", header[0])
		}
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, request)
		return answer
	}
	var state State
	if err := json.Unmarshal(get(l.Recording, StatePath).Body.Bytes(), &state); err != nil {
		t.Fatal(err)
	}
	if state.Controller != "controller-0" || !state.Leading || state.Bytes == 0 || state.Until.Sub(state.From) < 19*time.Minute {
		t.Errorf("the state is %+v", state)
	}
	plain, packed := get(l.Recording, Path), get(l.Recording, Path, "gzip, zstd")
	unpacker, err := zstd.NewReader(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer unpacker.Close()
	lines, err := unpacker.DecodeAll(packed.Body.Bytes(), nil)
	if err != nil || !bytes.Equal(lines, plain.Body.Bytes()) || packed.Header().Get("Content-Encoding") != "zstd" {
		t.Errorf("%d compressed bytes decompress to %d, want the same %d as without compression; error %v", packed.Body.Len(), len(lines), plain.Body.Len(), err)
	}
	if part := get(l.Recording, Path+"?since=5m").Body.Len(); part == 0 || part >= plain.Body.Len() {
		t.Errorf("the last 5 minutes have %d of %d bytes, want some and not all", part, plain.Body.Len())
	}
	for path, r := range map[string]*Recording{Path + "?since=soon": l.Recording, Path + "?since=-5m": l.Recording, Path: nil, StatePath: nil} {
		if answer := get(r, path); answer.Code/100 != 4 || !strings.Contains(answer.Body.String(), `"refused":`) {
			t.Errorf("%s: got %d %s", path, answer.Code, answer.Body)
		}
	}
}

func TestRecordingStopsWhileMemoryIsShort(t *testing.T) {
	l := newFakeLoop(Config{Time: time.Hour, Memory: 64 << 20}, time.Now())
	l.advanceTime(time.Minute)
	l.isMemoryShort = func() bool { return true }
	l.decide()
	waiting := len(l.pendingEntries)
	if l.advanceTime(time.Hour); len(l.pendingEntries) != waiting {
		t.Errorf("%d entries were added while the recording was stopped", len(l.pendingEntries)-waiting)
	}
	l.isMemoryShort = func() bool { return false }
	if l.advanceTime(time.Minute); l.startedSegmentCount != 2 || l.hasDroppedEntries {
		t.Errorf("%d segments have begun, want one more after the stop", l.startedSegmentCount)
	}
}

func TestMemoryIsShortOnlyNearItsLimit(t *testing.T) {
	runtime.GC()
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
	withoutLimit := isMemoryShort()
	debug.SetMemoryLimit(1 << 10)
	if withoutLimit || !isMemoryShort() {
		t.Errorf("Memory is short without a limit: %t, and with one of 1 KiB: %t", withoutLimit, isMemoryShort())
	}
}
