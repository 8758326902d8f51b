package check

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// The marks at the beginning of a line.
const (
	markOK, markFailed, markWarning = "ok", "FAIL", "warn"
	markOff, markNotTried           = "off", "-"
)

// fault is why a step doesn't work, and what to do about it. fix is empty if cause says that too.
type fault struct {
	// symptom is what the step has seen. It is set if the cause may also be that of another step.
	symptom    string
	cause, fix string
	// isDisabled is true if a Helm value turns the step off. isExpected is true if that is the purpose of the
	// installation.
	isDisabled, isExpected bool
	// isUntried is true if the step has neither worked nor failed.
	isUntried bool
}

func (f *fault) Error() string { return strings.TrimSpace(f.symptom + " " + f.cause + " " + f.fix) }

func (f *fault) mark(allowDisabled bool) string {
	switch {
	case f.isUntried:
		return markNotTried
	case f.isExpected, f.isDisabled && allowDisabled:
		return markOff
	}
	return markFailed
}

// withSymptom returns the fault of err, with what a step has seen.
func withSymptom(symptom string, err error) error {
	f := *asFault(err)
	f.symptom = symptom
	return &f
}

// asFault adds a fix to an error of the Kubernetes API.
func asFault(err error) *fault {
	if f, ok := errors.AsType[*fault](err); ok {
		return f
	}
	f := &fault{cause: "Error in " + err.Error()}
	switch {
	case apierrors.IsForbidden(err) && strings.Contains(err.Error(), " cannot "): // the words of RBAC, and not of admission
		f.fix = "Run the check as an administrator of the cluster."
	case apierrors.IsUnauthorized(err):
		f.fix = "Log in to the cluster again."
	case apierrors.IsForbidden(err), apierrors.IsInvalid(err), apierrors.IsBadRequest(err):
		f.fix = "Exempt namespaces with the label " + namespaceLabel + " from the policy or quota that the message names."
	case apierrors.IsNotFound(err), meta.IsNoMatchError(err):
		f.fix = "Check that Rollcall's CRDs are installed, and that no other program deletes the objects of the check."
	default:
		f.fix = "Check the connection to the Kubernetes API, and try again."
	}
	return f
}

// faultOf returns the problem that a condition of a Presence reports. If that has no fix, the fix is otherwise.
func faultOf(p *v1alpha1.Presence, c *metav1.Condition, otherwise string) *fault {
	found := problem.OfCondition(&p.Status, c)
	return &fault{cause: found.Cause, fix: cmp.Or(found.Fix, otherwise)}
}

// printLine prints one line. text may come from the cluster, so it loses its control characters.
func (c *checker) printLine(mark, name, text string) {
	words := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	fmt.Fprintf(c.Out, "%-5s %-13s %s\n", mark, name, strings.Join(words, " "))
}

// printFault explains each cause only once.
func (c *checker) printFault(mark, name string, f *fault) {
	if earlier, ok := c.stepByCause[f.cause]; ok && f.symptom != "" {
		c.printLine(mark, name, fmt.Sprintf("%s The cause is the same as for %q.", f.symptom, earlier))
		return
	}
	c.stepByCause[f.cause] = name
	c.printLine(mark, name, f.symptom+" "+f.cause)
	if f.fix != "" {
		c.printLine("", "fix:", f.fix)
	}
}
