package serving

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

const (
	// evictionTestInterval is the time between two dry runs of an eviction for one Presence.
	evictionTestInterval = time.Minute
	// evictionTestDelay is how long all pods must have been Alive before a dry run. A disruption budget
	// takes a moment to count a new pod.
	evictionTestDelay = 5 * time.Second
)

// Evictions remembers which pods Rollcall has evicted, and which evictions the API server refuses. The zero
// value is ready to use.
type Evictions struct {
	byPresence map[types.UID]*evictionHistory
}

// evictionHistory is what Evictions knows about one Presence.
type evictionHistory struct {
	// restarts are the evictions that count toward the limit per hour, the oldest first. The slice is
	// replaced and never changed, because results and statuses share it.
	restarts []v1alpha1.Restart
	// lastEvictedPod keeps a repeated eviction from counting twice.
	lastEvictedPod types.UID
	// refusal is why the API server refused the last eviction or dry run, and is empty if it didn't refuse.
	// answeredAt is when the last dry run ended, or an eviction was last refused.
	refusal    string
	answeredAt time.Time
}

func (ev *Evictions) history(presence types.UID) *evictionHistory {
	if ev.byPresence == nil {
		ev.byPresence = map[types.UID]*evictionHistory{}
	}
	if ev.byPresence[presence] == nil {
		ev.byPresence[presence] = &evictionHistory{}
	}
	return ev.byPresence[presence]
}

// RecentRestarts returns the evictions of the last hour that count toward the limit, by the UID of the Presence. It
// merges this controller's own evictions with those in status.restarts, which earlier leaders may have written.
func (ev *Evictions) RecentRestarts(now time.Time, objects *cluster.ObjectCache) map[types.UID][]v1alpha1.Restart {
	recent, exists := map[types.UID][]v1alpha1.Restart{}, map[types.UID]bool{}
	for p := range objects.Presences {
		if ev.byPresence[p.UID] == nil && len(p.Status.Restarts) == 0 {
			continue
		}
		h := ev.history(p.UID)
		h.restarts = mergeRestarts(now, h.restarts, p.Status.Restarts)
		recent[p.UID], exists[p.UID] = h.restarts, true
	}
	maps.DeleteFunc(ev.byPresence, func(uid types.UID, _ *evictionHistory) bool { return !exists[uid] })
	return recent
}

// mergeRestarts returns the restarts of both lists that still count, the oldest first. It also drops those
// far in the future, so that a wrong clock can't prevent restarts for days.
func mergeRestarts(now time.Time, a, b []v1alpha1.Restart) []v1alpha1.Restart {
	all := slices.DeleteFunc(slices.Concat(a, b), func(r v1alpha1.Restart) bool { return now.Sub(r.EvictedAt.Time).Abs() >= plan.RestartWindow })
	if len(all) == 0 {
		return nil
	}
	compare := func(a, b v1alpha1.Restart) int {
		return cmp.Or(a.EvictedAt.Compare(b.EvictedAt.Time), strings.Compare(a.Server, b.Server))
	}
	slices.SortStableFunc(all, compare)
	all = slices.CompactFunc(all, func(a, b v1alpha1.Restart) bool { return compare(a, b) == 0 })
	return all[max(0, len(all)-v1alpha1.MaxRestarts):]
}

// DueTests returns the dry runs that show whether the API server would allow an eviction. Only Presences
// that depend on restarts need them.
func (ev *Evictions) DueTests(r *assess.Result) (effects []effect.Effect) {
	now := r.Controller.Now
	for _, group := range r.Groups {
		if !group.PlanDecision.DependsOnRestart {
			continue
		}
		if h := ev.byPresence[group.Presence.UID]; h != nil && now.Sub(h.answeredAt) < evictionTestInterval {
			continue
		}
		// Test only while all pods are healthy. With one pod missing, a disruption budget may refuse an eviction
		// that it normally allows.
		if slices.ContainsFunc(group.Pods, func(p cluster.Pod) bool {
			v := r.PodVerdict(p.Name)
			return !p.Ready || p.Terminating && !p.HasLongGracePeriod || v.State != verdict.Alive || now.Sub(v.Since) < evictionTestDelay
		}) {
			continue
		}
		if pod, ok := r.Pod(group.Outlook(now).NeedsRestart); ok {
			effects = append(effects, effect.TestEviction{Pod: pod.Name, UID: pod.UID, PresenceUID: group.Presence.UID})
		}
	}
	return effects
}

// HandleTestResult applies the result of a dry run. After an error, the last answer stays valid.
func (ev *Evictions) HandleTestResult(now time.Time, request effect.TestEviction, r effect.Result) {
	h := ev.history(request.PresenceUID)
	h.answeredAt = now
	if !r.Failed() {
		h.refusal = r.Refusal
	}
}

// HandleResult applies the result of an eviction, and returns the Event that announces it. pod is the pod
// that has the pod's name now, or nil.
func (ev *Evictions) HandleResult(now time.Time, request effect.EvictPod, r effect.Result, pod *cluster.Pod) []effect.Effect {
	h := ev.history(request.Presence.UID)
	if r.Refusal != "" {
		h.refusal, h.answeredAt = r.Refusal, now
		return nil
	}
	// The watch can show the eviction before the API server's answer arrives. The controller then cancels
	// the request, which has succeeded nevertheless.
	isGone := pod == nil || pod.UID != request.UID || pod.Terminating
	evicted := r.Confirmed || r.Failed() && !r.NeverBegan && !r.IsForbiddenError && isGone
	if !evicted || h.lastEvictedPod == request.UID {
		return nil
	}
	h.lastEvictedPod, h.refusal = request.UID, ""
	if request.IsCounted {
		_, name, _ := strings.Cut(request.Pod, "/")
		h.restarts = mergeRestarts(now, h.restarts, []v1alpha1.Restart{{Server: name, EvictedAt: cluster.APITime(now)}})
	}
	return []effect.Effect{evictedEvent(request)}
}

// Refusal returns why the API server refused the last eviction or dry run for a Presence, or "".
func (ev *Evictions) Refusal(presence types.UID) string {
	if h := ev.byPresence[presence]; h != nil {
		return h.refusal
	}
	return ""
}

// evictedEvent returns the Event that announces an eviction.
func evictedEvent(e effect.EvictPod) effect.Event {
	namespace, name, _ := strings.Cut(e.Pod, "/")
	return effect.Event{
		Regarding: e.Presence, Related: effect.ObjectRef{Kind: "Pod", Namespace: namespace, Name: name, UID: e.UID},
		Type: corev1.EventTypeWarning, Reason: v1alpha1.EventServerEvicted, Action: "Restart",
		Note: name + " was evicted: it hung for failover.restart.after",
	}
}
