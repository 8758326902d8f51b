package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// ProgressPreset names a kind of server with known metrics.
//
// +kubebuilder:validation:Enum=vllm;sglang;tgi;triton;nats;envoy;caddy;etcd;spring-boot;postgresql
type ProgressPreset string

// ProgressProbe reads the pod's own Prometheus metrics. A server that completes no work while requests
// wait counts as hung, even if its health check passes. While it completes work, late answers alone
// aren't a failure.
//
// +kubebuilder:validation:XValidation:rule="!has(self.headersFrom) || has(self.tls) && has(self.tls.serverName) && size(self.tls.serverName) > 0",message="probe.progress.headersFrom needs probe.progress.tls.serverName: without it the server's certificate isn't checked, and the Secret could go to another server"
// +kubebuilder:validation:XValidation:rule="has(self.preset) || has(self.waiting) && has(self.done)",message="probe.progress needs a preset, such as {preset: vllm}, or both waiting and done"
// +kubebuilder:validation:XValidation:rule="!has(self.waiting) || !has(self.done) || self.waiting.all(w, !(w in self.done))",message="probe.progress.waiting and probe.progress.done must name different metrics: a gauge of the requests that wait, and a counter of the work that is done"
type ProgressProbe struct {
	// The kind of server. It sets defaults for the metrics' names, port and path. The other fields
	// override them.
	// +optional
	Preset ProgressPreset `json:"preset,omitempty"`
	// Gauges of the requests that wait or are being served, written as in PromQL, such as
	// requests_in_flight{handler!="/metrics"}. Requests count as waiting if any gauge is above 0.
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=8
	// +kubebuilder:validation:items:MaxLength=512
	// +kubebuilder:validation:XValidation:rule="self.all(s, s.matches('^ *([a-zA-Z_:][a-zA-Z0-9_:]* *([{].*[}])?|[{].+[}]) *$'))",message="probe.progress.waiting must be names of metrics, with labels if need be, such as requests_waiting{model=\"a\"}"
	// +listType=set
	// +optional
	Waiting []string `json:"waiting,omitempty"`
	// Prometheus counters that increase as the pod finishes work. They must not count the probes' own requests.
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=8
	// +kubebuilder:validation:items:MaxLength=512
	// +kubebuilder:validation:XValidation:rule="self.all(s, s.matches('^ *([a-zA-Z_:][a-zA-Z0-9_:]* *([{].*[}])?|[{].+[}]) *$'))",message="probe.progress.done must be names of metrics, with labels if need be, such as requests_total{path!=\"/health\"}"
	// +listType=set
	// +optional
	Done []string `json:"done,omitempty"`
	// How long the pod may finish no work while requests wait, before it counts as hung. Choose more than its longest
	// piece of work takes. Absent: the preset's value, or 30s.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('10s') && duration(self) <= duration('1h')",message="probe.progress.stalledAfter must be a duration from 10s to 1h, such as 30s"
	// +optional
	StalledAfter metav1.Duration `json:"stalledAfter,omitempty,omitzero"`
	// The container port of the metrics, by name or number. Absent: the preset's port, or servers.port.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 65535 : self.matches('^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$') && self.matches('[a-z]')",message="probe.progress.port must be a container port: its name (at most 15 of a-z, 0-9 and -, with a letter) or its number, from 1 to 65535"
	// +optional
	Port *intstr.IntOrString `json:"port,omitempty"`
	// Path and query of the metrics. Absent: the preset's path, or /metrics.
	// +kubebuilder:validation:MaxLength=1024
	// +kubebuilder:validation:XValidation:rule="self.matches('^/[!-~]*$')",message="probe.progress.path must begin with / and hold no spaces, such as /metrics"
	// +optional
	Path string `json:"path,omitempty"`
	// Headers from a Secret, such as a token. Needs tls.serverName.
	// +optional
	HeadersFrom *HTTPHeadersFrom `json:"headersFrom,omitempty"`
	// Uses HTTPS. Absent: HTTP.
	// +optional
	TLS *ProbeTLS `json:"tls,omitempty"`
}
