package snapshot

import (
	"bytes"
	"io"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
)

type shape interface{ Sides() int }

type square struct {
	size float64 `snapshot:"size"`
}

func (square) Sides() int { return 4 }

type node struct {
	name  string           `snapshot:"name"`
	next  *node            `snapshot:"next"`
	tags  map[key][]string `snapshot:"tags"`
	seen  time.Time        `snapshot:"seen"`
	form  shape            `snapshot:"form"`
	fixed *frozen          `snapshot:"fixed"`
	do    func()
	list  [2]int8 `snapshot:"list"`
}

type key struct {
	a string `snapshot:"a"`
	b uint8  `snapshot:"b"`
}

type frozen struct {
	text string `snapshot:"text"`
}

var codec = Codec{
	ImmutableTypes: []reflect.Type{reflect.TypeFor[frozen]()},
	InterfaceTypes: TypeRegistry{"square": reflect.TypeFor[square]()},
}

// ring returns two nodes that refer to each other, and share a slice.
func ring() *node {
	tags := []string{"a\n\"b\"", "<ü>", ""}
	one := &node{
		name: "one", tags: map[key][]string{{"x", 1}: tags, {"x", 2}: tags, {"y", 0}: {}, {"z", 0}: nil},
		seen: time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC), form: square{math.Inf(1)}, fixed: &frozen{"f"}, list: [2]int8{-1, 2},
	}
	one.next = &node{name: "two", seen: one.seen.Local(), next: one, tags: map[key][]string{}, fixed: one.fixed}
	return one
}

func TestSnapshotRoundTripKeepsValues(t *testing.T) {
	was := ring()
	was.do = func() {}
	var text bytes.Buffer
	if err := Write(codec, &text, was); err != nil {
		t.Fatal(err)
	}
	var is node
	if err := Read(codec, text.Bytes(), &is); err != nil {
		t.Fatalf("%v in %s", err, text.String())
	}
	if is.do != nil {
		t.Error("a function was restored, want nil")
	}
	was.do = nil
	if !reflect.DeepEqual(*was.next, *is.next) {
		t.Errorf("read %+v, want %+v", is, was)
	}
	if is.next.next.next != is.next || is.next.fixed != is.fixed {
		t.Error("two references to the same object refer to different ones now")
	}
	if is.tags[key{"y", 0}] == nil || is.tags[key{"z", 0}] != nil {
		t.Error("an empty slice isn't nil, and nil isn't an empty slice")
	}
}

func TestCopySharesNoMutableData(t *testing.T) {
	was := ring()
	is := Copy(codec, was)
	if !reflect.DeepEqual(was, is) || is.next.next != is {
		t.Fatalf("the copy is %+v, want %+v", is, was)
	}
	if is.fixed != was.fixed {
		t.Error("an object that never changes was copied")
	}
	is.next.name, is.tags[key{"x", 1}][0] = "changed", "changed"
	is.tags[key{"new", 0}] = nil
	if want := ring(); !reflect.DeepEqual(was, want) {
		t.Errorf("the original is %+v, want %+v", was, want)
	}
}

func TestInvalidSnapshotIsRefused(t *testing.T) {
	for text, why := range map[string]string{
		`{"nome":"x"}`:               "no field nome",
		`{"name":7}`:                 "isn't a string",
		`{"name":"x"`:                "EOF",
		`{"next":5}`:                 "isn't a *snapshot.node",
		`{"form":["circle",{}]}`:     "isn't a snapshot.shape",
		`{"list":[1,2,3]}`:           "too many",
		`{"list":[1,2,[3]]}`:         "too many",
		`{"tags":[1,{}]}`:            "{ isn't the beginning of a list",
		`{"seen":"yesterday"}`:       "yesterday",
		`{"list":[1000,1]}`:          "out of range",
		`[]`:                         "isn't a snapshot.node",
		`{"next":[1,{"name":true}]}`: "isn't a string",
	} {
		if err := Read(codec, []byte(text), &node{}); err == nil || !strings.Contains(err.Error(), why) || strings.Contains(err.Error(), "%!") {
			t.Errorf("%s: got error %v, want one with %q", text, err, why)
		}
	}
}

func TestRenamedFieldReadsOlderSnapshot(t *testing.T) {
	type before struct {
		book  string `snapshot:"book"`
		Count int    `json:"count,omitempty"`
	}
	type after struct {
		cache string `snapshot:"book"`
		Total int    `json:"Count"`
	}
	var text bytes.Buffer
	if err := Write(codec, &text, &before{"a", 7}); err != nil {
		t.Fatal(err)
	}
	var got after
	if err := Read(codec, text.Bytes(), &got); err != nil || got != (after{"a", 7}) {
		t.Errorf("read %+v from %s, error %v", got, text.String(), err)
	}
}

func TestFieldWithoutTagIsRefused(t *testing.T) {
	type untagged struct{ size int }
	if err := Write(codec, io.Discard, &untagged{1}); err == nil || !strings.Contains(err.Error(), "needs the tag") {
		t.Errorf("got error %v, want one that asks for a tag", err)
	}
}
