package assets

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func installFakePrograms(t *testing.T, dir string, names ...string) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFindReturnsNewestCompleteAssets(t *testing.T) {
	root := t.TempDir()
	versionDir := func(version string) string { return filepath.Join(root, "bin", "k8s", version+"-"+Platform()) }

	t.Setenv(DirEnvVar, "")
	if _, err := Find(root); !errors.Is(err, ErrNotInstalled) {
		t.Errorf("with nothing installed: got %v, want ErrNotInstalled", err)
	}

	installFakePrograms(t, versionDir("1.35.0"), ProgramNames()...)
	installFakePrograms(t, versionDir("1.36.3"), "etcd", "kubectl")
	if dir, err := Find(root); err != nil || dir != versionDir("1.35.0") {
		t.Errorf("an incomplete directory is passed over: got %q, %v", dir, err)
	}

	installFakePrograms(t, versionDir("1.36.3"), "kube-apiserver")
	if dir, err := Find(root); err != nil || dir != versionDir("1.36.3") {
		t.Errorf("the highest version is taken: got %q, %v", dir, err)
	}

	chosen := filepath.Join(root, "chosen")
	installFakePrograms(t, chosen, "kube-apiserver", "kubectl")
	t.Setenv(DirEnvVar, chosen)
	if _, err := Find(root); err == nil || !strings.Contains(err.Error(), "no etcd") {
		t.Errorf("the variable names a directory without etcd: got %v", err)
	}
	installFakePrograms(t, chosen, "etcd")
	if dir, err := Find(root); err != nil || dir != chosen {
		t.Errorf("the variable decides: got %q, %v", dir, err)
	}
}

func TestKubeVersionMatchesGoMod(t *testing.T) {
	mod, err := os.ReadFile(filepath.Join("..", "..", "..", "hack", "kube", "go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(mod), "\tk8s.io/kubernetes v"+KubeVersion+"\n") {
		t.Errorf("hack/kube/go.mod does not require k8s.io/kubernetes v%s", KubeVersion)
	}
}

func TestOlderVersionsBeginWithOldestOfChart(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "charts", "rollcall")
	installFakePrograms(t, dir, "Chart.yaml")
	if _, err := OlderVersions(root); err == nil {
		t.Error("a chart without kubeVersion is accepted")
	}
	if err := os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte("name: a\nkubeVersion: \">=1.9.0-0\"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	got, err := OlderVersions(root)
	if text := strings.Join(got, " "); err != nil || !strings.HasPrefix(text, "1.9 1.10 ") || strings.Contains(text, MinorVersion()) {
		t.Errorf("got %v, %v, want the versions from 1.9 on, without %s", got, err, MinorVersion())
	}
}
