package image

import (
	"archive/tar"
	"bytes"
	"debug/elf"
	"fmt"
	"io"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// shortName is what the user asks for, and fullName is where a kubelet then looks for the image.
const shortName, fullName = "rollcall:test", "docker.io/library/rollcall:test"

var machineByArch = map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}

func TestEachEngineBuildsTheDockerfile(t *testing.T) {
	w := newWorkspace(t)
	buildBase := w.addBuildBase(t)
	for _, c := range []struct{ engine, arch string }{{"buildah", "amd64"}, {"podman", "arm64"}} {
		t.Run(c.engine+" for "+c.arch, func(t *testing.T) {
			// Without a network, the engine can't replace a base image by one from a registry.
			w.makeImage(t, "ENGINE=unshare --net "+c.engine, "ARCH="+c.arch, "BASE_BUILD="+buildBase, "BASE_RUN="+w.addRunBase(t, c.arch))
			archive := filepath.Join(t.TempDir(), "image.tar")
			w.run(t, "buildah", "push", fullName, "docker-archive:"+archive+":"+fullName)
			w.checkImage(t, archive, c.arch)
		})
	}
}

func TestAnEngineRunsTheArchive(t *testing.T) {
	w := newWorkspace(t)
	archive := w.makeImage(t, "ENGINE=none")
	w.checkImage(t, archive, runtime.GOARCH)
	container := w.run(t, "buildah", "from", "docker-archive:"+archive)
	w.checkVersion(t, w.run(t, "buildah", "run", container, "rollcall", "version"))
}

// checkImage checks what the chart and the docs expect of every image, and returns a command that runs its program.
func (w workspace) checkImage(t *testing.T, archive, arch string) string {
	t.Helper()
	tag, err := name.NewTag(fullName)
	requireNoError(t, err)
	image, err := tarball.ImageFromPath(archive, &tag)
	requireNoError(t, err)
	file, err := image.ConfigFile()
	requireNoError(t, err)
	c := file.Config
	findsProgram := slices.ContainsFunc(c.Env, func(v string) bool { return strings.HasPrefix(v+":", "PATH=/:") })
	if file.Platform().OS != "linux" || file.Architecture != arch || c.User != "65532:65532" || !slices.Equal(c.Entrypoint, []string{"/rollcall"}) ||
		!findsProgram || c.Labels["org.opencontainers.image.version"] != w.Version {
		t.Errorf("the image for %s is for %s, with the config %+v", arch, file.Platform(), c)
	}
	program := readProgram(t, image)
	header, err := elf.NewFile(bytes.NewReader(program))
	requireNoError(t, err)
	if header.Machine != machineByArch[arch] || header.Section(".interp") != nil {
		t.Fatalf("the program for %s is for %v, or isn't static", arch, header.Machine)
	}
	command := w.emulate(t, w.writeFile(t, "rollcall-"+arch, program), arch)
	w.checkVersion(t, w.run(t, command, "version"))
	return command
}

func (w workspace) checkVersion(t *testing.T, output string) {
	t.Helper()
	if !strings.Contains(output, " version v"+w.Version+" ") {
		t.Errorf("got %q, want the version %s", output, w.Version)
	}
}

// readProgram returns the file /rollcall of an image. Every user must be allowed to run it.
func readProgram(t *testing.T, image v1.Image) []byte {
	t.Helper()
	files := mutate.Extract(image)
	defer files.Close()
	for r := tar.NewReader(files); ; {
		header, err := r.Next()
		if err != nil {
			t.Fatalf("the image has no executable /rollcall: %v", err)
		}
		if header.Name == "rollcall" && header.Mode&0o555 == 0o555 {
			content, err := io.ReadAll(r)
			requireNoError(t, err)
			return content
		}
	}
}

// emulate returns a command that runs a program for any architecture. It needs no binfmt_misc, which would change the
// whole machine.
func (w workspace) emulate(t *testing.T, program, arch string) string {
	t.Helper()
	if arch == runtime.GOARCH {
		return program
	}
	qemu := map[string]string{"amd64": "qemu-x86_64", "arm64": "qemu-aarch64"}[arch]
	return w.writeFile(t, filepath.Base(program)+".sh", fmt.Appendf(nil, "#!/bin/sh\nexec %s '%s' \"$@\"\n", qemu, program))
}
