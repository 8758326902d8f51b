package main

import (
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestOnlyAFailoverWithoutClientsGetsTimeToEnd(t *testing.T) {
	for name, c := range map[string]struct {
		pending         int32
		endsAfter, want time.Duration
	}{
		"it ends soon":         {0, 2500 * time.Millisecond, 3 * time.Second},
		"it doesn't end":       {0, time.Hour, maxSettleTime},
		"a client still waits": {1, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			running := &v1alpha1.Failover{Status: v1alpha1.FailoverStatus{Moved: 28, Pending: c.pending}}
			ended := running.DeepCopy()
			ended.Status.CompletedAt = &metav1.MicroTime{}
			o := &observer{failovers: []*observedFailover{{Failover: running}}}
			defer time.AfterFunc(c.endsAfter, func() { o.note(ended) }).Stop()
			began := time.Now()
			o.waitUntilSettled(t.Context())
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: waited for %v, want %v", name, got, c.want)
			}
		})
	}
}
