package controllers

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// noVerdicts is a controller that watches no pod.
type noVerdicts struct{}

func (noVerdicts) Explain(string) (explain.Explanation, bool) { return explain.Explanation{}, false }
func (noVerdicts) Overview() (explain.Overview, bool)         { return explain.Overview{}, false }
func (noVerdicts) Leading() bool                              { return true }

// BenchmarkWho times `kubectl presence who` with a real etcd. The user alice has a hundredth of the clients.
func BenchmarkWho(b *testing.B) {
	plugin := harness.Build(b, "cmd/kubectl-presence")
	for _, clients := range []int{10_000, 100_000} {
		handler, err := explain.New(explain.Config{
			Judge: noVerdicts{}, Sessions: sessionFinder{Store: storeWithDevices(b, clients), Known: fakeController{}}, ID: "controller-0",
		})
		if err != nil {
			b.Fatal(err)
		}
		routes := http.NewServeMux()
		handler.Register(routes)
		controller := httptest.NewServer(routes)
		b.Cleanup(controller.Close)
		for _, name := range []string{"alice:100", "alice"} {
			b.Run(fmt.Sprintf("%s/clients=%d", name, clients), func(b *testing.B) {
				harness.TimeCommand(b, plugin, "who", name, "--controller", controller.URL, "--server", controller.URL)
			})
		}
	}
}

func storeWithDevices(b *testing.B, count int) *store.Store {
	s, bucket := newStoreWithLease(b)
	all := make([]store.SessionWrite, count)
	for i := range all {
		user := fmt.Sprint("user-", i)
		if i%100 == 0 {
			user = "alice"
		}
		all[i] = store.SessionWrite{
			Key:     record.SessionKey{Namespace: "im", Presence: "android", Client: fmt.Sprint(user, ":", i)},
			Session: record.Session{Server: "im/server-1", Incarnation: "u.1", Principal: "jwt:" + user}, Bucket: bucket.ID,
		}
	}
	for batch := range slices.Chunk(all, store.MaxBatchSize) {
		if _, err := s.WriteSessions(b.Context(), batch); err != nil {
			b.Fatal(err)
		}
	}
	return s
}
