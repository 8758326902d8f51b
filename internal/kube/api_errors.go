package kube

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// IsTransient reports whether an error is transient, because the API server is down or busy.
func IsTransient(err error) bool {
	var transport *url.Error
	return errors.As(err, &transport) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) ||
		apierrors.IsServerTimeout(err) || apierrors.IsTimeout(err) || apierrors.IsTooManyRequests(err) ||
		apierrors.IsInternalError(err) || apierrors.IsServiceUnavailable(err)
}

// DescribeError returns a message for users that explains why the selector of an owner can't be read.
func DescribeError(owner metav1.OwnerReference, err error) string {
	if apierrors.IsForbidden(err) {
		return fmt.Sprintf(`the permission "get" for the resource of %s (%s) is missing`, owner.Kind, owner.APIVersion)
	}
	return err.Error()
}
