package adopter

import (
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// applyAdoptionStep applies the changes of one step of an adoption plan, and waits until Kubernetes has
// processed them.
func (a *Adopter) applyAdoptionStep(ctx context.Context, name string, s adoption.Step) error {
	if s.NeedsPrerequisiteCheck {
		if err := a.waitForChangePropagation(ctx); err != nil {
			return err
		}
		remaining, err := a.planAdoption(ctx, name)
		if err != nil {
			return err
		}
		if err := remaining.CheckPrerequisites(); err != nil {
			return output.Failuref("service/%s was not changed, because it would lose pods: %w", name, err)
		}
	}
	generations := make([]int64, len(s.Changes))
	for i, change := range s.Changes {
		var err error
		if generations[i], err = a.ApplyObjectChange(ctx, change); err != nil {
			return err
		}
	}
	if s.WaitFor == adoption.WaitFixedDelay {
		return a.waitForChangePropagation(ctx)
	}
	for i, change := range s.Changes {
		if err := a.waitForCondition(ctx, change.Object, s.WaitFor, generations[i]); err != nil {
			return err
		}
	}
	return nil
}

// ApplyObjectChange patches one object, unless it already has the change, and returns the object's generation. It
// skips a deleted pod, even if a new pod has the same name.
func (a *Adopter) ApplyObjectChange(ctx context.Context, change adoption.ObjectChange) (generation int64, err error) {
	patched := false
	err = retry.RetryOnConflict(retry.DefaultRetry, func() error {
		current := &unstructured.Unstructured{}
		current.SetGroupVersionKind(change.Object.Kind)
		if err := a.Get(ctx, client.ObjectKey{Namespace: a.Namespace, Name: change.Object.Name}, current); err != nil {
			return err
		}
		if change.Object.Kind.Kind == "Pod" && current.GetUID() != change.Object.UID {
			return nil
		}
		patch, err := change.MergePatch(current)
		if err != nil {
			return output.Failuref("%w", err)
		}
		patched = patch != nil
		if patched {
			err = a.Patch(ctx, current, client.RawPatch(types.MergePatchType, patch))
		}
		generation = current.GetGeneration()
		return err
	})
	var cmdErr output.Failure
	switch {
	case err == nil && patched:
		fmt.Fprintf(a.Stdout, "%s changed\n", change.Object)
		return generation, nil
	case err == nil:
		return generation, nil
	case apierrors.IsNotFound(err) && change.Object.Kind.Kind == "Pod":
		return 0, nil
	case cluster.IsObjectNotFound(err):
		return 0, output.Failuref("%s was deleted in the meantime", change.Object)
	case errors.As(err, &cmdErr):
		return 0, cmdErr
	default:
		return 0, a.WrapAPIError("changing "+change.Object.String(), err)
	}
}

// waitForChangePropagation sleeps for a fixed time, so that Kubernetes can react to a change, for example by
// updating EndpointSlices. It can't poll, because no status field shows when Kubernetes is done.
func (a *Adopter) waitForChangePropagation(ctx context.Context) error {
	t := time.NewTimer(a.ChangePropagationDelay)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return output.Failuref("interrupted")
	case <-t.C:
		return nil
	}
}

// waitForCondition polls a changed object until its status meets the condition, or the timeout expires.
func (a *Adopter) waitForCondition(ctx context.Context, ref adoption.ObjectRef, condition adoption.WaitCondition, generation int64) error {
	if condition == adoption.NoWait {
		return nil
	}
	waitCtx, cancel := context.WithTimeout(ctx, a.WorkloadWaitTimeout)
	defer cancel()
	tick := time.NewTicker(a.PollInterval)
	defer tick.Stop()
	if condition == adoption.WaitRolledOut {
		fmt.Fprintf(a.Stderr, "note: waiting until %s has restarted its pods\n", ref)
	}
	for {
		current := &unstructured.Unstructured{}
		current.SetGroupVersionKind(ref.Kind)
		err := a.Get(waitCtx, client.ObjectKey{Namespace: a.Namespace, Name: ref.Name}, current)
		if err == nil && condition.IsMet(current, generation) {
			return nil
		}
		if err = a.WrapAPIError("reading "+ref.String(), err); err != nil && waitCtx.Err() == nil && !errors.As(err, new(cluster.UnreachableError)) {
			return err
		}
		select {
		case <-ctx.Done():
			return output.Failuref("interrupted")
		case <-waitCtx.Done():
			if condition == adoption.WaitRolledOut {
				return output.Failuref("%s has not restarted its pods within %s. Look at kubectl get pods -n %s, or set a longer --timeout", ref, a.WorkloadWaitTimeout, a.Namespace)
			}
			return output.Failuref("Kubernetes has not seen the change of %s within %s. Check that kube-controller-manager runs", ref, a.WorkloadWaitTimeout)
		case <-tick.C:
		}
	}
}
