package released

import (
	"fmt"
	"testing"
	"testing/fstest"
)

func changelogTree(text string) fstest.MapFS {
	return fstest.MapFS{"CHANGELOG.md": {Data: []byte(text)}}
}

func TestOnlyWholeNamesInNewUpgradeNotesAreMentioned(t *testing.T) {
	notes, err := ReadUpgradeNotes(changelogTree("# Changelog\n\n## Unreleased\n\n### Upgrade notes\n\n" +
		"- Remove `access.gone`, `--set a.b=true`, `--old-flag` and plain. Replace `v1alpha1.Old` and `docs/examples/one`.\n\n" +
		"### Fixes\n\n- `fixed`\n\n" +
		"## 9.0.0\n\n### Upgrade notes\n\n- `untagged`\n\n" +
		fmt.Sprintf("## %s (%.8s), 2027-01-05\n\n### Upgrade notes\n\n- `earlier`\n", BaselineVersion, BaselineCommit)))
	requireNoError(t, err)
	for name, want := range map[string]bool{
		"access.gone": true, "a.b": true, "--old-flag": true, "Old": true, "docs/examples/one": true, "untagged": true,
		"access": false, "access.go": false, "--old": false, "flag": false, "docs/examples": false, "one": false,
		"plain": false, "fixed": false, "earlier": false,
	} {
		if got := notes.Mention(name); got != want {
			t.Errorf("%s is mentioned: %t, want %t", name, got, want)
		}
	}
}

func TestBaselineMustBeTheNewestRelease(t *testing.T) {
	text := fmt.Sprintf("## 9.0.0 (0123abcd)\n\n## %s (%.8s)\n", BaselineVersion, BaselineCommit)
	if _, err := ReadUpgradeNotes(changelogTree(text)); err == nil {
		t.Error("a changelog with a newer release is accepted")
	}
}
