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
	if n := unsafe.Sizeof(settled{}); n > 72 {
		t.Errorf("an entry has %d bytes, want at most 72, because every client has one", n)
	}
	// Objects with pointers have a header of 8 bytes, and 8192 is one of Go's size classes.
	if n := unsafe.Sizeof([shelfSize]settled{}) + 8; n > 8192 || n+unsafe.Sizeof(settled{}) <= 8192 {
		t.Errorf("a chunk has %d bytes, want nearly 8192", n)
	}
}

// Meanwhile, other clients connect and leave.
func TestSettledClientsKeepTheirEntries(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		es := newEntries()
		want := map[record.SessionKey]entry{}
		key := func(i int) record.SessionKey {
			return record.SessionKey{Namespace: "im", Presence: fmt.Sprint(i % 2), Client: fmt.Sprint(i / 2)}
		}
		check := func(k record.SessionKey) {
			e := es.get(k)
			w, there := want[k]
			if (e != nil) != there {
				t.Fatalf("%v has the entry %+v, want one: %v", k, e, there)
			}
			if e == nil {
				return
			}
			if e.key() != k || !equal(*e, w) {
				t.Fatalf("%v has the entry %+v, want %+v", k, e, w)
			}
			es.settle(e)
		}
		for range rapid.IntRange(1, 5).Draw(t, "rounds") {
			n := rapid.IntRange(0, 3*shelfSize).Draw(t, "n")
			for i := range n { // they come
				k := key(i)
				if _, there := want[k]; there {
					continue
				}
				e := es.add(k)
				e.machine = machine{known: int64(i), base: int64(i), proof: int64(i + 1), online: true, own: true, settled: true, fresh: i%3 == 0}
				e.arrival, e.since, e.principal, e.bucket, e.interval, e.witness = uint64(i), int64(i+2), fmt.Sprint(i%5), store.BucketID(i%7), uint32(i+3), i%11 == 0
				want[k] = *e
				es.settle(e)
			}
			check(key(rapid.IntRange(0, 3*shelfSize).Draw(t, "one")))
			gone := rapid.IntRange(0, 3*shelfSize).Draw(t, "gone")
			for i := range gone { // they leave
				if e := es.get(key(i * 7 % (3 * shelfSize))); e != nil {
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
		es.unsettleAll()
		for e := range es.each() {
			delete(want, e.key())
		}
		if len(want) > 0 {
			t.Fatalf("%d clients are missing", len(want))
		}
	})
}

func equal(a, b entry) bool {
	return a.machine == b.machine && a.arrival == b.arrival && a.since == b.since && a.principal == b.principal &&
		a.bucket == b.bucket && a.interval == b.interval && a.witness == b.witness
}
