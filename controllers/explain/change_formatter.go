package explain

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// evidenceChangeFormatter describes, in sentences for the user, which changes of the evidence would change a pod's
// state.
type evidenceChangeFormatter struct{ explanation Explanation }

// describeAlternativeChanges describes changes of the evidence, any one of which would put the pod in the
// given state.
func (f evidenceChangeFormatter) describeAlternativeChanges(state verdict.State, alternatives []evidenceChange) string {
	return fmt.Sprintf("It would be %s if %s.", state, joinPhrases(f.formatChanges(alternatives, " or "), ", if ", ", or if "))
}

// describeCombinedChanges describes changes of the evidence that would put the pod in the given state only
// if all of them happened.
func (f evidenceChangeFormatter) describeCombinedChanges(state verdict.State, set []evidenceChange) string {
	return fmt.Sprintf("It would be %s if, for instance, %s.", state, joinPhrases(f.formatChanges(set, " and "), ", ", ", and "))
}

// describeRecovery describes the changes of the evidence that together would make the pod Alive. If
// mustLast is true, the text adds that they must last for the Presence's recovery time.
func (f evidenceChangeFormatter) describeRecovery(set []evidenceChange, mustLast bool) string {
	s := fmt.Sprintf("It will be Alive once %s", joinPhrases(f.formatChanges(set, " and "), ", ", ", and "))
	if mustLast {
		s += fmt.Sprintf(", for %v without a break", f.explanation.Policy.RecoveryPeriod)
	}
	return s + "."
}

// describeStateAfterRecovery describes the state of a recovering pod after the recovery time.
func (f evidenceChangeFormatter) describeStateAfterRecovery(at time.Time, state verdict.State) string {
	return fmt.Sprintf("It will be %s in %v if the reports of its observers stay the same.", state, at.Sub(f.explanation.World.Now).Round(100*time.Millisecond))
}

// describeRestrictions describes circumstances that restrict the pod's state or Rollcall's actions,
// whatever the observers report.
func (f evidenceChangeFormatter) describeRestrictions() []string {
	var sentences []string
	v, e := f.explanation.Verdict, f.explanation.Evidence
	if e.IsKernelOnly {
		sentences = append(sentences, "It gets no probes, so only the kernel of its node can show that it hangs or has recovered.")
	} else if len(e.AssignedObservers) == 0 {
		sentences = append(sentences, "No agent can observe it. Run an agent on at least one other node.")
	}
	if v.Slowness.IsSlow && !f.explanation.Policy.ActsOnSlowAnswers {
		sentences = append(sentences, "Rollcall moves the clients of a slow pod only with servers.failover.onSlowAnswers.")
	}
	if v.Reason == verdict.ReasonNeverAnswered {
		sentences = append(sentences, "It can't be Overloaded until this process has answered at least one observer.")
	}
	switch {
	case e.Terminating && e.HasLongTerminationGrace:
		sentences = append(sentences, "Its pod is being deleted, so Rollcall takes action only if it hangs.")
	case e.Terminating:
		sentences = append(sentences, "Rollcall takes no action for it, because its pod is being deleted.")
	}
	return sentences
}

// formatChanges returns one phrase for each kind of change. Each phrase names all observers with a change of
// that kind.
func (f evidenceChangeFormatter) formatChanges(changes []evidenceChange, separator string) []string {
	var phrases []string
	for _, k := range []evidenceChangeKind{observerReportsHung, observerReportsRefused, observerReportsOK, queueDelayTooLong, clientsLeaveServer, serverRecordExpires, serverRecordRenewed, queueDelayOK, clientsStopLeaving, podBecomesReady, podExemptionRemoved} {
		var observers []string
		found := false
		for _, c := range changes {
			if c.kind == k {
				found = true
				observers = append(observers, c.observer)
			}
		}
		if found {
			phrases = append(phrases, f.formatChange(k, observers, separator))
		}
	}
	return phrases
}

func (f evidenceChangeFormatter) formatChange(k evidenceChangeKind, observers []string, separator string) string {
	singular := len(observers) == 1 || separator == " or "
	names := strings.Join(observers, separator)
	if n := len(observers); n > 2 {
		names = strings.Join(observers[:n-1], ", ") + separator + observers[n-1]
	}
	switch k {
	case observerReportsHung:
		return fmt.Sprintf("%s got no answer for %v", names, wire.HangTimeout(f.explanation.Policy.MaxAnswerTime))
	case observerReportsRefused:
		if singular {
			return names + " was refused a connection"
		}
		return names + " were refused a connection"
	case observerReportsOK:
		if singular {
			return names + " gets answers in time"
		}
		return names + " get answers in time"
	case queueDelayTooLong:
		return fmt.Sprintf("requests waited longer than %v in its queue", f.explanation.Policy.MaxAnswerTime)
	case clientsLeaveServer:
		return fmt.Sprintf("%d clients left it within seconds because of late answers", leavingClientsThreshold(&f.explanation.Evidence))
	case serverRecordExpires:
		return "its record in etcd expired"
	case serverRecordRenewed:
		return "its record in etcd is renewed"
	case queueDelayOK:
		return fmt.Sprintf("requests wait at most %v in its queue", f.explanation.Policy.MaxAnswerTime)
	case clientsStopLeaving:
		return "clients no longer leave it because of late answers"
	case podBecomesReady:
		return "its pod is ready"
	default:
		return "the annotation that exempts it is removed"
	}
}

func joinPhrases(phrases []string, separator, lastSeparator string) string {
	if len(phrases) < 2 {
		return strings.Join(phrases, "")
	}
	return strings.Join(phrases[:len(phrases)-1], separator) + lastSeparator + phrases[len(phrases)-1]
}
