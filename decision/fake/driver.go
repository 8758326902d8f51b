package fake

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Driver runs a core in a test, and carries out its effects at once. It stores etcd's records and the Failovers.
// Any other effect succeeds and changes nothing, unless the test gives it a handler with On.
type Driver struct {
	Config DriverConfig
	API    *APIServer
	// Inputs are the inputs that a new controller needs, apart from the Failovers in API.
	Inputs []core.Input
	// Term is the term in which the last controller has started.
	Term int64
	// StoreDownSince is zero while etcd answers.
	StoreDownSince time.Time
	// Intercept sees each effect first, and may be nil. If it returns true, the effect succeeds, and no watch shows it.
	Intercept func(effect.Effect) bool

	etcd     *Etcd
	handlers map[reflect.Type]func(effect.Effect, *effect.Result)
	hidden   map[reflect.Type]bool
}

// DriverConfig configures a Driver.
type DriverConfig struct {
	// Core and Now point to variables of the test. Both the test and the Driver replace the core, and advance the time.
	Core **core.Core
	Now  *time.Time
	// Controller configures each controller that starts.
	Controller core.Config
	// Servers are the heartbeat servers that etcd lists at the beginning.
	Servers map[string]record.Server
	// Tick is the step in which RunFor advances the time. BeforeTick is called before each step, and may be nil.
	Tick       time.Duration
	BeforeTick func()
	// OnInput is called with each input of the core, and may be nil.
	OnInput func(core.Input)
	// ForgetsInputs saves memory in a test that never starts a second controller.
	ForgetsInputs bool
}

// NewDriver returns a Driver with a controller that leads, and has read etcd.
func NewDriver(cfg DriverConfig) *Driver {
	d := &Driver{
		Config: cfg, API: NewAPIServer(), etcd: NewEtcd(),
		handlers: map[reflect.Type]func(effect.Effect, *effect.Result){}, hidden: map[reflect.Type]bool{},
		Inputs: []core.Input{
			core.ServerUpdate{Reset: true, Put: cfg.Servers}, core.AgentSessionUpdate{Reset: true}, core.ObservationUpdate{Reset: true},
			core.SuspicionUpdate{Reset: true}, core.DirectiveUpdate{Reset: true}, core.FailoverPauseUpdate{Reset: true},
			core.FallbackAssignmentUpdate{Reset: true}, core.PendingFailbackUpdate{Reset: true}, core.FlapPenaltyUpdate{Reset: true},
		},
	}
	d.StartController()
	return d
}

// On sets the handler for the effects of type E. It runs after the Driver has changed etcd and the Failovers. It may
// apply inputs, and change the result before the core receives it.
func On[E effect.Effect](d *Driver, handle func(E, *effect.Result)) {
	d.handlers[reflect.TypeFor[E]()] = func(e effect.Effect, r *effect.Result) { handle(e.(E), r) }
}

// Hide lets the effects of type E succeed, although no watch shows them.
func Hide[E effect.Effect](d *Driver) { d.hidden[reflect.TypeFor[E]()] = true }

// StartController replaces the controller by one that leads in the next term. It knows only what etcd and the API
// server store.
func (d *Driver) StartController() {
	*d.Config.Core = core.New(d.Config.Controller, *d.Config.Now)
	d.Term++
	for _, in := range d.Inputs {
		d.deliver(in)
	}
	d.deliver(core.LeadershipChange{Term: d.Term})
	for _, uid := range slices.Sorted(maps.Keys(d.API.Failovers)) {
		d.deliver(core.ObjectUpdate{Failover: d.API.Failovers[uid]})
	}
}

// Apply gives inputs to the core.
func (d *Driver) Apply(inputs ...core.Input) {
	for _, in := range inputs {
		if !d.Config.ForgetsInputs && isForNextController(in) {
			d.Inputs = append(d.Inputs, in)
		}
		d.deliver(in)
	}
}

func isForNextController(in core.Input) bool {
	switch in := in.(type) {
	case core.EffectDone, core.LeaseUpdate: // they answer the requests of one controller
		return false
	case core.ObjectUpdate:
		return in.Failover == nil
	}
	return true
}

func (d *Driver) deliver(in core.Input) {
	(*d.Config.Core).Apply(*d.Config.Now, in)
	if d.Config.OnInput != nil {
		d.Config.OnInput(in)
	}
}

// RunFor lets time pass, and carries out the decisions that are due.
func (d *Driver) RunFor(duration time.Duration) {
	now := d.Config.Now
	for end := now.Add(duration); now.Before(end); *now = now.Add(d.Config.Tick) {
		if d.Config.BeforeTick != nil {
			d.Config.BeforeTick()
		}
		if c := *d.Config.Core; !c.NextDecisionAt().After(*now) {
			storeUnavailableFor := now.Sub(cmp.Or(d.StoreDownSince, *now))
			d.Execute(c.Decide(*now, storeUnavailableFor).EffectsToStart...)
		}
	}
}

// Execute carries out effects. The core receives their results, and the changes that watches would show.
func (d *Driver) Execute(effects ...effect.Effect) {
	for _, e := range effects {
		r := effect.Result{Request: effect.Envelope{Effect: e}, Confirmed: true}
		isIntercepted := d.Intercept != nil && d.Intercept(e)
		if !isIntercepted && !d.hidden[reflect.TypeOf(e)] {
			d.carryOut(e, &r)
		}
		switch e.(type) {
		case effect.Event, effect.StateChanged:
			continue // they have no result
		}
		d.Apply(core.EffectDone{Result: r})
		if r.Failover != nil {
			d.Apply(core.ObjectUpdate{Failover: r.Failover})
		}
	}
}

func (d *Driver) carryOut(e effect.Effect, r *effect.Result) {
	d.Apply(d.etcd.Apply(*d.Config.Now, e)...)
	switch e := e.(type) {
	case effect.CreateFailover:
		r.Failover = d.API.Create(*d.Config.Now, e.Failover)
	case effect.WriteFailoverStatus:
		r.Failover = d.API.UpdateAsController(e.Failover)
	}
	if handle := d.handlers[reflect.TypeOf(e)]; handle != nil {
		handle(e, r)
	}
}
