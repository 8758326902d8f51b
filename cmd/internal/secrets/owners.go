package secrets

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/util/retry"
)

// certManagerNameAnnotation is set by cert-manager on a Secret, and names the Secret's Certificate.
const certManagerNameAnnotation = "cert-manager.io/certificate-name"

var certificateResource = schema.GroupVersionResource{Group: "cert-manager.io", Version: "v1", Resource: "certificates"}

// OwnerSetter adds owner references to Secrets, so that Kubernetes deletes them together with the
// installation. An owner also keeps Argo CD from pruning them, although they aren't in the chart.
type OwnerSetter struct {
	Issuer         *Issuer
	MetadataClient metadata.Interface
	// ConfigMapName is the name of the ConfigMap in Namespace that represents the installation.
	Namespace, ConfigMapName string
}

// SetOnAll adds an owner reference to each of Rollcall's Secrets. It waits for cert-manager to
// create the Secrets named in certManagerSecrets.
func (o *OwnerSetter) SetOnAll(ctx context.Context, certManagerSecrets []string) error {
	for _, suffix := range secretSuffixes {
		if err := o.setOwner(ctx, o.Issuer.NamePrefix+suffix); err != nil && !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err) {
			return err
		}
	}
	for _, name := range certManagerSecrets {
		err := wait.PollUntilContextTimeout(ctx, time.Second, 5*time.Minute, true, func(ctx context.Context) (bool, error) {
			err := o.setOwner(ctx, name)
			if apierrors.IsNotFound(err) {
				return false, nil
			}
			return err == nil, err
		})
		if wait.Interrupted(err) && ctx.Err() == nil {
			return fmt.Errorf("cert-manager hasn't issued Secret %s. Run: kubectl describe certificates -n %s", name, o.Namespace)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (o *OwnerSetter) setOwner(ctx context.Context, name string) error {
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		secret, err := o.Issuer.Secrets.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		ref, err := o.ownerRefFor(ctx, secret)
		if err != nil {
			return fmt.Errorf("finding the owner of Secret %s: %w", name, err)
		}
		if slices.ContainsFunc(secret.OwnerReferences, func(r metav1.OwnerReference) bool { return r.UID == ref.UID }) {
			return nil
		}
		// Drop references with the same name and another UID: that owner was deleted and recreated.
		secret.OwnerReferences = append(slices.DeleteFunc(secret.OwnerReferences, func(r metav1.OwnerReference) bool {
			return r.Kind == ref.Kind && r.Name == ref.Name
		}), ref)
		_, err = o.Issuer.Secrets.Update(ctx, secret, metav1.UpdateOptions{})
		return err
	})
}

// ownerRefFor returns the owner of a Secret: the Certificate for which cert-manager issued it, or otherwise
// the installation's ConfigMap.
func (o *OwnerSetter) ownerRefFor(ctx context.Context, secret *corev1.Secret) (metav1.OwnerReference, error) {
	kind, resource, name := "ConfigMap", corev1.SchemeGroupVersion.WithResource("configmaps"), o.ConfigMapName
	if certificate := secret.Annotations[certManagerNameAnnotation]; certificate != "" {
		kind, resource, name = "Certificate", certificateResource, certificate
	}
	object, err := o.MetadataClient.Resource(resource).Namespace(o.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return metav1.OwnerReference{}, fmt.Errorf("%s %s: %w", kind, name, err)
	}
	return metav1.OwnerReference{APIVersion: resource.GroupVersion().String(), Kind: kind, Name: name, UID: object.UID}, nil
}
