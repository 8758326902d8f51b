package core

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/snapshot"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// snapshotCodec copies, encodes and decodes the state of a Core. The Core never modifies values of the listed
// ImmutableTypes in place, so a snapshot can share them instead of copying them.
var snapshotCodec = snapshot.Codec{
	ImmutableTypes: append(evidence.ImmutableTypes(),
		reflect.TypeFor[corev1.Node](), reflect.TypeFor[corev1.Pod](), reflect.TypeFor[corev1.Service](), reflect.TypeFor[discoveryv1.EndpointSlice](),
		reflect.TypeFor[v1alpha1.Presence](), reflect.TypeFor[v1alpha1.Failover](),
		reflect.TypeFor[record.Server](), reflect.TypeFor[record.Observation](), reflect.TypeFor[record.Suspicion](),
		reflect.TypeFor[cluster.Inventory](), reflect.TypeFor[assess.Result](), reflect.TypeFor[verdict.ObserverPool](), reflect.TypeFor[verdict.Judgement](),
		reflect.TypeFor[affinity.Ingress](), reflect.TypeFor[affinity.Object](),
		reflect.TypeFor[effect.Effect](), reflect.TypeFor[[]verdict.Observer](),
	),
	TreeTypes: []reflect.Type{
		reflect.TypeFor[corev1.Node](), reflect.TypeFor[corev1.Pod](), reflect.TypeFor[corev1.Service](), reflect.TypeFor[discoveryv1.EndpointSlice](),
		reflect.TypeFor[v1alpha1.Presence](), reflect.TypeFor[v1alpha1.Failover](),
	},
	MapCloners: map[reflect.Type]func(any) any{
		reflect.TypeFor[map[string]*corev1.Pod]():  func(all any) any { return maps.Clone(all.(map[string]*corev1.Pod)) },
		reflect.TypeFor[map[string]*corev1.Node](): func(all any) any { return maps.Clone(all.(map[string]*corev1.Node)) },
	},
	InterfaceTypes: effect.TypesByName,
}

// Snapshot is an immutable copy of the state of a Core. Another goroutine may safely serialize it.
type Snapshot struct{ core *Core }

// Snapshot returns a copy of the Core's whole state.
func (c *Core) Snapshot() Snapshot { return Snapshot{snapshot.Copy(snapshotCodec, c)} }

// ErrSnapshotVersion is the error for a snapshot that doesn't fit this version of the Core.
var ErrSnapshotVersion = errors.New("the snapshot is from another version of Rollcall")

// Restore creates a Core from a serialized snapshot. The new Core makes exactly the same decisions as the
// original.
func Restore(from []byte) (*Core, error) {
	c := New(Config{}, time.Time{}) // creates the maps that a snapshot of an older version may lack
	if err := snapshot.Read(snapshotCodec, from, c); err != nil {
		return nil, fmt.Errorf("%w (%w). Use the kubectl-presence of the version that recorded it", ErrSnapshotVersion, err)
	}
	return c, nil
}
