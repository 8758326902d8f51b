package explain

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// words describes changes in sentences.
type words struct{ x Explanation }

// any describes changes that are each enough to reach the state.
func (w words) any(state verdict.State, ways []change) string {
	return fmt.Sprintf("It would be %s if %s.", state, join(w.phrases(ways, " or "), ", if ", ", or if "))
}

// all describes changes that reach the state only together.
func (w words) all(state verdict.State, set []change) string {
	return fmt.Sprintf("It would be %s if, for instance, %s.", state, join(w.phrases(set, " and "), ", ", ", and "))
}

// alive describes changes that together lead to Alive. If lasting is true, they must last for
// the recovery time.
func (w words) alive(set []change, lasting bool) string {
	s := fmt.Sprintf("It will be Alive once %s", join(w.phrases(set, " and "), ", ", ", and "))
	if lasting {
		s += fmt.Sprintf(", for %v without a break", w.x.Policy.Recovery)
	}
	return s + "."
}

// trusted describes the state of a recovering server after the recovery time.
func (w words) trusted(at time.Time, state verdict.State) string {
	return fmt.Sprintf("It will be %s in %v if the reports of its observers stay the same.", state, at.Sub(w.x.World.Now).Round(100*time.Millisecond))
}

// standing describes limits that no new report can change.
func (w words) standing() []string {
	var l []string
	v, e := w.x.Verdict, w.x.Evidence
	if len(e.Assigned) == 0 {
		l = append(l, "No agent can observe it. Run an agent on at least one other node.")
	}
	if v.Reason == verdict.ReasonNeverAnswered {
		l = append(l, "It can't be Overloaded until this process has answered at least one observer.")
	}
	switch {
	case e.Terminating && e.Lingers:
		l = append(l, "Its pod is being deleted, so Rollcall takes action only if it hangs.")
	case e.Terminating:
		l = append(l, "Rollcall takes no action for it, because its pod is being deleted.")
	}
	return l
}

// phrases returns one phrase for each kind of change. It names all observers of that kind.
func (w words) phrases(all []change, between string) []string {
	var l []string
	for _, k := range []kind{saysHung, saysRefused, saysOK, queueLate, clientsLeave, recordExpires, recordRenewed, queueInTime, clientsStay, podReady, podResumed} {
		var who []string
		some := false
		for _, c := range all {
			if c.kind == k {
				some = true
				who = append(who, c.observer)
			}
		}
		if some {
			l = append(l, w.phrase(k, who, between))
		}
	}
	return l
}

func (w words) phrase(k kind, who []string, between string) string {
	one := len(who) == 1 || between == " or "
	names := strings.Join(who, between)
	if n := len(who); n > 2 {
		names = strings.Join(who[:n-1], ", ") + between + who[n-1]
	}
	switch k {
	case saysHung:
		return fmt.Sprintf("%s got no answer for %v", names, verdict.HungAfter)
	case saysRefused:
		if one {
			return names + " was refused a connection"
		}
		return names + " were refused a connection"
	case saysOK:
		if one {
			return names + " gets answers in time"
		}
		return names + " get answers in time"
	case queueLate:
		return fmt.Sprintf("requests waited longer than %v in its queue", w.x.Policy.AnswerTime)
	case clientsLeave:
		return fmt.Sprintf("%d clients left it within seconds because of late answers", leftLateLimit(&w.x.Evidence))
	case recordExpires:
		return "its record in etcd expired"
	case recordRenewed:
		return "its record in etcd is renewed"
	case queueInTime:
		return fmt.Sprintf("requests wait at most %v in its queue", w.x.Policy.AnswerTime)
	case clientsStay:
		return "clients no longer leave it because of late answers"
	case podReady:
		return "its pod is ready"
	default:
		return "the annotation that exempts it is removed"
	}
}

func join(l []string, between, last string) string {
	if len(l) < 2 {
		return strings.Join(l, "")
	}
	return strings.Join(l[:len(l)-1], between) + last + l[len(l)-1]
}
