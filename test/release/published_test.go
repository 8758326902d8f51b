package release

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The test starts the registry on this machine.
func TestImagesAndChartCanBePublished(t *testing.T) {
	r := findRelease(t)
	crane := r.toolPath("crane")
	address := startRegistry(t, crane)
	digests := strings.Fields(runCommand(t, r.Root, nil, "make", "--silent", "publish", "REGISTRY="+address+"/rollcall-dev"))
	if len(digests) != 2 || !strings.HasPrefix(digests[0], address+"/rollcall-dev/rollcall@sha256:") || !strings.HasPrefix(digests[1], address+"/rollcall-dev/charts/rollcall@sha256:") {
		t.Fatalf("make publish prints %q: the release workflow signs what it prints", digests)
	}
	for _, arch := range []string{"amd64", "arm64"} {
		runCommand(t, r.Root, nil, crane, "validate", "--remote", digests[0], "--platform", "linux/"+arch)
		var config struct {
			Architecture string
			Config       struct{ Labels map[string]string }
		}
		if err := json.Unmarshal([]byte(runCommand(t, r.Root, nil, crane, "config", "--platform", "linux/"+arch, digests[0])), &config); err != nil {
			t.Fatal(err)
		}
		if config.Architecture != arch || config.Config.Labels["org.opencontainers.image.revision"] != r.Commit {
			t.Errorf("the image for %s has the config %+v", arch, config)
		}
	}
	out := runCommand(t, t.TempDir(), nil, r.toolPath("helm"), "template", "rollcall",
		"oci://"+address+"/rollcall-dev/charts/rollcall", "--version", r.Version, "--plain-http")
	if image := r.ImageRepository + ":" + r.Version; !strings.Contains(out, image) {
		t.Errorf("the published chart doesn't install %s", image)
	}
}

// externalUserEnv returns the environment variables of a user who installs Rollcall by its public address.
// Git is configured to read this checkout instead.
func externalUserEnv(t *testing.T, r builtRelease) []string {
	t.Helper()
	home := t.TempDir()
	bare := filepath.Join(home, "rollcall.git")
	runCommand(t, home, nil, "git", "clone", "--quiet", "--bare", r.Root, bare)
	runCommand(t, bare, nil, "git", "tag", "--force", "v"+r.Version, r.Commit)
	config := "[url \"file://" + bare + "\"]\n\tinsteadOf = https://github.com/rollcall-dev/rollcall\n"
	if err := os.WriteFile(filepath.Join(home, ".gitconfig"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{
		"HOME=" + home, "GOPATH=" + filepath.Join(home, "go"), "GOMODCACHE=" + filepath.Join(home, "go", "pkg", "mod"),
		"GOCACHE=" + strings.TrimSpace(runCommand(t, r.Root, nil, "go", "env", "GOCACHE")),
		"GOPRIVATE=github.com/rollcall-dev/*", "CGO_ENABLED=0",
		// The release was compiled with the same flags, so Go finds all packages in its cache.
		"GOFLAGS=-mod=mod -modcacherw -trimpath -gcflags=all=-dwarf=false",
	}
}

func TestGoInstallSetsProgramVersion(t *testing.T) {
	r := findRelease(t)
	env := externalUserEnv(t, r)
	for _, program := range []string{"rollcall", "kubectl-presence"} {
		dir := t.TempDir()
		runCommand(t, dir, append(env, "GOBIN="+dir), "go", "install", "github.com/rollcall-dev/rollcall/cmd/"+program+"@v"+r.Version)
		if out := runCommand(t, dir, nil, filepath.Join(dir, program), "version"); !strings.Contains(out, " version v"+r.Version+" (go1.") {
			t.Errorf("%s version prints %q", program, out)
		}
	}
}

const importingProgram = `package main

import (
	"context"
	"fmt"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/client"
)

func main() {
	_, err := client.Dial(context.Background(), client.Config{})
	fmt.Println(v1alpha1.GroupVersion, err)
}
`

func TestClientAndAPIPackagesCanBeImported(t *testing.T) {
	r := findRelease(t)
	env := externalUserEnv(t, r)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(importingProgram), 0o600); err != nil {
		t.Fatal(err)
	}
	runCommand(t, dir, env, "go", "mod", "init", "example.com/program")
	runCommand(t, dir, env, "go", "get", "github.com/rollcall-dev/rollcall@v"+r.Version)
	if out := runCommand(t, dir, env, "go", "run", "."); !strings.HasPrefix(out, "rollcall.dev/v1alpha1 ") || strings.Contains(out, "<nil>") {
		t.Errorf("the program prints %q", out)
	}
}
