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
	// ConditionReady is True if the controller receives reports and can detect failures. Otherwise the counts in the
	// Presence's status may be stale. Positive polarity.
	ConditionReady = "Ready"
	// ConditionHealthy is True if every watched pod or node is alive. It is False if one of them isn't alive, or fails
	// its clients. It is Unknown if Rollcall has no evidence, or couldn't act on a failure. An MQTT client whose
	// heartbeat is merely late doesn't change it. If several reasons apply, the condition shows the first one in this
	// order: Dead, Overloaded, StuckConnections, BadRevision, RequestsFail, Orphaned, Suspect, AgentDown, Isolated,
	// Silent. Positive polarity.
	ConditionHealthy = "Healthy"
	// ConditionFrozen is True while Rollcall has stopped moving clients, for example because you have paused it.
	// Rollcall still reports which pods and nodes have failed. Negative polarity.
	ConditionFrozen = "Frozen"
	// ConditionFewObservers is True if too few agents can probe a pod. If that pod is one of Rollcall's heartbeat
	// servers, the other heartbeat servers and the controller probe it too. Negative polarity.
	ConditionFewObservers = "FewObservers"
	// ConditionKernelAsked is True if the severers report the kernel's socket statistics for every watched pod.
	// Otherwise Rollcall has only its probes, and can't count connections. In a Presence of nodes, it is True if every
	// severer can close connections to a dead node. Positive polarity.
	ConditionKernelAsked = "KernelAsked"
	// ConditionDiverted is True if Rollcall can make the Services stop routing new clients to a failed pod. Otherwise
	// Rollcall can't move the clients of some or all pods. Positive polarity.
	ConditionDiverted = "Diverted"
	// ConditionCalibrating is True while Rollcall doesn't know how long the pods usually take to answer a probe. It is
	// also True if that time is too close to servers.overload.answerTime, the limit at which an answer counts as late.
	// Negative polarity.
	ConditionCalibrating = "Calibrating"
	// ConditionProbeAccepted is True if no server rejects the health probe. Positive polarity.
	ConditionProbeAccepted = "ProbeAccepted"
	// ConditionBalanced is True if no server has more than its share of connections. Otherwise the reason
	// says what Rollcall does about it. Present only if servers.rebalance is set. Positive polarity.
	ConditionBalanced = "Balanced"
	// ConditionClientsFollow is True if clients leave a pod that Kubernetes has taken out of a Service. Present only
	// if servers.followEndpoints is set. Positive polarity.
	ConditionClientsFollow = "ClientsFollow"
	// ConditionSpread is True if Rollcall would keep working after the failure of any one node, and could prove that
	// failure. Present only on Presences of nodes. Positive polarity.
	ConditionSpread = "Spread"
)

// Conditions of a Failover. Only the leading controller sets them.
const (
	// ConditionProcessing is True while Rollcall moves the clients, and stays False afterwards. kubectl get failovers
	// prints the reason of this condition in its column STATE.
	ConditionProcessing = "Processing"
	// ConditionSucceeded is Unknown until the Failover ends. It is then True if no client remains on a failed pod, and
	// False if some may remain. It always has the same reason as the condition Processing. Positive polarity.
	ConditionSucceeded = "Succeeded"
)

// This condition of a Failover is set by the severer, the per-node process that closes connections.
const (
	// ConditionSevering is True while the severer on the pod's node closes connections. The condition is absent if the
	// controller hasn't asked for that, or if the node has no severer. Only the severer writes it.
	ConditionSevering = "Severing"
)
