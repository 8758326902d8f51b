package check

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	namespacePrefix = "rollcall-check-"
	// namespaceLabel marks the namespaces of checks. The chart's test sets the same labels as createNamespace.
	namespaceLabel = "rollcall.dev/check"
	// cleanupLimit is how long the check waits for Kubernetes to remove its namespace.
	cleanupLimit = 30 * time.Second
)

// createNamespace creates the check's namespace, and deletes those that killed checks have left.
func (c *checker) createNamespace(ctx context.Context) error {
	var earlier corev1.NamespaceList
	if err := c.API.List(ctx, &earlier, client.MatchingLabels{namespaceLabel: c.SystemNamespace}); err != nil {
		return fmt.Errorf("listing namespaces: %w", err)
	}
	for i := range earlier.Items {
		if n := &earlier.Items[i]; strings.HasPrefix(n.Name, namespacePrefix) && time.Since(n.CreationTimestamp.Time) > podLifetimeSeconds*time.Second {
			if err := c.API.Delete(ctx, n); client.IgnoreNotFound(err) != nil {
				return fmt.Errorf("deleting namespace %s of an earlier check: %w", n.Name, err)
			}
		}
	}
	// An interrupted request might still create the namespace, so this one runs to its end.
	err := c.API.Create(context.WithoutCancel(ctx), &corev1.Namespace{Name: c.Namespace, Labels: map[string]string{
		namespaceLabel: c.SystemNamespace, "pod-security.kubernetes.io/enforce": "restricted", v1alpha1.ModeLabel: string(v1alpha1.ModeOff),
	}})
	if err != nil {
		return fmt.Errorf("creating namespace %s: %w", c.Namespace, err)
	}
	c.mustCleanUp = true
	return nil
}

// adoptNamespace makes sure that the namespace from the caller is meant to be deleted.
func (c *checker) adoptNamespace(ctx context.Context) error {
	var n corev1.Namespace
	if err := c.API.Get(ctx, client.ObjectKey{Name: c.Namespace}, &n); err != nil {
		return fmt.Errorf("reading namespace %s: %w", c.Namespace, err)
	}
	c.mustCleanUp = n.Labels[namespaceLabel] == c.SystemNamespace
	if !c.mustCleanUp {
		return fmt.Errorf("the check would delete namespace %s, which lacks the label %s=%s: let it create one of its own", c.Namespace, namespaceLabel, c.SystemNamespace)
	}
	return nil
}

// copyPullSecrets copies the Secrets with which the agents pull their image. It skips missing ones, as the
// kubelet does.
func (c *checker) copyPullSecrets(ctx context.Context) error {
	for _, ref := range c.installation.agents.Spec.Template.Spec.ImagePullSecrets {
		var s corev1.Secret
		err := c.API.Get(ctx, client.ObjectKey{Namespace: c.SystemNamespace, Name: ref.Name}, &s)
		if err == nil {
			err = c.API.Create(ctx, &corev1.Secret{ObjectMeta: c.objectMeta(ref.Name), Type: s.Type, Data: s.Data})
		}
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("copying the pull Secret %s: %w", ref.Name, err)
		}
	}
	return nil
}

// cleanUp deletes the namespace. If the check has created it, it also waits until it is gone. In a namespace that
// it was given, the check may lose its permissions with the first deleted object.
func (c *checker) cleanUp(ctx context.Context) error {
	namespace := &corev1.Namespace{Name: c.Namespace}
	if err := c.API.Delete(ctx, namespace); client.IgnoreNotFound(err) != nil {
		return fmt.Errorf("can't delete the namespace of the check (%w). Run: kubectl delete namespace %s", err, c.Namespace)
	}
	isGone := false
	if c.createsNamespace {
		isGone, _ = poll(ctx, cleanupLimit, func() (bool, error) { // this function returns no error, and ctx doesn't end
			return apierrors.IsNotFound(c.API.Get(ctx, client.ObjectKeyFromObject(namespace), namespace)), nil
		})
	}
	if isGone {
		c.printLine(markOK, "cleaned up", "namespace "+c.Namespace+" is gone")
	} else {
		c.printLine(markOK, "cleaned up", "Kubernetes is deleting namespace "+c.Namespace)
	}
	return nil
}
