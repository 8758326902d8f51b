package sever

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestFailoversOfOtherNodesNeedNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const failovers = 3333
		s := newSeverFixture(t, 3)
		goroutines, heap := runtime.NumGoroutine(), heapBytes()
		for i := range failovers {
			fo := s.failover.DeepCopy()
			fo.Name, fo.Status.Sever = fmt.Sprint(i), &v1alpha1.SeverOrder{Installation: "rollcall", Node: "there"}
			s.severer.onFailoverChanged(StripFailover(fo))
		}
		t.Logf("they take %.1f MiB", (heapBytes()-heap)/(1<<20))
		if more, followed := runtime.NumGoroutine()-goroutines, testutil.ToFloat64(s.severer.metrics.activeJobs); more > failovers/10 || followed != failovers {
			t.Errorf("the severer follows %v Failovers with %d goroutines, want %d without any", followed, more, failovers)
		}
		s.stop()
		synctest.Wait()
		if followed := testutil.ToFloat64(s.severer.metrics.activeJobs); followed != 0 {
			t.Errorf("a severer that has stopped follows %v Failovers", followed)
		}
	})
}
