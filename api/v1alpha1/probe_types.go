package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// ProbeSpec sets how agents check the servers. For Rollcall's own heartbeat servers, set only
// probe.mqtt. For other servers, set one health check (probe.http, probe.grpc or probe.tcp), or
// probe.progress, or both. If a server has neither, set probe.kernel.
//
// +kubebuilder:validation:XValidation:rule="[has(self.mqtt), has(self.http), has(self.grpc), has(self.tcp), has(self.kernel)].filter(x, x).size() in (has(self.progress) ? [0, 1] : [1])",message="exactly one kind of probe must be set: one of mqtt, http, grpc, tcp and kernel, such as servers.probe: {http: {path: /healthz}}"
// +kubebuilder:validation:XValidation:rule="!has(self.mqtt) || !has(self.progress)",message="probe.progress is for other servers than Rollcall's heartbeat servers: remove probe.mqtt"
// +kubebuilder:validation:XValidation:rule="!has(self.port) || has(self.http) || has(self.grpc) || has(self.tcp)",message="probe.port is the port of a health check: set probe.http, probe.grpc or probe.tcp, or remove it"
// +kubebuilder:validation:XValidation:rule="!has(self.kernel) || !has(self.progress)",message="probe.kernel is for servers that get no requests: remove it, or probe.progress"
// +kubebuilder:validation:XValidation:rule="!has(self.interval) || has(self.http) || has(self.grpc) || has(self.tcp)",message="probe.interval is the interval of a health check: set probe.http, probe.grpc or probe.tcp, or remove it"
type ProbeSpec struct {
	// Keeps an MQTT session on the server and pings it. Only for Rollcall's own heartbeat
	// servers.
	// +optional
	MQTT *MQTTProbe `json:"mqtt,omitempty"`
	// Sends GET requests, each on a new connection.
	// +optional
	HTTP *HTTPProbe `json:"http,omitempty"`
	// Calls grpc.health.v1.Health/Check, which must answer SERVING.
	// +optional
	GRPC *GRPCProbe `json:"grpc,omitempty"`
	// Sends bytes, and waits for the expected answer.
	// +optional
	TCP *TCPProbe `json:"tcp,omitempty"`
	// Reads the pod's own Prometheus metrics, to tell a hung pod from a busy one. Use this probe alone, or with
	// probe.http, probe.grpc or probe.tcp.
	// +optional
	Progress *ProgressProbe `json:"progress,omitempty"`
	// The container port of the health check, by name or number. Absent: servers.port.
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 65535 : self.matches('^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$') && self.matches('[a-z]')",message="probe.port must be a container port: its name (at most 15 of a-z, 0-9 and -, with a letter) or its number, from 1 to 65535"
	// +optional
	Port *intstr.IntOrString `json:"port,omitempty"`
	// Sends the pod no requests. Rollcall relies on the socket statistics that the severer reads on the pod's node.
	// +optional
	Kernel *KernelProbe `json:"kernel,omitempty"`
	// The time between two health checks of a healthy pod, counting those of all agents. A pod that may have failed
	// gets up to six checks a second. Absent: every pod gets six a second.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=68
	// +kubebuilder:validation:XValidation:rule="self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$') && duration(self) >= duration('1s') && duration(self) <= duration('1m')",message="probe.interval must be a duration from 1s to 1m, such as 5s"
	// +optional
	Interval *metav1.Duration `json:"interval,omitempty"`
}

// Heartbeats reports whether the servers are Rollcall's own heartbeat servers. Only these record
// their clients and can tell them to leave.
func (p *ProbeSpec) Heartbeats() bool {
	return !p.hasHealthCheck() && p.Progress == nil && p.Kernel == nil
}

// OnlyProgress reports whether the progress probe, which reads the servers' Prometheus metrics, is the only
// probe that is set.
func (p *ProbeSpec) OnlyProgress() bool { return !p.hasHealthCheck() && p.Progress != nil }

func (p *ProbeSpec) hasHealthCheck() bool { return p.HTTP != nil || p.GRPC != nil || p.TCP != nil }

// MQTTProbe has no settings yet.
type MQTTProbe struct{}

// KernelProbe has no settings yet.
type KernelProbe struct{}

