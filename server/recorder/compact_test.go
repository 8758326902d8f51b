package recorder

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"unsafe"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

func TestSettledClientUsesLittleMemory(t *testing.T) {
	t.Parallel()
	if n := unsafe.Sizeof(compactClientEntry{}); n > 72 {
		t.Errorf("an entry has %d bytes, want at most 72, because every client has one", n)
	}
	// Objects with pointers have a header of 8 bytes, and 8192 is one of Go's size classes.
	if n := unsafe.Sizeof([entriesPerChunk]compactClientEntry{}) + 8; n > 8192 || n+unsafe.Sizeof(compactClientEntry{}) <= 8192 {
		t.Errorf("a chunk has %d bytes, want nearly 8192", n)
	}
}

// Compacted clients keep their state while other clients connect and leave.
func TestSettledClientsKeepTheirEntries(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		es := newEntryTable()
		want := map[record.SessionKey]clientEntry{}
		key := func(i int) record.SessionKey {
			return record.SessionKey{Namespace: "im", Presence: fmt.Sprint(i % 2), Client: fmt.Sprint(i / 2)}
		}
		check := func(k record.SessionKey) {
			e := es.get(k)
			w, exists := want[k]
			if (e != nil) != exists {
				t.Fatalf("%v has the entry %+v, want one: %v", k, e, exists)
			}
			if e == nil {
				return
			}
			if e.key() != k || !entriesEqual(*e, w) {
				t.Fatalf("%v has the entry %+v, want %+v", k, e, w)
			}
			es.compactEntry(e)
		}
		for range rapid.IntRange(1, 5).Draw(t, "rounds") {
			n := rapid.IntRange(0, 3*entriesPerChunk).Draw(t, "n")
			for i := range n { // clients connect
				k := key(i)
				if _, exists := want[k]; exists {
					continue
				}
				e := es.add(k)
				e.clientStateMachine = clientStateMachine{lastObservedRevision: int64(i), expectedModRevision: int64(i), lastPacketRevision: int64(i + 1), isOnline: true, ownsRecord: true, isRecordSynced: true, connectedSinceWrite: i%3 == 0}
				e.connectSequence, e.stateSinceMillis, e.principal, e.leaseBucket, e.intervalMillis, e.isAgent = uint64(i), int64(i+2), fmt.Sprint(i%5), store.BucketID(i%7), uint32(i+3), i%11 == 0
				want[k] = *e
				es.compactEntry(e)
			}
			check(key(rapid.IntRange(0, 3*entriesPerChunk).Draw(t, "one")))
			gone := rapid.IntRange(0, 3*entriesPerChunk).Draw(t, "gone")
			for i := range gone { // clients leave
				if e := es.get(key(i * 7 % (3 * entriesPerChunk))); e != nil {
					es.remove(e)
					delete(want, e.key())
				}
			}
			if es.len() != len(want) {
				t.Fatalf("len is %d, want %d", es.len(), len(want))
			}
			for _, k := range slices.Collect(maps.Keys(want)) {
				check(k)
			}
		}
		es.expandAll()
		for e := range es.all() {
			delete(want, e.key())
		}
		if len(want) > 0 {
			t.Fatalf("%d clients are missing", len(want))
		}
	})
}

func entriesEqual(a, b clientEntry) bool {
	return a.clientStateMachine == b.clientStateMachine && a.connectSequence == b.connectSequence && a.stateSinceMillis == b.stateSinceMillis && a.principal == b.principal &&
		a.leaseBucket == b.leaseBucket && a.intervalMillis == b.intervalMillis && a.isAgent == b.isAgent
}
