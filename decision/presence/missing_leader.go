package presence

import (
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// The leader is elected in etcd, so a controller without etcd can't ask there whether another one leads. It finds out
// through a Presence: it writes into the status that etcd is away, and a leader corrects that at once.

// LacksLeader reports whether no controller has led for verdict.PutBackAfter. The former leader writes the status after
// verdict.StoreOutageLimit.
func LacksLeader(now time.Time, inventory *cluster.Inventory, objects *cluster.ObjectCache) bool {
	away := storeAwayCondition(presenceForLeaderTest(inventory, objects))
	return away != nil && now.Sub(away.LastTransitionTime.Time) >= verdict.PutBackAfter-verdict.StoreOutageLimit
}

// presenceForLeaderTest returns the same Presence on all controllers, or nil. It prefers one of nodes, because the leader
// writes these statuses first.
func presenceForLeaderTest(inventory *cluster.Inventory, objects *cluster.ObjectCache) (chosen *v1alpha1.Presence) {
	for i := range inventory.Presences {
		s := &inventory.Presences[i]
		isOfNodes := s.MemberKind == v1alpha1.SubjectNodes
		if s.RejectReason != "" || chosen != nil && !isOfNodes {
			continue
		}
		if p := objects.Presence(s.Key()); p != nil && meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionReady) != nil {
			chosen = p
			if isOfNodes {
				break
			}
		}
	}
	return chosen
}

// claimLeaderTest returns the Presence into which a standby must now write again that etcd is away, or nil. The leader
// that has corrected the last report may have ended since.
func (rec *Reconciler) claimLeaderTest(in Input) *v1alpha1.Presence {
	now := in.Result.Controller.Now
	if !in.WouldPutPodsBack || now.Sub(rec.leaderTestedAt) < verdict.PutBackAfter {
		return nil
	}
	rec.leaderTestedAt = now
	return presenceForLeaderTest(in.Result.Inventory, in.Objects)
}

// storeAwayCondition returns the condition Ready if it says that etcd is away. p may be nil.
func storeAwayCondition(p *v1alpha1.Presence) *metav1.Condition {
	if p == nil {
		return nil
	}
	if c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionReady); c != nil && c.Reason == v1alpha1.ReasonStoreAway {
		return c
	}
	return nil
}
