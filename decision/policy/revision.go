package policy

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// A release gate judges a new revision by what its clients get. If Rollcall moved them away, a bad revision would look
// clean, and would replace the pods that work. So a new pod leaves only if another pod of its revision does better.

const (
	// maxReleaseTime is how long a revision counts as new. Without a limit, a Service with several permanent workloads
	// would never be relieved of a bad pod of the youngest.
	maxReleaseTime = 24 * time.Hour
	// sameInstallSeconds is how far apart the first pods of workloads can be that were installed together.
	sameInstallSeconds = 5
)

// Revision identifies the pods that one workload has created from one template.
type Revision struct {
	// OwnerKind and OwnerName are empty for a pod without an owner, and Hash for one without a label for its template.
	OwnerKind string
	OwnerName string
	Hash      string
}

// Describe completes "the pods".
func (r Revision) Describe() string {
	switch owner := "of " + r.OwnerKind + " " + r.OwnerName; {
	case r.OwnerName == "":
		return "without an owner"
	case r.Hash == "" || r.workloadName() != r.OwnerName:
		return owner
	default:
		return owner + " (" + r.Hash + ")"
	}
}

// workloadName is the same for all ReplicaSets of a Deployment.
func (r Revision) workloadName() string { return strings.TrimSuffix(r.OwnerName, "-"+r.Hash) }

func (r Revision) hasSameWorkload(other Revision) bool {
	return r.OwnerKind == other.OwnerKind && r.workloadName() == other.workloadName()
}

// Revisions sorts the pods of a Presence by revision. Call Add for every pod that doesn't terminate, before any other method.
type Revisions map[Revision]*revisionPods

type revisionPods struct {
	// firstCreatedUnix is when the oldest pod was created.
	firstCreatedUnix int64
	count            int
	// working has the requests of the pods that show no trouble.
	working []*wire.RequestCounts
}

// Add adds a pod. looksFine is true if it gets clients, and neither its probes nor a comparison show any trouble.
func (all Revisions) Add(r Revision, createdUnix int64, looksFine bool, requests *wire.RequestCounts) {
	pods := all[r]
	if pods == nil {
		pods = &revisionPods{firstCreatedUnix: createdUnix}
		all[r] = pods
	}
	pods.firstCreatedUnix, pods.count = min(pods.firstCreatedUnix, createdUnix), pods.count+1
	if looksFine && !tallyOf(withoutRejections(*requests)).HasManyFailures() {
		pods.working = append(pods.working, requests)
	}
}

// IsNew reports whether a revision is being released: it is young, the newest of its workload, and runs beside an older one.
func (all Revisions) IsNew(now time.Time, r Revision) bool {
	hasOlder := false
	for other := range all {
		if other.hasSameWorkload(r) && all.isNewer(other, r) {
			return false
		}
		hasOlder = hasOlder || all.isNewer(r, other)
	}
	return hasOlder && now.Sub(time.Unix(all[r].firstCreatedUnix, 0)) <= maxReleaseTime
}

// FindBetter reports whether a working pod of a revision does better than a troubled one, and whether a pod of an older
// revision does. isBetter gets the requests of each working pod.
func (all Revisions) FindBetter(r Revision, isBetter func(*wire.RequestCounts) bool) (inSame, inOlder bool) {
	for other, pods := range all {
		inOlder = inOlder || all.isNewer(r, other) && slices.ContainsFunc(pods.working, isBetter)
	}
	return slices.ContainsFunc(all[r].working, isBetter), inOlder
}

// isNewer compares the oldest pods of two revisions. If these are equally old, the smaller revision is the canary.
func (all Revisions) isNewer(a, b Revision) bool {
	later := all[a].firstCreatedUnix - all[b].firstCreatedUnix
	if later == 0 || !a.hasSameWorkload(b) && max(later, -later) <= sameInstallSeconds {
		return all[a].count < all[b].count
	}
	return later > 0
}

// HasManyFailures reports whether enough requests fail to matter. Rejections count too.
func HasManyFailures(r *wire.RequestCounts) bool { return tallyOf(*r).HasManyFailures() }

// FailsClearlyLess reports whether one pod's requests fail clearly less often than another's. An idle pod shows nothing.
func FailsClearlyLess(better, worse *wire.RequestCounts) bool {
	differ := func(b, w Tally) bool { return w.failsFarMoreOftenThan(b) && w.Contrast(b) >= minLikelyContrast }
	return differ(tallyOf(*better), tallyOf(*worse)) || differ(tallyOf(withoutRejections(*better)), tallyOf(withoutRejections(*worse)))
}

// IsClearlyQuicker reports whether one pod's clients wait clearly less than another's. An idle pod shows nothing.
func IsClearlyQuicker(better, worse *wire.RequestCounts) bool {
	return better.Times.Count >= minFailedRequests && isClearlyLonger(worse.Times.Typical, better.Times.Typical)
}
