// Package section replaces generated sections of a page. The section N is between the lines
// <!-- begin N --> and <!-- end -->.
package section

import (
	"fmt"
	"regexp"
	"strings"
)

const endMarker = "<!-- end -->"

func beginMarker(name string) string { return "<!-- begin " + name + " -->\n" }

var beginMarkerPattern = regexp.MustCompile(`(?m)^<!-- begin (.+) -->$`)

// Names returns the names of a page's sections, in their order.
func Names(page string) (names []string) {
	for _, m := range beginMarkerPattern.FindAllStringSubmatch(page, -1) {
		names = append(names, m[1])
	}
	return names
}

// Replace returns the page with a new text in a section.
func Replace(page, name, text string) (string, error) {
	before, rest, ok := strings.Cut(page, beginMarker(name))
	_, after, ok2 := strings.Cut(rest, endMarker)
	if !ok || !ok2 {
		return "", fmt.Errorf("the page has no section %q: it needs the lines %q and %q", name, strings.TrimSpace(beginMarker(name)), endMarker)
	}
	return before + beginMarker(name) + "\n" + strings.TrimSpace(text) + "\n\n" + endMarker + after, nil
}
