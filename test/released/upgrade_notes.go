package released

import (
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

var (
	// A heading gets its commit only after the release, because a commit can't contain its own hash.
	releaseHeadingPattern = regexp.MustCompile(`(?m)^## \S+ \(\w+\)`)
	codeSpanPattern       = regexp.MustCompile("`[^`]+`")
)

// UpgradeNotes are the changelog's upgrade notes since the baseline. They announce each deliberate break.
type UpgradeNotes struct{ codeSpans string }

// ReadUpgradeNotes reads the changelog of a tree. It fails unless the changelog's newest release is the baseline.
func ReadUpgradeNotes(tree fs.FS) (UpgradeNotes, error) {
	changelog, err := fs.ReadFile(tree, "CHANGELOG.md")
	if err != nil {
		return UpgradeNotes{}, err
	}
	heading := fmt.Sprintf("## %s (%.8s)", BaselineVersion, BaselineCommit)
	if newest := releaseHeadingPattern.Find(changelog); string(newest) != heading {
		return UpgradeNotes{}, fmt.Errorf("the newest release in CHANGELOG.md is %q, but test/released/baseline.go has %q", newest, heading)
	}
	sinceBaseline, _, _ := strings.Cut(string(changelog), heading)
	var spans []string
	for _, notes := range strings.Split(sinceBaseline, "\n### Upgrade notes\n")[1:] {
		notes, _, _ = strings.Cut(notes, "\n#")
		spans = append(spans, codeSpanPattern.FindAllString(notes, -1)...)
	}
	return UpgradeNotes{strings.Join(spans, "")}, nil
}

// Mention reports whether the notes have a whole name in backticks. The name may have a qualifier before it, as in
// v1alpha1.Name, and may be part of a command, as in --set name=true.
func (n UpgradeNotes) Mention(name string) bool {
	return regexp.MustCompile(`[^\w/-]` + regexp.QuoteMeta(name) + `[^\w./\[-]`).MatchString(n.codeSpans)
}
