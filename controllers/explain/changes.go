package explain

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// describeWhatWouldChangeState returns sentences about when the pod's state will change, and about what limits it.
func describeWhatWouldChangeState(x Explanation) (sentences []string) {
	v, e := x.Verdict, x.Evidence
	if !v.RecoveringSince.IsZero() {
		at := v.RecoveringSince.Add(x.Policy.RecoveryPeriod)
		sentences = append(sentences, fmt.Sprintf("It will be %s in %v if the evidence stays the same.",
			x.verdictAt(at).State, at.Sub(x.World.Now).Round(100*time.Millisecond)))
	} else if v.State.IsFailed() {
		sentences = append(sentences, fmt.Sprintf("To be Alive again, it must work for at least %v without a break.", x.Policy.RecoveryPeriod))
	}
	if e.IsKernelOnly {
		sentences = append(sentences, "It gets no probes, so only the kernel of its node can show that it hangs or has recovered.")
	} else if len(e.AssignedObservers) == 0 {
		sentences = append(sentences, "No agent can observe it. Run an agent on at least one other node.")
	}
	if v.Slowness.IsSlow && !x.Policy.ActsOnSlowAnswers {
		sentences = append(sentences, "Rollcall moves the clients of a slow pod only with servers.failover.onSlowAnswers.")
	}
	if v.Reason == verdict.ReasonNeverAnswered {
		sentences = append(sentences, "It can't be Overloaded until this process has answered at least one observer.")
	}
	if e.Terminating && e.HasLongTerminationGrace {
		sentences = append(sentences, "Its pod is being deleted, so Rollcall starts a Failover only if it hangs.")
	} else if e.Terminating {
		sentences = append(sentences, "Rollcall starts no Failover for it, because its pod is being deleted.")
	}
	return sentences
}

// verdictAt returns what the real rules would decide at another time, with the same evidence.
func (x Explanation) verdictAt(at time.Time) verdict.Verdict {
	x.World.Now = at
	judge := verdict.JudgeHeartbeatServers
	if x.Evidence.IsServicePod {
		judge = verdict.JudgeServicePods
	}
	last := verdict.Judgement{Verdicts: map[string]verdict.Verdict{x.Evidence.Name: x.Verdict}, Brake: x.Brake}
	return judge(x.World, x.Policy, []verdict.PodEvidence{x.Evidence}, last).Verdicts[x.Evidence.Name]
}
