package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const exampleChangelog = `# Changelog

## Unreleased

- See [below](#020).

## 0.2.0 (a91074b0), 2026-12-25

- Read [this](docs/a.md#b) and [that](https://example.com/c).

### Upgrade notes

- Restart.

## 0.1.1

## 0.1.0

- The first.
`

func TestReleaseNotesComeFromChangelog(t *testing.T) {
	script, err := filepath.Abs("../../hack/release/notes")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "CHANGELOG.md"), []byte(exampleChangelog), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GITHUB_REPOSITORY", "o/r")
	for _, c := range []struct {
		name, tag string
		want      string // empty if the script must fail
	}{
		{"a release has its upgrade notes and absolute links", "v0.2.0",
			"- Read [this](https://github.com/o/r/blob/v0.2.0/docs/a.md#b) and [that](https://example.com/c).\n\n### Upgrade notes\n\n- Restart."},
		{"the last section ends with the file", "v0.1.0", "- The first."},
		{"a pre-release gets the unreleased changes", "v0.3.0-rc.1", "- See [below](https://github.com/o/r/blob/v0.3.0-rc.1/CHANGELOG.md#020)."},
		{"a missing section fails", "v0.3.0", ""},
		{"an empty section fails", "v0.1.1", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), script, c.tag)
			cmd.Dir = dir
			out, err := cmd.Output()
			if got := strings.TrimSpace(string(out)); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if mustFail := c.want == ""; mustFail != (err != nil) {
				t.Errorf("got the error %v, want a failure: %t", err, mustFail)
			}
		})
	}
}