// ProbeTLS sets how probes use TLS.
//
// +kubebuilder:validation:XValidation:rule="!has(self.caBundle) || size(self.caBundle) == 0 || has(self.serverName) && size(self.serverName) > 0",message="tls.caBundle needs tls.serverName, the DNS name that the server's certificate is for: without it no certificate is verified"
type ProbeTLS struct {
	// The name that the server's certificate must be valid for. Empty: the certificate isn't
	// checked, as in the kubelet's probes.
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:XValidation:rule="self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')",message="tls.serverName must be the DNS name that the server's certificate is for"
	// +optional
	ServerName string `json:"serverName,omitempty"`
	// PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
	// image trusts. Needs tls.serverName.
	// +kubebuilder:validation:MaxLength=65536
	// +optional
	CABundle string `json:"caBundle,omitempty"`
}

// HTTPProbe sends a GET request on a new connection. The whole answer must arrive, but the probe
// reads at most 64 KiB of it.
//
// +kubebuilder:validation:XValidation:rule="!has(self.headersFrom) || has(self.tls) && has(self.tls.serverName) && size(self.tls.serverName) > 0",message="probe.http.headersFrom needs probe.http.tls.serverName: without it the server's certificate isn't checked, and the Secret could go to another server"
type HTTPProbe struct {
	// Path and query of the request. The probe uses HEAD if the server accepts only HEAD.
	// +kubebuilder:default="/"
	// +kubebuilder:validation:MaxLength=1024
	// +kubebuilder:validation:XValidation:rule="self.matches('^/[!-~]*$')",message="probe.http.path must begin with / and hold no spaces, such as /healthz"
	// +optional
	Path string `json:"path,omitempty"`
	// The Host header. Empty: the pod's address.
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:XValidation:rule="self.matches('^[!-~]*$')",message="probe.http.host must be a host name, with a port if need be"
	// +optional
	Host string `json:"host,omitempty"`
	// Additional request headers.
	// +kubebuilder:validation:MaxItems=16
	// +kubebuilder:validation:XValidation:rule="self.all(h, type(h.value) == string)",message="probe.http.headers.value: put the number in quotes, such as \"1\""
	// +kubebuilder:validation:XValidation:rule="self.all(h, type(h.value) != string || !h.value.matches('\\\\pC'))",message="probe.http.headers.value must be printable"
	// +kubebuilder:validation:XValidation:rule="self.all(h, type(h.value) != string || size(bytes(h.value)) == size(h.value))",message="probe.http.headers.value must have only ASCII characters"
	// +listType=map
	// +listMapKey=name
	// +optional
	Headers []HTTPHeader `json:"headers,omitempty"`
	// Headers from a Secret.
	// +optional
	HeadersFrom *HTTPHeadersFrom `json:"headersFrom,omitempty"`
	// The status codes of a good answer, or ranges of them. A code of 500 or above that isn't listed counts as a
	// failure.
	// +kubebuilder:default={"200-399"}
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=16
	// +kubebuilder:validation:items:Type=""
	// +kubebuilder:validation:items:XIntOrString
	// +kubebuilder:validation:items:MaxLength=7
	// +kubebuilder:validation:XValidation:rule="self.all(c, type(c) == string)",message="probe.http.codes: put each code in quotes, such as \"200\", because YAML reads it as a number otherwise"
	// +kubebuilder:validation:XValidation:rule="self.all(c, type(c) != string || (size(c) == 3 || size(c) == 7 && c.charAt(3) == '-') && [0, 4].all(i, i >= size(c) || c.charAt(i) in ['1', '2', '3', '4', '5'] && [i + 1, i + 2].all(j, c.charAt(j) in ['0', '1', '2', '3', '4', '5', '6', '7', '8', '9'])))",message="probe.http.codes must be status codes or ranges of them, such as 200 or 200-399"
	// +listType=set
	// +optional
	Codes []string `json:"codes,omitempty"`
	// Uses HTTPS. Absent: HTTP.
	// +optional
	TLS *ProbeTLS `json:"tls,omitempty"`

	// The schemas of Codes and HTTPHeader.Value also admit numbers, so that a rule can ask for the missing
	// quotes. Before Kubernetes 1.34, the API server ignores maxLength when it estimates the cost of a rule
	// for such a field, and refuses a CRD that costs too much. The rules therefore spell out
	// ^[1-5][0-9][0-9](-[1-5][0-9][0-9])?$ and ^[ -~]*$, and belong to the lists, where type() is cheap.
}

