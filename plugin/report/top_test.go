package report

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

func TestQueriesAndNotesStayFewInALargeCluster(t *testing.T) {
	var asked [][]string
	q := TopQuery{MaxNodes: 100, Fetch: func(_ context.Context, _ cluster.Installation, nodes []string) (map[string]wire.NodeTraffic, error) {
		asked = append(asked, nodes)
		return nil, errors.New("no answer")
	}}
	for i := range 10_000 {
		q.Pods = append(q.Pods, explain.Pod{Name: fmt.Sprint("shop/web-", i), State: "Alive", Node: fmt.Sprint("node-", i/2)})
	}
	q.Pods[9999].State = "Overloaded"
	want := []string{"No figures for shop/web-0 and 199 more: no answer.", "No figures for shop/web-198 and 9799 more: " + tooManyNodes + "."}
	if notes := q.Read(t.Context()).Notes; !slices.Equal(notes, want) {
		t.Errorf("got the notes %q", notes)
	}
	if len(asked) != 1 || len(asked[0]) != 100 || !slices.Contains(asked[0], q.Pods[9999].Node) {
		t.Errorf("got the queries %q, want one for 100 nodes, among them that of the overloaded pod", asked)
	}
}
