package snapshot

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
)

type shape interface{ Sides() int }

type square struct {
	size float64
}

func (square) Sides() int { return 4 }

type node struct {
	name      string
	next      *node
	tags      map[tagKey][]string
	seenAt    time.Time
	shape     shape
	immutable *immutableValue
	callback  func()
	array     [2]int8
}

type tagKey struct {
	a string
	b uint8
}

type immutableValue struct {
	text string
}

var testCodec = Codec{
	ImmutableTypes: []reflect.Type{reflect.TypeFor[immutableValue]()},
	InterfaceTypes: TypeRegistry{"square": reflect.TypeFor[square]()},
}

// newNodeRing returns two nodes that refer to each other, and share a slice.
func newNodeRing() *node {
	tags := []string{"a\n\"b\"", "<ü>", ""}
	one := &node{
		name: "one", tags: map[tagKey][]string{{"x", 1}: tags, {"x", 2}: tags, {"y", 0}: {}, {"z", 0}: nil},
		seenAt: time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC), shape: square{math.Inf(1)}, immutable: &immutableValue{"f"}, array: [2]int8{-1, 2},
	}
	one.next = &node{name: "two", seenAt: one.seenAt.Local(), next: one, tags: map[tagKey][]string{}, immutable: one.immutable}
	return one
}

func TestSnapshotRoundTripKeepsValues(t *testing.T) {
	original := newNodeRing()
	original.callback = func() {}
	var text bytes.Buffer
	if err := Write(testCodec, &text, original); err != nil {
		t.Fatal(err)
	}
	var restored node
	if err := Read(testCodec, text.Bytes(), &restored); err != nil {
		t.Fatalf("%v in %s", err, text.String())
	}
	if restored.callback != nil {
		t.Error("a function was restored, want nil")
	}
	original.callback = nil
	if !reflect.DeepEqual(*original.next, *restored.next) {
		t.Errorf("read %+v, want %+v", restored, original)
	}
	if restored.next.next.next != restored.next || restored.next.immutable != restored.immutable {
		t.Error("two references to the same object refer to different ones now")
	}
	if restored.tags[tagKey{"y", 0}] == nil || restored.tags[tagKey{"z", 0}] != nil {
		t.Error("an empty slice isn't nil, and nil isn't an empty slice")
	}
}

func TestATreeIsWrittenWithAllThatItShares(t *testing.T) {
	type tree struct{ tags []string }
	type forest struct {
		before        []string
		first, second *tree
		after         []string
	}
	tags := []string{"shared"}
	one := &tree{tags}
	original, codec := forest{tags, one, one, tags}, Codec{TreeTypes: []reflect.Type{reflect.TypeFor[tree]()}}
	var text bytes.Buffer
	var restored forest
	if err := errors.Join(Write(codec, &text, &original), Read(codec, text.Bytes(), &restored)); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(original, restored) || restored.first != restored.second || strings.Count(text.String(), "shared") != 2 {
		t.Errorf("read %+v from %s, want the tags once outside the tree and once inside", restored, text.String())
	}
}

func TestCopySharesNoMutableData(t *testing.T) {
	original := newNodeRing()
	copied := Copy(testCodec, original)
	if !reflect.DeepEqual(original, copied) || copied.next.next != copied {
		t.Fatalf("the copy is %+v, want %+v", copied, original)
	}
	if copied.immutable != original.immutable {
		t.Error("an object that never changes was copied")
	}
	copied.next.name, copied.tags[tagKey{"x", 1}][0] = "changed", "changed"
	copied.tags[tagKey{"new", 0}] = nil
	if want := newNodeRing(); !reflect.DeepEqual(original, want) {
		t.Errorf("the original is %+v, want %+v", original, want)
	}
}

func TestInvalidSnapshotIsRefused(t *testing.T) {
	for text, wantError := range map[string]string{
		`{"nome":"x"}`:               "no field nome",
		`{"name":7}`:                 "isn't a string",
		`{"name":"x"`:                "EOF",
		`{"next":5}`:                 "isn't a *snapshot.node",
		`{"shape":["circle",{}]}`:    "isn't a snapshot.shape",
		`{"array":[1,2,3]}`:          "too many",
		`{"array":[1,2,[3]]}`:        "too many",
		`{"tags":[1,{}]}`:            "{ isn't the beginning of a list",
		`{"seenAt":"yesterday"}`:     "yesterday",
		`{"array":[1000,1]}`:         "out of range",
		`[]`:                         "isn't a snapshot.node",
		`{"next":[1,{"name":true}]}`: "isn't a string",
	} {
		if err := Read(testCodec, []byte(text), &node{}); err == nil || !strings.Contains(err.Error(), wantError) || strings.Contains(err.Error(), "%!") {
			t.Errorf("%s: got error %v, want one with %q", text, err, wantError)
		}
	}
}

func TestOlderSnapshotOpensAfterFieldsWereRenamedAndRemoved(t *testing.T) {
	storedNames["snapshot.after"], RemovedFields["snapshot.after"] = map[string]string{"cache": "book"}, []string{"gone"}
	type before struct {
		book  string
		Count int `json:"count,omitempty"`
		gone  tagKey
	}
	type after struct {
		cache string
		Total int `json:"Count"`
	}
	var text bytes.Buffer
	if err := Write(testCodec, &text, &before{"a", 7, tagKey{"b", 1}}); err != nil {
		t.Fatal(err)
	}
	var got after
	if err := Read(testCodec, text.Bytes(), &got); err != nil || got != (after{"a", 7}) {
		t.Errorf("read %+v from %s, error %v", got, text.String(), err)
	}
}

func TestCopyAndWriteLeaveCachesOut(t *testing.T) {
	type withCache struct {
		kept   int
		cached int `snapshot:"-"`
	}
	original := &withCache{kept: 1, cached: 2}
	var written strings.Builder
	if err := Write(Codec{}, &written, original); err != nil || written.String() != `{"kept":1}` {
		t.Errorf("wrote %s, error: %v", written.String(), err)
	}
	if copied := Copy(Codec{}, original); *copied != (withCache{kept: 1}) || original.cached != 2 {
		t.Errorf("got the copy %+v of %+v", copied, original)
	}
}
