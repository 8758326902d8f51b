package core

import (
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// Optional permissions: not every installation grants them to the controller.
var (
	evictPodsPermission  = effect.CheckPermission{Verb: "create", Resource: "pods", Subresource: "eviction"}
	podStatusPermission  = effect.CheckPermission{Verb: "patch", Resource: "pods", Subresource: "status"}
	patchNodesPermission = effect.CheckPermission{Verb: "patch", Resource: "nodes"}
	nodeStatusPermission = effect.CheckPermission{Verb: "patch", Resource: "nodes", Subresource: "status"}
)

// permissionTTL is how long the result of a permission check is valid.
const permissionTTL = 30 * time.Second

// permissionCache holds the results of permission checks.
type permissionCache map[effect.CheckPermission]permissionEntry

type permissionEntry struct {
	checkedAt time.Time // the zero time forces a new permission check
	allowed   bool
}

// checkAllowed reports whether the controller is known to have a permission. If the last result has expired,
// it adds a new check to wanted.
func (c permissionCache) checkAllowed(now time.Time, q effect.CheckPermission, wanted *[]effect.Effect) bool {
	if now.Sub(c[q].checkedAt) >= permissionTTL {
		*wanted = append(*wanted, q)
	}
	return c[q].allowed
}

// isDenied reports whether the controller is known to lack a permission.
func (c permissionCache) isDenied(q effect.CheckPermission) bool {
	entry, known := c[q]
	return known && !entry.allowed
}

func (c permissionCache) handleResult(now time.Time, q effect.CheckPermission, a effect.Result) {
	if !a.Failed() {
		c[q] = permissionEntry{checkedAt: now, allowed: a.Confirmed}
	}
}

// invalidateIfForbidden expires a cached permission if the API server has answered a request with Forbidden,
// so that the controller checks the permission again.
func (c permissionCache) invalidateIfForbidden(q effect.CheckPermission, result effect.Result) {
	if entry, known := c[q]; known && result.IsForbiddenError {
		c[q] = permissionEntry{allowed: entry.allowed}
	}
}

const (
	// selectorCacheTTL is how long the label selector of a workload is cached, unless the selector is
	// immutable. selectorReadRetryInterval is the time until the next attempt if the controller isn't allowed
	// to read the workload.
	selectorCacheTTL          = 5 * time.Minute
	selectorReadRetryInterval = 15 * time.Second
)

// selectorCache records, for each workload, whether its selector requires AcceptingLabel. Such a workload
// would lose a pod when the pod's label changes.
type selectorCache map[types.UID]selectorEntry

type selectorEntry struct {
	requiresAcceptingLabel bool
	expiresAt              time.Time // zero if the entry never expires
}

// refreshEffects returns effects that read the workload selectors that are missing from the cache or have
// expired. It also drops the entries of deleted workloads.
func (c selectorCache) refreshEffects(now time.Time, inventory *cluster.Inventory) (wanted []effect.Effect) {
	maps.DeleteFunc(c, func(uid types.UID, _ selectorEntry) bool { _, exists := inventory.Workloads[uid]; return !exists })
	for uid, workload := range inventory.Workloads {
		if entry, known := c[uid]; !known || !entry.expiresAt.IsZero() && !now.Before(entry.expiresAt) {
			wanted = append(wanted, effect.ReadWorkloadSelector{Workload: workload})
		}
	}
	return wanted
}

// handleResult caches whether the selector of a workload requires AcceptingLabel. If the selector can't be
// read, the controller assumes that the label isn't required. Only a few custom workloads could require the
// label, because their operators choose the selectors.
func (c selectorCache) handleResult(now time.Time, request effect.ReadWorkloadSelector, result effect.Result) {
	switch {
	case result.IsPermanentError:
		c[request.UID] = selectorEntry{requiresAcceptingLabel: c[request.UID].requiresAcceptingLabel, expiresAt: now.Add(selectorReadRetryInterval)}
	case result.Failed():
	case result.SelectorImmutable:
		c[request.UID] = selectorEntry{requiresAcceptingLabel: result.Confirmed}
	default:
		c[request.UID] = selectorEntry{requiresAcceptingLabel: result.Confirmed, expiresAt: now.Add(selectorCacheTTL)}
	}
}

// RequiresLabel reports whether the selector of a workload requires AcceptingLabel, so that changing the
// label would remove a pod from the workload. isKnown is false until the selector has been read.
func (c selectorCache) RequiresLabel(uid types.UID) (requiresLabel, isKnown bool) {
	entry, known := c[uid]
	return entry.requiresAcceptingLabel, known
}

// workloadsRequiringLabel returns the UIDs of the workloads whose selector requires AcceptingLabel.
func (c selectorCache) workloadsRequiringLabel() map[types.UID]bool {
	var all map[types.UID]bool
	for uid, entry := range c {
		if entry.requiresAcceptingLabel {
			if all == nil {
				all = map[types.UID]bool{}
			}
			all[uid] = true
		}
	}
	return all
}
