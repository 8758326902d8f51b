package v1alpha1

// ResyncLabel is a label that Rollcall sets on an EndpointSlice when it puts a pod back in service.
// A changed label makes Kubernetes' EndpointSlice controller write the slice again, with the true
// conditions and without this label. A changed annotation doesn't.
const ResyncLabel = "rollcall.dev/resync"

// OutOfServicePrefix begins the keys that OutOfServiceAnnotation returns.
const OutOfServicePrefix = "out-of-service.rollcall.dev/"

// OutOfServiceAnnotation returns the key of the annotation with which an installation takes pods out
// of service in an EndpointSlice. The value lists the pods' UIDs, separated by commas. Admission
// marks their endpoints as terminating and not ready, while the slice has another ready endpoint.
func OutOfServiceAnnotation(installation string) string { return OutOfServicePrefix + installation }
