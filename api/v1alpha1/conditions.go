package v1alpha1

// Labels, annotations and taints.
const (
	// AcceptingLabel is the pod label that a Service selects. Server pods start with "true". The
	// controller sets "false" to take a pod out of service.
	AcceptingLabel = "rollcall.dev/accepting"
	// AcceptingGate is the name of a pod readiness gate and of its pod condition. If failover.divert is
	// ReadinessGate, the controller sets the condition to False to take a pod out of service.
	AcceptingGate = "rollcall.dev/accepting"
	// PausedAnnotation is an annotation that stops Rollcall from taking any action on the pod, node or
	// Presence that has it. Their pods return to service, unless a user has drained them.
	PausedAnnotation = "rollcall.dev/paused"
	// InstallationLabel is a label that assigns a Presence or Failover to a Rollcall installation. Its value
	// is the installation's namespace. An object without the label belongs to the cluster's default
	// installation. A Failover always belongs to the same installation as its Presence.
	InstallationLabel = "rollcall.dev/installation"
	// UnreachableTaint is the taint on dead nodes if spec.nodes.onDead.mode is Taint.
	UnreachableTaint = "rollcall.dev/unreachable"
	// NodeDead is a condition of Node objects. It is True while the node is dead, so that other
	// tools can fence the node. The controller sets it only if it may patch the status of nodes
	// (controller.nodeCondition in the chart).
	NodeDead = "rollcall.dev/Dead"
	// TaintedByAnnotation is a node annotation that records which Rollcall installation has tainted the node.
	// Its value is the installation's namespace. An installation removes only the taints that it has added
	// itself.
	TaintedByAnnotation = "rollcall.dev/tainted-by"
)

// These are the condition types of a Presence. Only the leading controller sets them. For a condition with
// positive polarity, True is normal. With negative polarity, True indicates a problem.
const (
	// ConditionAccepted is True if the spec of the Presence is valid and in effect. Positive polarity.
	ConditionAccepted = "Accepted"
	// ConditionReady is True if the controller receives reports and can detect failures. Otherwise the counts
	// may be stale. Positive polarity.
	ConditionReady = "Ready"
	// ConditionHealthy is True if every member is alive, and False if one isn't, or fails its clients. It is Unknown if
	// there is no evidence, or if Rollcall couldn't act as the Presence asks. Late clients don't change it. If several
	// reasons apply, it gives the first of Dead, Overloaded, StuckConnections, BadRevision, RequestsFail, Orphaned,
	// Suspect, AgentDown, Isolated, Silent. Positive polarity.
	ConditionHealthy = "Healthy"
	// ConditionFrozen is True while failover is stopped, for example by a pause. Rollcall still reports the
	// states of members. Negative polarity.
	ConditionFrozen = "Frozen"
	// ConditionFewObservers is True if too few agents can probe a server. Heartbeat servers are then also
	// probed by other servers and the controller. Negative polarity.
	ConditionFewObservers = "FewObservers"
	// ConditionKernelAsked is True if the severer on every server's node reports socket statistics from the
	// kernel. Otherwise Rollcall has only probes, and can't count connections. For nodes: True if every
	// severer can close connections to a dead node. Positive polarity.
	ConditionKernelAsked = "KernelAsked"
	// ConditionDiverted is True if Services would stop routing new clients to a failed server. Otherwise
	// Rollcall can't move clients off some or all servers. Positive polarity.
	ConditionDiverted = "Diverted"
	// ConditionCalibrating is True while the usual answer time of the servers is unknown, or
	// too close to servers.overload.answerTime. Negative polarity.
	ConditionCalibrating = "Calibrating"
	// ConditionProbeAccepted is True if no server rejects the health probe. Positive polarity.
	ConditionProbeAccepted = "ProbeAccepted"
	// ConditionBalanced is True if no server has more than its share of connections. Otherwise the reason
	// says what Rollcall does about it. Present only if servers.rebalance is set. Positive polarity.
	ConditionBalanced = "Balanced"
	// ConditionClientsFollow is True if clients leave a pod that Kubernetes has taken out of a Service. Present only
	// if servers.followEndpoints is set. Positive polarity.
	ConditionClientsFollow = "ClientsFollow"
	// ConditionSpread is True if Rollcall would outlive any one node, and could prove its failure. Present only
	// on Presences of nodes. Positive polarity.
	ConditionSpread = "Spread"
)

// Conditions of a Failover. Only the leading controller sets them.
const (
	// ConditionProcessing is True while clients are being moved, and stays False afterwards. kubectl get
	// failovers prints its reason as STATE.
	ConditionProcessing = "Processing"
	// ConditionSucceeded is Unknown until the Failover ends. It is then True if no client remains on a failed
	// server, and False if some may remain. Its reason is always that of Processing. Positive polarity.
	ConditionSucceeded = "Succeeded"
)

// This condition of a Failover is set by the severer, the per-node process that closes connections.
const (
	// ConditionSevering is True while the severer on the server's node closes connections.
	// Absent if no severer was asked, or none runs there. Only the severer writes it.
	ConditionSevering = "Severing"
)
