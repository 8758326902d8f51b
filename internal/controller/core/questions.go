package core

import (
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

// These are permissions that not every installation gives to the controller.
var (
	evictPods  = effect.CheckPermission{Verb: "create", Resource: "pods", Subresource: "eviction"}
	gatePods   = effect.CheckPermission{Verb: "patch", Resource: "pods", Subresource: "status"}
	taintNodes = effect.CheckPermission{Verb: "patch", Resource: "nodes"}
	markNodes  = effect.CheckPermission{Verb: "patch", Resource: "nodes", Subresource: "status"}
)

// askAgain is how long an answer about a permission is valid.
const askAgain = 30 * time.Second

// rights are the answers about permissions.
type rights map[effect.CheckPermission]right

type right struct {
	asked   time.Time `snapshot:"asked"` // zero: ask again
	allowed bool      `snapshot:"allowed"`
}

// may tells whether the controller certainly has a permission. If the answer is old, it adds the
// question to wanted.
func (r rights) may(now time.Time, q effect.CheckPermission, wanted *[]effect.Effect) bool {
	if now.Sub(r[q].asked) >= askAgain {
		*wanted = append(*wanted, q)
	}
	return r[q].allowed
}

// refused tells whether the controller certainly lacks a permission.
func (r rights) refused(q effect.CheckPermission) bool {
	is, known := r[q]
	return known && !is.allowed
}

func (r rights) answered(now time.Time, q effect.CheckPermission, a effect.Result) {
	if !a.Failed() {
		r[q] = right{asked: now, allowed: a.Confirmed}
	}
}

// doubt makes the controller ask for a permission again after the API server has refused a change.
func (r rights) doubt(q effect.CheckPermission, a effect.Result) {
	if is, known := r[q]; known && a.Forbidden {
		r[q] = right{allowed: is.allowed}
	}
}

const (
	// readAgain is how long the selector of a workload is valid if it can change. unreadable is how
	// long to wait before another attempt if the controller isn't allowed to read it.
	readAgain  = 5 * time.Minute
	unreadable = 15 * time.Second
)

// workloads say which workloads would lose a pod whose label AcceptingLabel changes.
type workloads map[types.UID]workload

type workload struct {
	binds bool      `snapshot:"binds"`
	until time.Time `snapshot:"until"` // when to read it again; zero: never
}

// read returns the effects that read the selectors of workloads.
func (w workloads) read(now time.Time, roster *cluster.Inventory) (wanted []effect.Effect) {
	maps.DeleteFunc(w, func(uid types.UID, _ workload) bool { _, exists := roster.Workloads[uid]; return !exists })
	for uid, of := range roster.Workloads {
		if is, known := w[uid]; !known || !is.until.IsZero() && !now.Before(is.until) {
			wanted = append(wanted, effect.ReadWorkloadSelector{Workload: of})
		}
	}
	return wanted
}

// answered applies the selector of a workload. If it can't be read, the controller assumes that the
// workload loses no pods. Only few custom workloads could lose one, because their operators choose the
// selectors.
func (w workloads) answered(now time.Time, of effect.ReadWorkloadSelector, a effect.Result) {
	switch {
	case a.Permanent:
		w[of.UID] = workload{binds: w[of.UID].binds, until: now.Add(unreadable)}
	case a.Failed():
	case a.SelectorImmutable:
		w[of.UID] = workload{binds: a.Confirmed}
	default:
		w[of.UID] = workload{binds: a.Confirmed, until: now.Add(readAgain)}
	}
}

// RequiresLabel tells whether a workload would lose a pod whose label changes. read is false while its
// selector isn't known.
func (w workloads) RequiresLabel(uid types.UID) (binds, read bool) {
	is, known := w[uid]
	return is.binds, known
}

// binding returns the workloads that would lose a pod whose label changes.
func (w workloads) binding() map[types.UID]bool {
	var all map[types.UID]bool
	for uid, is := range w {
		if is.binds {
			if all == nil {
				all = map[types.UID]bool{}
			}
			all[uid] = true
		}
	}
	return all
}
