package fake

import (
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// APIServer is an in-memory fake of the Kubernetes API server that stores only Failovers.
type APIServer struct {
	Failovers           map[types.UID]*v1alpha1.Failover
	lastResourceVersion int
}

// NewAPIServer returns an APIServer without Failovers.
func NewAPIServer() *APIServer { return &APIServer{Failovers: map[types.UID]*v1alpha1.Failover{}} }

// Create stores a new Failover, and returns it as a real API server would.
func (a *APIServer) Create(now time.Time, fo *v1alpha1.Failover) *v1alpha1.Failover {
	stored := a.withNextVersion(fo)
	stored.UID = types.UID("failover-" + stored.ResourceVersion)
	stored.CreationTimestamp = metav1.NewTime(now.Truncate(time.Second))
	a.Failovers[stored.UID] = stored
	return stored
}

// Update replaces a Failover. It returns nil if there is none with this UID.
func (a *APIServer) Update(fo *v1alpha1.Failover) *v1alpha1.Failover {
	if a.Failovers[fo.UID] == nil {
		return nil
	}
	stored := a.withNextVersion(fo)
	a.Failovers[stored.UID] = stored
	return stored
}

// UpdateAsController is like Update, but keeps the severer's part of the status, as server-side apply does.
func (a *APIServer) UpdateAsController(fo *v1alpha1.Failover) *v1alpha1.Failover {
	before := a.Failovers[fo.UID]
	if before == nil {
		return nil
	}
	stored := a.Update(fo)
	stored.Status.Severed = before.Status.Severed.DeepCopy()
	meta.RemoveStatusCondition(&stored.Status.Conditions, v1alpha1.ConditionSevering)
	if c := meta.FindStatusCondition(before.Status.Conditions, v1alpha1.ConditionSevering); c != nil {
		stored.Status.Conditions = append(stored.Status.Conditions, *c)
	}
	return stored
}

// Delete removes a Failover, and returns its last version. It returns nil if there is none with this UID.
func (a *APIServer) Delete(uid types.UID) *v1alpha1.Failover {
	fo := a.Failovers[uid]
	delete(a.Failovers, uid)
	return fo
}

// withNextVersion returns a copy with the next resource version.
func (a *APIServer) withNextVersion(fo *v1alpha1.Failover) *v1alpha1.Failover {
	a.lastResourceVersion++
	fo = fo.DeepCopy()
	fo.ResourceVersion = strconv.Itoa(a.lastResourceVersion)
	return fo
}
