package replay

import (
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// severerModel simulates the severers, which count the TCP connections of application servers and close them
// when a Failover orders it. The model assumes that clients reconnect to the other servers immediately.
type severerModel struct {
	lastReports map[string]connectionReport // the newest recorded report, by server
	// connectionDiffFromRecording is how many more connections each server has in this run than in the recording. It is
	// negative if the server has fewer.
	connectionDiffFromRecording map[string]int
	orders                      map[types.UID]*severProgress // by Failover
	nextCloseAt                 time.Time                    // when to close connections. Zero: there are no orders
}

// connectionReport is a severer's report that includes the number of a server's connections.
type connectionReport struct {
	key record.ObservationKey
	record.Observation
}

// severProgress tracks how far a simulated severer has got with an order to close a server's connections.
type severProgress struct {
	*v1alpha1.SeverOrder
	closedConnections int
	allowedCloses     float64 // the total number of closed connections that the rate allows up to updatedAt
	updatedAt         time.Time
}

func newSevererModel() *severerModel {
	return &severerModel{lastReports: map[string]connectionReport{}, connectionDiffFromRecording: map[string]int{}, orders: map[types.UID]*severProgress{}}
}

// adaptRecordedReports rewrites recorded observations so that they have the connection counts of the replay.
func (s *severerModel) adaptRecordedReports(put map[record.ObservationKey]record.Observation) map[record.ObservationKey]record.Observation {
	changed := map[record.ObservationKey]record.Observation{}
	for key, o := range put {
		if o.Connections == nil {
			continue
		}
		old, delta := s.lastReports[key.Server], 0
		if old.Connections != nil && old.Incarnation == o.Incarnation {
			// Count a client only once if it moves both in the replay and in the recording.
			grown := *o.Connections - *old.Connections
			delta = s.connectionDiffFromRecording[key.Server]
			switch {
			case delta > 0 && grown > 0:
				delta = max(0, delta-grown)
			case delta < 0 && grown < 0:
				delta = min(0, delta-grown)
			}
		}
		s.lastReports[key.Server], s.connectionDiffFromRecording[key.Server] = connectionReport{key, o}, delta
		if delta != 0 {
			changed[key] = s.simulatedReport(key.Server).Observation
		}
	}
	if len(changed) == 0 {
		return put
	}
	all := maps.Clone(put)
	maps.Copy(all, changed)
	return all
}

// simulatedReport returns the latest recorded report on a server, with the connection count that the server
// has in the replay.
func (s *severerModel) simulatedReport(server string) connectionReport {
	c := s.lastReports[server]
	if c.Connections != nil {
		c.Connections = new(max(0, *c.Connections+s.connectionDiffFromRecording[server]))
	}
	return c
}

// applyOrder starts, updates or stops the simulated closing of connections, according to the Failover's status.
func (s *severerModel) applyOrder(now time.Time, fo *v1alpha1.Failover) {
	if fo.Status.Sever == nil || failover.IsFinished(fo) {
		delete(s.orders, fo.UID)
		return
	}
	o := s.orders[fo.UID]
	if o == nil {
		o = &severProgress{allowedCloses: float64(fo.Status.Sever.FirstWave), updatedAt: now}
		s.orders[fo.UID] = o
	}
	o.SeverOrder = fo.Status.Sever
	s.nextCloseAt = timing.Earliest(s.nextCloseAt, now.Add(clientMoveInterval))
}

// closeConnections closes the connections that are due by now, and returns the reports that the severers
// would send.
func (s *severerModel) closeConnections(now time.Time, api *fake.APIServer, directives map[string]record.Directive) (reports []core.Input) {
	s.nextCloseAt = time.Time{}
	for uid, o := range s.orders {
		fo := api.Failovers[uid]
		if fo == nil {
			delete(s.orders, uid)
			continue
		}
		s.nextCloseAt = now.Add(clientMoveInterval)
		o.allowedCloses += float64(o.ClientsPerSecond) * now.Sub(o.updatedAt).Seconds()
		o.updatedAt = now
		server, keep := fo.Namespace+"/"+fo.Spec.Server, 0
		if fo.Spec.Keep != nil {
			keep = int(*fo.Spec.Keep)
		}
		c := s.simulatedReport(server)
		if c.Connections == nil {
			continue
		}
		surplus := max(0, *c.Connections-keep)
		if fo.ClosesStuckConnections() && fo.Spec.Count != nil { // the connections of the other processes stay open
			surplus = min(surplus, int(*fo.Spec.Count)-o.closedConnections)
		}
		n := min(int(o.allowedCloses)-o.closedConnections, surplus)
		if n <= 0 && fo.Status.Severed != nil {
			continue
		}
		o.closedConnections += n
		put := map[record.ObservationKey]record.Observation{}
		move := func(to string, count int) {
			s.connectionDiffFromRecording[to] += count
			if c := s.simulatedReport(to); c.Connections != nil {
				put[c.key] = c.Observation
			}
		}
		move(server, -n)
		splitByWeight(n, directives[server].Targets, move)

		updated := fo.DeepCopy()
		updated.Status.Severed = &v1alpha1.Severed{
			Node: o.Node, Port: max(1, int32(o.Port.IntValue())), // 0 would mean that the severer doesn't know the port yet
			Connections: int32(o.closedConnections), Remaining: int32(*c.Connections - n),
		}
		condition := metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonSevering}
		if n == surplus {
			condition.Status, condition.Reason = metav1.ConditionFalse, v1alpha1.ReasonNoSurplus
		}
		meta.SetStatusCondition(&updated.Status.Conditions, condition)
		reports = append(reports, core.ObservationUpdate{Put: put},
			core.ObjectUpdate{Failover: api.Update(updated)})
	}
	return reports
}
