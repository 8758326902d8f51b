package sampler

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// fakeCgroupReader returns the values that the test sets.
type fakeCgroupReader struct {
	pressure   cgroup.Pressure
	load       int
	readErr    error
	lastWindow time.Duration
	readCalls  int
	closeCalls int
}

func (p *fakeCgroupReader) ReadPressure(_ time.Time, window time.Duration) (cgroup.Pressure, error) {
	p.lastWindow = window
	p.readCalls++
	return p.pressure, p.readErr
}

func (p *fakeCgroupReader) CPULoadPercent() int { return p.load }

func (p *fakeCgroupReader) Close() { p.closeCalls++ }

var (
	risingPressure    = cgroup.Pressure{NeedsRecheck: true}
	throttledPressure = cgroup.Pressure{Kind: cgroup.CPUThrottled, StalledTimeFraction: 0.93, Window: 2 * time.Second, NeedsRecheck: true}
)

// newTestWatcherWithCgroups returns a watcher whose cgroups and sockets can be read, and its reports.
func newTestWatcherWithCgroups(p *fakePodSockets, c *fakeCgroupReader) (w *podWatcher, reported *[]wire.Observation, opened *int) {
	w, reported = newTestWatcher(p)
	opened = new(int)
	w.openCgroups = func(Target) (cgroupReader, error) { *opened++; return c, nil }
	return w, reported, opened
}

func TestCPUThrottlingIsReported(t *testing.T) {
	p, c := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}, &fakeCgroupReader{}
	w, reported, opened := newTestWatcherWithCgroups(p, c)
	now := time.Unix(1, 0)
	last := func() wire.Observation { return (*reported)[len(*reported)-1] }
	for _, tt := range []struct {
		pressure cgroup.Pressure
		wait     time.Duration
		kind     string
	}{
		{cgroup.Pressure{}, quickScanInterval, ""},
		{risingPressure, backlogFullScanInterval, ""},
		{throttledPressure, backlogFullScanInterval, "throttled"},
		{throttledPressure, backlogFullScanInterval, "throttled"},
		{cgroup.Pressure{}, quickScanInterval - backlogFullScanInterval, ""}, // the wait ends at the next socket scan
	} {
		c.pressure = tt.pressure
		wait := w.runDueScans(t.Context(), now)
		if wait != tt.wait {
			t.Errorf("at %v: the next check is in %v, want %v", now, wait, tt.wait)
		}
		if o := last(); o.Pressure.Kind != tt.kind || o.Result != wire.ProbeOK || o.Connections == nil || *o.Connections != 1 || o.Incarnation != "u" || !o.Since.Equal(time.Unix(1, 0)) {
			t.Errorf("at %v: got report %+v", now, o)
		}
		if o := last(); tt.kind != "" && o.Pressure.Detail != "throttled 93 % of the last 2s, by its CPU limit" {
			t.Errorf("got the detail %q, want that the pod was throttled 93 %% of the last 2s by its CPU limit", o.Pressure.Detail)
		}
		now = now.Add(wait)
	}
	if *opened != 1 || c.lastWindow != 2*time.Second {
		t.Errorf("the cgroup was opened %d times and read over %v, want once and 2s", *opened, c.lastWindow)
	}
	c.readErr = errors.New("no such device")
	c.pressure = throttledPressure
	w.runDueScans(t.Context(), now)
	if o := last(); o.Pressure != (wire.ResourcePressure{}) || c.closeCalls != 1 {
		t.Errorf("after the cgroup disappeared: got report %+v and %d closes, want no strain and 1", o, c.closeCalls)
	}
	c.readErr = nil
	w.runDueScans(t.Context(), now.Add(quickScanInterval))
	if *opened != 1 {
		t.Error("the cgroup is opened again at once, want a delay")
	}
	w.runDueScans(t.Context(), now.Add(namespaceReopenDelay))
	if o := last(); *opened != 2 || o.Pressure.Kind != "throttled" {
		t.Errorf("the cgroup was opened %d times, and the report is %+v; want twice, and throttled", *opened, o)
	}
}

func TestOnlyClearChangesOfCPULoadAreReported(t *testing.T) {
	c := &fakeCgroupReader{}
	w, reported, _ := newTestWatcherWithCgroups(&fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}}, c)
	now := time.Unix(1, 0)
	scan := func() int {
		now = now.Add(w.runDueScans(t.Context(), now))
		return (*reported)[len(*reported)-1].Load
	}
	for _, tt := range []struct{ used, want int }{{5, 0}, {29, 0}, {30, 30}, {21, 30}, {60, 60}, {69, 60}, {51, 60}, {19, 0}, {80, 80}} {
		c.load = tt.used
		if got := scan(); got != tt.want {
			t.Errorf("the pod uses %d %%: got a load of %d %%, want %d %%", tt.used, got, tt.want)
		}
	}
	c.readErr = errors.New("no such device")
	if got := scan(); got != 0 {
		t.Errorf("after the cgroup disappeared: got a load of %d %%, want none", got)
	}
}

// The window of a Presence may be long, or shorter than a normal stall.
func TestThrottlingIsMeasuredOverPresenceWindow(t *testing.T) {
	for window, want := range map[time.Duration]time.Duration{500 * time.Millisecond: 2 * time.Second, 3 * time.Second: 4 * time.Second} {
		c := &fakeCgroupReader{}
		w, _, _ := newTestWatcherWithCgroups(&fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}}, c)
		w.target.Window = window
		w.runDueScans(t.Context(), time.Unix(1, 0))
		if c.lastWindow != want {
			t.Errorf("with a window of %v, the cgroup is read over %v, want %v", window, c.lastWindow, want)
		}
	}
}

