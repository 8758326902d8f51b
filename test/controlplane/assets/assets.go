// Package assets finds the directory with etcd, kube-apiserver and kubectl. It doesn't install
// them: hack/assets does.
package assets

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// DirEnvVar is the environment variable that sets the directory. Other projects use the same one.
const DirEnvVar = "KUBEBUILDER_ASSETS"

// KubeVersion is the version of Kubernetes that hack/kube builds. A test compares it with the
// go.mod there.
const KubeVersion = "1.37.3"

// ErrNotInstalled is returned if no directory contains all three programs.
var ErrNotInstalled = errors.New("kube-apiserver, kubectl and etcd aren't installed: run `make assets`, or set " + DirEnvVar)

// ProgramNames returns the programs that the directory must contain.
func ProgramNames() []string { return []string{"etcd", "kube-apiserver", "kubectl"} }

// Find returns the directory that DirEnvVar names. If DirEnvVar isn't set, it returns the one with the
// highest version in root/bin/k8s, or else CondaForgeDir, or ErrNotInstalled.
func Find(root string) (string, error) {
	if dir := os.Getenv(DirEnvVar); dir != "" {
		if missing := MissingPrograms(dir); len(missing) > 0 {
			return "", fmt.Errorf("%s is %s, which has no %s", DirEnvVar, dir, strings.Join(missing, " and no "))
		}
		return dir, nil
	}
	dirs, err := installedDirs(root)
	if err != nil {
		return "", err
	}
	for _, dir := range append(dirs, CondaForgeDir(root)) {
		if len(MissingPrograms(dir)) == 0 {
			return dir, nil
		}
	}
	return "", ErrNotInstalled
}

// installedDirs returns the directories in root/bin/k8s for this platform, the highest version
// first. Programs may be missing in them.
func installedDirs(root string) ([]string, error) {
	dirs, err := filepath.Glob(filepath.Join(root, "bin", "k8s", "*-"+Platform()))
	if err != nil {
		return nil, fmt.Errorf("looking for assets: %w", err)
	}
	slices.Reverse(dirs) // Glob sorts by name. That is the order of versions while minor versions have two digits.
	return dirs, nil
}

// RepoRoot returns the repository's directory. The working directory must be inside it.
func RepoRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", fmt.Errorf("finding the repository: %w", err)
	}
	for {
		mod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err == nil && strings.HasPrefix(string(mod), "module github.com/rollcall-dev/rollcall\n") {
			return dir, nil
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return "", errors.New("run this inside Rollcall's repository")
		}
		dir = parent
	}
}

// Dir is the directory for the programs of one version of Kubernetes.
func Dir(root, version string) string {
	return filepath.Join(root, "bin", "k8s", version+"-"+Platform())
}

// CondaForgeDir is the directory for conda-forge's Kubernetes, which is usually older than the others.
func CondaForgeDir(root string) string {
	return filepath.Join(root, "bin", "k8s", "conda-forge", Platform())
}

// MissingPrograms returns the programs that are missing in dir, or aren't executable.
func MissingPrograms(dir string) []string {
	var missing []string
	for _, name := range ProgramNames() {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || info.IsDir() || info.Mode()&0o111 == 0 {
			missing = append(missing, name)
		}
	}
	return missing
}

// Platform names this machine's system and processor, such as linux-amd64.
func Platform() string { return runtime.GOOS + "-" + runtime.GOARCH }
