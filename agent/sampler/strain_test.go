package sampler

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/cgroup"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// playedCgroups return what the test sets.
type playedCgroups struct {
	says   cgroup.Pressure
	load   int
	fails  error
	over   time.Duration // of the last call
	looks  int
	closed int
}

func (p *playedCgroups) ReadPressure(_ time.Time, over time.Duration) (cgroup.Pressure, error) {
	p.over = over
	p.looks++
	return p.says, p.fails
}

func (p *playedCgroups) CPULoadPercent() int { return p.load }

func (p *playedCgroups) Close() { p.closed++ }

var (
	rising    = cgroup.Pressure{NeedsRecheck: true}
	throttled = cgroup.Pressure{Kind: cgroup.CPUThrottled, StalledShare: 0.93, Window: 2 * time.Second, NeedsRecheck: true}
)

// newStrainedWatch returns a watch whose cgroups and sockets can be read, and what it reports.
func newStrainedWatch(p *played, c *playedCgroups) (w *watch, told *[]wire.Observation, opened *int) {
	w, told = newWatch(p)
	opened = new(int)
	w.open = func(Target) (cgroups, error) { *opened++; return c, nil }
	return w, told, opened
}

func TestCPUThrottlingIsReported(t *testing.T) {
	p, c := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}, &playedCgroups{}
	w, told, opened := newStrainedWatch(p, c)
	now := time.Unix(1, 0)
	last := func() wire.Observation { return (*told)[len(*told)-1] }
	for _, tt := range []struct {
		says cgroup.Pressure
		wait time.Duration
		kind string
	}{
		{cgroup.Pressure{}, calm, ""},
		{rising, uneasy, ""},
		{throttled, uneasy, "throttled"},
		{throttled, uneasy, "throttled"},
		{cgroup.Pressure{}, calm - uneasy, ""}, // when the sockets are due
	} {
		c.says = tt.says
		wait := w.look(t.Context(), now)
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
	if *opened != 1 || c.over != 2*time.Second {
		t.Errorf("the cgroup was opened %d times and read over %v, want once and 2s", *opened, c.over)
	}
	c.fails = errors.New("no such device")
	c.says = throttled
	w.look(t.Context(), now)
	if o := last(); o.Pressure != (wire.ResourcePressure{}) || c.closed != 1 {
		t.Errorf("after the cgroup disappeared: got report %+v and %d closes, want no strain and 1", o, c.closed)
	}
	c.fails = nil
	w.look(t.Context(), now.Add(calm))
	if *opened != 1 {
		t.Error("the cgroup is opened again at once, want a pause")
	}
	w.look(t.Context(), now.Add(enterAgain))
	if o := last(); *opened != 2 || o.Pressure.Kind != "throttled" {
		t.Errorf("the cgroup was opened %d times, and the report is %+v; want twice, and throttled", *opened, o)
	}
}

func TestOnlyClearChangesOfCPULoadAreReported(t *testing.T) {
	c := &playedCgroups{}
	w, told, _ := newStrainedWatch(&played{queue: sockets.AcceptQueue{Limit: 8}}, c)
	now := time.Unix(1, 0)
	look := func() int {
		now = now.Add(w.look(t.Context(), now))
		return (*told)[len(*told)-1].Load
	}
	for _, tt := range []struct{ used, want int }{{5, 0}, {29, 0}, {30, 30}, {21, 30}, {60, 60}, {69, 60}, {51, 60}, {19, 0}, {80, 80}} {
		c.load = tt.used
		if got := look(); got != tt.want {
			t.Errorf("the pod uses %d %%: got a load of %d %%, want %d %%", tt.used, got, tt.want)
		}
	}
	c.fails = errors.New("no such device")
	if got := look(); got != 0 {
		t.Errorf("after the cgroup disappeared: got a load of %d %%, want none", got)
	}
}

// The window of a Presence may be long, or shorter than a normal pause.
func TestThrottlingIsMeasuredOverPresenceWindow(t *testing.T) {
	for window, want := range map[time.Duration]time.Duration{500 * time.Millisecond: 2 * time.Second, 3 * time.Second: 4 * time.Second} {
		c := &playedCgroups{}
		w, _, _ := newStrainedWatch(&played{queue: sockets.AcceptQueue{Limit: 8}}, c)
		w.target.Window = window
		w.look(t.Context(), time.Unix(1, 0))
		if c.over != want {
			t.Errorf("with a window of %v, the cgroup is read over %v, want %v", window, c.over, want)
		}
	}
}

