package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

const (
	// fakeBuild creates the file after -o.
	fakeBuild = `while [ "$1" != -o ]; do shift; done; install -D /dev/null "$2"`
	// fakeMicromamba serves only the channel conda-forge.
	fakeMicromamba = `case "$*" in *"--override-channels --channel conda-forge kubernetes-server>=1.30 "*) ;; *) exit 1 ;; esac
while [ "$1" != --prefix ]; do shift; done
for name in kube-apiserver kubectl; do install -D /dev/null "$2/bin/$name"; done`
)

func writeScript(t *testing.T, path, body string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+body+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
}

// newOfflineRepository returns a repository in which no archive can be downloaded, and builds take no time.
func newOfflineRepository(t *testing.T, micromamba string) (root string) {
	t.Helper()
	root = t.TempDir()
	writeScript(t, filepath.Join(root, "hack", "build"), fakeBuild)
	writeScript(t, filepath.Join(root, "charts", "rollcall", "Chart.yaml"), `kubeVersion: ">=1.30.0-0"`)
	writeScript(t, filepath.Join(root, "path", "micromamba"), micromamba)
	writeScript(t, filepath.Join(root, "path", "go"), "") // names no caches, so that any disk has enough space
	t.Setenv("PATH", filepath.Join(root, "path")+":"+os.Getenv("PATH"))
	t.Setenv(assets.DirEnvVar, "")
	return root
}

func TestCondaForgeReplacesTheBuildOnlyIfAllowed(t *testing.T) {
	type step struct {
		allowsCondaForge bool
		want             string // a part of the directory
	}
	const condaForge, built = "conda-forge", assets.KubeVersion
	for _, c := range []struct {
		name, micromamba string
		steps            []step
	}{
		{"conda-forge comes before a build", fakeMicromamba, []step{{true, condaForge}, {true, condaForge}}},
		{"a build follows if micromamba fails", "exit 1", []step{{true, built}}},
		{"a caller that needs the newest gets a build", fakeMicromamba, []step{{false, built}}},
		{"a build replaces the copy from conda-forge for good", fakeMicromamba, []step{{true, condaForge}, {false, built}, {true, built}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := newOfflineRepository(t, c.micromamba)
			for i, s := range c.steps {
				dir, err := provider{root: root, allowsCondaForge: s.allowsCondaForge}.provide(t.Context())
				if err != nil || !strings.Contains(strings.TrimPrefix(dir, root), s.want) || len(assets.MissingPrograms(dir)) > 0 {
					t.Fatalf("step %d: got %q and the error %v, want all programs from %s", i, dir, err, s.want)
				}
			}
		})
	}
}
