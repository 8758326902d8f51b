package core_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Pauses and directives have separate watches, so the controller can see them in either order.
func TestADirectiveThatArrivesAfterThePauseIsDeleted(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAutomatic)
	var written core.DirectiveUpdate
	deletions := 0
	w.Intercept = func(e effect.Effect) bool {
		switch e := e.(type) {
		case effect.PutDirective:
			written.Put = map[string]record.Directive{e.Pod: e.Directive}
			return true
		case effect.DeleteDirective:
			deletions++
		}
		return false
	}
	w.report(w.running[0], wire.ProbeHung)
	for i := 0; written.Put == nil && i < 100; i++ {
		w.runFor(250 * time.Millisecond)
	}
	w.apply(core.FailoverPauseUpdate{Put: map[string]record.FailoverPause{"": {PausedBy: "a test"}}})
	w.runFor(time.Second)
	w.wantFailover(v1alpha1.ReasonCancelled, "paused")

	deletions = 0
	w.apply(written)
	w.runFor(time.Second)
	if deletions != 1 {
		t.Errorf("the directive was deleted %d times, want once", deletions)
	}
}
