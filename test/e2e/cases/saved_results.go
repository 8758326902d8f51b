package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// savedResults keeps the last report of each case in a file.
type savedResults struct {
	// dir has the reports, and tablesDir has the tables of the repository.
	dir, tablesDir string
	// inputs is the checksum of the present code. It is empty outside `make e2e-all`.
	inputs string
}

func (s savedResults) file(name string) string { return filepath.Join(s.dir, name+".json") }

// load returns the last report of a case, and whether it holds for the present inputs. Without a readable file, the
// report is empty.
func (s savedResults) load(name string) (r report, isCurrent bool) {
	text, err := os.ReadFile(s.file(name))
	if err != nil || json.Unmarshal(text, &r) != nil {
		return report{}, false
	}
	return r, r.Inputs == s.inputs && !r.IsOutdated
}

// hasFailed reports whether the last run of a case has failed, on any inputs. A new clone knows that from the tables.
func (s savedResults) hasFailed(name string) bool {
	if r, _ := s.load(name); r.Verdict != "" {
		return r.Verdict.failsRun()
	}
	failedRow := regexp.MustCompile(fmt.Sprintf(`\n\| %s \|.*\| (%s|%s)`, regexp.QuoteMeta(name), failed, disturbed))
	return slices.ContainsFunc([]string{casesTable, ciliumTable}, func(table string) bool {
		text, err := os.ReadFile(filepath.Join(s.tablesDir, table+".md"))
		return err == nil && failedRow.Match(text)
	})
}

// markOutdated keeps a report out of the tables. Its file stays, so that a failure outlasts an interruption.
func (s savedResults) markOutdated(name string) error {
	r, isCurrent := s.load(name)
	if !isCurrent {
		return nil
	}
	r.IsOutdated = true
	return s.write(name, &r)
}

// add saves a new report. It adds the inputs to r, and the earlier failures on them.
func (s savedResults) add(name string, r *report) error {
	r.Inputs = s.inputs
	if last, _ := s.load(name); s.inputs != "" && last.Inputs == s.inputs {
		r.EarlierVerdicts = last.EarlierVerdicts
		if last.Verdict.failsRun() {
			r.EarlierVerdicts = append(r.EarlierVerdicts, last.verdictText())
		}
	}
	return s.write(name, r)
}

func (s savedResults) write(name string, r *report) error {
	text, err := json.Marshal(r)
	return errors.Join(err, os.MkdirAll(s.dir, 0o755), os.WriteFile(s.file(name), text, 0o644))
}
