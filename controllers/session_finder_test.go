package controllers

import (
	"log/slog"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

func TestAClientIsFoundUnderEveryPresenceThatKnowsIt(t *testing.T) {
	ctx := t.Context()
	s, bucket := newStoreWithLease(t)
	since := time.UnixMilli(1_700_000_000_000).UTC()
	online := record.Session{Server: "im/server-1", Incarnation: "u.1", Principal: "secret", Since: since.UnixMilli(), HeartbeatIntervalMillis: 30_000}
	left := record.Session{Server: "im/server-2", Incarnation: "u.2", Offline: true, Since: since.UnixMilli(), LastSeen: since.Add(-time.Minute).UnixMilli()}
	ofAlice := online
	ofAlice.Principal = "jwt:alice"
	results, err := s.WriteSessions(ctx, []store.SessionWrite{
		{Key: record.SessionKey{Namespace: "im", Presence: "android", Client: "c1"}, Session: online, Bucket: bucket.ID},
		{Key: record.SessionKey{Namespace: "im", Presence: "ios", Client: "c1"}, Session: left},
		{Key: record.SessionKey{Namespace: "im", Presence: "android", Client: "c2"}, Session: online, Bucket: bucket.ID},
		{Key: record.SessionKey{Namespace: "im", Presence: "android", Client: "alice.smith"}, Session: ofAlice, Bucket: bucket.ID},
	})
	if err != nil || !results[0].Written || !results[1].Written {
		t.Fatalf("%v, %v", results, err)
	}

	f := sessionFinder{Store: s, Known: fakeController{}}
	here := explain.Session{Presence: "im/android", Server: "im/server-1", Online: true, Since: since, Interval: metav1.Duration{Duration: 30 * time.Second}}
	gone := explain.Session{Presence: "im/ios", Server: "im/server-2", Since: since, LastSeen: since.Add(-time.Minute)}
	device := here
	device.User = "alice"
	for _, tt := range []struct {
		name, client string
		presences    []string
		want         []explain.Session
	}{
		{"a client in all Presences", "c1", nil, []explain.Session{here, gone}},
		{"a client in one Presence", "c1", []string{"im/ios"}, []explain.Session{gone}},
		{"a client in another Presence", "c1", []string{"im/web"}, []explain.Session{}},
		{"a device names the user of its credential", "alice.smith", nil, []explain.Session{device}},
		{"an unknown client", "c3", nil, []explain.Session{}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := f.Find(ctx, tt.client, tt.presences)
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(tt.want, got); d != "" {
				t.Error(d)
			}
		})
	}
}

func TestAUserIsFoundWithItsOnlineDevicesOrItsLastOne(t *testing.T) {
	s, bucket := newStoreWithLease(t)
	device := func(presence, client, user string, lastSeen int64) store.SessionWrite {
		return store.SessionWrite{
			Key: record.SessionKey{Namespace: "im", Presence: presence, Client: client}, Bucket: bucket.ID,
			Session: record.Session{Server: "im/server-1", Principal: "jwt:" + user, Offline: lastSeen > 0, LastSeen: lastSeen},
		}
	}
	if _, err := s.WriteSessions(t.Context(), []store.SessionWrite{
		device("web", "alice:1", "alice", 0), device("web", "alice:2", "alice", 5), device("web", "alice:3", "alice", 0), device("web", "alice.smith", "alice.smith", 0),
		device("ios", "alice:1", "alice", 5), device("ios", "alice:2", "alice", 7), device("ios", "alice:3", "alice", 6),
	}); err != nil {
		t.Fatal(err)
	}
	found, err := sessionFinder{Store: s, Known: fakeController{}}.FindDevices(t.Context(), "alice", nil)
	var got []string
	for _, d := range found {
		got = append(got, d.Presence+" "+d.Client)
	}
	if d := cmp.Diff([]string{"im/ios alice:2", "im/web alice:1", "im/web alice:3"}, got); d != "" || err != nil {
		t.Error(d, err)
	}
}

// fakeController is a controller that has three Presences of clients.
type fakeController struct{}

func (fakeController) Clients() []string                      { return []string{"im/android", "im/ios", "im/web"} }
func (fakeController) Duplicates() []record.DuplicateClientID { return nil }

// newStoreWithLease returns a store on a real etcd, and a lease of the server im/server-1 for online sessions.
func newStoreWithLease(t testing.TB) (*store.Store, store.Bucket) {
	t.Helper()
	s, err := store.Open(t.Context(), store.Config{Endpoints: storetest.StartEtcd(t), Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	bucket, err := s.NewLeaseBucket(t.Context(), "im/server-1", "u.1")
	if err != nil {
		t.Fatal(err)
	}
	return s, bucket
}
