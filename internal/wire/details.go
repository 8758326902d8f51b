package wire

import "strings"

// Agents describe these cases only by an observation's Detail, or by that of its Progress. etcd and recordings store
// the texts, so don't change them. Only ConnectFailureOf reads them.
const (
	// DetailClosedUnanswered is the Detail of ProbeRefused if the pod accepts connections and closes them.
	DetailClosedUnanswered = "it closes connections before it answers"
	// DetailOnlyNewConnections is the Detail of ProbeUnreachable if an older connection still works.
	DetailOnlyNewConnections = "new connections get no answer, although an existing one still works"
	// The next two are prefixes of the Detail that explains why an observer can't read a pod's metrics. The metrics
	// address follows the prefix.
	DetailMetricsUnreachable = "agents can't reach "
	DetailMetricsRefused     = "nothing listens on "
)

// ConnectFailure is a way in which an observer fails to connect to a pod.
type ConnectFailure uint8

// The values of ConnectFailure.
const (
	// NoConnectFailure also stands for a pod that closes its connections, or that can't be reached at all.
	NoConnectFailure ConnectFailure = iota
	// ConnectRejected means that the pod's kernel or a firewall refuses connections.
	ConnectRejected
	// OnlyNewConnectionsFail means that new connections get no answer, while an existing one works.
	OnlyNewConnectionsFail
	// MetricsUnreachable means that connections to the port of the metrics get no answer.
	MetricsUnreachable
	// MetricsRefused means that connections to the port of the metrics are refused.
	MetricsRefused
)

// ConnectFailureOf decodes the Result, the Detail and the Progress of an observation.
func ConnectFailureOf(result ProbeResult, detail string, progress WorkProgress) ConnectFailure {
	// Without a health check, the reason for missing metrics is the Detail of the whole observation.
	hasMetricsDetail := func(prefix string) bool {
		return strings.HasPrefix(progress.Detail, prefix) || result == ProbeMisconfigured && strings.HasPrefix(detail, prefix)
	}
	switch {
	case result == ProbeRefused && detail != DetailClosedUnanswered:
		return ConnectRejected
	case result == ProbeUnreachable && strings.HasPrefix(detail, DetailOnlyNewConnections):
		return OnlyNewConnectionsFail
	case hasMetricsDetail(DetailMetricsUnreachable):
		return MetricsUnreachable
	case hasMetricsDetail(DetailMetricsRefused):
		return MetricsRefused
	}
	return NoConnectFailure
}

// RedisBusyError is the error response of Redis while it runs an endless script.
const RedisBusyError = "BUSY"
