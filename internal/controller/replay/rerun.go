package replay

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/fake"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// latency is how long etcd and the Kubernetes API take to carry out an effect.
	latency = 10 * time.Millisecond
	// gap is the shortest time between two decisions. A controller's is shorter, but hundreds of failures at once
	// would take long to replay.
	gap = 50 * time.Millisecond
	// clockSet is the shortest gap in the recording that means that somebody has set the controller's clock.
	// Controllers decide at least every second.
	clockSet = time.Hour
	// leadingTerm is the term of a recorded controller that didn't lead at the beginning.
	leadingTerm = 1
)

// rerun runs a controller with other settings. This controller decides differently from the recorded one, so
// the recorded results don't fit. rerun takes only the evidence from the recording, and stand-ins carry out
// the effects.
type rerun struct {
	core   *core.Core
	tell   *teller
	pace   *pace
	change func(*v1alpha1.Presence) error
	now    time.Time

	etcd     *fake.Etcd
	api      *fake.APIServer
	objects  objects
	slices   endpoints
	sweeps   sweeps
	clients  *clients
	severers *severers
	reports  []report                 // what observers would have reported about the servers in limits
	limits   map[string]limits        // for servers whose observers would have reported something else
	answers  map[string]effect.Result // recorded answers to questions, by key
	last     *judge.Result
	decided  bool // the recorded controller has decided something
	away     absence
	effects  []*job // in progress, in the order in which they end
}

// job is an effect that hasn't ended yet.
type job struct {
	of effect.Effect
	at time.Time // when it ends
	// stopped is true if the effect isn't needed any more. Then it changes nothing.
	stopped bool
}

// Play runs the recorded controller with other settings, and returns what would have happened. Before that,
// it calls change to change the settings of each Presence. An error of change ends the replay.
//
// With other settings, the controller decides differently, so clients move at other times. The story has
// estimates of these times.
func (r *Recording) Play(change func(*v1alpha1.Presence) error) (*Story, error) {
	decider := r.core.Copy()
	s, err := r.settings(change)
	if err != nil {
		return nil, err
	}
	reports, unsure := r.reports(s.limits)
	s.measured(unsure)
	x := &rerun{
		core: decider, tell: newTeller(r.began), pace: newPace(r.began), change: s.change, now: r.began, reports: reports, limits: s.limits,
		etcd: fake.NewEtcd(), api: fake.NewAPIServer(), objects: newObjects(), clients: newClients(), severers: newSeverers(), answers: r.answers(),
		slices: newEndpoints(decider.Installation()), sweeps: r.sweeps(),
	}
	decider.Abandon()
	for _, in := range decider.Known() {
		if o, ok := in.(core.Observations); ok {
			x.severers.recorded(o.Put)
			continue
		}
		in, err := x.evidence(in)
		if err != nil {
			return nil, err
		}
		if o, ok := in.(core.Object); ok && o.Presence != nil { // the core knows everything else
			decider.Take(x.now, in)
		}
	}
	if !decider.Leads() { // with other settings, it leads all the time
		decider.Take(x.now, core.Lead{Term: leadingTerm})
	}
	for _, e := range r.entries {
		if e.At.Sub(x.now) < clockSet {
			x.until(e.At)
		}
		x.now = e.At
		if e.Input == nil {
			x.away, x.decided = absence{e.StoreAway, e.At}, true
			continue
		}
		in, err := x.evidence(e.Input)
		if err != nil {
			return nil, err
		}
		if in != nil {
			if x.pace.take(e.At, in) {
				x.decide()
			}
			decider.Take(e.At, in)
		}
	}
	x.until(r.end())
	story := x.tell.end(r.end(), r.missing)
	story.Unsure = s.unsure
	return story, nil
}

// answers are the recorded answers to questions about the cluster. They don't depend on settings.
func (r *Recording) answers() map[string]effect.Result {
	all := map[string]effect.Result{}
	for _, e := range r.entries {
		done, ok := e.Input.(core.Done)
		if !ok {
			continue
		}
		switch done.Effect.Effect.(type) {
		case effect.CheckPermission, effect.TestAdmission, effect.ReadWorkloadSelector:
			all[done.Effect.Key()] = done.Result
		}
	}
	return all
}

// until lets time pass: effects end, clients move, and the core decides whenever it wants to.
func (x *rerun) until(end time.Time) {
	for {
		next := timing.Earliest(timing.Latest(x.pace.next(x.core.Due()), x.pace.decided.Add(gap)), x.clients.next, x.severers.next)
		if len(x.effects) > 0 {
			next = timing.Earliest(next, x.effects[0].at)
		}
		if len(x.reports) > 0 {
			next = timing.Earliest(next, x.reports[0].at)
		}
		next = timing.Latest(next, x.now) // next is earlier if somebody has set the clock
		if !next.Before(end) {
			return
		}
		x.now = next
		switch {
		case len(x.reports) > 0 && !x.reports[0].at.After(next):
			r := x.reports[0]
			x.reports = x.reports[1:]
			in := core.Observations{
				Put: x.severers.recorded(map[record.ObservationKey]record.Observation{r.key: r.Observation}),
			}
			if x.pace.take(next, in) {
				x.decide()
			}
			x.core.Take(next, in)
		case len(x.effects) > 0 && !x.effects[0].at.After(next):
			e := x.effects[0]
			x.effects = x.effects[1:]
			x.finish(e)
		case !x.clients.next.IsZero() && !x.clients.next.After(next):
			x.take(x.clients.move(next, x.last))
		case !x.severers.next.IsZero() && !x.severers.next.After(next):
			x.take(x.severers.close(next, x.api, x.etcd.Directives))
		default:
			x.decide()
		}
	}
}

