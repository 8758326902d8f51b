package fake

import (
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// API holds the Failovers of a Kubernetes API server.
type API struct {
	Failovers map[types.UID]*v1alpha1.Failover
	version   int // the last resource version
}

// NewAPI returns an API without Failovers.
func NewAPI() *API { return &API{Failovers: map[types.UID]*v1alpha1.Failover{}} }

// Create stores a new Failover, and returns it as the API server would.
func (a *API) Create(now time.Time, fo *v1alpha1.Failover) *v1alpha1.Failover {
	made := a.next(fo)
	made.UID = types.UID("failover-" + made.ResourceVersion)
	made.CreationTimestamp = metav1.NewTime(now.Truncate(time.Second))
	a.Failovers[made.UID] = made
	return made
}

// Adopt stores a Failover that exists already.
func (a *API) Adopt(fo *v1alpha1.Failover) {
	if version, err := strconv.Atoi(fo.ResourceVersion); err == nil {
		a.version = max(a.version, version)
	}
	a.Failovers[fo.UID] = fo
}

// Update replaces a Failover. It returns nil if there is none with this UID.
func (a *API) Update(fo *v1alpha1.Failover) *v1alpha1.Failover {
	if a.Failovers[fo.UID] == nil {
		return nil
	}
	made := a.next(fo)
	a.Failovers[made.UID] = made
	return made
}

// Delete removes a Failover, and returns its last version. It returns nil if there is none with this UID.
func (a *API) Delete(uid types.UID) *v1alpha1.Failover {
	fo := a.Failovers[uid]
	delete(a.Failovers, uid)
	return fo
}

// next returns a copy with the next resource version.
func (a *API) next(fo *v1alpha1.Failover) *v1alpha1.Failover {
	a.version++
	fo = fo.DeepCopy()
	fo.ResourceVersion = strconv.Itoa(a.version)
	return fo
}
