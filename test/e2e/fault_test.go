package e2e

import (
	"runtime"
	"sync"
	"testing"
)

func TestFaultIsRepairedExactlyOnce(t *testing.T) {
	repairs := 0
	repair := func() { repairs++ }
	t.Run("by the test", func(t *testing.T) {
		s := &faultScenario{t: t}
		s.injectFault(func() {}, repair)()
	})
	if repairs != 1 {
		t.Errorf("the fault was repaired %d times", repairs)
	}
	t.Run("after the test has failed", func(t *testing.T) {
		s := &faultScenario{t: t}
		var steps sync.WaitGroup
		steps.Go(func() { s.injectFault(runtime.Goexit, repair) }) // as t.Fatal does in the middle of the fault
		steps.Wait()
	})
	if repairs != 2 {
		t.Errorf("after a failure, the fault was repaired %d times", repairs-1)
	}
}
