package report

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

func TestQueriesAndNotesStayFewInALargeCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queries atomic.Int32
		release, done := make(chan struct{}), make(chan *Top)
		q := TopQuery{MaxNodes: 100, Fetch: func(context.Context, cluster.Severer) (*wire.TrafficReport, error) {
			queries.Add(1)
			<-release
			return nil, errors.New("no answer")
		}}
		for i := range 10_000 {
			q.Pods = append(q.Pods, explain.Pod{Name: fmt.Sprint("shop/web-", i), State: "Alive", Node: fmt.Sprint("node-", i/2)})
		}
		q.Pods[9999].State = "Overloaded"
		go func() { done <- q.Read(t.Context()) }()
		synctest.Wait()
		if got := queries.Load(); got != maxConcurrentQueries {
			t.Errorf("%d queries run at once", got)
		}
		close(release)
		r := <-done
		want := []string{"No figures for shop/web-0 and 199 more: no answer.", "No figures for shop/web-198 and 9799 more: " + tooManyNodes + "."}
		if queries.Load() != 100 || !slices.Equal(r.Notes, want) {
			t.Errorf("got %d queries and the notes %q", queries.Load(), r.Notes)
		}
		if r.Pods[9999].Missing == tooManyNodes {
			t.Error("the node of the overloaded pod wasn't asked")
		}
	})
}
