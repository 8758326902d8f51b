package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/presence"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

// Hangs is the output of kubectl presence hangs. The web page shows it, too.
type Hangs struct {
	At    time.Time `json:"at"`
	Since time.Time `json:"since,omitzero"`
	// WatchingPresences are the Presences of pods that are Ready, and WatchedPods are their pods.
	// OtherPresences aren't Ready, so they notice no hangs.
	WatchingPresences int `json:"watchingPresences"`
	WatchedPods       int `json:"watchedPods"`
	OtherPresences    int `json:"otherPresences"`
	// Coverage has these numbers as sentences.
	Coverage []string `json:"coverage"`
	// Presences are those with hangs: first those with a pod that still hangs, then those with the latest hang.
	Presences []presenceHangs `json:"presences"`
}

// presenceHangs are the hangs of one Presence.
type presenceHangs struct {
	Presence string `json:"presence"` // "namespace/name"
	Mode     string `json:"mode"`
	Summary  string `json:"summary"`
	// Hangs has the latest hang first. IsTruncated is true if older hangs may have dropped out of the status.
	Hangs       []hangRow `json:"hangs"`
	IsTruncated bool      `json:"truncated"`
	// Notes say whether the mode Automatic would have helped, what else would, and what the list lacks.
	Notes []string `json:"notes"`
	// Command sets the mode Automatic. It is empty unless that mode would have helped.
	Command string `json:"command,omitempty"`
}

// hangRow is an entry of status.hangs, and what it means now.
type hangRow struct {
	v1alpha1.Hang
	// StillHangs is false for an entry without an end if Rollcall doesn't watch the pod now.
	StillHangs bool `json:"stillHangs"`
	// Action is the outcome in words.
	Action string `json:"action"`
}

func (h hangRow) hasKnownCause() bool { return presence.HasKnownCause(h.Hang) }

// actionByOutcome has the words for the outcomes that aren't obstacles.
var actionByOutcome = map[string]string{
	"":                        "-",
	v1alpha1.ReasonMoved:      "moved clients",
	v1alpha1.ReasonUndone:     "undid its move",
	presence.OutcomeTakenOut:  "took the pod out",
	v1alpha1.ReasonAdvised:    "would act",
	v1alpha1.ReasonPending:    "about to act",
	v1alpha1.ReasonRecovered:  "none: ended first",
	presence.OutcomeRestarted: "restarted the pod",
}

// causeByOutcome explains why clients stayed on a pod, and why the mode Automatic doesn't change that.
var causeByOutcome = map[string]string{
	v1alpha1.ReasonOnlyServer:      "No other pod could take the clients.",
	v1alpha1.ReasonTooManyLost:     "Too many pods failed at once.",
	v1alpha1.ReasonTooFewHealthy:   "Too few other pods were healthy.",
	v1alpha1.ReasonNoHeadroom:      "The other pods couldn't take more clients.",
	v1alpha1.ReasonUndone:          "Moving the clients didn't help them, so the pod got clients again.",
	v1alpha1.ReasonSharedPeer:      "The pod waited for a dependency that the other pods use too.",
	v1alpha1.ReasonPaused:          "Rollcall was paused for the pod, for the Presence or for the cluster.",
	v1alpha1.ReasonModeOff:         "The mode was Off.",
	v1alpha1.ReasonStoreAway:       "Rollcall's etcd had only just recovered.",
	v1alpha1.ReasonCannotClose:     "The severer on the pod's node can't close connections.",
	presence.OutcomeTakenOut:       "The pod got no new clients, but none of its open connections moved.",
	presence.OutcomeDrained:        "A user had taken the pod out of service already.",
	presence.OutcomeMayStillAnswer: "One process hung, but it had read its requests and might still answer.",
	presence.OutcomeSeverOff:       "One process hung, and servers.failover.sever.mode is Off.",
}

// ForHangs returns the hangs that lasted until since or longer.
func ForHangs(presences []v1alpha1.Presence, since, now time.Time) *Hangs {
	r := &Hangs{At: now, Since: since, Presences: []presenceHangs{}}
	for i := range presences {
		p := &presences[i]
		if p.Spec.Servers == nil {
			continue
		}
		if cluster.IsPresenceReady(p) {
			r.WatchingPresences++
			r.WatchedPods += int(p.Status.Counts.Members)
		} else {
			r.OtherPresences++
		}
		if found := hangsOf(p, since); len(found.Hangs) > 0 {
			found.summarize(now)
			found.addNotes(p)
			r.Presences = append(r.Presences, found)
		}
	}
	slices.SortFunc(r.Presences, func(a, b presenceHangs) int {
		return cmp.Or(min(b.count(stillHangs), 1)-min(a.count(stillHangs), 1), b.Hangs[0].StartedAt.Compare(a.Hangs[0].StartedAt.Time), cmp.Compare(a.Presence, b.Presence))
	})
	r.Coverage = []string{fmt.Sprintf("Rollcall watches %s with %s.", countOf(r.WatchedPods, "pod"), countOf(r.WatchingPresences, "Presence"))}
	if r.OtherPresences > 0 {
		r.Coverage = append(r.Coverage, fmt.Sprintf("Not in effect: %s. To see why: kubectl get presence -A", countOf(r.OtherPresences, "Presence")))
	}
	return r
}

