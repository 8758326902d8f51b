package owners

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// Passing calls IsTransient.
//
// Deprecated: use IsTransient.
func Passing(err error) bool { return IsTransient(err) }

// Why calls DescribeError.
//
// Deprecated: use DescribeError.
func Why(owner metav1.OwnerReference, err error) string { return DescribeError(owner, err) }
