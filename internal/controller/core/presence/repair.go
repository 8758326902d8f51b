package presence

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

const (
	// If somebody overwrites a status again and again, each repair waits twice as long as the one
	// before, from rivalMin to rivalMax. Otherwise the two would keep each other busy.
	rivalMin = time.Second
	rivalMax = 5 * time.Minute
	// rivalCalm is the time after which the next repair is made at once again, if nobody has
	// overwritten the status until then.
	rivalCalm = 2 * rivalMax
)

// repairs counts the repairs of one status.
type repairs struct {
	times int       `snapshot:"times"`
	last  time.Time `snapshot:"last"`
}

// wait returns how long the next repair has to wait. The repair is due if the result is 0 or less.
func (r repairs) wait(now time.Time) time.Duration {
	if r.times == 0 || now.Sub(r.last) >= rivalCalm {
		return 0
	}
	pause := rivalMax
	if shift := r.times - 1; shift < 9 { // 1 s doubled nine times is more than rivalMax
		pause = min(rivalMin<<shift, rivalMax)
	}
	return r.last.Add(pause).Sub(now)
}

// made counts a repair.
func (r repairs) made(now time.Time) repairs {
	if now.Sub(r.last) >= rivalCalm {
		r.times = 0
	}
	return repairs{times: r.times + 1, last: now}
}

// spoilt tells whether somebody has overwritten the status. by is the program that did it,
// according to the managed fields.
func (w written) spoilt(p *v1alpha1.Presence) (by string, yes bool) {
	if p.UID != w.uid || w.version == "" {
		return "", false
	}
	if order, err := resourceversion.CompareResourceVersion(p.ResourceVersion, w.version); err != nil || order <= 0 {
		return "", false
	}
	if holds(p.Status, w.status) {
		return "", false
	}
	var last time.Time
	by = "somebody"
	for _, f := range p.ManagedFields {
		if f.Subresource == "status" && f.Manager != effect.FieldManager && f.Time != nil && f.Time.After(last) {
			by, last = f.Manager, f.Time.Time
		}
	}
	return by, true
}

// holds tells whether a status still says everything that was written. Others may have added
// conditions of their own.
func holds(now, ours v1alpha1.PresenceStatus) bool {
	return now.ObservedGeneration == ours.ObservedGeneration && now.Subject == ours.Subject &&
		now.Mode == ours.Mode && now.Reason == ours.Reason && equality.Semantic.DeepEqual(now.Counts, ours.Counts) &&
		equality.Semantic.DeepEqual(now.Evacuations, ours.Evacuations) && equality.Semantic.DeepEqual(now.Sever, ours.Sever) &&
		!slices.ContainsFunc(ours.Conditions, func(c metav1.Condition) bool {
			n := meta.FindStatusCondition(now.Conditions, c.Type)
			return n == nil || n.Status != c.Status || n.Reason != c.Reason || n.Message != c.Message ||
				n.ObservedGeneration != c.ObservedGeneration || n.LastTransitionTime.Unix() != c.LastTransitionTime.Unix()
		}) &&
		!slices.ContainsFunc(ours.NotAlive, func(m v1alpha1.MemberStatus) bool {
			return !slices.ContainsFunc(now.NotAlive, func(n v1alpha1.MemberStatus) bool {
				return n.Name == m.Name && n.State == m.State && n.Message == m.Message &&
					n.Since.UnixMicro() == m.Since.UnixMicro() // the API's precision
			})
		})
}
