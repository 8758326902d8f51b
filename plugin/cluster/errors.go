package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/plugin/output"
)

// WrapAPIError wraps an error from the Kubernetes API with an explanation and advice for the user. It has no
// advice for a missing object, so callers must handle that case first.
func (c *Client) WrapAPIError(operation string, err error) error {
	var transport *url.Error
	var network net.Error
	switch {
	case err == nil:
		return nil
	case apierrors.IsForbidden(err):
		return output.Failuref("%s is not allowed: ask an administrator of the cluster for this permission (%w)", operation, err)
	case apierrors.IsUnauthorized(err):
		return output.Failuref("%s: the Kubernetes API at %s rejects your credentials. Log in to the cluster again", operation, c.apiServerHost)
	case apierrors.IsNotFound(err) && !IsObjectNotFound(err):
		return output.Failuref("%s: the cluster at %s has no such resource. Choose the cluster with --context, or install Rollcall's CRDs", operation, c.apiServerHost)
	case errors.Is(err, context.Canceled):
		return output.Failuref("%s: interrupted", operation)
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return output.Failuref("%s: the certificate of the Kubernetes API at %s isn't trusted. Check certificate-authority and server in your kubeconfig (%w)", operation, c.apiServerHost, UnwrapURLError(err))
	case strings.Contains(err.Error(), "getting credentials: "): // client-go has no error type for this case
		return output.Failuref("%s: your kubeconfig's credential plugin failed. Log in to the cluster again, or choose another with --context (%w)", operation, UnwrapURLError(err))
	case errors.As(err, &transport), errors.As(err, &network), errors.Is(err, context.DeadlineExceeded):
		return UnreachableError{output.Failuref("%s: can't reach the Kubernetes API at %s. Check the connection, or choose another cluster with --context (%w)", operation, c.apiServerHost, UnwrapURLError(err))}
	default:
		return output.Failuref("%s: %w", operation, err)
	}
}

// IsObjectNotFound reports whether an error says that one object doesn't exist. It is false for a kind that the
// cluster doesn't have.
func IsObjectNotFound(err error) bool {
	var status apierrors.APIStatus
	if !apierrors.IsNotFound(err) || !errors.As(err, &status) || status.Status().Details == nil {
		return false
	}
	d := status.Status().Details
	return d.Name != "" && !slices.ContainsFunc(d.Causes, func(c metav1.StatusCause) bool {
		return c.Type == metav1.CauseTypeUnexpectedServerResponse
	})
}

// UnreachableError means that the Kubernetes API can't be reached.
type UnreachableError struct{ error }

func (a UnreachableError) Unwrap() error { return a.error }

// UnwrapURLError returns the cause of a failed request, without its URL.
func UnwrapURLError(err error) error {
	if u := new(url.Error); errors.As(err, &u) {
		return u.Err
	}
	return err
}
