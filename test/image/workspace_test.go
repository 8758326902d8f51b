package image

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/hack/checkout"
)

var runImageTests = flag.Bool("try", false, "build the image with buildah and podman, and run it under QEMU")

// A workspace is a directory with a storage of images for buildah and podman, apart from that of the machine.
type workspace struct {
	checkout.Checkout
	dir string
}

func newWorkspace(t *testing.T) workspace {
	t.Helper()
	if !*runImageTests {
		t.Skip("run make test-image to build and run the image")
	}
	c, err := checkout.Find(t.Context())
	requireNoError(t, err)
	w := workspace{Checkout: c, dir: t.TempDir()}
	// The driver vfs and the isolation chroot also work inside a container.
	storage := fmt.Sprintf("[storage]\ndriver = 'vfs'\ngraphroot = '%[1]s/images'\nrunroot = '%[1]s/run'\n", w.dir)
	// With this machine's caches, a build needs no network, and compiles only what has changed. Go still finds a file that
	// .dockerignore leaves out by mistake, because it looks up the cache by the content of the sources.
	engine := fmt.Sprintf("[containers]\nvolumes = ['%s:/go/pkg/mod:ro', '%s:/go/cache']\n[engine]\ntmp_dir = '%s/podman'\n",
		w.run(t, "go", "env", "GOMODCACHE"), w.run(t, "go", "env", "GOCACHE"), w.dir)
	t.Setenv("CONTAINERS_STORAGE_CONF", w.writeFile(t, "storage.conf", []byte(storage)))
	t.Setenv("CONTAINERS_CONF", w.writeFile(t, "containers.conf", []byte(engine)))
	t.Setenv("BUILDAH_ISOLATION", "chroot")
	t.Setenv("BUILDAH_LAYERS", "false") // vfs would copy Go for each step
	return w
}

// addBuildBase adds an image with this machine's Go and a shell, and returns its name.
func (w workspace) addBuildBase(t *testing.T) string {
	t.Helper()
	shell, err := exec.LookPath("busybox")
	requireNoError(t, err)
	w.run(t, "go", "mod", "download")
	container := w.run(t, "buildah", "from", "scratch")
	w.run(t, "buildah", "copy", container, w.run(t, "go", "env", "GOROOT"), "/usr/local/go")
	w.run(t, "buildah", "copy", container, shell, "/bin/sh")
	w.run(t, "buildah", "config", "--env=PATH=/usr/local/go/bin:/bin", "--env=GOPATH=/go", "--env=GOCACHE=/go/cache", "--env=GOTMPDIR=/go", "--env=GOPROXY=off", container)
	w.run(t, "buildah", "commit", "--rm", container, "localhost/go")
	return "localhost/go"
}

// addRunBase adds an image with only a user database, and returns its name.
func (w workspace) addRunBase(t *testing.T, arch string) string {
	t.Helper()
	container := w.run(t, "buildah", "from", "scratch")
	w.run(t, "buildah", "copy", container, w.writeFile(t, "passwd", []byte("nonroot:x:65532:65532::/:\n")), "/etc/passwd")
	w.run(t, "buildah", "config", "--arch="+arch, "--env=PATH=/usr/bin", container)
	w.run(t, "buildah", "commit", "--rm", container, "localhost/static:"+arch)
	return "localhost/static:" + arch
}

// makeImage runs `make image` with variables such as ARCH=arm64, and returns the path of the archive that it may write.
func (w workspace) makeImage(t *testing.T, variables ...string) string {
	t.Helper()
	w.run(t, "make", append([]string{"image", "IMAGE=" + shortName, "BIN=" + w.dir}, variables...)...)
	return filepath.Join(w.dir, "rollcall-image.tar")
}

// run runs a program in the repository, and returns its output.
func (w workspace) run(t *testing.T, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = w.Root, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func (w workspace) writeFile(t *testing.T, name string, content []byte) string {
	t.Helper()
	path := filepath.Join(w.dir, name)
	requireNoError(t, os.WriteFile(path, content, 0o755))
	return path
}

func requireNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
