package main

// verdict is the result of a case. Those in capitals fail the run.
type verdict string

const (
	passed    verdict = "passed"
	failed    verdict = "FAILED"
	disturbed verdict = "DISTURBED"
)

func (v verdict) failsRun() bool { return v != passed }

// maxAttempts is how often a case may be disturbed.
const maxAttempts = 3

// report is what one attempt has shown. After the last attempt, it is the case's result.
type report struct {
	// Violations says why expectations don't hold, by their names.
	Violations  map[string]string
	Disturbance disturbance
	// Rows are the rows of each table, by the table's name.
	Rows map[string][][]string

	Verdict  verdict
	Attempts int

	// Commit and Inputs name the code that ran. Inputs is the value of the flag -inputs.
	Commit, Inputs string
	// EarlierVerdicts are those of the runs on the same inputs that didn't pass.
	EarlierVerdicts []string
	// IsOutdated is true once a later run has planned to repeat the case.
	IsOutdated bool
}

// settle repeats a case until its result is certain. A disturbed attempt counts neither as passed nor as failed.
// It returns the last report.
func settle(first report, repeat func() report) report {
	r, attempts := first, 1
	for r.Disturbance.isTooLarge() && attempts < maxAttempts {
		r = repeat()
		attempts++
	}
	r.Attempts = attempts
	switch {
	case r.Disturbance.isTooLarge():
		r.Verdict = disturbed
	case len(r.Violations) > 0:
		r.Verdict = failed
	default:
		r.Verdict = passed
	}
	return r
}
