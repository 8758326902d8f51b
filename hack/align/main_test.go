package main

import (
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestAllModulesRequireTheSameVersions(t *testing.T) {
	upgrades, err := findUpgrades(os.DirFS("../.."), alignedModules)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range upgrades {
		t.Errorf("%s/go.mod must require %s %s, as another module does. Run: make tidy", u.dir, u.dependency, u.version)
	}
}

func TestNoModuleIsForgotten(t *testing.T) {
	independent := []string{
		"hack/bench/mochi",   // A benchmark runs this broker with the versions that its authors chose.
		"hack/release/tools", // krew requires client-go v11, which Go ranks above every current version.
	}
	files, err := exec.CommandContext(t.Context(), "git", "-C", "../..", "ls-files", "*/go.mod").Output()
	if err != nil {
		t.Fatal(err)
	}
	for file := range strings.FieldsSeq(string(files)) {
		if dir := path.Dir(file); !slices.Contains(alignedModules, dir) && !slices.Contains(independent, dir) {
			t.Errorf("add %s to alignedModules", dir)
		}
	}
}

func TestFindUpgrades(t *testing.T) {
	for _, tt := range []struct {
		name, goMod string
		want        []upgrade
	}{
		{"the same version stays", "require x.test/a v1.10.0", nil},
		{"a dependency of one module stays", "require x.test/b v1.0.0", nil},
		{"an older version rises", "require x.test/a v1.9.0", []upgrade{{"tool", "x.test/a", "v1.10.0", false}}},
		{"a newer version raises the other module", "require x.test/a v1.11.0", []upgrade{{".", "x.test/a", "v1.11.0", false}}},
		{
			"an older replacement counts, although the requirement is current",
			"require x.test/a v1.10.0\nreplace x.test/a => x.test/a v1.9.0",
			[]upgrade{{"tool", "x.test/a", "v1.10.0", true}},
		},
		{"a replacement of a dependency of one module stays", "require x.test/b v1.1.0\nreplace x.test/b => x.test/b v1.0.0", nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := findUpgrades(fstest.MapFS{
				"go.mod":      {Data: []byte("require x.test/a v1.10.0")},
				"tool/go.mod": {Data: []byte(tt.goMod)},
			}, []string{".", "tool"})
			if err != nil || !slices.Equal(got, tt.want) {
				t.Errorf("got %v and the error %v, want %v", got, err, tt.want)
			}
		})
	}
}
