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

var runReleaseTests = flag.Bool("try", false, "test the release in dist/")

// builtRelease describes the files that `make release` has built in dist/.
type builtRelease struct {
	checkout.Checkout
	distDir   string
	platforms []string // such as linux/arm64
}

func findRelease(t *testing.T) builtRelease {
	t.Helper()
	if !*runReleaseTests {
		t.Skip("run make verify-release to test the release in dist/")
	}
	c, err := checkout.Find(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	r := builtRelease{Checkout: c, distDir: filepath.Join(c.Root, "dist")}
	if _, err := os.Stat(filepath.Join(r.distDir, "rollcall-"+r.Version+".tgz")); err != nil {
		t.Fatalf("dist/ has no release %s: commit your changes and run make release", r.Version)
	}
	sboms, err := filepath.Glob(r.archiveBasePath("kubectl-presence", "*/*") + ".cdx.json")
	if err != nil || len(sboms) == 0 {
		t.Fatalf("dist/ has no programs: %v", err)
	}
	for _, sbom := range sboms {
		name := strings.Split(strings.TrimSuffix(filepath.Base(sbom), ".cdx.json"), "_")
		r.platforms = append(r.platforms, name[len(name)-2]+"/"+name[len(name)-1])
	}
	return r
}

// archiveBasePath returns the path of a program's archive without the extension.
func (r builtRelease) archiveBasePath(program, platform string) string {
	return filepath.Join(r.distDir, program+"_"+r.Version+"_"+strings.ReplaceAll(platform, "/", "_"))
}

// archivePath returns the path of a program's archive.
func (r builtRelease) archivePath(program, platform string) string {
	if strings.HasPrefix(platform, "windows/") {
		return r.archiveBasePath(program, platform) + ".zip"
	}
	return r.archiveBasePath(program, platform) + ".tar.gz"
}

// runCommand runs a program with additional environment variables, and returns its standard output.
func runCommand(t *testing.T, dir string, env []string, program string, args ...string) string {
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

// toolPath returns the path of a program that `make verify-release` has built.
func (r builtRelease) toolPath(name string) string {
	return filepath.Join(r.Root, "bin", "tools", name)
}

func TestReleaseChecksumsMatch(t *testing.T) {
	r := findRelease(t)
	runCommand(t, r.distDir, nil, "sha256sum", "--check", "--strict", "SHA256SUMS")
}

func TestArchivesContainProgramForTheirPlatform(t *testing.T) {
	r := findRelease(t)
	for _, program := range []string{"rollcall", "kubectl-presence"} {
		for _, platform := range r.platforms {
			goos, arch, _ := strings.Cut(platform, "/")
			archive, dir, file := r.archivePath(program, platform), t.TempDir(), program
			if goos == "windows" {
				file += ".exe"
				runCommand(t, dir, nil, "unzip", "-q", archive)
			} else {
				runCommand(t, dir, nil, "tar", "-xzf", archive)
			}
			if _, err := os.Stat(filepath.Join(dir, "LICENSE")); err != nil {
				t.Errorf("%s has no license: %v", archive, err)
			}
			info, err := buildinfo.ReadFile(filepath.Join(dir, file))
			if err != nil {
				t.Errorf("%s: %v", archive, err)
				continue
			}
			settings := map[string]string{}
			for _, s := range info.Settings {
				settings[s.Key] = s.Value
			}
			if settings["GOOS"] != goos || settings["GOARCH"] != arch || settings["vcs.revision"] != r.Commit {
				t.Errorf("%s has a program for %s/%s from commit %s", archive, settings["GOOS"], settings["GOARCH"], settings["vcs.revision"])
			}
			if goos != runtime.GOOS || arch != runtime.GOARCH {
				continue
			}
			out := runCommand(t, dir, nil, filepath.Join(dir, file), "version")
			if !strings.Contains(out, "v"+r.Version+" (commit "+r.Commit) {
				t.Errorf("%s version prints %q", program, out)
			}
		}
	}
}

// The test installs the plugin for every platform, and runs the one for this machine.
func TestKrewInstallsPluginOnEveryPlatform(t *testing.T) {
	r := findRelease(t)
	for _, platform := range r.platforms {
		goos, arch, _ := strings.Cut(platform, "/")
		root := t.TempDir()
		runCommand(t, root, []string{"KREW_ROOT=" + root, "KREW_OS=" + goos, "KREW_ARCH=" + arch},
			r.toolPath("krew"), "install", "--manifest", filepath.Join(r.distDir, "presence.yaml"), "--archive", r.archivePath("kubectl-presence", platform))
		if goos != runtime.GOOS || arch != runtime.GOARCH {
			continue
		}
		kubectl := filepath.Join(os.Getenv("KUBEBUILDER_ASSETS"), "kubectl")
		out := runCommand(t, root, []string{"PATH=" + filepath.Join(root, "bin") + ":" + os.Getenv("PATH")}, kubectl, "presence", "version")
		if !strings.HasPrefix(out, "kubectl presence version v"+r.Version) {
			t.Errorf("kubectl presence version prints %q", out)
		}
	}
}

func TestReleaseBuildIsReproducible(t *testing.T) {
	r := findRelease(t)
	clone := filepath.Join(t.TempDir(), "elsewhere")
	runCommand(t, r.Root, nil, "git", "clone", "--quiet", r.Root, clone)
	runCommand(t, clone, nil, "git", "checkout", "--quiet", r.Commit)
	runCommand(t, clone, nil, "mkdir", "bin")
	runCommand(t, clone, nil, "ln", "-s", r.toolPath(""), "bin/tools")
	runCommand(t, clone, nil, "hack/release/build", strings.Join(r.platforms, ","))
	first, err := os.ReadFile(filepath.Join(r.distDir, "SHA256SUMS"))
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

// startRegistry starts an image registry on a free port, and returns its address.
func startRegistry(t *testing.T, crane string) string {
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
	const portPrefix = "serving on port "
	var output []byte
	for b := make([]byte, 1024); ; {
		n, err := stderr.Read(b)
		output = append(output, b[:n]...)
		if _, port, ok := strings.Cut(string(output), portPrefix); ok && strings.HasSuffix(port, "\n") {
			go func() { _, _ = io.Copy(io.Discard, stderr) }()
			return "127.0.0.1:" + strings.TrimSpace(port)
		}
		if err != nil {
			t.Fatalf("the registry didn't start: %v\n%s", err, output)
		}
	}
}
