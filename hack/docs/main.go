// Command docs generates sections of the pages in docs/ from the code: fields, columns, conditions, reasons,
// Events, metrics and commands. The name of a section says what it contains, for example "fields presences
// spec.nodes". It also draws the plot of an adaptive search. With -check it writes nothing, and fails if a file is
// out of date.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/rollcall-dev/rollcall/hack/docs/section"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

// sectionGenerators generate the text of a section. The first word of the section's name selects the
// generator, and the other words are its arguments.
var sectionGenerators = map[string]func(root string, args []string) (string, error){
	"fields":               fieldsTable,
	"conditions":           conditionsTable,
	"reasons":              reasonsTable,
	"status-reasons":       statusReasonsTable,
	"reasons-by-condition": reasonsByCondition,
	"events":               eventsTable,
	"columns":              columnsTable,
	"metrics":              metricsTable,
	"commands":             commandsTable,
	"presets":              probePresetsTable,
	"costs":                heartbeatCostsTable,
}

func main() {
	check := flag.Bool("check", false, "write nothing; fail if a page is stale")
	flag.Parse()
	if err := run(*check); err != nil {
		fmt.Fprintln(os.Stderr, "docs:", err)
		os.Exit(1)
	}
}

func run(check bool) error {
	root, err := assets.RepoRoot()
	if err != nil {
		return err
	}
	plot, err := plotMarsSearch()
	if err != nil {
		return err
	}
	errs := []error{updateFile(filepath.Join(root, "docs", "assets", "mars-search.svg"), plot, check)}
	err = filepath.WalkDir(filepath.Join(root, "docs"), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".md" {
			return err
		}
		old, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		page, err := regeneratePage(root, string(old))
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		errs = append(errs, updateFile(path, page, check))
		return nil
	})
	return errors.Join(append(errs, err)...)
}

// updateFile writes a file that differs from content. With check, it returns an error instead.
func updateFile(path, content string, check bool) error {
	if old, err := os.ReadFile(path); err == nil && string(old) == content {
		return nil
	}
	if check {
		return fmt.Errorf("%s is stale: run 'make generate' and commit the result", path)
	}
	return os.WriteFile(path, []byte(content), 0o644)
}

// regeneratePage generates all sections of a page.
func regeneratePage(root, page string) (string, error) {
	for _, name := range section.Names(page) {
		words := strings.Fields(name)
		generate, ok := sectionGenerators[words[0]]
		if !ok {
			return "", fmt.Errorf("section %q has no generator", name)
		}
		text, err := generate(root, words[1:])
		if err != nil {
			return "", fmt.Errorf("section %q: %w", name, err)
		}
		if page, err = section.Replace(page, name, text); err != nil {
			return "", err
		}
	}
	return page, nil
}

// codeSpanPattern matches commands, settings and labels in the text of a comment.
var codeSpanPattern = regexp.MustCompile(`\b(?:kubectl presence [a-z-]+(?: -o wide)?|kubectl get [a-z]+|rollcall (?:pause|resume)|observeOnly=\w+|endpointSlices\.\w+=\w+|rollcall\.dev/[a-z-]+(?:=\w+)?|[a-z]+(?:\.[a-zA-Z0-9/]+)+(?:=\w+)?|CAP_[A-Z_]+|CONFIG_[A-Z_]+)\b`)

// commentToMarkdown converts a comment to Markdown.
func commentToMarkdown(text string) string {
	return codeSpanPattern.ReplaceAllString(strings.ToUpper(text[:1])+text[1:], "`$0`")
}

// markdownTable formats a Markdown table.
func markdownTable(head []string, rows [][]string) string {
	var b strings.Builder
	line := func(cells []string) {
		b.WriteString("| " + strings.Join(cells, " | ") + " |\n")
	}
	line(head)
	b.WriteString(strings.Repeat("|---", len(head)) + "|\n")
	for _, row := range rows {
		for i, cell := range row {
			row[i] = strings.ReplaceAll(strings.Join(strings.Fields(cell), " "), "|", `\|`)
		}
		line(row)
	}
	return b.String()
}
