package failover

import (
	"fmt"
	"math"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/control/cluster"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/verdict"
)

const (
	// unmoved is how long a server may ignore its directive before the severer closes its
	// connections. At a low rate it is the time in which unmovedClients would move.
	unmoved        = 500 * time.Millisecond
	unmovedClients = 3
	// renewSever is how often the order to the severer is renewed. An order expires after
	// v1alpha1.SeverOrderGood.
	renewSever = v1alpha1.SeverOrderGood / 3
	// A server that makes progress keeps all connections until it has been out of service for slowFactor
	// times sever.after. Then it loses its long-lived ones, at a pace that would take gentleFor for all.
	slowFactor, gentleFor = 3, 10 * time.Second
)

// Severing is what an order to the severer contains. If it is empty, the severer gets no
// order.
type Severing struct {
	Policy v1alpha1.SeverPolicy
	// Installation is the namespace of this installation.
	Installation string
	// Port is the port that clients use. Node and PodUID are those of the server's pod.
	Port   intstr.IntOrString
	Node   string
	PodUID types.UID
	// Divert is how the pod is taken out of service. Empty means by its label.
	Divert v1alpha1.DivertMode
	// Out tells that no Service routes to the pod, or that none will in a moment.
	Out bool
	// After is how long the server may make no progress before its connections are closed. Stalled is
	// since when it has answered no probe, and zero if it does.
	After   time.Duration
	Stalled time.Time
	// ByMetrics tells that the server's own metrics show no progress. They know more than its kernel.
	ByMetrics bool
	// Progresses tells that the severer sees the server finish requests.
	Progresses bool
	// Restarts tells that a server that stays Overloaded is evicted after its Failover has ended.
	Restarts bool
}

// Progresses tells whether the severer reports that the server of a Failover finishes requests.
func Progresses(fo *v1alpha1.Failover) bool {
	c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering)
	return c != nil && c.Reason == v1alpha1.ReasonServerProgresses
}

// closeAt returns when a server has stalled for too long. It is zero if the server answers probes.
func (s Severing) closeAt() time.Time {
	if s.Stalled.IsZero() {
		return time.Time{}
	}
	return s.Stalled.Add(s.After + verdict.PauseTolerance)
}

// spares tells whether Rollcall leaves connections open on purpose, so that the Failover must not time
// out. A slow server that is to be restarted has only the usual time.
func (f Facts) spares() bool {
	slow := f.Sever.Stalled.IsZero() || f.Sever.Progresses
	return f.Now.Before(f.Sever.closeAt()) || slow && !f.Sever.Restarts && f.Severed != nil
}

// sever gives the severer an order while all of this is true:
//   - The Presence allows it.
//   - Current evidence proves that the server has failed.
//   - Its directive is in etcd, and the Failover isn't paused.
//   - No Service routes to it any more.
//   - It has ignored its directive for a while.
//
// For a service, the order may only be to watch: see withPatience.
func (s Step) sever(fo *v1alpha1.Failover, f Facts) Step {
	if d := f.Server.Record.Drain; d != nil && d.Failover == fo.Namespace+"/"+fo.Name && d.Told > s.Memory.Told {
		s.Memory.Told, s.Memory.Acted = d.Told, f.Now
	}
	own := f.directs(fo)
	rate := s.Memory.Pace.Rate
	if s.Memory.Pace.At.IsZero() && own {
		rate = f.Directive.Rate // another leader wrote it
	}
	may := f.Sever.Policy.Severs() && f.Sever.Node != "" && f.Sever.PodUID != "" && f.Sever.Out &&
		Drains(fo) && f.Proven && f.State.Bad() && own && rate > 0 &&
		(f.Service == nil || f.Server.Record.Incarnation == s.Memory.Incarnation)
	if !may {
		s.Status.Sever = nil
		return s
	}
	patience := max(unmoved, time.Duration(unmovedClients/rate*float64(time.Second)))
	begin := timing.Latest(s.Memory.Put, s.Memory.Acted).Add(patience)
	if f.Service == nil {
		begin = timing.Latest(begin, s.Memory.Began.Add(f.Sever.After))
	}
	if wait := begin.Sub(f.Now); wait > 0 {
		s.Status.Sever = nil
		s.After = min(s.After, wait)
		return s
	}
	if p := f.Sever.Policy.ClientsPerSecond; p != nil {
		rate = min(rate, float64(*p))
	}
	order := v1alpha1.SeverOrder{ClientsPerSecond: int32(max(1, math.Round(rate))), FirstWave: int32(f.Directive.FirstWave)}
	if f.Service != nil {
		return s.withPatience(fo, f, order)
	}
	return s.order(f, order)
}

// withPatience limits an order, because closing a connection destroys its requests. All connections are
// closed only after the server has stalled for sever.after, and while the severer sees no progress either.
// A server that stays slow loses its long-lived connections gently.
func (s Step) withPatience(fo *v1alpha1.Failover, f Facts, order v1alpha1.SeverOrder) Step {
	closeAt, gentleAt := f.Sever.closeAt(), s.Memory.Began.Add(slowFactor*f.Sever.After)
	if !f.Sever.ByMetrics {
		order.After = &metav1.Duration{Duration: f.Sever.After}
	}
	if !f.Now.Before(gentleAt) {
		order.GentlePerSecond = min(order.ClientsPerSecond, int32(max(1, float64(s.Memory.Clients)/gentleFor.Seconds())))
	}
	waits := closeAt.IsZero() || f.Now.Before(closeAt)
	if waits {
		order.ClientsPerSecond, order.FirstWave = 0, 0
	}
	if wait := closeAt.Sub(f.Now); wait > 0 {
		s.After = min(s.After, wait)
	}
	message := movingMessage
	switch {
	case closeAt.IsZero() || f.Sever.Progresses:
		message = fmt.Sprintf("The server is out of service, but finishes requests. Rollcall moves its long-lived connections if it stays slow for %v.", slowFactor*f.Sever.After)
	case waits:
		message = fmt.Sprintf("The server is out of service. Rollcall closes its connections if it makes no progress for %v.", f.Sever.After)
	}
	s.state(fo, f, metav1.ConditionTrue, metav1.ConditionUnknown, v1alpha1.ReasonMoving, message)
	return s.order(f, order)
}

// order renews the order to the severer. The caller sets its pace.
func (s Step) order(f Facts, order v1alpha1.SeverOrder) Step {
	order.Installation, order.Node, order.PodUID = f.Sever.Installation, f.Sever.Node, f.Sever.PodUID
	order.Port, order.Divert = f.Sever.Port, f.Sever.Divert
	if last := s.Status.Sever; last != nil && f.Now.Sub(last.RenewedAt.Time) < renewSever && !last.RenewedAt.After(f.Now) {
		order.RenewedAt = last.RenewedAt
	} else {
		order.RenewedAt = cluster.MicroTime(f.Now)
	}
	s.Status.Sever = &order
	s.After = min(s.After, order.RenewedAt.Add(renewSever).Sub(f.Now))
	return s
}
