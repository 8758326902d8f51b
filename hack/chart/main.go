// Command chart generates files in charts/ and config/: the chart's copies of the CRDs and roles, the
// values that released charts lack, the defaults that only the full profile uses, the table of values in the
// chart's README, and config/default, which is the rendered chart. With -check it writes nothing, and fails
// if a file is out of date.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/rollcall-dev/rollcall/test/chart/helm"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

func main() {
	check := flag.Bool("check", false, "write nothing; fail when something is stale")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *check)
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "chart: %v\n", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, check bool) error {
	root, err := assets.RepoRoot()
	if err != nil {
		return err
	}
	files := generatedFiles{root: root, contentByPath: map[string][]byte{}}
	for _, step := range []func(context.Context, *generatedFiles) error{copyCRDsAndRoles, generateDefaults, generateFullProfile, generateReadme, generateKustomization} {
		if err := step(ctx, &files); err != nil {
			return err
		}
		if !check { // later steps may read these files
			if err := files.writeAll(); err != nil {
				return err
			}
		}
	}
	if !check {
		return nil
	}
	return files.checkUpToDate()
}

// generatedFiles collects the generated files, by their path in the repository.
type generatedFiles struct {
	root          string
	contentByPath map[string][]byte
}

func (t *generatedFiles) readFile(name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(t.root, filepath.FromSlash(name)))
}

func (t *generatedFiles) addFile(name string, content []byte) { t.contentByPath[name] = content }

func (t *generatedFiles) writeAll() error {
	for name, content := range t.contentByPath {
		path := filepath.Join(t.root, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

func (t *generatedFiles) checkUpToDate() error {
	stale := 0
	for _, name := range slices.Sorted(maps.Keys(t.contentByPath)) {
		if onDisk, err := t.readFile(name); err != nil || !bytes.Equal(onDisk, t.contentByPath[name]) {
			fmt.Fprintf(os.Stderr, "chart: %s is stale\n", name)
			stale++
		}
	}
	if stale > 0 {
		return fmt.Errorf("%d files are stale: run 'go run ./hack/chart' and commit the result", stale)
	}
	return nil
}

// copyCRDsAndRoles copies the CRDs and roles into the chart, because Helm can't read files outside it.
func copyCRDsAndRoles(_ context.Context, t *generatedFiles) error {
	crds, err := filepath.Glob(filepath.Join(t.root, "config", "crd", "bases", "*.yaml"))
	if err != nil {
		return err
	}
	sourceByTarget := map[string]string{"charts/rollcall/files/roles.yaml": "config/rbac/roles.yaml"}
	for _, path := range crds {
		sourceByTarget["charts/rollcall/files/crds/"+filepath.Base(path)] = "config/crd/bases/" + filepath.Base(path)
	}
	for target, name := range sourceByTarget {
		content, err := t.readFile(name)
		if err != nil {
			return err
		}
		t.addFile(target, content)
	}
	return nil
}

// generateKustomization renders the chart for use without Helm.
func generateKustomization(ctx context.Context, t *generatedFiles) error {
	h, err := helm.Find()
	if err != nil {
		return err
	}
	out, err := h.Template(ctx)
	if err != nil {
		return err
	}
	t.addFile("config/default/rollcall.yaml", stripHelmLabel(out))
	return nil
}
