package v1alpha1

// ResyncLabel is a label that Rollcall sets on an EndpointSlice when it puts a pod back in service. The
// change makes Kubernetes' EndpointSlice controller rewrite the slice, which restores the real endpoint
// conditions and removes the label. An annotation wouldn't trigger that rewrite.
const ResyncLabel = "rollcall.dev/resync"

// OutOfServicePrefix is the prefix of the annotation keys that OutOfServiceAnnotation returns.
const OutOfServicePrefix = "out-of-service.rollcall.dev/"

// OutOfServiceAnnotation returns the key of the EndpointSlice annotation that lists the pods that an
// installation has taken out of service. Its value is a comma-separated list of pod UIDs. Rollcall's
// admission policy or webhook marks the endpoints of these pods as terminating and not ready, as long as the
// slice has another ready endpoint.
func OutOfServiceAnnotation(installation string) string { return OutOfServicePrefix + installation }
