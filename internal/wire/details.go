package wire

// The controller tells these cases apart by an observation's Detail, or by that of its Progress. Released
// agents send the same texts, so don't change them.
const (
	// DetailClosedUnanswered is the Detail of ProbeRefused if the server accepts connections and closes them.
	DetailClosedUnanswered = "it closes connections before it answers"
	// DetailOnlyNewConnections is the Detail of ProbeUnreachable if an older connection still works.
	DetailOnlyNewConnections = "new connections get no answer, although an existing one still works"
	// The next two are prefixes of the Detail that explains why an observer can't read a server's metrics. The metrics
	// address follows the prefix.
	DetailMetricsUnreachable = "agents can't reach "
	DetailMetricsRefused     = "nothing listens on "
)

// RedisBusyError is the error response of a Redis server that runs an endless script.
const RedisBusyError = "BUSY"
