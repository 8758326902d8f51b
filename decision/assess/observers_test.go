package assess

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestRestartedObserverKeepsAnsweredState(t *testing.T) {
	e := &New(Config{}, time.Time{}).observers
	isAnswered := func(incarnation string, result wire.ProbeResult) bool {
		o := verdict.Observation{Observer: verdict.Observer{Name: "node-1"}, Result: string(result)}
		return e.markAnswered("shop/web-0", incarnation, []verdict.Observation{o})[0].PodHasAnswered
	}
	for _, c := range []struct {
		name, incarnation string
		result            wire.ProbeResult
		want              bool
	}{
		{"the observer never got an answer", "a", wire.ProbeHung, false},
		{"the observer gets answers", "a", wire.ProbeOK, true},
		{"the observer got an answer before it restarted", "a", wire.ProbeHung, true},
		{"another pod has the name", "b", wire.ProbeHung, false},
	} {
		if got := isAnswered(c.incarnation, c.result); got != c.want {
			t.Errorf("%s: got answered %v", c.name, got)
		}
	}
}
