package v1alpha1

// Labels, annotations and taints.
const (
	// AcceptingLabel is the pod label that a Service selects. Server pods start with "true". The
	// controller sets "false" to take a pod out of service.
	AcceptingLabel = "rollcall.dev/accepting"
	// AcceptingGate is a readiness gate of pods, and the pod condition with the same name. The
	// controller sets the condition to False to take a pod out of service, if failover.divert is
	// ReadinessGate.
	AcceptingGate = "rollcall.dev/accepting"
	// PausedAnnotation, on a pod, a node or a Presence, exempts it from every action.
	PausedAnnotation = "rollcall.dev/paused"
	// InstallationLabel, on a Presence or a Failover, names the namespace of the installation
	// that it belongs to. Without the label it belongs to the cluster's default installation.
	// A Failover always belongs to the same installation as its Presence.
	InstallationLabel = "rollcall.dev/installation"
	// UnreachableTaint is the taint on dead nodes if spec.nodes.onDead.mode is Taint.
	UnreachableTaint = "rollcall.dev/unreachable"
	// NodeDead is a condition of Node objects. It is True while the node is dead, so that other
	// tools can fence the node. The controller sets it only if it may patch the status of nodes
	// (controller.nodeCondition in the chart).
	NodeDead = "rollcall.dev/Dead"
	// TaintedByAnnotation, on a node, names the namespace of the installation that added the
	// taint. Rollcall removes the taint only if this annotation names its own installation.
	TaintedByAnnotation = "rollcall.dev/tainted-by"
)

// Conditions of a Presence. Only the leading controller sets them. Positive polarity: True is
// normal. Negative polarity: True is a problem.
const (
	// ConditionAccepted is True if Rollcall applies the spec. Positive polarity.
	ConditionAccepted = "Accepted"
	// ConditionReady is True if the controller receives reports and detects failures.
	// Otherwise the counts and Healthy are the last known. Positive polarity.
	ConditionReady = "Ready"
	// ConditionHealthy is True if every member is alive, and Unknown if there is no evidence.
	// Late clients don't change it. If several reasons apply, it gives the first of Dead,
	// Overloaded, Orphaned, Suspect, AgentDown, Isolated, Silent. Positive polarity.
	ConditionHealthy = "Healthy"
	// ConditionFrozen is True while failover is stopped. Rollcall still reports states.
	// Negative polarity.
	ConditionFrozen = "Frozen"
	// ConditionFewObservers is True if too few agents can observe a server. For heartbeat
	// servers, other servers and the controller then help out. Negative polarity.
	ConditionFewObservers = "FewObservers"
	// ConditionKernelAsked is True if the severer on every server's node reports what the
	// kernel knows. Otherwise Rollcall relies on probes alone and can't count connections. For
	// nodes: True if every severer can close connections to a dead node. Positive polarity.
	ConditionKernelAsked = "KernelAsked"
	// ConditionDiverted is True if Services stop routing new clients to a failed server.
	// Otherwise Rollcall doesn't move clients, or not off all servers. Positive polarity.
	ConditionDiverted = "Diverted"
	// ConditionCalibrating is True while the usual answer time of the servers is unknown, or
	// too close to servers.overload.answerTime. Negative polarity.
	ConditionCalibrating = "Calibrating"
	// ConditionProbeAccepted is True if every server accepts the probe. Positive polarity.
	ConditionProbeAccepted = "ProbeAccepted"
	// ConditionBalanced is True if no server has more than its share of connections. Otherwise
	// its reason says what Rollcall does about it. Only with servers.rebalance. Positive
	// polarity.
	ConditionBalanced = "Balanced"
)

// Conditions of a Failover. Only the leading controller sets them.
const (
	// ConditionProcessing is True while clients are being moved, and then False for good. Its
	// reason is what kubectl get failovers prints as STATE.
	ConditionProcessing = "Processing"
	// ConditionSucceeded is True if no client is left on a server that doesn't answer, False
	// if this isn't certain, and Unknown before the end. It always has the reason of
	// Processing. Positive polarity.
	ConditionSucceeded = "Succeeded"
)

// The condition of a Failover that the severer sets.
const (
	// ConditionSevering is True while the severer on the server's node closes connections.
	// Absent if no severer was asked, or none runs there. Only the severer writes it.
	ConditionSevering = "Severing"
)
