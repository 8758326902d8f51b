package main

import (
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/test/released"
)

var wordPattern = regexp.MustCompile(`[\w-]+`)

// findNameBreaks returns the names that the user docs of the old tree show, and that the current tree lacks.
func findNameBreaks(old, current fs.FS) (breaks []apiBreak, err error) {
	oldNames, err := readNames(old)
	if err != nil {
		return nil, err
	}
	currentNames, err := readNames(current)
	if err != nil {
		return nil, err
	}
	words, err := readDocumentedWords(old)
	if err != nil {
		return nil, err
	}
	var reported []string
	for _, name := range difference(oldNames, currentNames) {
		// A section sorts before its fields, and its upgrade note covers them.
		isCovered := slices.ContainsFunc(reported, func(section string) bool { return isWithin(name, section) })
		if !isCovered && isDocumented(spell(name), words) {
			reported = append(reported, name)
			breaks = append(breaks, apiBreak{description: name + ": removed", spelling: spell(name)})
		}
	}
	return breaks, nil
}

func readDocumentedWords(tree fs.FS) (map[string]bool, error) {
	texts, err := released.ReadUserDocs(tree)
	words := map[string]bool{}
	for _, text := range texts {
		for _, word := range wordPattern.FindAllString(text, -1) {
			words[word] = true
		}
	}
	return words, err
}

// isDocumented looks only for the last word of a name, because YAML has a line for each part of a path. So a name with
// a common word counts as documented.
func isDocumented(spelling string, words map[string]bool) bool {
	parts := wordPattern.FindAllString(spelling, -1)
	if len(parts) == 0 {
		return false
	}
	word := parts[len(parts)-1]
	if flag, isFlag := strings.CutPrefix(word, "--"); isFlag {
		return words[word] || words["ROLLCALL_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))]
	}
	return words[word] || words[word+"_bucket"] // Queries add this to the name of a histogram.
}

// spell returns a name of readNames as the docs write it.
func spell(name string) string {
	kind, rest, _ := strings.Cut(name, " ")
	switch kind {
	case "field":
		if _, value, isEnum := strings.Cut(rest, "="); isEnum {
			return strings.Trim(value, `"`)
		}
		parts := strings.SplitN(rest, ".", 3) // the version, the kind and the path
		return strings.TrimPrefix(parts[len(parts)-1], "spec.")
	case "column":
		_, title, _ := strings.Cut(rest, " ")
		return strings.ToUpper(title)
	}
	return name[strings.LastIndex(name, " ")+1:]
}

// isWithin reports whether a name is a field, an item or an enum value of another.
func isWithin(name, section string) bool {
	rest, ok := strings.CutPrefix(name, section)
	return ok && strings.IndexAny(rest, ".[=") == 0
}

// difference returns the elements of a that aren't in b, sorted and each once.
func difference(a, b []string) []string {
	rest := slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(b, s) })
	slices.Sort(rest)
	return slices.Compact(rest)
}