// HTTPHeader is one header of a request.
type HTTPHeader struct {
	// The header's name.
	// +kubebuilder:validation:MaxLength=256
	// +kubebuilder:validation:XValidation:rule="self.matches('^[-A-Za-z0-9_]+$') && !(self.lowerAscii() in ['host', 'connection', 'content-length', 'transfer-encoding'])",message="probe.http.headers.name must be the name of a header, and none of Host (use probe.http.host), Connection, Content-Length and Transfer-Encoding"
	Name string `json:"name"`
	// The header's value. All readers of the Presence can see it.
	// +kubebuilder:validation:Type=""
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:MaxLength=4096
	Value string `json:"value"`
}

// HTTPHeadersFrom names where secret headers come from.
type HTTPHeadersFrom struct {
	// A Secret in the Presence's namespace. Each key is the name of a header, such as
	// Authorization. The agents need a Role that lets them get the Secret.
	// +required
	SecretRef HTTPSecretRef `json:"secretRef"`
}

// HTTPSecretRef names a Secret.
type HTTPSecretRef struct {
	// The name of a Secret in the Presence's namespace. Each of its keys is a header, such as
	// Authorization. The agents need a Role that lets them get it.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=253
	// +kubebuilder:validation:XValidation:rule="self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",message="probe.http.headersFrom.secretRef.name must be the name of a Secret in the Presence's namespace"
	// +required
	Name string `json:"name"`
}

// GRPCProbe calls grpc.health.v1.Health/Check, which must answer SERVING.
type GRPCProbe struct {
	// The gRPC service to check. Empty: the whole server.
	// +kubebuilder:validation:MaxLength=253
	// +optional
	Service string `json:"service,omitempty"`
	// Uses TLS. Absent: plain text.
	// +optional
	TLS *ProbeTLS `json:"tls,omitempty"`
}

// TCPPreset names a database protocol that Rollcall can probe.
//
// +kubebuilder:validation:Enum=postgresql;mysql;redis
type TCPPreset string

// The presets of the TCP probe.
const (
	TCPPostgreSQL TCPPreset = "postgresql"
	// TCPMySQL probes MySQL or MariaDB.
	TCPMySQL TCPPreset = "mysql"
	// TCPRedis probes Redis or Valkey.
	TCPRedis TCPPreset = "redis"
)

// TCPProbe sends bytes and waits for an answer. An open connection alone proves nothing, because
// the kernel accepts connections even if the server hangs.
//
// +kubebuilder:validation:XValidation:rule="has(self.preset) ? !has(self.send) && !has(self.expect) : has(self.send) && has(self.expect)",message="probe.tcp needs a preset, such as {preset: postgresql}, or both send and expect"
type TCPProbe struct {
	// The kind of database: postgresql, mysql (also MariaDB) or redis (also Valkey). Set it instead of
	// tcp.send and tcp.expect.
	// +optional
	Preset TCPPreset `json:"preset,omitempty"`
	// What the probe sends. \r, \n, \t, \\ and \xNN stand for those bytes.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=1024
	// +kubebuilder:validation:XValidation:rule="self.matches('^([^\\\\\\\\]|\\\\\\\\[rnt\\\\\\\\]|\\\\\\\\x[0-9a-fA-F]{2})*$')",message="probe.tcp.send: after a backslash comes one of r, n, t, \\ and xNN (a byte in hexadecimal), such as PING\\r\\n"
	// +optional
	Send string `json:"send,omitempty"`
	// The text that the answer must contain, with the same escapes as in tcp.send. Choose text that the pod sends only
	// in answer to a request.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=1024
	// +kubebuilder:validation:XValidation:rule="self.matches('^([^\\\\\\\\]|\\\\\\\\[rnt\\\\\\\\]|\\\\\\\\x[0-9a-fA-F]{2})*$')",message="probe.tcp.expect: after a backslash comes one of r, n, t, \\ and xNN (a byte in hexadecimal), such as +PONG"
	// +optional
	Expect string `json:"expect,omitempty"`
	// Has no effect: every probe uses a new connection.
	// +optional
	Once bool `json:"once,omitempty"`
	// Uses TLS. Absent: plain TCP.
	// +optional
	TLS *ProbeTLS `json:"tls,omitempty"`
}