// Scanning sockets is more expensive than reading cgroups. So frequent cgroup readings must not cause more
// socket scans.
func TestReadingCgroupsDoesNotAddSocketReads(t *testing.T) {
	p, c := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}, &fakeCgroupReader{pressure: throttledPressure}
	w, _, _ := newTestWatcherWithCgroups(p, c)
	now := time.Unix(1, 0)
	for end := now.Add(time.Minute); now.Before(end); {
		p.bytesReceived, p.bytesRead, p.clock, p.answeredAt = p.bytesReceived+1, p.bytesRead+1, &now, now
		now = now.Add(w.runDueScans(t.Context(), now))
	}
	if c.readCalls != 120 || p.refreshedConns < 50 || p.refreshedConns > 60 {
		t.Errorf("in a minute, the cgroup was read %d times and a single connection %d times, want 120 and 50 to 60", c.readCalls, p.refreshedConns)
	}
	// All connections are counted often in the first seconds, and rarely after that.
	if n := p.fullScanCount(); n > 8 {
		t.Errorf("all connections were listed %d times, want at most 8", n)
	}
}

func TestConnectionsOfSuspectPodAreCountedAtOnce(t *testing.T) {
	p, c := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}, &fakeCgroupReader{}
	w, reported, _ := newTestWatcherWithCgroups(p, c)
	now := time.Unix(1, 0)
	simulate := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			p.bytesReceived, p.bytesRead, p.clock, p.answeredAt = p.bytesReceived+1, p.bytesRead+1, &now, now
			now = now.Add(w.runDueScans(t.Context(), now))
		}
	}
	simulate(10 * time.Minute)
	for w.nextConnCountAt.Sub(now) < maxConnCountInterval-5*time.Second { // advance to just after a full scan
		simulate(quickScanInterval)
	}
	for i := range 30 {
		p.clients = append(p.clients, "10.0.1."+string(rune('1'+i%9))+":"+string(rune('1'+i/9)))
	}
	simulate(2 * time.Second)
	if n := *(*reported)[len(*reported)-1].Connections; n != 1 {
		t.Fatalf("%d connections are reported too early, want 1", n)
	}
	c.pressure = risingPressure
	simulate(quickScanInterval + minConnCountInterval)
	if n := *(*reported)[len(*reported)-1].Connections; n != 31 {
		t.Errorf("%v after the strain began, %d connections are reported, want 31", quickScanInterval+minConnCountInterval, n)
	}
	// The same happens half a minute later, when the pod becomes Suspect.
	c.pressure = cgroup.Pressure{}
	simulate(maxConnCountInterval + shortConnRecountDelay)
	for w.nextConnCountAt.Sub(now) < maxConnCountInterval-5*time.Second {
		simulate(quickScanInterval)
	}
	p.clients = p.clients[:11]
	simulate(2 * time.Second)
	w.isPodSuspect = func() bool { return true }
	simulate(quickScanInterval + minConnCountInterval)
	if n := *(*reported)[len(*reported)-1].Connections; n != 11 {
		t.Errorf("%v after the pod became Suspect, %d connections are reported, want 11", quickScanInterval+minConnCountInterval, n)
	}
}

// A pod may be throttled even if its sockets can't be read.
func TestThrottlingIsReportedWithoutSocketAccess(t *testing.T) {
	c := &fakeCgroupReader{pressure: throttledPressure}
	w, reported, _ := newTestWatcherWithCgroups(&fakePodSockets{}, c)
	w.target.Refused = "take hostNetwork off it"
	now := time.Unix(1, 0)
	for range 3 {
		wait := w.runDueScans(t.Context(), now)
		if wait != backlogFullScanInterval {
			t.Errorf("the next check is in %v, want uneasy", wait)
		}
		now = now.Add(wait)
	}
	o := (*reported)[len(*reported)-1]
	if len(*reported) != 1 || o.Result != wire.ProbeSocketsUnreadable || o.Pressure.Kind != "throttled" || !strings.Contains(o.Detail, "hostNetwork") {
		t.Errorf("got reports %+v, want one, blind, with the strain and the reason", *reported)
	}
}

func TestMissingCgroupsAreLoggedOnce(t *testing.T) {
	w, reported := newTestWatcher(&fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}})
	var log bytes.Buffer
	w.log = slog.New(slog.NewTextHandler(&log, nil))
	tries := 0
	w.openCgroups = func(Target) (cgroupReader, error) { tries++; return nil, cgroup.ErrNotFound }
	now := time.Unix(1, 0)
	for range 25 {
		now = now.Add(w.runDueScans(t.Context(), now))
	}
	if o := (*reported)[0]; o.Result != wire.ProbeOK || o.Pressure != (wire.ResourcePressure{}) {
		t.Errorf("got report %+v, want OK without strain", o)
	}
	if reported := strings.Count(log.String(), cgroup.ErrNotFound.Error()); reported != 1 || tries != 3 {
		t.Errorf("in 25 s, the cgroup was looked up %d times and logged %d times, want 3 and 1:\n%s", tries, reported, log.String())
	}
}
