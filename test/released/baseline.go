// Package released reads the newest release from Git. What its user docs show must keep working.
//
// The tests of this package run the release's examples, manifests and values against the working tree. The other
// tests of the docs can't notice a commit that changes code and docs together. hack/released compares the names.
package released

import (
	"bytes"
	"fmt"
	"io/fs"
	"os/exec"
	"path"
	"strings"
)

// The baseline is the newest release.
const (
	BaselineVersion = "0.7.0"
	BaselineCommit  = "42ebdcb52ce1c97ebac529735f36f86469fc775c"
)

// GoPackages are the directories of the packages that other programs may import.
var GoPackages = []string{"api/v1alpha1", "client", "client/adaptive"}

// ExtractBaseline writes the files of the baseline into dir. root is a clone with the full history.
func ExtractBaseline(root, dir string) error {
	var stderr bytes.Buffer
	git := exec.Command("git", "-C", root, "archive", BaselineCommit)
	git.Stderr = &stderr
	archive, err := git.Output()
	if err != nil {
		return fmt.Errorf("reading release %s. In a shallow clone, run `git fetch --unshallow` first: %w: %s", BaselineVersion, err, &stderr)
	}
	tar := exec.Command("tar", "-C", dir, "-xf", "-")
	tar.Stdin = bytes.NewReader(archive)
	if out, err := tar.CombinedOutput(); err != nil {
		return fmt.Errorf("extracting release %s: %w: %s", BaselineVersion, err, out)
	}
	return nil
}

// ReadUserDocs returns the text of each page and each YAML example for users, by its path in the tree.
func ReadUserDocs(tree fs.FS) (map[string]string, error) {
	texts := map[string]string{}
	for _, start := range []string{"README.md", "SECURITY.md", "charts/rollcall/README.md", "client", "config/samples", "docs"} {
		err := fs.WalkDir(tree, start, func(file string, _ fs.DirEntry, err error) error {
			if err != nil || path.Ext(file) != ".md" && path.Ext(file) != ".yaml" || strings.Contains(file, "/testdata/") {
				return err
			}
			text, err := fs.ReadFile(tree, file)
			texts[file] = string(text)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("reading the user docs: %w", err)
		}
	}
	return texts, nil
}
