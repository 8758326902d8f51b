package sever

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// newFixtureWithConns returns a fixture with one unanswered request on each connection. A connection is written
// as "remote local".
func newFixtureWithConns(t *testing.T, conns ...string) *severFixture {
	t.Helper()
	s := newUnansweredFixture(t, len(conns))
	s.updateConns(func(i int, c *sockets.Socket) {
		remote, local, _ := strings.Cut(conns[i], " ")
		c.Remote, c.Local, c.Inode = netip.MustParseAddrPort(remote), netip.MustParseAddrPort(local), uint32(i+1)
	})
	return s
}

func (s *severFixture) openPorts() (ports []uint16) {
	s.updateConns(func(_ int, c *sockets.Socket) { ports = append(ports, c.Local.Port()) })
	return ports
}

// answerOnPort returns a change of connections that answers a request on those with these local ports.
func answerOnPort(ports ...uint16) func(int, *sockets.Socket) {
	return func(i int, c *sockets.Socket) {
		if slices.Contains(ports, c.Local.Port()) {
			answerRequest(i, c)
		}
	}
}

func TestAllPortsOfAHungPodAreClosed(t *testing.T) {
	for _, c := range []struct {
		name        string
		workingPort uint16
		obstacles   map[uint16]string
		wantOpen    []uint16
		remaining   int32
		reason      string
	}{
		{"the whole pod hangs", 0, nil, []uint16{7946}, 0, v1alpha1.ReasonNoneLeft},
		{"an exporter works, and protects only its own port", 9187, nil, []uint16{9187, 7946}, 1, v1alpha1.ReasonServerProgresses},
		{"progress on the main port protects all ports", 1883, nil, []uint16{1883, 9090, 9187, 7946}, 3, v1alpha1.ReasonServerProgresses},
		{"a Service still routes to one port", 0, map[uint16]string{9090: "Service im/admin still routes to it."}, []uint16{9090, 7946}, 1, v1alpha1.ReasonNotDiverted},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newFixtureWithConns(t, "10.1.0.1:1 10.0.0.1:1883", "10.1.0.1:2 10.0.0.1:9090", "10.1.0.1:3 10.0.0.1:9187", "10.1.0.1:4 10.0.0.1:7946")
				s.otherPorts, s.obstacles = []uint16{9090, 9187}, c.obstacles
				s.renewWatchingOrder(0, 3, answerOnPort(c.workingPort))
				s.renewWatchingOrder(100, 5, answerOnPort(c.workingPort))
				if got := s.openPorts(); !slices.Equal(got, c.wantOpen) || s.severed.Remaining != c.remaining || s.lastCondition().reason != c.reason {
					t.Errorf("the ports %v are open, and the severer reports %+v and %+v", got, s.severed, s.lastCondition())
				}
			})
		})
	}
}

func TestClientsOfASidecarAreClosedIfTheApplicationHangs(t *testing.T) {
	for _, c := range []struct {
		name         string
		workingPorts []uint16
		wantClosed   int
	}{
		{"the sidecar answers with errors", []uint16{15006}, 1},
		{"the application answers only probes", []uint16{1883}, 1},
		{"the application answers clients", []uint16{1883, 15006}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newFixtureWithConns(t, "10.1.0.1:1 10.0.0.1:15006", "10.0.0.99:2 10.0.0.1:15006", "127.0.0.6:3 10.0.0.1:1883", "127.0.0.6:4 10.0.0.1:1883")
				s.redirects = []sockets.ConntrackEntry{{Source: s.clients[0].Remote, Destination: s.clients[2].Local, Backend: s.clients[0].Local}}
				if slices.Contains(c.workingPorts, 1883) {
					s.updateConns(func(_ int, c *sockets.Socket) { c.ReadQueue, c.TCPInfo.TimeSinceLastReceive = 0, time.Hour })
				}
				s.renewWatchingOrder(0, 3, answerOnPort(c.workingPorts...))
				s.renewWatchingOrder(100, 5, answerOnPort(c.workingPorts...))
				if int(s.severed.Connections) != c.wantClosed || int(s.severed.Remaining) != 1-c.wantClosed {
					t.Errorf("the severer reports %+v, want %d of one client closed", s.severed, c.wantClosed)
				}
			})
		})
	}
}

// fakeProcesses are a stopped worker with the first two connections of a fixture, and a good one with the third.
type fakeProcesses struct{}

func (fakeProcesses) IsAnyStopped() bool                         { return true }
func (fakeProcesses) CPUTimes() (none hungprocess.CPUTimes)      { return none }
func (fakeProcesses) Count() int                                 { return 3 }
func (fakeProcesses) Activity(int) (hungprocess.Activity, error) { return hungprocess.Activity{}, nil }
func (fakeProcesses) List() ([]hungprocess.Process, error) {
	return []hungprocess.Process{{ID: 1, IsStopped: true, SocketInodes: []uint32{1, 2}}, {ID: 2, SocketInodes: []uint32{3}}}, nil
}

