package e2e

import "testing"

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
		s.injectFault(t.SkipNow, repair) // SkipNow ends the test, like a failure in the middle of the fault.
	})
	if repairs != 2 {
		t.Errorf("after a failure, the fault was repaired %d times", repairs-1)
	}
}
