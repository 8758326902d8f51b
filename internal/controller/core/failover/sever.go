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
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// unmoved is how long a server may ignore its directive before the severer closes its
	// connections. At a low rate it is the time in which unmovedClients would move.
	unmoved        = 500 * time.Millisecond
	unmovedClients = 3
	// proxiesFollow is the same for a service, which never obeys: the time for proxies to stop routing to it.
	proxiesFollow = 250 * time.Millisecond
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
	// NodeFailed tells that the server's node has failed. If it returns, its severer must find no order.
	NodeFailed bool
	// Restarts tells that a server that stays Overloaded is evicted after its Failover has ended.
	Restarts bool
}

// Progresses tells whether the severer reports that the server of a Failover finishes requests.
func Progresses(fo *v1alpha1.Failover) bool {
	c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering)
	return c != nil && c.Reason == v1alpha1.ReasonServerProgresses
}

// slowFor is how long a server that gives signs of life keeps all its connections.
func (s Severing) slowFor() time.Duration { return slowFactor * max(s.After, time.Second) }

// closeAt returns from when the severer may close all connections, and for how long the kernel must have
// shown no progress then. A server that answers probes late or with errors gets more time. Its handlers
// may still be stuck.
func (s Step) closeAt(f Facts) (at time.Time, quiet time.Duration) {
	if f.Sever.Stalled.IsZero() {
		return s.Memory.Began.Add(f.Sever.slowFor()), f.Sever.slowFor()
	}
	return f.Sever.Stalled.Add(f.Sever.After + verdict.PauseTolerance), f.Sever.After
}

// spares tells whether Rollcall leaves connections open on purpose, so that the Failover must not time
// out. A slow server that is to be restarted has only the usual time.
func (s Step) spares(f Facts) bool {
	closeAt, _ := s.closeAt(f)
	return s.Status.Sever != nil && (f.Now.Before(closeAt) || f.Sever.Progresses && !f.Sever.Restarts)
}

// sever gives the severer an order while all of this is true:
//   - The Presence allows it.
//   - Current evidence proves that the server has failed.
//   - Its directive is in etcd, and the Failover isn't paused.
//   - No Service routes to it any more, and its node works.
//   - It has ignored its directive for a while.
//
// For a service, the order may only be to watch: see withPatience.
func (s Step) sever(fo *v1alpha1.Failover, f Facts) Step {
	if d := f.Server.Record.Drain; d != nil && d.Failover == fo.Namespace+"/"+fo.Name && d.Redirected > s.Memory.Told {
		s.Memory.Told, s.Memory.Acted = d.Redirected, f.Now
	}
	own := f.directs(fo)
	rate := s.Memory.Pace.Rate
	if s.Memory.Pace.AdjustedAt.IsZero() && own {
		rate = f.Directive.Rate // another leader wrote it
	}
	may := f.Sever.Policy.Severs() && f.Sever.Node != "" && f.Sever.PodUID != "" && f.Sever.Out && !f.Sever.NodeFailed &&
		Drains(fo) && f.Proven && f.State.IsFailed() && own && rate > 0 &&
		(f.Service == nil || f.Server.Record.Incarnation == s.Memory.Incarnation)
	if !may {
		s.Status.Sever = nil
		return s
	}
	begin := s.Memory.Put.Add(proxiesFollow)
	if f.Service == nil {
		patience := max(unmoved, time.Duration(unmovedClients/rate*float64(time.Second)))
		begin = timing.Latest(timing.Latest(s.Memory.Put, s.Memory.Acted).Add(patience), s.Memory.Began.Add(f.Sever.After))
	}
	if wait := begin.Sub(f.Now); wait > 0 {
		s.Status.Sever = nil
		s.After = min(s.After, wait)
		return s
	}
	if p := f.Sever.Policy.ClientsPerSecond; p != nil {
		rate = min(rate, float64(*p))
	}
	order := v1alpha1.SeverOrder{ClientsPerSecond: int32(max(1, math.Round(rate))), FirstWave: int32(f.Directive.FirstWaveSize)}
	if f.Service != nil {
		return s.withPatience(fo, f, order)
	}
	return s.order(f, order)
}

// withPatience limits an order, because closing a connection destroys its requests. All connections are
// closed only after closeAt, and while the severer sees no progress either. A server that stays slow
// loses its long-lived connections gently.
func (s Step) withPatience(fo *v1alpha1.Failover, f Facts, order v1alpha1.SeverOrder) Step {
	closeAt, quiet := s.closeAt(f)
	if !f.Sever.ByMetrics {
		order.After = &metav1.Duration{Duration: quiet}
	}
	if !f.Now.Before(s.Memory.Began.Add(f.Sever.slowFor())) {
		order.GentlePerSecond = min(order.ClientsPerSecond, int32(max(1, float64(s.Memory.Clients)/gentleFor.Seconds())))
	}
	message := movingMessage
	if wait := closeAt.Sub(f.Now); wait > 0 {
		order.ClientsPerSecond, order.FirstWave, s.After = 0, 0, min(s.After, wait)
		message = fmt.Sprintf("The server is out of service. Rollcall closes its connections if it makes no progress for %v.", quiet)
	}
	if f.Sever.Progresses {
		message = fmt.Sprintf("The server is out of service, but finishes requests. Rollcall moves its long-lived connections if it stays slow for %v.", f.Sever.slowFor())
	}
	s.state(fo, f, v1alpha1.ReasonMoving, message)
	return s.order(f, order)
}

// order renews the order to the severer. The caller sets its pace.
func (s Step) order(f Facts, order v1alpha1.SeverOrder) Step {
	order.Installation, order.Node, order.PodUID = f.Sever.Installation, f.Sever.Node, f.Sever.PodUID
	order.Port, order.Divert = f.Sever.Port, f.Sever.Divert
	if last := s.Status.Sever; last != nil && f.Now.Sub(last.RenewedAt.Time) < renewSever && !last.RenewedAt.After(f.Now) {
		order.RenewedAt = last.RenewedAt
	} else {
		order.RenewedAt = cluster.APIMicroTime(f.Now)
	}
	s.Status.Sever = &order
	s.After = min(s.After, order.RenewedAt.Add(renewSever).Sub(f.Now))
	return s
}