// Looking at sockets is more expensive than reading cgroups. So the sampler must not look at
// sockets more often because it reads cgroups in between.
func TestReadingCgroupsDoesNotAddSocketReads(t *testing.T) {
	p, c := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}, &playedCgroups{says: throttled}
	w, _, _ := newStrainedWatch(p, c)
	now := time.Unix(1, 0)
	for end := now.Add(time.Minute); now.Before(end); {
		p.received, p.read = p.received+1, p.read+1
		now = now.Add(w.look(t.Context(), now))
	}
	if c.looks != 120 || p.got < 50 || p.got > 60 {
		t.Errorf("in a minute, the cgroup was read %d times and a single connection %d times, want 120 and 50 to 60", c.looks, p.got)
	}
	// All connections are counted often in the first seconds, and rarely after that.
	if n := p.walks(); n > 8 {
		t.Errorf("all connections were listed %d times, want at most 8", n)
	}
}

func TestConnectionsOfSuspectServerAreCountedAtOnce(t *testing.T) {
	p, c := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}, &playedCgroups{}
	w, told, _ := newStrainedWatch(p, c)
	now := time.Unix(1, 0)
	play := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			p.received, p.read = p.received+1, p.read+1
			now = now.Add(w.look(t.Context(), now))
		}
	}
	play(10 * time.Minute)
	for w.countAt.Sub(now) < countLate-5*time.Second { // right after a count
		play(calm)
	}
	for i := range 30 {
		p.clients = append(p.clients, "10.0.1."+string(rune('1'+i%9))+":"+string(rune('1'+i/9)))
	}
	play(2 * time.Second)
	if n := *(*told)[len(*told)-1].Connections; n != 1 {
		t.Fatalf("%d connections are reported too early, want 1", n)
	}
	c.says = rising
	play(calm + countFirst)
	if n := *(*told)[len(*told)-1].Connections; n != 31 {
		t.Errorf("%v after the strain began, %d connections are reported, want 31", calm+countFirst, n)
	}
	// The same happens half a minute later, when the controller begins to doubt the server.
	c.says = cgroup.Pressure{}
	play(countLate + countSoon)
	for w.countAt.Sub(now) < countLate-5*time.Second {
		play(calm)
	}
	p.clients = p.clients[:11]
	play(2 * time.Second)
	w.doubted = func() bool { return true }
	play(calm + countFirst)
	if n := *(*told)[len(*told)-1].Connections; n != 11 {
		t.Errorf("%v after the server became Suspect, %d connections are reported, want 11", calm+countFirst, n)
	}
}

// A pod may be throttled even if its sockets can't be read.
func TestThrottlingIsReportedWithoutSocketAccess(t *testing.T) {
	c := &playedCgroups{says: throttled}
	w, told, _ := newStrainedWatch(&played{}, c)
	w.target.Refused = "take hostNetwork off it"
	now := time.Unix(1, 0)
	for range 3 {
		wait := w.look(t.Context(), now)
		if wait != uneasy {
			t.Errorf("the next check is in %v, want uneasy", wait)
		}
		now = now.Add(wait)
	}
	o := (*told)[len(*told)-1]
	if len(*told) != 1 || o.Result != wire.ProbeSocketsUnreadable || o.Pressure.Kind != "throttled" || !strings.Contains(o.Detail, "hostNetwork") {
		t.Errorf("got reports %+v, want one, blind, with the strain and the reason", *told)
	}
}

func TestMissingCgroupsAreLoggedOnce(t *testing.T) {
	w, told := newWatch(&played{queue: sockets.AcceptQueue{Limit: 8}})
	var log bytes.Buffer
	w.log = slog.New(slog.NewTextHandler(&log, nil))
	tries := 0
	w.open = func(Target) (cgroups, error) { tries++; return nil, cgroup.ErrNotFound }
	now := time.Unix(1, 0)
	for range 25 {
		now = now.Add(w.look(t.Context(), now))
	}
	if o := (*told)[0]; o.Result != wire.ProbeOK || o.Pressure != (wire.ResourcePressure{}) {
		t.Errorf("got report %+v, want OK without strain", o)
	}
	if said := strings.Count(log.String(), cgroup.ErrNotFound.Error()); said != 1 || tries != 3 {
		t.Errorf("in 25 s, the cgroup was looked up %d times and logged %d times, want 3 and 1:\n%s", tries, said, log.String())
	}
}
