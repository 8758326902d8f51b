package version

import (
	"runtime/debug"
	"testing"
)

func TestVersionShowsReleaseCommitAndGo(t *testing.T) {
	commit := []debug.BuildSetting{{Key: "vcs", Value: "git"}, {Key: "vcs.revision", Value: "7de0500"}}
	for name, test := range map[string]struct {
		number, module string
		settings       []debug.BuildSetting
		want           string
	}{
		"a release":                         {number: "v0.2.0", module: "v0.2.0", settings: commit, want: "v0.2.0 (commit 7de0500, go1.26.8)"},
		"a release, built without Git":      {number: "v0.2.0", module: "(devel)", want: "v0.2.0 (go1.26.8)"},
		"go install with a version":         {module: "v0.2.0", want: "v0.2.0 (go1.26.8)"},
		"go build in a checkout":            {module: "v0.0.0-20261221235126-7de0500", settings: commit, want: "v0.0.0-20261221235126-7de0500 (commit 7de0500, go1.26.8)"},
		"go build that doesn't ask Git":     {module: "(devel)", want: "dev (go1.26.8)"},
		"a test, which has no main package": {want: "dev (go1.26.8)"},
	} {
		info := &debug.BuildInfo{GoVersion: "go1.26.8", Main: debug.Module{Version: test.module}, Settings: test.settings}
		if got := buildFromInfo(test.number, info).String(); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
