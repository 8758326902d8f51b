package presence

import (
	"slices"
	"time"

	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/protection"
)

// status.protection says what holds in the next hang or rollout, so the present one mustn't change it. A new line must
// therefore last for protectionDelay. While pods start, end or fail, it must last for protectionDelayInTurnover, which
// is the time that Kubernetes gives each step of a rollout by default.
const protectionDelay, protectionDelayInTurnover = 10 * time.Second, 10 * time.Minute

// pendingProtection is a value of status.protection that waits for its delay. The zero value means that there is none.
type pendingProtection struct {
	line         *v1alpha1.Protection
	isInTurnover bool
	dueAt        time.Time
}

// nextProtection returns status.protection. status has the current conditions, and last is the previous status.
func (p *pendingProtection) nextProtection(in Input, group *assess.MemberGroup, last, status *v1alpha1.PresenceStatus) *v1alpha1.Protection {
	before := *p
	*p = pendingProtection{}
	switch {
	case !arePodsOfServices(group) || group.RejectReason != "" || !isModeEnabled(group.Presence):
		return nil
	case status.Reason == v1alpha1.ReasonWarmingUp || status.Reason == v1alpha1.ReasonStoreAway:
		return last.Protection
	}
	var line *v1alpha1.Protection
	facts, isInTurnover := protectionFacts(in, group, status.Conditions), hasTurnover(group)
	if facts.Pods > 0 {
		line = new(protection.Describe(facts))
		line.Message, line.Instructions = truncateMessage(line.Message), truncateMessage(line.Instructions)
	}
	isEdited := last.Protection != nil && line != nil && last.ObservedGeneration != status.ObservedGeneration
	// The severers need a moment for their first reports about a new Presence.
	isFirst := last.Protection == nil && !isInTurnover && !facts.SevererProblem.Exists()
	if isEdited || isFirst || ptr.Equal(line, last.Protection) {
		return line
	}
	now, delay := in.Result.Controller.Now, protectionDelay
	if isInTurnover && last.Protection != nil {
		delay = protectionDelayInTurnover
	}
	*p = pendingProtection{line, isInTurnover, now.Add(delay)}
	if !before.dueAt.IsZero() && ptr.Equal(line, before.line) && isInTurnover == before.isInTurnover {
		p.dueAt = before.dueAt
	}
	if now.Before(p.dueAt) {
		return last.Protection
	}
	*p = pendingProtection{}
	return line
}

// hasTurnover reports whether a pod starts, ends or has failed, or whether old and new pods run side by side, as they
// do during minReadySeconds.
func hasTurnover(group *assess.MemberGroup) bool {
	return slices.ContainsFunc(group.Pods, func(p cluster.Pod) bool {
		return !serves(&p) || group.Judgement.Verdicts[p.Name].State.IsFailed() || p.TemplateRevision != group.Pods[0].TemplateRevision
	})
}

func serves(p *cluster.Pod) bool { return p.WasEverReady && !p.Terminating }
