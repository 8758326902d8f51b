package meter

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const scanInterval = 500 * time.Millisecond

const quickDeadline = 4 * time.Second

var quickLimits = policy.Limits{Deadline: quickDeadline, Running: policy.DefaultRunningLimit, ResetsWrites: true}

// testApp is an application with a Meter. A test does all its work by hand.
type testApp struct {
	Port
	meter  Meter
	limits policy.Limits
	now    time.Time
	conns  []*testConn
	waits  Waits
	lastID uint64
	// timeoutForMany is that of the Reading.
	timeoutForMany time.Duration
	// The severer adds these to what the Meter measures.
	noStallBefore, silentSince time.Time
}

type testConn struct {
	Conn
	app                *testApp
	receivedAt, sentAt time.Time
}

// newTestApp returns an application that has just answered a request on each of its connections.
func newTestApp(conns int) *testApp {
	s := &testApp{now: time.Unix(1000, 0), limits: quickLimits}
	for range conns {
		s.connect().send().read()
	}
	s.now = s.now.Add(time.Second)
	for _, c := range s.conns {
		c.answer()
	}
	s.run(scanInterval, nil)
	return s
}

func (s *testApp) connect() *testConn {
	s.lastID++
	c := &testConn{Conn{ID: s.lastID}, s, s.now, s.now}
	s.conns = append(s.conns, c)
	return c
}

func (c *testConn) send() *testConn {
	c.Unread, c.SegmentsIn, c.receivedAt = c.Unread+100, c.SegmentsIn+1, c.app.now
	return c
}

func (c *testConn) read() *testConn {
	c.Read, c.Unread = c.Read+uint64(c.Unread), 0
	return c
}

func (c *testConn) write(size uint64) *testConn {
	c.Written, c.SegmentsOut, c.sentAt = c.Written+size, c.SegmentsOut+1, c.app.now
	return c
}

func (c *testConn) answer() *testConn { return c.write(200) }

func (c *testConn) enqueue() *testConn {
	c.IsQueued = true
	c.app.QueueLength++
	return c
}

func (c *testConn) end() {
	c.app.conns = slices.DeleteFunc(c.app.conns, func(other *testConn) bool { return other == c })
}

func (s *testApp) stall() policy.Stall {
	stall := s.meter.Stall()
	stall.MaxLength, stall.Silence = s.now.Sub(s.noStallBefore), s.now.Sub(timing.Earliest(s.silentSince, s.now))
	return stall
}

func (s *testApp) works() bool { return s.stall().ShowsWork(s.limits) }

func (c *testConn) fate() policy.Fate {
	return c.app.stall().FateOf(c.app.meter.Describe(c.Conn), c.app.limits)
}

// run scans for some time. step may be nil. It runs between two scans.
func (s *testApp) run(d time.Duration, step func()) {
	for range d / scanInterval {
		if s.now = s.now.Add(scanInterval / 2); step != nil {
			step()
		}
		s.now = s.now.Add(scanInterval / 2)
		s.meter.Begin(s.now, time.Time{})
		for _, c := range s.conns {
			c.SinceReceive, c.SinceSend = s.now.Sub(c.receivedAt), s.now.Sub(c.sentAt)
			s.meter.Add(c.Conn)
		}
		s.meter.End(s.Port)
		s.waits = s.meter.Waits(Reading{Timeout: 2 * time.Second, TimeoutForMany: s.timeoutForMany})
	}
}

// receiveOrder starts a new Meter, as the severer does when a pod has left its Services.
func (s *testApp) receiveOrder() {
	servedAt := s.meter.ServedAt()
	s.meter, s.noStallBefore = Meter{}, s.now
	s.meter.Begin(s.now, servedAt)
}

// takeRequests lets the application read one request on each connection, a scan apart.
func (s *testApp) takeRequests(conns ...*testConn) {
	for _, c := range conns {
		c.send().read()
		s.run(scanInterval, nil)
	}
}

func wantFates(t *testing.T, when string, conns []*testConn, want ...policy.Fate) {
	t.Helper()
	var got []policy.Fate
	for _, c := range conns {
		got = append(got, c.fate())
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: got the fates %v, want %v", when, got, want)
	}
}
