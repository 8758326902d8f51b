package replay

import (
	"cmp"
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

// severers count the connections of servers that aren't heartbeat servers, and close them as Failovers order. The
// clients reconnect to the other servers at once.
type severers struct {
	counts map[string]counted // the newest in the recording, by server
	// more is how many more connections a server has in this run than in the recording. It is below 0 for fewer.
	more   map[string]int
	orders map[types.UID]*order // by Failover
	next   time.Time            // when to close connections. Zero: there are no orders
}

// counted is a severer's report with the connections of a server.
type counted struct {
	by record.ObservationKey
	record.Observation
}

// order is a SeverOrder that a severer is carrying out.
type order struct {
	*v1alpha1.SeverOrder
	closed  int
	allowed float64 // how many connections may be closed at the time since
	since   time.Time
}

func newSeverers() *severers {
	return &severers{counts: map[string]counted{}, more: map[string]int{}, orders: map[types.UID]*order{}}
}

// recorded adapts recorded reports to this run.
func (s *severers) recorded(put map[record.ObservationKey]record.Observation) map[record.ObservationKey]record.Observation {
	changed := map[record.ObservationKey]record.Observation{}
	for key, o := range put {
		if o.Connections == nil {
			continue
		}
		old, more := s.counts[key.Server], 0
		if old.Connections != nil && old.Incarnation == o.Incarnation {
			// A client that moves in this run and in the recording counts once.
			grown := *o.Connections - *old.Connections
			more = s.more[key.Server]
			switch {
			case more > 0 && grown > 0:
				more = max(0, more-grown)
			case more < 0 && grown < 0:
				more = min(0, more-grown)
			}
		}
		s.counts[key.Server], s.more[key.Server] = counted{key, o}, more
		if more != 0 {
			changed[key] = s.report(key.Server).Observation
		}
	}
	if len(changed) == 0 {
		return put
	}
	all := maps.Clone(put)
	maps.Copy(all, changed)
	return all
}

// report is the newest report about a server, with its connections in this run.
func (s *severers) report(server string) counted {
	c := s.counts[server]
	if c.Connections != nil {
		c.Connections = new(max(0, *c.Connections+s.more[server]))
	}
	return c
}

// follow starts to carry out the order in a Failover, changes the pace, or stops. before is the version of
// the Failover with the severer's last report, which the controller doesn't write.
func (s *severers) follow(now time.Time, fo, before *v1alpha1.Failover) {
	fo.Status.Severed = before.Status.Severed
	if c := meta.FindStatusCondition(before.Status.Conditions, v1alpha1.ConditionSevering); c != nil {
		meta.SetStatusCondition(&fo.Status.Conditions, *c)
	}
	if fo.Status.Sever == nil || failover.Finished(fo) {
		delete(s.orders, fo.UID)
		return
	}
	o := s.orders[fo.UID]
	if o == nil {
		o = &order{allowed: float64(fo.Status.Sever.FirstWave), since: now}
		s.orders[fo.UID] = o
	}
	o.SeverOrder = fo.Status.Sever
	s.next = timing.Earliest(s.next, now.Add(moveEvery))
}

// close closes the next connections, and returns what the severers report.
func (s *severers) close(now time.Time, api *fake.APIServer, directives map[string]record.Directive) (reports []core.Input) {
	s.next = time.Time{}
	for uid, o := range s.orders {
		fo := api.Failovers[uid]
		if fo == nil {
			delete(s.orders, uid)
			continue
		}
		s.next = now.Add(moveEvery)
		o.allowed += float64(cmp.Or(o.ClientsPerSecond, o.GentlePerSecond)) * now.Sub(o.since).Seconds()
		o.since = now
		server, keep := fo.Namespace+"/"+fo.Spec.Server, 0
		if fo.Spec.Keep != nil {
			keep = int(*fo.Spec.Keep)
		}
		c := s.report(server)
		if c.Connections == nil {
			continue
		}
		surplus := max(0, *c.Connections-keep)
		n := min(int(o.allowed)-o.closed, surplus)
		if n <= 0 && fo.Status.Severed != nil {
			continue
		}
		o.closed += n
		put := map[record.ObservationKey]record.Observation{}
		move := func(to string, some int) {
			s.more[to] += some
			if c := s.report(to); c.Connections != nil {
				put[c.by] = c.Observation
			}
		}
		move(server, -n)
		share(n, directives[server].Targets, move)

		made := fo.DeepCopy()
		made.Status.Severed = &v1alpha1.Severed{
			Node: o.Node, Port: max(1, int32(o.Port.IntValue())), // 0 would mean that the severer doesn't know the port yet
			Connections: int32(o.closed), Remaining: int32(*c.Connections - n),
		}
		says := metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonSevering}
		if n == surplus {
			says.Status, says.Reason = metav1.ConditionFalse, v1alpha1.ReasonNoSurplus
		}
		meta.SetStatusCondition(&made.Status.Conditions, says)
		reports = append(reports, core.Observations{Put: put},
			core.Object{Failover: api.Update(made)})
	}
	return reports
}
