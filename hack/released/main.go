// Command released fails if the working tree lacks a name that the newest release has promised. `make verify-api`
// runs it. With -last, it only prints the commit of that release.
//
// A release promises the API of three Go packages, and the names that its user docs show. A deliberate break passes
// if the changelog's upgrade notes have the name in backticks.
// test/released runs the release's examples.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/released"
)

func main() {
	printsLast := flag.Bool("last", false, "only print the commit of the newest release")
	apidiff := flag.String("apidiff", "bin/tools/apidiff", "the `path` of the program apidiff")
	flag.Parse()
	if *printsLast {
		fmt.Println(released.BaselineCommit)
		return
	}
	if err := run(*apidiff); err != nil {
		fmt.Fprintln(os.Stderr, "verify-api:", err)
		os.Exit(1)
	}
}

func run(apidiff string) error {
	apidiff, err := filepath.Abs(apidiff)
	if err != nil {
		return err
	}
	root, err := assets.RepoRoot()
	if err != nil {
		return err
	}
	notes, err := released.ReadUpgradeNotes(os.DirFS(root))
	if err != nil {
		return err
	}
	baseline, err := os.MkdirTemp("", "rollcall-released-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(baseline) }()
	if err := released.ExtractBaseline(root, baseline); err != nil {
		return err
	}
	goBreaks, err := findGoBreaks(apidiff, baseline, root)
	if err != nil {
		return err
	}
	nameBreaks, err := findNameBreaks(os.DirFS(baseline), os.DirFS(root))
	if err != nil {
		return err
	}
	return checkAnnounced(slices.Concat(goBreaks, nameBreaks), notes)
}

// An apiBreak is an incompatible change since the baseline.
type apiBreak struct {
	description string
	// spelling is the name as the upgrade notes must write it.
	spelling string
}

func checkAnnounced(breaks []apiBreak, notes released.UpgradeNotes) error {
	var lines []string
	for _, b := range breaks {
		if !notes.Mention(b.spelling) {
			lines = append(lines, fmt.Sprintf("`%s` (%s)", b.spelling, b.description))
		}
	}
	return errorWithLines("these changes break release "+released.BaselineVersion+". Undo them. "+
		"If users gain from one, write an upgrade note in CHANGELOG.md that has its name in backticks", lines)
}

func errorWithLines(message string, lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	return fmt.Errorf("%s:\n%s", message, strings.Join(lines, "\n"))
}
