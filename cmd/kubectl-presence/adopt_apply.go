package main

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

	"github.com/rollcall-dev/rollcall/internal/plugin/adoption"
)

// applyAdoptionStep applies the changes of one step of an adoption plan, and waits until Kubernetes has
// processed them.
func (p *plugin) applyAdoptionStep(ctx context.Context, c *adoptionStateReader, name string, s adoption.Step, o adoptOptions) error {
	if s.NeedsPrerequisiteCheck {
		if err := p.waitForChangePropagation(ctx); err != nil {
			return err
		}
		remaining, err := c.planAdoption(ctx, name, o.Options)
		if err != nil {
			return err
		}
		if err := remaining.CheckPrerequisites(); err != nil {
			return commandErrorf("service/%s was not changed, because it would lose pods: %w", name, err)
		}
	}
	generations := make([]int64, len(s.Changes))
	for i, change := range s.Changes {
		var err error
		if generations[i], err = p.applyObjectChange(ctx, c.clusterClient, change); err != nil {
			return err
		}
	}
	if s.WaitFor == adoption.WaitFixedDelay {
		return p.waitForChangePropagation(ctx)
	}
	for i, change := range s.Changes {
		if err := p.waitForCondition(ctx, c.clusterClient, change.Object, s.WaitFor, generations[i], o.workloadWaitTimeout); err != nil {
			return err
		}
	}
	return nil
}

// applyObjectChange patches one object, unless it already has the change, and returns the object's generation. It
// skips a deleted pod, even if a new pod has the same name.
func (p *plugin) applyObjectChange(ctx context.Context, c *clusterClient, change adoption.ObjectChange) (generation int64, err error) {
	patched := false
	err = retry.RetryOnConflict(retry.DefaultRetry, func() error {
		current := &unstructured.Unstructured{}
		current.SetGroupVersionKind(change.Object.Kind)
		if err := c.Get(ctx, client.ObjectKey{Namespace: c.namespace, Name: change.Object.Name}, current); err != nil {
			return err
		}
		if change.Object.Kind.Kind == "Pod" && current.GetUID() != change.Object.UID {
			return nil
		}
		patch, err := change.MergePatch(current)
		if err != nil {
			return commandErrorf("%w", err)
		}
		if patched = patch != nil; patched {
			err = c.Patch(ctx, current, client.RawPatch(types.MergePatchType, patch))
		}
		generation = current.GetGeneration()
		return err
	})
	var cmdErr commandError
	switch {
	case err == nil && patched:
		fmt.Fprintf(p.stdout, "%s changed\n", change.Object)
		return generation, nil
	case err == nil:
		return generation, nil
	case apierrors.IsNotFound(err) && change.Object.Kind.Kind == "Pod":
		return 0, nil
	case isObjectNotFound(err):
		return 0, commandErrorf("%s was deleted in the meantime", change.Object)
	case errors.As(err, &cmdErr):
		return 0, cmdErr
	default:
		return 0, c.wrapAPIError("changing "+change.Object.String(), err)
	}
}

// waitForChangePropagation sleeps for a fixed time, so that Kubernetes can react to a change, for example by
// updating EndpointSlices. It can't poll, because no status field shows when Kubernetes is done.
func (p *plugin) waitForChangePropagation(ctx context.Context) error {
	t := time.NewTimer(p.changePropagationDelay)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return commandErrorf("interrupted")
	case <-t.C:
		return nil
	}
}

// waitForCondition polls a changed object until its status meets the condition, or the timeout expires.
func (p *plugin) waitForCondition(ctx context.Context, c *clusterClient, ref adoption.ObjectRef, condition adoption.WaitCondition, generation int64, timeout time.Duration) error {
	if condition == adoption.NoWait {
		return nil
	}
	waitCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(p.pollInterval)
	defer tick.Stop()
	if condition == adoption.WaitRolledOut {
		fmt.Fprintf(p.stderr, "note: waiting until %s has restarted its pods\n", ref)
	}
	for {
		current := &unstructured.Unstructured{}
		current.SetGroupVersionKind(ref.Kind)
		err := c.Get(waitCtx, client.ObjectKey{Namespace: c.namespace, Name: ref.Name}, current)
		if err == nil && condition.IsMet(current, generation) {
			return nil
		}
		if err = c.wrapAPIError("reading "+ref.String(), err); err != nil && waitCtx.Err() == nil && !errors.As(err, new(apiUnreachableError)) {
			return err
		}
		select {
		case <-ctx.Done():
			return commandErrorf("interrupted")
		case <-waitCtx.Done():
			if condition == adoption.WaitRolledOut {
				return commandErrorf("%s has not restarted its pods within %s. Look at kubectl get pods -n %s, or set a longer --timeout", ref, timeout, c.namespace)
			}
			return commandErrorf("Kubernetes has not seen the change of %s within %s. Check that kube-controller-manager runs", ref, timeout)
		case <-tick.C:
		}
	}
}
