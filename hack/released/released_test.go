package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/rollcall-dev/rollcall/test/released"
)

// treeWith returns a tree with some files, and with empty user docs.
func treeWith(files map[string]string) fstest.MapFS {
	tree := fstest.MapFS{}
	for _, file := range []string{"README.md", "SECURITY.md", "charts/rollcall/README.md", "client/README.md", "config/samples/a.yaml", "docs/a.md"} {
		tree[file] = &fstest.MapFile{}
	}
	for file, text := range files {
		tree[file] = &fstest.MapFile{Data: []byte(text)}
	}
	return tree
}

func spellings(breaks []apiBreak) (all []string) {
	for _, b := range breaks {
		all = append(all, b.spelling)
	}
	return all
}

func TestOnlyDocumentedNamesArePromised(t *testing.T) {
	const values = "charts/rollcall/values.yaml"
	old := treeWith(map[string]string{
		"docs/a.md":       "`--shown`, `ROLLCALL_BY_VARIABLE`, `rollcall_wait_seconds_bucket`, `section.child`, `kept.gone`, `kept.stays`",
		"CONTRIBUTING.md": "`--hidden`, `rollcall_hidden`",
		values:            "{section: {child: 1}, kept: {gone: 1, stays: 1, hidden: 1}}",
		"cmd/rollcall/main.go": `package main
			var _ = []any{f.Bool("shown", false, ""), f.Bool("hidden", false, ""), f.Bool("by-variable", false, "")}
			var _ = []string{"rollcall_wait_seconds", "rollcall_hidden"}`,
	})
	breaks, err := findNameBreaks(old, treeWith(map[string]string{values: "{kept: {stays: 1}}"}))
	want := []string{"kept.gone", "section", "--by-variable", "--shown", "rollcall_wait_seconds"}
	if got := spellings(breaks); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
}

func TestNamesAreSpelledAsInTheDocs(t *testing.T) {
	for name, want := range map[string]string{
		"field v1alpha1.Presence.spec.servers.port":                     "servers.port",
		"field v1alpha1.Presence.status.hangs[].outcome":                "status.hangs[].outcome",
		`field v1alpha1.Presence.spec.servers.probe.tcp.preset="redis"`: "redis",
		"column Presence Age":                                           "AGE",
		"command kubectl-presence adopt":                                "adopt",
	} {
		if got := spell(name); got != want {
			t.Errorf("%s is spelled %q, want %q", name, got, want)
		}
	}
}

func TestOnlyAnnouncedBreaksPass(t *testing.T) {
	notes, err := released.ReadUpgradeNotes(treeWith(map[string]string{
		"CHANGELOG.md": "## Unreleased\n### Upgrade notes\n`client.Client.Close` is gone.\n" +
			fmt.Sprintf("## %s (%.8s)\n", released.BaselineVersion, released.BaselineCommit),
	}))
	if err != nil {
		t.Fatal(err)
	}
	breaks := parseAPIDiff("client", "- (*Client).Close: removed\n- Config.UDP: changed from bool to int\n")
	if err := checkAnnounced(breaks[:1], notes); err != nil {
		t.Error(err)
	}
	const want = "backticks:\n`Config.UDP` (package client: changed from bool to int)"
	if err := checkAnnounced(breaks, notes); !strings.HasSuffix(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// If a kind of name weren't found in any tree, the comparison would pass.
func TestEachKindOfNameIsFound(t *testing.T) {
	names, err := readNames(os.DirFS("../.."))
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
	} {
		if !slices.Contains(names, want) {
			t.Errorf("%q isn't found", want)
		}
	}
}