func (x *rerun) take(all []core.Input) {
	for _, in := range all {
		x.core.Take(x.now, in)
	}
}

func (x *rerun) decide() {
	d := x.core.Decide(x.now, x.away.at(x.now))
	x.last = d.Result
	x.pace.did(x.now, d, x.tell.decided(d))
	if len(d.Stop) > 0 {
		for _, e := range x.effects {
			e.stopped = e.stopped || slices.Contains(d.Stop, e.of.Key())
		}
	}
	for _, of := range d.Start {
		switch of.(type) {
		case effect.Event, effect.StateChanged:
			continue // these effects only inform people
		}
		x.effects = append(x.effects, &job{of: of, at: x.now.Add(latency)})
	}
}

// finish carries out an effect, and tells the core.
func (x *rerun) finish(e *job) {
	r := effect.Result{Error: "it isn't needed any more"}
	if !e.stopped {
		r = x.carryOut(e.of)
	}
	r.Effect = effect.Envelope{Effect: e.of}
	x.core.Take(x.now, core.Done{Result: r})
}

func (x *rerun) carryOut(of effect.Effect) (r effect.Result) {
	x.take(x.etcd.Apply(x.now, of))
	switch of := of.(type) {
	case effect.CreateFailover:
		r.Failover = x.api.Create(x.now, of.Failover)
		x.take([]core.Input{core.Object{Failover: r.Failover}})
	case effect.WriteFailoverStatus:
		before := x.api.Failovers[of.Failover.UID]
		if r.Failover = x.api.Update(of.Failover); r.Failover == nil {
			return effect.Result{Error: "the Failover doesn't exist", Permanent: true}
		}
		if x.isService(r.Failover.Namespace + "/" + r.Failover.Spec.Server) {
			x.severers.follow(x.now, r.Failover, before)
		}
		x.take([]core.Input{core.Object{Failover: r.Failover}})
		x.take(x.sweeps.follow(r.Failover, x.last))
	case effect.DeleteFailover:
		if fo := x.api.Delete(of.UID); fo != nil {
			x.take([]core.Input{core.Object{Failover: fo, Deleted: true}})
		}
	case effect.PutDirective:
		if !x.isService(of.Server) {
			x.clients.direct(x.now, of, x.last)
		}
	case effect.DeleteDirective:
		x.clients.stop(of.Server)
	case effect.CountSessions:
		r.SessionCount = x.clients.on(of.Server, of.Incarnation)
	case effect.SetOutOfService:
		x.take(x.slices.do(of))
	case effect.CheckPermission, effect.TestAdmission:
		if answer, known := x.answers[of.Key()]; known {
			return answer
		}
		r.Confirmed = true
	case effect.ReadWorkloadSelector:
		return x.answers[of.Key()]
	default:
		r.ResourceVersion, r.Confirmed = x.objects.do(x.now, of, x.take)
	}
	return r
}

// isService tells whether a server isn't a heartbeat server, so that only severers can move its clients.
func (x *rerun) isService(server string) bool { return x.last.Servers[server].IsService }

// evidence returns an input from the recording as the core should see it. It returns nil for what is different in this
// run, such as the results of effects.
func (x *rerun) evidence(in core.Input) (core.Input, error) {
	switch is := in.(type) {
	case core.Done, core.Lead:
		return nil, nil
	case core.Observations:
		if len(x.limits) > 0 { // x.reports replaces the observations of these servers
			is.Put = maps.Clone(is.Put)
			maps.DeleteFunc(is.Put, func(key record.ObservationKey, _ record.Observation) bool {
				_, other := x.limits[key.Server]
				return other
			})
		}
		is.Put = x.severers.recorded(is.Put)
		return is, nil
	case core.Suspicions:
		return withoutSweeps(is), nil
	case core.Servers:
		return x.clients.recorded(is), nil
	case core.Directives, core.Due, core.Penalties, core.Assignments:
		if x.decided {
			return nil, nil
		}
		x.etcd.AddExisting(in)
	case core.Slice:
		return x.slices.recorded(is, !x.decided), nil
	case core.Object:
		switch {
		case is.Failover != nil:
			return x.failover(is), nil
		case is.Presence != nil && !is.Deleted:
			is.Presence = is.Presence.DeepCopy()
			if err := x.change(is.Presence); err != nil {
				return nil, err
			}
			is.Presence.Generation++ // otherwise the core doesn't look at the spec again
		}
		return x.objects.recorded(is), nil
	}
	return in, nil
}

// failover takes over the Failovers that existed at the beginning, and those that people create and delete.
func (x *rerun) failover(is core.Object) core.Input {
	fo, known := is.Failover, x.api.Failovers[is.Failover.UID] != nil
	switch {
	case is.Deleted && known:
		return core.Object{Failover: x.api.Delete(fo.UID), Deleted: true}
	case is.Deleted, known, x.decided && fo.Spec.Reason != v1alpha1.FailoverDrain:
		return nil
	case x.decided:
		fo = fo.DeepCopy()
		fo.Status = v1alpha1.FailoverStatus{}
	}
	x.api.AddExisting(fo)
	return core.Object{Failover: fo}
}
