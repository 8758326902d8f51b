package core

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"flag"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/snapshot"
)

// visitStructs calls visit with each struct type of an internal package that a value of type t can refer to.
func visitStructs(t reflect.Type, seen map[reflect.Type]bool, visit func(reflect.Type)) {
	if seen[t] {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Map:
		visitStructs(t.Key(), seen, visit)
		visitStructs(t.Elem(), seen, visit)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		visitStructs(t.Elem(), seen, visit)
	case reflect.Struct:
		if t.PkgPath() != "" && !strings.Contains(t.PkgPath(), "/rollcall/internal/") {
			return
		}
		visit(t)
		for f := range t.Fields() {
			if !snapshot.IsCache(f) {
				visitStructs(f.Type, seen, visit)
			}
		}
	}
}

func TestEveryFieldOfSnapshotsHasUniqueFixedName(t *testing.T) {
	seen := map[reflect.Type]bool{}
	check := func(owner reflect.Type) {
		names := map[string]bool{}
		for f := range owner.Fields() {
			name := strings.ToLower(snapshot.FieldName(owner, f))
			if f.Type.Kind() != reflect.Func && !snapshot.IsCache(f) && names[name] {
				t.Errorf("%s.%s needs a name of its own in snapshot/stored_names.go", owner, f.Name)
			}
			names[name] = true
		}
	}
	visitStructs(reflect.TypeFor[Core](), seen, check)
	for _, kind := range effect.TypesByName {
		visitStructs(kind, seen, check)
	}
}

func TestEveryFieldOfInputsAndEffectsHasFixedName(t *testing.T) {
	seen := map[reflect.Type]bool{}
	check := func(owner reflect.Type) {
		for f := range owner.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name == "" && f.IsExported() && !f.Anonymous {
				t.Errorf("%s.%s needs a tag `json` with a name", owner, f.Name)
			}
		}
	}
	visitStructs(reflect.TypeFor[Config](), seen, check)
	for _, kinds := range []snapshot.TypeRegistry{inputTypesByName, effect.TypesByName} {
		for _, kind := range kinds {
			visitStructs(kind, seen, check)
		}
	}
}

func openRecording(t *testing.T, path string) io.Reader {
	t.Helper()
	compressed, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	recording, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		t.Fatal(err)
	}
	return recording
}

// The simulators of 0.3.0 and 0.4.0 each recorded an ordinary Service. That of 0.4.0 begins during the Failover of
// a deadlocked pod. Never replace them. The policy for such Services changes, so the effects may differ.
func TestRecordingOfAnEarlierPolicyReplaysToItsEnd(t *testing.T) {
	for path, want := range map[string]int{
		"testdata/service-0.3.0.jsonl.gz": 110,
		"testdata/service-0.4.0.jsonl.gz": 319,
	} {
		decisions := 0
		err := Replay(openRecording(t, path), func(time.Time, []byte, []byte) error {
			decisions++
			return nil
		})
		if err != nil || decisions != want {
			t.Errorf("%s: replayed %d decisions, want %d; error: %v", path, decisions, want, err)
		}
	}
}

// storedNames returns the names that recordings can contain: the kinds of inputs and effects, and the names of all
// fields. The name of a struct's first field identifies the struct, so the result doesn't depend on Go names.
func storedNames() []string {
	var all []string
	seen := map[reflect.Type]bool{}
	addFields := func(owner reflect.Type) {
		first := ""
		for f := range owner.Fields() {
			if name := snapshot.FieldName(owner, f); f.Type.Kind() != reflect.Func && !snapshot.IsCache(f) {
				first = cmp.Or(first, name)
				all = append(all, strings.ToLower(first+" "+name))
			}
		}
		for _, name := range snapshot.RemovedFields[owner.String()] {
			all = append(all, strings.ToLower(first+" "+name))
		}
	}
	visitStructs(reflect.TypeFor[Core](), seen, addFields)
	for _, types := range []snapshot.TypeRegistry{inputTypesByName, effect.TypesByName} {
		for name, t := range types {
			all = append(all, "(kind) "+name)
			visitStructs(t, seen, addFields)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

var rewrite = flag.Bool("rewrite", false, "add new names to testdata/stored_names.txt")

func TestStoredNamesNeverChange(t *testing.T) {
	const path = "testdata/stored_names.txt"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	current := storedNames()
	for line := range strings.Lines(string(text)) {
		if name := strings.TrimSuffix(line, "\n"); !slices.Contains(current, name) {
			t.Fatalf("%q is gone, but older recordings contain it. Add it to snapshot/stored_names.go, and keep the first field of its struct first", name)
		}
	}
	if want := strings.Join(current, "\n") + "\n"; *rewrite {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want != string(text) {
		t.Errorf("recordings have new names. Run this test with -rewrite to add them to %s", path)
	}
}
