package evidence

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestSharedClientIDsOfAllServersAreMerged(t *testing.T) {
	b := New()
	at := func(minute int, client string, addresses ...string) record.DuplicateClientID {
		return record.DuplicateClientID{Presence: "im/phone", Client: client, Addresses: addresses, Since: time.Unix(int64(60*minute), 0)}
	}
	b.UpdateServers(time.Now(), record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{
		"im/a": {Incarnation: "a", DuplicateClientIDs: []record.DuplicateClientID{at(2, "c", "10.0.0.2:2"), at(3, "b", "10.0.0.3:3")}},
		"im/b": {Incarnation: "b", DuplicateClientIDs: []record.DuplicateClientID{at(1, "c", "10.0.0.1:1", "10.0.0.2:2")}},
		"im/c": {Incarnation: "c", DuplicateClientIDs: []record.DuplicateClientID{at(1, "gone", "10.0.0.1:1")}},
	}})
	b.UpdateServers(time.Now(), record.WatchUpdate[string, record.Server]{Deleted: []string{"im/c"}})
	want := []record.DuplicateClientID{at(1, "c", "10.0.0.1:1", "10.0.0.2:2"), at(3, "b", "10.0.0.3:3")}
	if d := cmp.Diff(want, b.DuplicateClients()); d != "" {
		t.Error(d)
	}
}
