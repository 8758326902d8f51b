// Command steps prints the checksum of the inputs of one step of `make e2e-all`. Run it in the repository's root.
// steps.sh repeats a step that has passed only if that checksum has changed.
package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/test/docs"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: steps STEP")
		os.Exit(2)
	}
	sum, err := checksum(".", os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, "steps:", err)
		os.Exit(1)
	}
	fmt.Println(sum)
}

// checksum covers a step's files, and the code on the pages that its driver names. It leaves out the prose of these
// pages, which quotes the results of the run.
func checksum(root, step string) (string, error) {
	files, filesErr := listInputs(root, step)
	blocks, blocksErr := docs.ReadCodeBlocks(root)
	if err := errors.Join(filesErr, blocksErr); err != nil {
		return "", err
	}
	sum := sha256.New()
	var driver strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			return "", err
		}
		fmt.Fprintf(sum, "%q %x\n", file, sha256.Sum256(text))
		if driverPattern.MatchString(file) {
			driver.Write(text)
		}
	}
	for _, b := range blocks {
		if namesPage(driver.String(), b.Page) {
			fmt.Fprintf(sum, "%q %q %q\n", b.Page, b.Language, b.Code)
		}
	}
	for _, variable := range []string{"LAB_KUBE", "LAB_NETWORK", "IMAGE"} {
		fmt.Fprintf(sum, "%q\n", os.Getenv(variable))
	}
	return fmt.Sprintf("%.8x", sum.Sum(nil)), nil
}

// listInputs returns the files of a step in the working tree, also those that aren't committed.
func listInputs(root, step string) ([]string, error) {
	listed, err := exec.Command("git", "-C", root, "ls-files", "-z", "--cached", "--others", "--exclude-standard").Output()
	if err != nil {
		return nil, fmt.Errorf("git ls-files: %w", err)
	}
	return slices.DeleteFunc(slices.Sorted(strings.SplitSeq(string(listed), "\x00")), func(file string) bool {
		info, err := os.Stat(filepath.Join(root, file))
		return errors.Is(err, os.ErrNotExist) || err == nil && info.IsDir() || !isInput(file, step)
	}), nil
}
