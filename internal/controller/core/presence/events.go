package presence

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// maxQuote is how much of a verdict's message an Event quotes, in bytes.
const maxQuote = 900

// changes are the servers of a Presence whose state has changed since the last result.
func changes(last, now *judge.Result, p *judge.MemberGroup) (effects []effect.Effect) {
	if p.Subject != v1alpha1.SubjectServers {
		return nil
	}
	before := last.Groups[p.Key()]
	if before == nil {
		return nil
	}
	for name, v := range p.Judgement.Verdicts {
		was, known := before.Judgement.Verdicts[name]
		if !known || was.State == v.State {
			continue
		}
		e := effect.StateChanged{Presence: p.Key().String(), Server: name, From: string(was.State), To: string(v.State), Reason: v.Reason, Evidence: v.Message}
		if pod, ok := now.Pod(name); ok {
			_, short, _ := strings.Cut(name, "/")
			e.Event = event(p.Presence, effect.ObjectRef{Kind: "Pod", Namespace: p.Presence.Namespace, Name: short, UID: pod.UID}, was, v)
		}
		effects = append(effects, e)
	}
	return effects
}

// event announces a change that people should know of. It is nil for others.
func event(presence *v1alpha1.Presence, pod effect.ObjectRef, was, v verdict.Verdict) *effect.Event {
	e := effect.Event{Regarding: effect.RefOf("Presence", presence), Related: pod, Type: corev1.EventTypeWarning, Action: "Judge"}
	var does string
	switch {
	case v.State == verdict.Overloaded:
		e.Reason, does = "ServerOverloaded", "is overloaded"
	case v.State == verdict.Dead:
		e.Reason, does = "ServerDead", "is dead"
	case v.State == verdict.Alive && was.State.IsFailed():
		e.Type, e.Reason, does = corev1.EventTypeNormal, "ServerRecovered", "answers again"
	default:
		return nil
	}
	why := v.Message
	if len(why) > maxQuote {
		why = strings.ToValidUTF8(why[:maxQuote], "")
	}
	e.Note = fmt.Sprintf("%s %s: %s", pod.Name, does, why)
	return &e
}
