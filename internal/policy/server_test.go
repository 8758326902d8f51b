package policy

import (
	"slices"
	"testing"
	"time"
)

const scanInterval = 500 * time.Millisecond

const quickDeadline = 4 * time.Second

var quickLimits = Limits{Deadline: quickDeadline, Running: DefaultRunningLimit}

// testServer is a server with a Meter. A test does all its work by hand.
type testServer struct {
	Port
	meter  Meter
	limits Limits
	now    time.Time
	conns  []*testConn
	waits  Waits
}

type testConn struct {
	Conn
	server             *testServer
	receivedAt, sentAt time.Time
}

// newTestServer returns a server that has just answered a request on each of its connections.
func newTestServer(conns int) *testServer {
	s := &testServer{now: time.Unix(1000, 0), limits: quickLimits}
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

func (s *testServer) connect() *testConn {
	s.Opened++
	c := &testConn{Conn{ID: uint64(s.Opened)}, s, s.now, s.now}
	s.conns = append(s.conns, c)
	return c
}

func (c *testConn) send() *testConn {
	c.Unread, c.SegmentsIn, c.receivedAt = c.Unread+100, c.SegmentsIn+1, c.server.now
	return c
}

func (c *testConn) read() *testConn {
	c.Read, c.Unread = c.Read+uint64(c.Unread), 0
	return c
}

func (c *testConn) write(size uint64) *testConn {
	c.Written, c.SegmentsOut, c.sentAt = c.Written+size, c.SegmentsOut+1, c.server.now
	return c
}

func (c *testConn) answer() *testConn { return c.write(200) }

func (c *testConn) enqueue() *testConn {
	c.IsQueued = true
	c.server.QueueLength++
	return c
}

func (c *testConn) end() {
	c.server.conns = slices.DeleteFunc(c.server.conns, func(other *testConn) bool { return other == c })
}

func (c *testConn) fate() Fate { return c.server.meter.FateOf(c.Conn, c.server.limits) }

// run scans for some time. step may be nil. It runs between two scans.
func (s *testServer) run(d time.Duration, step func()) {
	for range d / scanInterval {
		if s.now = s.now.Add(scanInterval / 2); step != nil {
			step()
		}
		s.now = s.now.Add(scanInterval / 2)
		s.meter.Begin(s.now)
		for _, c := range s.conns {
			c.SinceReceive, c.SinceSend = s.now.Sub(c.receivedAt), s.now.Sub(c.sentAt)
			s.meter.Add(c.Conn)
		}
		s.meter.End(s.Port)
		s.waits = s.meter.Waits(Reading{Timeout: 2 * time.Second})
	}
}

// receiveOrder starts a new Meter, as the severer does when a pod has left its Services.
func (s *testServer) receiveOrder() {
	workedAt := s.meter.WorkedAt()
	s.meter = Meter{}
	s.meter.Begin(s.now)
	s.meter.Inherit(workedAt)
	s.meter.NoStallBefore(s.now)
}

// takeRequests lets the server read one request on each connection, a scan apart.
func (s *testServer) takeRequests(conns ...*testConn) {
	for _, c := range conns {
		c.send().read()
		s.run(scanInterval, nil)
	}
}

func wantFates(t *testing.T, when string, conns []*testConn, want ...Fate) {
	t.Helper()
	var got []Fate
	for _, c := range conns {
		got = append(got, c.fate())
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: got the fates %v, want %v", when, got, want)
	}
}