func hangsOf(p *v1alpha1.Presence, since time.Time) presenceHangs {
	found := presenceHangs{Presence: p.Namespace + "/" + p.Name, Mode: string(p.Resolved().Spec.Servers.Failover.Mode), Notes: []string{}}
	for _, h := range slices.Backward(p.Status.Hangs) {
		if h.EndedAt == nil || !h.EndedAt.Time.Before(since) {
			found.Hangs = append(found.Hangs, hangRow{Hang: h, StillHangs: h.EndedAt == nil && cluster.IsPresenceReady(p), Action: cmp.Or(actionByOutcome[h.Outcome], "none: "+h.Outcome)})
		}
	}
	found.IsTruncated = len(found.Hangs) >= v1alpha1.MaxHangs
	return found
}

func stillHangs(h hangRow) bool { return h.StillHangs }

func (p *presenceHangs) count(matches func(hangRow) bool) (n int) {
	for _, h := range p.Hangs {
		if matches(h) {
			n++
		}
	}
	return n
}

func (p *presenceHangs) summarize(now time.Time) {
	var total time.Duration
	var mostWaiting int32
	pods := map[string]bool{}
	for _, h := range p.Hangs {
		pods[h.Server] = true
		switch {
		case h.EndedAt != nil:
			total += h.EndedAt.Sub(h.StartedAt.Time)
		case h.StillHangs:
			total += max(0, now.Sub(h.StartedAt.Time))
		}
		if h.WaitingClients != nil {
			mostWaiting = max(mostWaiting, *h.WaitingClients)
		}
	}
	p.Summary = countOf(len(p.Hangs), "hang") + " of " + countOf(len(pods), "pod")
	if total > 0 {
		p.Summary += ", " + formatHangDuration(total) + " in total"
	}
	p.Summary += "."
	if mostWaiting > 0 {
		p.Summary += " Up to " + countOf(int(mostWaiting), "client") + " waited."
	}
}

// addNotes explains each obstacle once, and sets Command if the mode Automatic would have helped.
func (p *presenceHangs) addNotes(presence *v1alpha1.Presence) {
	if p.IsTruncated {
		p.Notes = append(p.Notes, fmt.Sprintf("A Presence keeps only %d hangs, so there may have been more.", v1alpha1.MaxHangs))
	}
	if !cluster.IsPresenceReady(presence) {
		p.Notes = append(p.Notes, fmt.Sprintf("Rollcall doesn't watch these pods now (%s), so the list may be out of date.", cmp.Or(presence.Status.Reason, v1alpha1.ReasonUnknown)))
	}
	for _, h := range p.Hangs {
		if actionByOutcome[h.Outcome] != "" && causeByOutcome[h.Outcome] == "" {
			continue
		}
		if note := h.Outcome + ": " + explainOutcome(presence, h.Outcome); !slices.Contains(p.Notes, note) {
			p.Notes = append(p.Notes, note)
		}
	}
	if p.Mode != string(v1alpha1.ModeAdvise) {
		return
	}
	switch advised := p.count(func(h hangRow) bool { return h.Outcome == v1alpha1.ReasonAdvised }); {
	case advised > 0:
		p.Notes = append(p.Notes, fmt.Sprintf("In the mode Automatic, Rollcall would have acted in %d of %s.", advised, countOf(len(p.Hangs), "hang")))
		if gets := presence.Status.Protection; gets != nil {
			p.Notes = append(p.Notes, fmt.Sprintf("Open connections would get this: %s. For the details: kubectl presence check -n %s -o wide", gets.Hang, presence.Namespace))
		}
		p.Command = cluster.AutomaticModeCommand(presence)
	case p.count(func(h hangRow) bool { return actionByOutcome[h.Outcome] != "" || h.Outcome == v1alpha1.ReasonModeOff }) == 0:
		p.Notes = append(p.Notes, "The mode Automatic wouldn't have moved any clients.")
	}
}

// explainOutcome says why Rollcall moved no clients in a hang, and how to change that.
func explainOutcome(presence *v1alpha1.Presence, outcome string) string {
	if cause := causeByOutcome[outcome]; cause != "" {
		return problem.New(outcome, cause).Message()
	}
	if c := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionDiverted); c != nil && c.Reason == outcome {
		return c.Message
	}
	return fmt.Sprintf("For the reason, see: kubectl describe presence %s -n %s", presence.Name, presence.Namespace)
}

// countOf returns a number and its noun, such as "1 pod" or "3 pods".
func countOf(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
