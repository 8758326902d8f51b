package main

import (
	"io/fs"
	"strconv"
	"strings"

	"github.com/rollcall-dev/rollcall/test/released"
)

const (
	storedNamesList   = "decision/core/testdata/stored_names.txt"
	storedNamesSource = "decision/snapshot/stored_names.go"
	// releasedNamesList is where the last release has the list.
	releasedNamesList = "internal/controller/core/testdata/stored_names.txt"
)

// checkStoredNames fails if the list of the names in recordings has lost a line. TestStoredNamesNeverChange compares
// that list with the code, but can't notice a line that is deleted together with its field.
//
// Recordings are stored data, so no upgrade note excuses this. A name may only go if it was inside a field that
// readers skip.
func checkStoredNames(old, current fs.FS) error {
	oldNames, err := readStoredNames(old, releasedNamesList)
	if err != nil {
		return err
	}
	currentNames, err := readStoredNames(current, storedNamesList)
	if err != nil {
		return err
	}
	source, err := fs.ReadFile(current, storedNamesSource)
	if err != nil {
		return err
	}
	var lost []string
	for _, name := range difference(oldNames, currentNames) {
		if quoted := strconv.Quote(name); !strings.Contains(string(source), quoted) {
			lost = append(lost, quoted)
		}
	}
	return errorWithLines("recordings of release "+released.BaselineVersion+" have these names. Restore their lines in "+storedNamesList+". "+
		"If a name was only inside one of the RemovedFields, quote it in a comment there, in "+storedNamesSource, lost)
}

// readStoredNames returns the names in lower case, because readers ignore the case.
func readStoredNames(tree fs.FS, list string) ([]string, error) {
	text, err := fs.ReadFile(tree, list)
	return strings.Split(strings.ToLower(strings.TrimSpace(string(text))), "\n"), err
}
