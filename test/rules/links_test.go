package rules

import (
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode"
)

// templatesDir contains templates of pages. Their links are relative to the pages that a program generates
// from them.
const templatesDir = "hack/bench-adaptive/"

var (
	fencePattern      = regexp.MustCompile("^\\s*(`{3,}|~{3,})")
	headingPattern    = regexp.MustCompile(`^ {0,3}#{1,6}[ \t]+(.*?)(?:[ \t]+#+)?[ \t]*$`)
	inlineCodePattern = regexp.MustCompile("`[^`]*`")
	// linkTargetPattern matches the target of a link or an image. linkDefinitionPattern matches the target in
	// a line such as "[name]: target".
	linkTargetPattern     = regexp.MustCompile(`\]\(\s*<?([^)\s>]+)`)
	linkDefinitionPattern = regexp.MustCompile(`^ {0,3}\[[^\]^][^\]]*\]:\s*<?([^\s>]+)`)
	linkTextPattern       = regexp.MustCompile(`!?\[([^\]]*)\]\([^)]*\)`)
	urlSchemePattern      = regexp.MustCompile(`^([a-zA-Z][a-zA-Z0-9+.-]*:|//)`)
)

// forEachProseLine calls visit for every line outside code blocks, with its line number.
func forEachProseLine(text string, visit func(number int, line string)) {
	openFence, number := "", 0
	for line := range strings.Lines(text) {
		number++
		line = strings.TrimRight(line, "\r\n")
		fence := fencePattern.FindStringSubmatch(line)
		switch {
		case openFence == "" && fence != nil:
			openFence = fence[1]
		case openFence == "":
			visit(number, line)
		case fence != nil && strings.HasPrefix(fence[1], openFence) && strings.Trim(line, " \t"+openFence[:1]) == "":
			openFence = ""
		}
	}
}

// headingAnchors returns the anchors that GitHub gives to the headings of a page.
func headingAnchors(text string) map[string]bool {
	all := map[string]bool{}
	forEachProseLine(text, func(_ int, line string) {
		m := headingPattern.FindStringSubmatch(line)
		if m == nil {
			return
		}
		name := strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-', r == '_', unicode.IsLetter(r), unicode.IsMark(r), unicode.IsNumber(r):
				return unicode.ToLower(r)
			}
			return -1
		}, linkTextPattern.ReplaceAllString(m[1], "$1"))
		unique := name
		for n := 1; all[unique]; n++ {
			unique = name + "-" + strconv.Itoa(n)
		}
		all[unique] = true
	})
	return all
}

func TestHeadingAnchorsMatchGitHub(t *testing.T) {
	for text, anchor := range map[string]string{
		"# Names and bounds":                "names-and-bounds",
		"## If pods don't start":            "if-pods-dont-start",
		"## Docker Desktop, and kind on it": "docker-desktop-and-kind-on-it",
		"### What `reason` prints":          "what-reason-prints",
		"## Upgrade & rollback ##":          "upgrade--rollback",
		"## See [the API](api.md)":          "see-the-api",
		"## snake_case, Größe":              "snake_case-größe",
		"## Twice\n\n## Twice":              "twice-1",
		"```sh\n# a comment\n```\n## Code":  "code",
	} {
		if got := headingAnchors(text); !got[anchor] {
			t.Errorf("%q has the anchors %v, and GitHub names it %q", text, got, anchor)
		}
	}
	if got := headingAnchors("```sh\n# a comment\n```"); len(got) > 0 {
		t.Errorf("a comment in a code block has the anchors %v", got)
	}
}

func TestRelativeLinksLeadToFilesAndHeadings(t *testing.T) {
	cmd := exec.Command("git", "ls-files", "-co", "--exclude-standard", "-z", "*.md")
	cmd.Dir = repoRoot
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("listing the repository's pages: %v", err)
	}
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(repoRoot, filepath.FromSlash(name)))
		if err != nil && !os.IsNotExist(err) { // Git lists deleted files until the deletion is staged
			t.Fatal(err)
		}
		return string(text)
	}
	exists := func(name string) bool {
		_, err := os.Stat(filepath.Join(repoRoot, filepath.FromSlash(name)))
		return err == nil && filepath.IsLocal(name)
	}
	found := 0
	for page := range strings.SplitSeq(strings.TrimSuffix(string(out), "\x00"), "\x00") {
		if strings.HasPrefix(page, templatesDir) {
			continue
		}
		forEachProseLine(read(page), func(number int, line string) {
			line = inlineCodePattern.ReplaceAllString(line, "")
			for _, m := range append(linkTargetPattern.FindAllStringSubmatch(line, -1), linkDefinitionPattern.FindAllStringSubmatch(line, -1)...) {
				if urlSchemePattern.MatchString(m[1]) {
					continue
				}
				found++
				link, err := url.Parse(m[1])
				if err != nil {
					t.Errorf("%s:%d: %v", page, number, err)
					continue
				}
				target := page
				if link.Path != "" {
					target = path.Join(path.Dir(page), link.Path)
				}
				if !exists(target) {
					t.Errorf("%s:%d links to %s: there is no file %s", page, number, m[1], target)
				} else if link.Fragment != "" && path.Ext(target) == ".md" && !headingAnchors(read(target))[link.Fragment] {
					t.Errorf("%s:%d links to %s: %s has no such heading", page, number, m[1], target)
				}
			}
		})
	}
	if found == 0 {
		t.Error("no page has a relative link")
	}
}
