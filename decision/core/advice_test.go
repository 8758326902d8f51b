package core_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func (w *restartCluster) setMode(mode v1alpha1.FailoverMode) {
	w.presence = w.presence.DeepCopy()
	w.presence.Spec.Servers.Failover.Mode = mode
	w.presence.Generation++
	w.apply(core.ObjectUpdate{Presence: w.presence})
}

// wantModesAndStates checks the Failovers in the order of their creation. Each is written as "mode:state".
func (w *restartCluster) wantModesAndStates(created []*v1alpha1.Failover, want ...string) {
	w.t.Helper()
	var got []string
	for _, fo := range created {
		got = append(got, fmt.Sprintf("%s:%s", fo.Spec.Mode, failover.ProcessingReason(w.API.Failovers[fo.UID])))
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("the Failovers are %v, want %v", got, want)
	}
}

func TestAFailoverSaysFromItsCreationWhetherItIsAdvice(t *testing.T) {
	const automatic, advise = v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise
	faults := map[string]func(*restartCluster){
		"a pod hangs":     func(w *restartCluster) { w.report(w.running[0], wire.ProbeHung) },
		"a process hangs": func(w *restartCluster) { w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker}) },
	}
	for _, c := range []struct {
		name string
		// The Presence has these modes at the fault, as soon as the first Failover exists, and 5 s later.
		atFault, atCreation, later v1alpha1.FailoverMode
		observesOnly               bool
		want                       []string
	}{
		{"in the mode Automatic", automatic, automatic, automatic, false, []string{"Automatic:Moving"}},
		{"in the mode Advise", advise, advise, advise, false, []string{"Advise:Advised"}},
		{"with observeOnly", automatic, automatic, automatic, true, []string{"Advise:Advised"}},
		{"advice never starts to move clients", advise, automatic, automatic, false, []string{"Advise:Advised", "Automatic:Moving"}},
		{"a new move never becomes advice", automatic, advise, advise, false, []string{"Automatic:Cancelled", "Advise:Advised"}},
		{"a running move never becomes advice", automatic, automatic, advise, false, []string{"Automatic:Cancelled", "Advise:Advised"}},
	} {
		for fault, begin := range faults {
			t.Run(fault+"/"+c.name, func(t *testing.T) {
				w := newSeveringCluster(t, 3, c.atFault)
				w.Config.Controller.ObserveOnly = c.observesOnly
				w.StartController()
				w.runFor(20 * time.Second)
				w.Intercept = func(e effect.Effect) bool { // the cluster hides deletions of directives
					if e, ok := e.(effect.DeleteDirective); ok {
						w.apply(core.DirectiveUpdate{Deleted: []string{e.Pod}})
					}
					return false
				}
				var created []*v1alpha1.Failover
				fake.On(w.Driver, func(_ effect.CreateFailover, r *effect.Result) {
					if created = append(created, r.Failover); len(created) == 1 {
						w.setMode(c.atCreation)
					}
				})
				begin(w)
				w.runFor(5 * time.Second)
				w.setMode(c.later)
				w.runFor(30 * time.Second)
				w.wantModesAndStates(created, c.want...)
			})
		}
	}
}

// Users create Failovers without a mode.
func TestThePresenceLimitsAFailoverThatOthersCreate(t *testing.T) {
	const automatic, advise = v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise
	for _, c := range []struct {
		ofPresence, ofFailover v1alpha1.FailoverMode
		reason                 v1alpha1.FailoverReason
		want                   string
		isAdviceAtFirst        bool
		isAdviceLater          bool
	}{
		{automatic, "", v1alpha1.FailoverOverloaded, ":Moving", true, false},
		{advise, "", v1alpha1.FailoverOverloaded, ":Advised", true, true},
		{advise, "", v1alpha1.FailoverDrain, ":Moving", false, false},
		{advise, automatic, v1alpha1.FailoverOverloaded, "Automatic:Cancelled", false, false},
		{automatic, advise, v1alpha1.FailoverOverloaded, "Advise:Advised", true, true},
	} {
		t.Run(fmt.Sprintf("%s %q in %s", c.reason, c.ofFailover, c.ofPresence), func(t *testing.T) {
			w := newSeveringCluster(t, 3, c.ofPresence)
			w.report(w.running[0], wire.ProbeHung)
			fo := w.API.Create(w.now, &v1alpha1.Failover{
				ObjectMeta: shopObject("mine"),
				Spec:       v1alpha1.FailoverSpec{Presence: "app", Server: "app-0", Reason: c.reason, Mode: c.ofFailover},
			})
			w.apply(core.ObjectUpdate{Failover: fo})
			w.runFor(5 * time.Second)
			w.wantModesAndStates([]*v1alpha1.Failover{fo}, c.want)
			if atFirst, later := fo.IsAdvice(), w.API.Failovers[fo.UID].IsAdvice(); atFirst != c.isAdviceAtFirst || later != c.isAdviceLater {
				t.Errorf("IsAdvice is %t and then %t, want %t and %t", atFirst, later, c.isAdviceAtFirst, c.isAdviceLater)
			}
		})
	}
}
