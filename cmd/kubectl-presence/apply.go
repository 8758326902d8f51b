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

// carryOut makes the changes of a step, and waits as the step demands.
func (p *plugin) carryOut(ctx context.Context, c *adopter, name string, s adoption.Step, o adoptOptions) error {
	if s.NeedsRecheck {
		if err := p.settled(ctx); err != nil {
			return err
		}
		left, err := c.adoption(ctx, name, o.Options)
		if err != nil {
			return err
		}
		if err := left.CheckPrerequisites(); err != nil {
			return fail("service/%s was not changed, because it would lose pods: %w", name, err)
		}
	}
	generations := make([]int64, len(s.Changes))
	for i, change := range s.Changes {
		var err error
		if generations[i], err = p.change(ctx, c.cluster, change); err != nil {
			return err
		}
	}
	if s.WaitFor == adoption.WaitFixedDelay {
		return p.settled(ctx)
	}
	for i, change := range s.Changes {
		if err := p.await(ctx, c.cluster, change.Object, s.WaitFor, generations[i], o.timeout); err != nil {
			return err
		}
	}
	return nil
}

// change makes one change, unless it is made already. If a pod is gone, there is nothing to change,
// even if another pod has its name now. It returns the generation of the object.
func (p *plugin) change(ctx context.Context, c *cluster, change adoption.ObjectChange) (generation int64, err error) {
	made := false
	err = retry.RetryOnConflict(retry.DefaultRetry, func() error {
		now := &unstructured.Unstructured{}
		now.SetGroupVersionKind(change.Object.Kind)
		if err := c.Get(ctx, client.ObjectKey{Namespace: c.namespace, Name: change.Object.Name}, now); err != nil {
			return err
		}
		if change.Object.Kind.Kind == "Pod" && now.GetUID() != change.Object.UID {
			return nil
		}
		patch, err := change.MergePatch(now)
		if err != nil {
			return fail("%w", err)
		}
		if made = patch != nil; made {
			err = c.Patch(ctx, now, client.RawPatch(types.MergePatchType, patch))
		}
		generation = now.GetGeneration()
		return err
	})
	var refused failure
	switch {
	case err == nil && made:
		fmt.Fprintf(p.out, "%s changed\n", change.Object)
		return generation, nil
	case err == nil:
		return generation, nil
	case apierrors.IsNotFound(err) && change.Object.Kind.Kind == "Pod":
		return 0, nil
	case apierrors.IsNotFound(err) && named(err):
		return 0, fail("%s was deleted in the meantime", change.Object)
	case errors.As(err, &refused):
		return 0, refused
	default:
		return 0, c.problem("changing "+change.Object.String(), err)
	}
}

// settled waits for a fixed time, in which Kubernetes updates the EndpointSlices. No status shows
// when that is done.
func (p *plugin) settled(ctx context.Context) error {
	t := time.NewTimer(p.settle)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return fail("interrupted")
	case <-t.C:
		return nil
	}
}

// await waits until an object shows that Kubernetes has seen its change.
func (p *plugin) await(ctx context.Context, c *cluster, of adoption.ObjectRef, a adoption.WaitCondition, generation int64, timeout time.Duration) error {
	if a == adoption.NoWait {
		return nil
	}
	limit, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(p.look)
	defer tick.Stop()
	if a == adoption.WaitRolledOut {
		fmt.Fprintf(p.err, "note: waiting until %s has restarted its pods\n", of)
	}
	for {
		now := &unstructured.Unstructured{}
		now.SetGroupVersionKind(of.Kind)
		err := c.Get(limit, client.ObjectKey{Namespace: c.namespace, Name: of.Name}, now)
		if err == nil && a.IsMet(now, generation) {
			return nil
		}
		if err = c.problem("reading "+of.String(), err); err != nil && limit.Err() == nil && !errors.As(err, new(away)) {
			return err
		}
		select {
		case <-ctx.Done():
			return fail("interrupted")
		case <-limit.Done():
			if a == adoption.WaitRolledOut {
				return fail("%s has not restarted its pods within %s. Look at kubectl get pods -n %s, or set a longer --timeout", of, timeout, c.namespace)
			}
			return fail("Kubernetes has not seen the change of %s within %s. Check that kube-controller-manager runs", of, timeout)
		case <-tick.C:
		}
	}
}
