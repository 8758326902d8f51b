package sampler

import (
	"testing"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestMemberStatesAreThoseThatTheControllerWrites(t *testing.T) {
	for got, want := range map[verdict.State]verdict.State{stateUnknown: verdict.Unknown, stateSuspect: verdict.Suspect, stateOverloaded: verdict.Overloaded} {
		if got != want {
			t.Errorf("the sampler looks for the state %q, but the controller writes %q", got, want)
		}
	}
}
