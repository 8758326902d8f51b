package main

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// installPrograms replaces the PATH by a directory of shell scripts. `make test-image` tries real engines.
func installPrograms(t *testing.T, scripts map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir)
}

func TestTheEngineDecidesWhoBuilds(t *testing.T) {
	const works, stopped, lacksBuildx = "true", "echo no daemon >&2; false", `[ "$1" != buildx ]`
	const build = " build --build-arg=BUILDER_PLATFORM=linux/" + runtime.GOARCH
	type programs = map[string]string
	for name, c := range map[string]struct {
		installed programs
		asked     string
		// want is the engine and its build command. Without a command, hack/image builds the image.
		want, wantErr string
	}{
		"Docker builds with buildx":                {installed: programs{"docker": works, "podman": works}, asked: autoEngine, want: "docker buildx build --load"},
		"without buildx, Docker only loads":        {installed: programs{"docker": lacksBuildx}, asked: autoEngine, want: "docker"},
		"podman replaces a Docker that is stopped": {installed: programs{"docker": stopped, "podman": works}, asked: autoEngine, want: "podman" + build},
		"buildah is enough":                        {installed: programs{"buildah": works}, asked: autoEngine, want: "buildah" + build},
		"an empty name means auto":                 {installed: programs{"buildah": works}, want: "buildah" + build},
		"no engine is needed":                      {asked: autoEngine},
		"none ignores an engine":                   {installed: programs{"docker": works}, asked: noEngine},
		"an engine can have several words":         {installed: programs{"sudo": `exec "$@"`, "podman": works}, asked: "sudo podman", want: "sudo podman" + build},
		"a named engine must answer":               {installed: programs{"docker": stopped, "podman": works}, asked: "docker", wantErr: "no daemon"},
		"a named engine must exist":                {asked: "dokcer", wantErr: "ENGINE=none"},
	} {
		t.Run(name, func(t *testing.T) {
			installPrograms(t, c.installed)
			e, err := findEngine(t.Context(), c.asked)
			got := strings.Join(slices.Concat(e, e.buildCommand(t.Context())), " ")
			if got != c.want || (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("got %q and %v, want %q and %q", got, err, c.want, c.wantErr)
			}
		})
	}
}

func TestAnImageThatCantBeAsAskedIsRefused(t *testing.T) {
	for want, o := range map[string]options{
		"one architecture": {engine: "true", archs: "amd64,arm64"},
		"BASE_RUN":         {engine: noEngine, baseRun: "registry.example/base"},
	} {
		if err := buildRollcallImage(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", o, err, want)
		}
	}
}

func TestArchitecturesMayHaveTheNamesOfUname(t *testing.T) {
	if got := parseArchs("x86_64,aarch64,riscv64"); !slices.Equal(got, []string{"amd64", "arm64", "riscv64"}) {
		t.Errorf("got %q", got)
	}
}
