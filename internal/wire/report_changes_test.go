package wire

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire/wiretest"
)

// checkComparison fails unless differs notices a small change of each field, except of the ignored ones.
func checkComparison[T any](t *testing.T, base T, differs func(a, b T) bool, ignored ...string) {
	t.Helper()
	changed, changedAgain := wiretest.ChangeEachField(t, base), wiretest.ChangeEachField(t, base)
	for field, value := range changed {
		switch isCompared, isIgnored := differs(base, value), slices.Contains(ignored, field); {
		case !isCompared && !isIgnored:
			t.Errorf("%s is neither compared nor listed as ignored", field)
		case isCompared && isIgnored:
			t.Errorf("%s is compared, but listed as ignored", field)
		}
		if differs(value, changedAgain[field]) {
			t.Errorf("equal values of %s count as a change: don't compare pointers or times with ==", field)
		}
	}
	for _, field := range ignored {
		if _, exists := changed[field]; !exists {
			t.Errorf("%s is listed as ignored, but doesn't exist", field)
		}
	}
}

func TestEachFieldOfAnObservationIsComparedOrIgnored(t *testing.T) {
	const limit = 500 * time.Millisecond
	needsReport := func(a, b Observation) bool { return ObservationNeedsReport(a, b, limit) }
	alwaysIgnored := []string{"PodHasAnswered", "Pressure.Detail", "CannotCloseConnections", "CannotCloseDetail", "AreClientsMovable", "Callers"}
	for _, c := range []struct {
		name        string
		base        Observation
		differs     func(a, b Observation) bool
		alsoIgnored []string
	}{
		{"findings leave out times and the detail", Observation{}, FindingsDiffer, []string{"Since", "AnswerTimeMicros", "QueueDelayMicros", "Detail"}},
		{"findings include the number of connections", Observation{Connections: new(int)}, FindingsDiffer, []string{"Since", "AnswerTimeMicros", "QueueDelayMicros", "Detail"}},
		{"an observer ignores small changes of times", Observation{Result: ProbeOK}, needsReport, []string{"Since", "AnswerTimeMicros", "QueueDelayMicros", "Detail"}},
		{
			"an observer reports times that reach a limit",
			Observation{Result: ProbeOK, AnswerTimeMicros: limit.Microseconds()/2 - 1, QueueDelayMicros: limit.Microseconds() - 1}, needsReport, []string{"Since", "Detail"},
		},
		{"an observer reports why it can't probe", Observation{Result: ProbeMisconfigured}, needsReport, []string{"Since", "AnswerTimeMicros", "QueueDelayMicros"}},
		{"the store compares times exactly", Observation{Result: ProbeOK}, ObservationNeedsWrite, []string{"Detail"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			checkComparison(t, c.base, c.differs, slices.Concat(alwaysIgnored, c.alsoIgnored)...)
		})
	}
}

func TestEachFieldOfASuspicionIsComparedOrIgnored(t *testing.T) {
	t.Run("by an observer", func(t *testing.T) { checkComparison(t, Suspicion{}, SuspicionNeedsReport, "Since", "Detail") })
	t.Run("by the store", func(t *testing.T) { checkComparison(t, Suspicion{}, SuspicionNeedsWrite, "Detail") })
}

func TestComparingObservationsAllocatesNothing(t *testing.T) {
	a, b := Observation{Result: ProbeOK, Connections: new(int)}, Observation{Result: ProbeOK, Connections: new(int)}
	allocations := testing.AllocsPerRun(10, func() {
		if ObservationNeedsReport(a, b, time.Second) || ObservationNeedsWrite(a, b) {
			t.Error("equal observations differ")
		}
	})
	if allocations > 0 {
		t.Errorf("got %v allocations, want none", allocations)
	}
}
