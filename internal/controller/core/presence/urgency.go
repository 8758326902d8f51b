package presence

import (
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// lazily is how often a status is written if only messages or a few counts have changed.
	lazily = 30 * time.Second
	// promptly is how often it is written if counts have changed by 1/notable or more.
	promptly = time.Second
	notable  = 100
)

// due returns how long after the last write to write a new status. never tells that the status
// hasn't changed.
func due(old, now v1alpha1.PresenceStatus) (after time.Duration, never bool) {
	switch {
	case sameStatus(old, now):
		return 0, true
	case news(old, now):
		return 0, false
	case moved(old.Counts.Members, now.Counts.Members, now.Counts.Members) ||
		moved(old.Counts.Alive, now.Counts.Alive, now.Counts.Members) ||
		moved(old.Counts.Suspect, now.Counts.Suspect, now.Counts.Members):
		return promptly, false
	default:
		return lazily, false
	}
}

// news tells whether a state or a condition differs.
func news(old, now v1alpha1.PresenceStatus) bool {
	if old.ObservedGeneration != now.ObservedGeneration || old.Mode != now.Mode || old.Reason != now.Reason ||
		len(old.Conditions) != len(now.Conditions) || len(old.NotAlive) != len(now.NotAlive) ||
		!equality.Semantic.DeepEqual(old.Evacuations, now.Evacuations) || !equality.Semantic.DeepEqual(old.Sever, now.Sever) {
		return true
	}
	for i, m := range now.NotAlive {
		if was := old.NotAlive[i]; was.Name != m.Name || was.State != m.State {
			return true
		}
	}
	for _, c := range now.Conditions {
		was := meta.FindStatusCondition(old.Conditions, c.Type)
		if was == nil || was.Status != c.Status || was.Reason != c.Reason {
			return true
		}
	}
	// Nodes and servers are few, so each one counts.
	return now.Subject != v1alpha1.SubjectClients && old.Counts.Members != now.Counts.Members
}

func moved(old, now, all int32) bool {
	d := now - old
	if d < 0 {
		d = -d
	}
	return d > 0 && d*notable >= all
}

func sameStatus(a, b v1alpha1.PresenceStatus) bool { return equality.Semantic.DeepEqual(a, b) }
