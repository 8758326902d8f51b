package execute

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestStatusOfNodesOvertakesWaitingStatuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q writeQueue
		for range maxStatusWrites {
			if err := q.enter(t.Context(), 0); err != nil {
				t.Fatal(err)
			}
		}
		admitted := make(chan string, 10)
		write := func(ctx context.Context, name, subject string, members int32) {
			go func() {
				if q.enter(ctx, statusRank(v1alpha1.PresenceStatus{Subject: subject, Counts: v1alpha1.PresenceCounts{Members: members}})) == nil {
					admitted <- name
					q.leave()
				}
			}()
			synctest.Wait()
		}
		unwanted, cancel := context.WithCancel(t.Context())
		write(t.Context(), "small", v1alpha1.SubjectServers, 10)
		write(unwanted, "cancelled", v1alpha1.SubjectServers, 50)
		write(t.Context(), "small and later", v1alpha1.SubjectServers, 10)
		write(t.Context(), "large", v1alpha1.SubjectServers, 200)
		write(t.Context(), "nodes", v1alpha1.SubjectNodes, 3)
		cancel()
		synctest.Wait()
		if len(admitted) > 0 {
			t.Fatalf("the write of %q began above the limit", <-admitted)
		}
		q.leave()
		got := []string{<-admitted, <-admitted, <-admitted, <-admitted}
		if want := []string{"nodes", "large", "small", "small and later"}; !slices.Equal(got, want) {
			t.Errorf("wrote %q, want %q", got, want)
		}
	})
}
