package release

import (
	"context"
	"debug/buildinfo"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/hack/checkout"
)

var try = flag.Bool("try", false, "test the release in dist/")

// release is the release in dist/.
type release struct {
	checkout.Checkout
	dist      string
	platforms []string // such as linux/arm64
}

func find(t *testing.T) release {
	t.Helper()
	if !*try {
		t.Skip("run make verify-release to test the release in dist/")
	}
	c, err := checkout.Find(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	r := release{Checkout: c, dist: filepath.Join(c.Root, "dist")}
	if _, err := os.Stat(filepath.Join(r.dist, "rollcall-"+r.Version+".tgz")); err != nil {
		t.Fatalf("dist/ has no release %s: commit your changes and run make release", r.Version)
	}
	lists, err := filepath.Glob(r.name("kubectl-presence", "*/*") + ".cdx.json")
	if err != nil || len(lists) == 0 {
		t.Fatalf("dist/ has no programs: %v", err)
	}
	for _, list := range lists {
		name := strings.Split(strings.TrimSuffix(filepath.Base(list), ".cdx.json"), "_")
		r.platforms = append(r.platforms, name[len(name)-2]+"/"+name[len(name)-1])
	}
	return r
}

// name returns the path of a program's archive without the extension.
func (r release) name(program, platform string) string {
	return filepath.Join(r.dist, program+"_"+r.Version+"_"+strings.ReplaceAll(platform, "/", "_"))
}

// archive returns the path of a program's archive.
func (r release) archive(program, platform string) string {
	if strings.HasPrefix(platform, "windows/") {
		return r.name(program, platform) + ".zip"
	}
	return r.name(program, platform) + ".tar.gz"
}

// run runs a program with additional environment variables, and returns its standard output.
func run(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", program, strings.Join(args, " "), err, out, stderr.String())
	}
	return string(out)
}

// tool returns the path of a program that `make verify-release` has built.
func (r release) tool(name string) string { return filepath.Join(r.Root, "bin", "tools", name) }

func TestReleaseChecksumsMatch(t *testing.T) {
	r := find(t)
	run(t, r.dist, nil, "sha256sum", "--check", "--strict", "SHA256SUMS")
}

func TestArchivesContainProgramForTheirPlatform(t *testing.T) {
	r := find(t)
	for _, program := range []string{"rollcall", "kubectl-presence"} {
		for _, platform := range r.platforms {
			system, arch, _ := strings.Cut(platform, "/")
			archive, dir, file := r.archive(program, platform), t.TempDir(), program
			if system == "windows" {
				file += ".exe"
				run(t, dir, nil, "unzip", "-q", archive)
			} else {
				run(t, dir, nil, "tar", "-xzf", archive)
			}
			if _, err := os.Stat(filepath.Join(dir, "LICENSE")); err != nil {
				t.Errorf("%s has no license: %v", archive, err)
			}
			info, err := buildinfo.ReadFile(filepath.Join(dir, file))
			if err != nil {
				t.Errorf("%s: %v", archive, err)
				continue
			}
			is := map[string]string{}
			for _, s := range info.Settings {
				is[s.Key] = s.Value
			}
			if is["GOOS"] != system || is["GOARCH"] != arch || is["vcs.revision"] != r.Commit {
				t.Errorf("%s has a program for %s/%s from commit %s", archive, is["GOOS"], is["GOARCH"], is["vcs.revision"])
			}
			if system != runtime.GOOS || arch != runtime.GOARCH {
				continue
			}
			out := run(t, dir, nil, filepath.Join(dir, file), "version")
			if !strings.Contains(out, "v"+r.Version+" (commit "+r.Commit) {
				t.Errorf("%s version prints %q", program, out)
			}
		}
	}
}

// The test installs the plugin for every platform, and runs the one for this machine.
func TestKrewInstallsPluginOnEveryPlatform(t *testing.T) {
	r := find(t)
	for _, platform := range r.platforms {
		system, arch, _ := strings.Cut(platform, "/")
		root := t.TempDir()
		run(t, root, []string{"KREW_ROOT=" + root, "KREW_OS=" + system, "KREW_ARCH=" + arch},
			r.tool("krew"), "install", "--manifest", filepath.Join(r.dist, "presence.yaml"), "--archive", r.archive("kubectl-presence", platform))
		if system != runtime.GOOS || arch != runtime.GOARCH {
			continue
		}
		kubectl := filepath.Join(os.Getenv("KUBEBUILDER_ASSETS"), "kubectl")
		out := run(t, root, []string{"PATH=" + filepath.Join(root, "bin") + ":" + os.Getenv("PATH")}, kubectl, "presence", "version")
		if !strings.HasPrefix(out, "kubectl presence version v"+r.Version) {
			t.Errorf("kubectl presence version prints %q", out)
		}
	}
}

func TestReleaseBuildIsReproducible(t *testing.T) {
	r := find(t)
	clone := filepath.Join(t.TempDir(), "elsewhere")
	run(t, r.Root, nil, "git", "clone", "--quiet", r.Root, clone)
	run(t, clone, nil, "git", "checkout", "--quiet", r.Commit)
	run(t, clone, nil, "mkdir", "bin")
	run(t, clone, nil, "ln", "-s", r.tool(""), "bin/tools")
	run(t, clone, nil, "hack/release/build", strings.Join(r.platforms, ","))
	first, err := os.ReadFile(filepath.Join(r.dist, "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	second, err := os.ReadFile(filepath.Join(clone, "dist", "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	if string(first) != string(second) {
		t.Errorf("the checksums are\n%sand those of the second build\n%s", first, second)
	}
}

// registry starts an image registry on a free port, and returns its address.
func registry(t *testing.T, crane string) string {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	cmd := exec.CommandContext(ctx, crane, "registry", "serve", "--address", "127.0.0.1:0", "--disk", t.TempDir())
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop()
		_ = cmd.Wait()
	})
	const mark = "serving on port "
	var said []byte
	for b := make([]byte, 1024); ; {
		n, err := stderr.Read(b)
		said = append(said, b[:n]...)
		if _, port, ok := strings.Cut(string(said), mark); ok && strings.HasSuffix(port, "\n") {
			go func() { _, _ = io.Copy(io.Discard, stderr) }()
			return "127.0.0.1:" + strings.TrimSpace(port)
		}
		if err != nil {
			t.Fatalf("the registry didn't start: %v\n%s", err, said)
		}
	}
}
