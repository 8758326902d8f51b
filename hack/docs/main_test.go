package main

import (
	"os"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

func TestSectionsAreGeneratedFromSource(t *testing.T) {
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ section, has, hasNot string }{
		{"fields presences spec.servers -servers.probe", "| `servers.overload.answerTime` | `500ms` | ", "servers.probe"},
		{"fields presences spec.clients", "| `clients.interval.overrides[].network` |  | ", "selector"},
		{"fields failovers spec", "| `server` | required | ", "observedGeneration"},
		{"fields failovers status -sever -severed", "| `movedBy.directive` | ", "podUID"},
		{"conditions Frozen", "| `Frozen` | True while", "polarity"},
		{"reasons TooManyLost", "| `TooManyLost` | So many", "NotFrozen"},
		{"metrics store_away_seconds", "| `rollcall_store_away_seconds` | How long", "revision"},
		{"status-reasons", "| `ObserveOnly` | Rollcall is", "TooManyLost"},
		{"reasons-by-condition", "| `NotRunning` | Unknown | ", "ModeAdvise"},
		{"events FailoverFailed", "| `FailoverFailed` | Warning | Failover | The Failover", "ServerDead"},
		{"columns failovers", "| TO | `status.receivers` | How many", "@.type"},
		{"columns presences", "| READY (wide) | `status.conditions` | The status of the condition [`Ready`]", "MODE (wide)"},
		{"costs", "| the defaults | ", "%!"},
	} {
		page, err := regeneratePage(root, "<!-- begin "+c.section+" -->\n<!-- end -->\n")
		if err != nil {
			t.Error(err)
			continue
		}
		_, text, _ := strings.Cut(page, "-->\n")
		if !strings.Contains(text, c.has) || strings.Contains(text, c.hasNot) {
			t.Errorf("%s must have %q, and not %q:\n%s", c.section, c.has, c.hasNot, text)
		}
	}
}

// A reason would be missing if its comment named a condition that doesn't exist.
func TestReferenceListsEveryReason(t *testing.T) {
	const root = "../.."
	page, err := os.ReadFile(root + "/docs/reference/reasons.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, prefix := range []string{"Reason", "Event"} {
		constants, err := parseAPIConstants(root, prefix)
		if err != nil || len(constants) == 0 {
			t.Fatalf("found no constants that begin with %s: %v", prefix, err)
		}
		for _, c := range constants {
			if !strings.Contains(string(page), "\n| `"+c.value+"` |") {
				t.Errorf("the reference lacks %s: check its comment, and run make generate", c.name)
			}
		}
	}
}

func TestInvalidSectionErrorNamesSection(t *testing.T) {
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"fields presences spec.nobody", "conditions Nobody", "metrics nobody_total", "reasons Nobody", "nothing", "events Nobody", "columns", "columns nobody", "commands"} {
		if _, err := regeneratePage(root, "<!-- begin "+name+" -->\n<!-- end -->\n"); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: the error is %v", name, err)
		}
	}
}

func TestNamesInCommentsAreFormattedAsCode(t *testing.T) {
	for text, want := range map[string]string{
		"set agent.sever.enabled=true in the chart.": "Set `agent.sever.enabled=true` in the chart.",
		"run kubectl presence adopt. Wait.":          "Run `kubectl presence adopt`. Wait.",
		"a plain sentence. Another one, such as cn.": "A plain sentence. Another one, such as cn.",
	} {
		if got := commentToMarkdown(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
