package presence

import (
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// maxMessageLength is the API's limit for a cause, a fix and a message in status.notAlive, in characters.
const maxMessageLength = 1024

// statusEditor changes the conditions of a status, and keeps status.problems in step with them: a condition has an
// entry there if the problem that it was set to has a fix.
type statusEditor struct {
	*v1alpha1.PresenceStatus
	generation int64
	now        metav1.Time
}

func editStatus(s *v1alpha1.PresenceStatus, p *v1alpha1.Presence, now time.Time) statusEditor {
	return statusEditor{PresenceStatus: s, generation: p.Generation, now: cluster.APITime(now)}
}

// set sets a condition. Its message is the cause, followed by the usual fix for the reason if package problem has
// one.
func (s statusEditor) set(kind string, status metav1.ConditionStatus, reason, cause string) {
	s.report(kind, status, problem.New(reason, cause))
}

// report sets a condition to the reason and the message of a problem.
func (s statusEditor) report(kind string, status metav1.ConditionStatus, p problem.Problem) {
	// LacksLeader reads from Ready how long etcd has been away. So that time must restart even if Ready is False already.
	if c := meta.FindStatusCondition(s.Conditions, kind); c != nil && kind == v1alpha1.ConditionReady && p.Reason == v1alpha1.ReasonStoreAway && c.Reason != p.Reason {
		c.LastTransitionTime = s.now
	}
	meta.SetStatusCondition(&s.Conditions, metav1.Condition{
		Type: kind, Status: status, Reason: p.Reason, Message: s.listProblem(kind, p),
		ObservedGeneration: s.generation, LastTransitionTime: s.now,
	})
}

// explain replaces the message of a condition and its entry in status.problems. The condition keeps its status and
// its reason, even if p has a different reason.
func (s statusEditor) explain(c *metav1.Condition, p problem.Problem) {
	c.Message = s.listProblem(c.Type, p)
}

func (s statusEditor) remove(kind string) {
	meta.RemoveStatusCondition(&s.Conditions, kind)
	s.listProblem(kind, problem.Problem{})
}

// listProblem replaces the entry of a condition in status.problems, and returns the condition's message.
func (s statusEditor) listProblem(kind string, p problem.Problem) (message string) {
	p.Cause, p.Fix = truncateMessage(p.Cause), truncateMessage(p.Fix)
	i, isListed := slices.BinarySearchFunc(s.Problems, kind, func(p v1alpha1.Problem, kind string) int { return strings.Compare(p.Condition, kind) })
	if isListed {
		s.Problems = slices.Delete(s.Problems, i, i+1)
	}
	if p.Fix != "" {
		s.Problems = slices.Insert(s.Problems, i, v1alpha1.Problem{Condition: kind, Reason: p.Reason, Cause: p.Cause, Fix: p.Fix})
	}
	if len(s.Problems) == 0 {
		s.Problems = nil // as in a status that was read, so that the two compare equal
	}
	return p.Message()
}

func conditionStatus(isTrue bool) metav1.ConditionStatus {
	if isTrue {
		return metav1.ConditionTrue
	}
	return metav1.ConditionFalse
}

func truncateMessage(s string) string {
	if len(s) > maxMessageLength && utf8.RuneCountInString(s) > maxMessageLength {
		return string([]rune(s)[:maxMessageLength-1]) + "…"
	}
	return s
}
