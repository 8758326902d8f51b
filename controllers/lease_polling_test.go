package controllers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// slowLeases takes two seconds for a list, and calls onList before it.
type slowLeases struct {
	leaseReader
	onList func()
}

func (s slowLeases) List(ctx context.Context, _ metav1.ListOptions) (*coordinationv1.LeaseList, error) {
	s.onList()
	return &coordinationv1.LeaseList{}, timing.Sleep(ctx, 2*time.Second)
}

func TestLeasesAreListedSoonerWhileClientsWaitForThem(t *testing.T) {
	for _, tt := range []struct {
		name        string
		isStopped   bool
		wantSeconds []int
	}{
		{"failover is stopped", true, []int{0, 6, 12, 18}},
		{"failover isn't stopped", false, []int{0, 10, 20}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &assess.Result{Inventory: &cluster.Inventory{Nodes: map[string]cluster.Node{}}}
				r.NodeFailoverBrake.FailoverStopped, r.NodeJudgement.Verdicts = tt.isStopped, map[string]verdict.Verdict{}
				for i := range maxIndividualLeaseReads + 1 {
					r.Inventory.Nodes[fmt.Sprint(i)], r.NodeJudgement.Verdicts[fmt.Sprint(i)] = cluster.Node{}, verdict.Verdict{State: verdict.Dead}
				}
				l, began := newControlLoop(core.Config{}, nil), time.Now()
				l.latestJudgement.Store(r)
				ctx, cancel := context.WithTimeout(t.Context(), 21*time.Second)
				defer cancel()
				var seconds []int
				leases := slowLeases{onList: func() { seconds = append(seconds, int(time.Since(began).Seconds())) }}
				if err := pollNodeLeases(ctx, leases, l, slog.New(slog.DiscardHandler)); err != nil || !slices.Equal(seconds, tt.wantSeconds) {
					t.Errorf("listed after %v seconds with error %v, want %v", seconds, err, tt.wantSeconds)
				}
			})
		})
	}
}
