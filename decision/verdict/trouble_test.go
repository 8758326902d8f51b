package verdict

import "testing"

func TestAPausedPodKeepsTheSymptomOfItsFailure(t *testing.T) {
	for reason, want := range map[string]Symptom{
		ReasonNotAnswering: SymptomHangs, ReasonAnswersLate: SymptomSlow, ReasonRequestsFail: SymptomRequestsFail,
	} {
		v := Verdict{State: Overloaded, Reason: reason}
		v.applyExemption(&PodEvidence{ExemptFromFailover: true}, Alive, Alive)
		if got := v.SymptomOfFailure(); v.State != Suspect || got != want {
			t.Errorf("%s: got the state %s and the symptom %q, want Suspect and %q", reason, v.State, got, want)
		}
	}
}
