package main

import (
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/mod/modfile"
)

// upgradeDependencies gives the release in dir the versions of the dependencies in root. An outside program gets
// these versions when it upgrades, and Go has already compiled them. A module that only the release needs keeps its
// version.
func upgradeDependencies(dir, root string) error {
	for name, merge := range map[string]mergeFunc{"go.mod": mergeRequirements, "go.sum": mergeChecksums} {
		released, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		current, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return err
		}
		merged, err := merge(released, current)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, name), merged, 0o644); err != nil {
			return err
		}
	}
	// One of the merged modules may require a higher version of another. Go then refuses to build until go.mod has it.
	_, err := commandOutput(dir, nil, "go", "list", "-mod=mod", "-e", "./...")
	return err
}

// mergeFunc combines a file of a release with the same file of the working tree.
type mergeFunc func(released, current []byte) ([]byte, error)

// mergeRequirements returns the current go.mod, plus the modules that only the released one requires.
func mergeRequirements(released, current []byte) ([]byte, error) {
	old, err := modfile.Parse("go.mod", released, nil)
	if err != nil {
		return nil, err
	}
	merged, err := modfile.Parse("go.mod", current, nil)
	if err != nil {
		return nil, err
	}
	for _, r := range old.Require {
		if !slices.ContainsFunc(merged.Require, func(m *modfile.Require) bool { return m.Mod.Path == r.Mod.Path }) {
			merged.AddNewRequire(r.Mod.Path, r.Mod.Version, r.Indirect)
		}
	}
	return merged.Format()
}

// mergeChecksums joins two go.sum files. Go ignores repeated lines.
func mergeChecksums(released, current []byte) ([]byte, error) {
	return slices.Concat(released, current), nil
}
