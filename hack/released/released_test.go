package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestCompareBreaks(t *testing.T) {
	for _, tt := range []struct {
		name   string
		breaks []string
		list   string
		want   string // empty: no error
	}{
		{"listed breaks pass, also if several releases have them", []string{"a", "b", "a"}, "# why\na\nb\n", ""},
		{"a new break fails", []string{"a", "b"}, "# why\na\n", "with the reason:\nb"},
		{"a stale line fails", []string{"a"}, "# why\na\nb\n", "Remove them from " + breaksPath + ":\nb"},
		{"a reason ends with its paragraph", []string{"a", "b"}, "# why\na\n\nb\n", "need a comment above them with the reason:\nb"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := compareBreaks(tt.breaks, tt.list)
			if (err == nil) != (tt.want == "") || err != nil && !strings.HasSuffix(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}

// If a kind of name weren't found in any tree, the comparison would pass.
func TestEachKindOfNameIsFound(t *testing.T) {
	names, err := releasedNames(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"resource Presence presences.rollcall.dev",
		"column Presence Age",
		"field v1alpha1.Presence.spec.servers.probe.http.headers[].value",
		`field v1alpha1.Presence.spec.servers.probe.tcp.preset="redis"`,
		"chart value agent.sever.enabled",
		"command kubectl-presence adopt",
		"flag rollcall --config",
		"flag rollcall --log-level",
		"metric rollcall_controller_leading",
		"stored name (kind) createfailover",
	} {
		if !slices.Contains(names, want) {
			t.Errorf("%q isn't found", want)
		}
	}
}
