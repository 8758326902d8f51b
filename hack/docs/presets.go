package main

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/agent/progress"
)

// probePresetsTable lists the presets of the progress probe.
func probePresetsTable(string, []string) (string, error) {
	code := func(all []string) string { return "`" + strings.Join(all, "`<br>`") + "`" }
	var rows [][]string
	for _, name := range slices.Sorted(maps.Keys(progress.Presets)) {
		p := progress.Presets[name]
		after := cmp.Or(p.StalledAfter, progress.DefaultStalledAfter).String()
		rows = append(rows, []string{"`" + name + "`", p.DisplayName, code(p.WaitingWorkSelectors), code(p.WorkDoneSelectors), strings.Replace(after, "m0s", "m", 1)})
	}
	return markdownTable([]string{"preset", "server", "waiting", "done", "stalledAfter"}, rows), nil
}
