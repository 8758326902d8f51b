package main

import (
	"bytes"
	"io"
	"os/exec"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

const testImageName = "registry.example/rollcall:0.2.0"

var testArchs = []string{"amd64", "arm64"}

// must returns value, and panics on an error.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func testArchive(t *testing.T) []byte {
	t.Helper()
	var images []v1.Image
	for _, arch := range testArchs {
		images = append(images, must(newRollcallImage([]byte("binary for "+arch), arch, time.Unix(1, 0), nil)))
	}
	var archive bytes.Buffer
	if err := writeArchive(&archive, must(name.NewTag(testImageName)), images); err != nil {
		t.Fatal(err)
	}
	return archive.Bytes()
}

func checkImage(t *testing.T, image v1.Image, arch string) {
	t.Helper()
	if config := must(image.ConfigFile()); config.Architecture != arch || config.Config.User != "65532:65532" {
		t.Errorf("the image for %s has the config %+v", arch, config)
	}
	if !bytes.Contains(must(io.ReadAll(mutate.Extract(image))), []byte("binary for "+arch)) {
		t.Errorf("the image for %s lacks its binary", arch)
	}
}

func TestArchiveHasOneImagePerArchitecture(t *testing.T) {
	dir := t.TempDir()
	unpack := exec.CommandContext(t.Context(), "tar", "-xf", "-", "-C", dir)
	unpack.Stdin = bytes.NewReader(testArchive(t))
	must(unpack.Output())
	top := must(layout.ImageIndexFromPath(dir))
	if err := validate.Index(top); err != nil {
		t.Fatal(err)
	}
	named := must(top.IndexManifest()).Manifests
	if len(named) != 1 || named[0].Annotations["io.containerd.image.name"] != testImageName || named[0].Annotations["org.opencontainers.image.ref.name"] != "0.2.0" {
		t.Fatalf("index.json has %+v", named)
	}
	index := must(top.ImageIndex(named[0].Digest))
	for i, arch := range testArchs {
		descriptor := must(index.IndexManifest()).Manifests[i]
		if got := descriptor.Platform.String(); got != "linux/"+arch {
			t.Errorf("image %d is for %s, want linux/%s", i, got, arch)
		}
		checkImage(t, must(index.Image(descriptor.Digest)), arch)
	}
}

func TestDockerWithoutContainerdFindsTheFirstImage(t *testing.T) {
	archive, tag := testArchive(t), must(name.NewTag(testImageName))
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive)), nil }
	checkImage(t, must(tarball.Image(open, &tag)), testArchs[0])
}

func TestTheSameImageGivesTheSameArchive(t *testing.T) {
	if !bytes.Equal(testArchive(t), testArchive(t)) {
		t.Error("two archives of one image differ")
	}
}

func TestImageNamesGetDockerDefaults(t *testing.T) {
	for short, want := range map[string]string{
		"rollcall":                     "docker.io/library/rollcall:latest",
		"rollcall-dev/rollcall:dev":    "docker.io/rollcall-dev/rollcall:dev",
		"localhost/rollcall":           "localhost/rollcall:latest",
		"127.0.0.1:5000/rollcall":      "127.0.0.1:5000/rollcall:latest",
		"ghcr.io/rollcall-dev/a:0.2.0": "ghcr.io/rollcall-dev/a:0.2.0",
	} {
		if got := fullImageName(must(name.NewTag(short))); got != want {
			t.Errorf("%s: got %s, want %s", short, got, want)
		}
	}
}
