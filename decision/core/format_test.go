package core

import (
	"bytes"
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
)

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

// storedNames returns the path of each field that recordings can contain, such as "input Lead.Term". The paths end at the
// types of Kubernetes and of v1alpha1, whose names their APIs promise.
func storedNames(t *testing.T) (all []string) {
	var visit func(path string, kind reflect.Type)
	visit = func(path string, kind reflect.Type) {
		all = append(all, path)
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map}, kind.Kind()) {
			kind = kind.Elem()
		}
		isOurs := strings.HasPrefix(kind.PkgPath(), "github.com/rollcall-dev/") && !strings.HasSuffix(kind.PkgPath(), "/api/v1alpha1")
		if kind.Kind() != reflect.Struct || !isOurs {
			return
		}
		for f := range kind.Fields() {
			switch name, _, _ := strings.Cut(f.Tag.Get("json"), ","); {
			case name == "-" || !f.IsExported():
			case name != "":
				visit(path+"."+name, f.Type)
			case f.Anonymous:
				visit(path, f.Type)
			default:
				t.Errorf("%s.%s needs a tag `json` with a name", kind, f.Name)
			}
		}
	}
	visit("config", reflect.TypeFor[Config]())
	for name, kind := range inputTypesByName {
		visit("input "+name, reflect.TypeOf(storedFormOf(reflect.Zero(kind).Interface().(Input))))
	}
	for name, kind := range effect.TypesByName {
		visit("effect "+name, kind)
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
	current := storedNames(t)
	for line := range strings.Lines(string(text)) {
		if name := strings.TrimSuffix(line, "\n"); !slices.Contains(current, name) {
			t.Fatalf("%q is gone, but older recordings contain it. Restore the name. Delete its line only if no replay needs the value", name)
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
