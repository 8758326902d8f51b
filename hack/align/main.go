// Command align raises each dependency to the highest version that one of the repository's modules requires.
// `make tidy` runs it, and a test checks the result.
//
// Go reuses a compiled package only if all packages below it have the same version. So one small library in two
// versions can make it compile Kubernetes' client twice.
package main

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

// alignedModules are the directories of the modules that share their versions. The test lists the other modules.
var alignedModules = []string{".", "hack/helm", "hack/kube", "hack/lab/programs", "hack/tools"}

// An upgrade is a version that a module must require, because another module does.
type upgrade struct {
	dir, dependency, version string
	// isReplaced is true if a replace directive pins the dependency, as for the parts of Kubernetes in hack/kube.
	isReplaced bool
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "align:", err)
		os.Exit(1)
	}
}

// run repeats until nothing changes, because a newer dependency can require newer ones itself.
func run() error {
	for {
		for _, dir := range alignedModules {
			if err := runGoMod(dir, "tidy"); err != nil {
				return err
			}
		}
		upgrades, err := findUpgrades(os.DirFS("."), alignedModules)
		if err != nil || len(upgrades) == 0 {
			return err
		}
		for _, u := range upgrades {
			if u.isReplaced {
				return fmt.Errorf("%s/go.mod replaces %s with another version. Change it to %s", u.dir, u.dependency, u.version)
			}
			if err := runGoMod(u.dir, "edit", "-require", u.dependency+"@"+u.version); err != nil {
				return err
			}
		}
	}
}

// findUpgrades returns the dependencies that are older in one of the modules than in another.
func findUpgrades(repository fs.FS, dirs []string) ([]upgrade, error) {
	files, highest, moduleCount := map[string]*modfile.File{}, map[string]string{}, map[string]int{}
	for _, dir := range dirs {
		name := path.Join(dir, "go.mod")
		text, err := fs.ReadFile(repository, name)
		if err != nil {
			return nil, err
		}
		if files[dir], err = modfile.Parse(name, text, nil); err != nil {
			return nil, err
		}
		for _, r := range files[dir].Require {
			moduleCount[r.Mod.Path]++
			if semver.Compare(r.Mod.Version, highest[r.Mod.Path]) > 0 {
				highest[r.Mod.Path] = r.Mod.Version
			}
		}
	}
	var upgrades []upgrade
	for _, dir := range dirs {
		for _, r := range files[dir].Require {
			want := highest[r.Mod.Path]
			isReplaced := replacesWithOther(files[dir], r.Mod.Path, want)
			if moduleCount[r.Mod.Path] > 1 && (r.Mod.Version != want || isReplaced) {
				upgrades = append(upgrades, upgrade{dir, r.Mod.Path, want, isReplaced})
			}
		}
	}
	return upgrades, nil
}

// replacesWithOther reports whether a module replaces a dependency with another version than the given one.
func replacesWithOther(file *modfile.File, dependency, version string) bool {
	for _, r := range file.Replace {
		if r.Old.Path == dependency {
			return r.New.Version != version
		}
	}
	return false
}

func runGoMod(dir string, args ...string) error {
	cmd := exec.Command("go", append([]string{"mod"}, args...)...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("go mod %s in %s: %w", args[0], dir, err)
	}
	return nil
}
