package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// buildAPIServerAndKubectl builds kube-apiserver and kubectl as one binary. The binary runs the program whose name
// it was started with.
func buildAPIServerAndKubectl(ctx context.Context, root, dir string) error {
	const version = "k8s.io/component-base/version"
	major, rest, _ := strings.Cut(assets.KubeVersion, ".")
	minor, _, _ := strings.Cut(rest, ".")
	ldflags := fmt.Sprintf("-s -X %[1]s.gitVersion=v%[2]s -X %[1]s.gitMajor=%[3]s -X %[1]s.gitMinor=%[4]s", version, assets.KubeVersion, major, minor)
	if err := build(ctx, root, "kube-apiserver and kubectl", "-C", "hack/kube", "-ldflags", ldflags, "-o", filepath.Join(dir, "kube")); err != nil {
		return err
	}
	for _, name := range []string{"kube-apiserver", "kubectl"} {
		link := filepath.Join(dir, name)
		if err := os.Remove(link); err != nil && !os.IsNotExist(err) {
			return fmt.Errorf("replacing %s: %w", name, err)
		}
		if err := os.Symlink("kube", link); err != nil {
			return fmt.Errorf("naming %s: %w", name, err)
		}
	}
	return nil
}

// buildEtcd builds the etcd that the root go.mod pins.
func buildEtcd(ctx context.Context, root, dir string) error {
	return build(ctx, root, "etcd", "-o", filepath.Join(dir, "etcd"), "go.etcd.io/etcd/server/v3")
}

func build(ctx context.Context, root, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, "hack/build", append([]string{name}, args...)...)
	cmd.Dir, cmd.Stderr = root, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("building %s: %w", name, err)
	}
	return nil
}
