// Package problem describes what keeps Rollcall from doing its job, and how a user fixes that.
//
// A Problem is a value with a reason, a cause and a fix. The controller writes it into the message of a condition,
// and into status.problems. The plugin reads it from there, so nothing parses a message. table.go has the usual
// fix for each reason. The reference in docs/ is generated from it.
package problem

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Problem is what Rollcall has found, and what a user can do about it. The zero value means that there is none.
type Problem struct {
	// Reason is one of the API's reasons.
	Reason string
	// Cause says what is wrong, and what follows from it.
	Cause string
	// Fix may end in a command. It is empty if the reason needs no fix.
	Fix string
}

// New returns a problem with the usual fix for its reason. It ends the cause with a period.
func New(reason, cause string) Problem {
	if cause != "" && !strings.HasSuffix(cause, ".") {
		cause += "."
	}
	return Problem{Reason: reason, Cause: cause, Fix: UsualFix(reason)}
}

// Newf is New with a formatted cause.
func Newf(reason, format string, args ...any) Problem {
	return New(reason, fmt.Sprintf(format, args...))
}

// Usual returns the table's entry for a reason. Its cause is empty if that depends on the case.
func Usual(reason string) Problem { return New(reason, table[reason].cause) }

// UsualFix returns the fix for a reason that holds in every case, or "".
func UsualFix(reason string) string { return table[reason].fix }

// IsOfInstallation reports whether the fix for a reason concerns Rollcall's installation instead of the Presence.
func IsOfInstallation(reason string) bool { return table[reason].isOfInstallation }

// OfHang returns the cause of a hang, and what to do about it.
func OfHang(c *v1alpha1.HangCause) Problem {
	return New(string(c.Reason), c.Message).WithFix(cmp.Or(fixByHangCause[c.Reason], fixByHangCause[v1alpha1.CauseUnknown]))
}

// OfService returns why a Presence with servers.service selects no pods. p must have a ServiceProblem.
func OfService(p *v1alpha1.Presence) Problem {
	unusable := New(v1alpha1.ReasonServiceUnusable, p.ServiceProblem())
	if from := p.Status.FromService; from == nil || from.Service != p.Spec.Servers.Service {
		return unusable.WithFix("If this lasts, check that a controller runs, and read its logs: " + listPods)
	}
	return unusable
}

// WithFix replaces the usual fix by one for this case, such as a command with the name of a Service.
func (p Problem) WithFix(fix string) Problem {
	p.Fix = fix
	return p
}

// WithFirstFix puts a fix before the one that p already has. An empty fix changes nothing.
func (p Problem) WithFirstFix(fix string) Problem {
	return p.WithFix(strings.TrimSpace(fix + " " + p.Fix))
}

// Exists reports whether p is more than the zero value.
func (p Problem) Exists() bool { return p.Reason != "" }

// Message returns the cause and the fix as one text, for a condition, an Event or a terminal.
func (p Problem) Message() string {
	if p.Fix == "" {
		return p.Cause
	}
	return p.Cause + " " + p.Fix
}