func TestClientsOfASeparateProgramStayWhileItWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixtureWithConns(t, "10.1.0.1:1 10.0.0.1:1883", "0.0.0.0:0 10.0.0.1:1883", "0.0.0.0:0 10.0.0.1:26379", "10.1.0.1:2 10.0.0.1:26379")
		s.severer.findProcesses = func(uint64) hungprocess.Processes { return fakeProcesses{} }
		s.otherPorts, s.clients[1].State, s.clients[2].State = []uint16{26379}, sockets.Listen, sockets.Listen
		answer := func(i int, c *sockets.Socket) {
			if c.Local.Port() == 26379 {
				c.TCPInfo.BytesReceived += 100
				answerRequest(i, c)
			}
		}
		s.renewWatchingOrder(0, 3, answer)
		s.renewWatchingOrder(100, 60, answer)
		if s.closedCount() != 1 || s.severed.Remaining != 0 {
			t.Errorf("the severer reports %+v, want only the client of the hung program closed, and none waiting", s.severed)
		}
	})
}

func TestOnlyTheConnectionsOfAHungProcessAreClosed(t *testing.T) {
	for _, reason := range []v1alpha1.FailoverReason{v1alpha1.FailoverStuck, v1alpha1.FailoverOverloaded} {
		t.Run(fmt.Sprint("the Failover has the reason ", reason), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newFixtureWithConns(t, "10.1.0.1:1 10.0.0.1:1883", "10.1.0.1:2 10.0.0.1:1883", "10.1.0.1:3 10.0.0.1:1883")
				s.severer.findProcesses = func(uint64) hungprocess.Processes { return fakeProcesses{} }
				s.failover.Spec.Reason = reason
				runFor := func(seconds int) {
					for range seconds {
						s.renewOrder(v1alpha1.SeverOrder{
							ClientsPerSecond: 100, After: &metav1.Duration{Duration: 4 * time.Second}, StuckAfter: &metav1.Duration{Duration: 8 * time.Second},
						})
						s.updateConns(func(i int, c *sockets.Socket) {
							if c.Inode == 3 {
								answerRequest(i, c)
							}
						})
						time.Sleep(time.Second)
					}
					synctest.Wait()
				}
				if runFor(6); s.closedCount() != 0 {
					t.Fatalf("the severer has closed %d connections after a stall of 7 s", s.closedCount())
				}
				if runFor(3); len(s.clients) != 1 || s.clients[0].Inode != 3 || s.severed.Connections != 2 {
					t.Errorf("%+v are open, and the severer reports %+v, want only the good worker's connection", s.clients, s.severed)
				}
			})
		})
	}
}

// busyProcesses are a running worker with the first three connections of a fixture, and another with the fourth.
type busyProcesses struct{ fakeProcesses }

func (busyProcesses) IsAnyStopped() bool                    { return false }
func (busyProcesses) CPUTimes() (none hungprocess.CPUTimes) { return none }
func (busyProcesses) List() ([]hungprocess.Process, error) {
	return []hungprocess.Process{{ID: 1, SocketInodes: []uint32{1, 2, 3}}, {ID: 2, SocketInodes: []uint32{4}}}, nil
}

// With another reason, the controller would end the Failover before the process has had its time.
func TestTheRequestOfABusyProcessIsReportedAsRequestsRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixtureWithConns(t, "10.1.0.1:1 10.0.0.1:1883", "10.1.0.1:2 10.0.0.1:1883", "10.1.0.1:3 10.0.0.1:1883", "10.1.0.1:4 10.0.0.1:1883")
		s.severer.findProcesses = func(uint64) hungprocess.Processes { return busyProcesses{} }
		s.failover.Spec.Reason, s.clients[0].ReadQueue = v1alpha1.FailoverStuck, 0
		for range 12 {
			s.renewOrder(v1alpha1.SeverOrder{ClientsPerSecond: 100, StuckAfter: &metav1.Duration{Duration: 8 * time.Second}})
			time.Sleep(time.Second)
		}
		if synctest.Wait(); s.closedCount() != 2 || s.lastCondition().reason != v1alpha1.ReasonRequestsRunning {
			t.Errorf("the severer has closed %d connections and says %+v, want the two unread ones and RequestsRunning", s.closedCount(), s.lastCondition())
		}
	})
}

// If none remained, the controller would end the Failover before the deadline.
func TestIdleClientsOfAHungProcessRemainAfterTheWaitingOnesHaveLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixtureWithConns(t, "10.1.0.1:1 10.0.0.1:1883", "10.1.0.1:2 10.0.0.1:1883", "10.1.0.1:3 10.0.0.1:1883")
		s.severer.findProcesses = func(uint64) hungprocess.Processes { return fakeProcesses{} }
		s.failover.Spec.Reason = v1alpha1.FailoverStuck
		s.clients[1].ReadQueue, s.clients[1].TCPInfo = 0, &sockets.TCPInfo{}
		for second := range 20 {
			if second == 10 {
				s.mu.Lock()
				s.clients = s.clients[1:]
				s.mu.Unlock()
			}
			s.renewOrder(v1alpha1.SeverOrder{ClientsPerSecond: 100, StuckAfter: &metav1.Duration{Duration: 30 * time.Second}})
			time.Sleep(time.Second)
		}
		if synctest.Wait(); s.closedCount() != 0 || s.severed.Remaining != 1 {
			t.Errorf("the severer reports %+v, want the idle connection remaining", s.severed)
		}
	})
}
