package v1alpha1

// These are the reasons of a Failover's Severing condition.
const (
	// ReasonSevering (Severing=True): the severer closes connections.
	ReasonSevering = "Severing"
	// ReasonNoneLeft (Severing=False): the pod's port has no client connections left. The severer keeps checking
	// for new ones until its order ends.
	ReasonNoneLeft = "NoneLeft"
	// ReasonNotDiverted (Severing=False): a Service still routes to the pod, so clients would reconnect to it. The
	// condition Diverted of the Presence says what to change.
	ReasonNotDiverted = "NotDiverted"
	// ReasonCallersPickedPod (Severing=False): the remaining callers have picked the pod by its address, so another pod
	// may lack their sessions or their data.
	ReasonCallersPickedPod = "CallersPickedPod"
	// ReasonNoSurplus (Severing=False): no surplus connections are left to close.
	ReasonNoSurplus = "NoSurplus"
	// ReasonWaiting (Severing=False): the severer monitors the connections, and waits for the controller's order to
	// close them.
	ReasonWaiting = "Waiting"
	// ReasonServerProgresses (Severing=False): the pod still answers clients, so their connections stay open.
	ReasonServerProgresses = "ServerProgresses"
	// ReasonRequestsRunning (Severing=False): only requests that could still run after a reset are left, or
	// connections that wait for a handover. To reset these requests anyway, set failover.sever.runningRequestsAfter.
	ReasonRequestsRunning = "RequestsRunning"
	// ReasonSeveringEnded (Severing=False): the controller no longer asks the severer to close connections.
	ReasonSeveringEnded = "SeveringEnded"
	// ReasonHostNetwork (Severing=False): the pod uses hostNetwork, so the severer can't identify the pod's
	// connections.
	ReasonHostNetwork = "HostNetwork"
	// ReasonNoSuchPod (Severing=False): the pod is gone, or has no address yet.
	ReasonNoSuchPod = "NoSuchPod"
	// ReasonNoSuchPort (Severing=False): no container of the pod has a port with that name.
	ReasonNoSuchPort = "NoSuchPort"
	// ReasonNoNamespace (Severing=False): the severer doesn't find the pod's network namespace.
	ReasonNoNamespace = "NoNamespace"
	// ReasonNotPermitted (Severing=False): the severer lacks CAP_NET_ADMIN or CAP_SYS_ADMIN.
	ReasonNotPermitted = "NotPermitted"
	// ReasonNotSupported (Severing=False): the node's kernel can't close connections of other processes
	// (CONFIG_INET_DIAG_DESTROY), as on Docker Desktop.
	ReasonNotSupported = "NotSupported"
	// ReasonSeveringFailed (Severing=False): closing connections failed with the error in the message. The severer
	// retries.
	ReasonSeveringFailed = "SeveringFailed"
)

// These are the reasons of a Presence's Accepted condition.
const (
	// ReasonHonoured (Accepted=True): the spec of the Presence is valid and in effect.
	ReasonHonoured = "Honoured"
	// ReasonForeign (Accepted=False, Ready=False): a Presence of nodes works only in the installation's namespace.
	ReasonForeign = "NotInstallationNamespace"
	// ReasonConflict (Accepted=False, Ready=False): an older Presence selects the same pods.
	ReasonConflict = "SelectedByAnother"
	// ReasonInvalidSelector (Accepted=False, Ready=False): the selector has a label key or value that Kubernetes
	// doesn't allow.
	ReasonInvalidSelector = "InvalidSelector"
	// ReasonServiceUnusable (Accepted=False, Ready=False): Rollcall can't take the pods and the port from
	// servers.service. The message says why.
	ReasonServiceUnusable = "ServiceUnusable"
	// ReasonTooManyPresences (Accepted=False, Ready=False): the installation has 1,000 other Presences of pods.
	ReasonTooManyPresences = "TooManyPresences"
)

// These are the reasons of a Presence's Ready condition.
const (
	// ReasonJudging (Ready=True): the controller receives reports and detects failures.
	ReasonJudging = "Judging"
	// ReasonWarmingUp (Ready=False, Frozen=True): the controller has just started.
	ReasonWarmingUp = "WarmingUp"
	// ReasonStoreAway (Ready=False, Frozen=True): Rollcall's etcd doesn't answer, or has only just recovered.
	ReasonStoreAway = "StoreAway"
	// ReasonNotRunning (Ready=False, Healthy=Unknown, Frozen=True): Rollcall was uninstalled.
	ReasonNotRunning = "NotRunning"
)

// These are the reasons of a Presence's Healthy condition. If the condition isn't True, the reason names the
// state that some members are in.
const (
	// ReasonAllAlive (Healthy=True): every member is alive. No client is Orphaned. With servers.followEndpoints, pods
	// that start or terminate don't count.
	ReasonAllAlive = "AllAlive"
	// ReasonSlowAnswers (Healthy=True): every pod is alive, but the clients of one wait clearly longer than those of its
	// peers, or it is out of service for that reason.
	ReasonSlowAnswers = "SlowAnswers"
	// ReasonRequestsFail (Healthy=False): every pod is alive, but one fails many requests, and stays in service. The
	// message says why.
	ReasonRequestsFail = "RequestsFail"
	// ReasonBadRevision (Healthy=False): the pods of a new revision fail requests or are slow, and older pods work. They
	// stay in service, so that a release gate sees that.
	ReasonBadRevision = "BadRevision"
	// ReasonWaitsForCallee (Healthy=True, Healthy=False): the clients of some pods wait or fail, because a pod that these
	// call is slow or has failed. The message names that pod, or its Service if it is in another namespace.
	ReasonWaitsForCallee = "WaitsForCallee"
	// ReasonUnreadyWithClients (Healthy=True, Healthy=Unknown): a pod isn't ready, but clients keep their connections to
	// it. The message names the pod.
	ReasonUnreadyWithClients = "UnreadyWithClients"
	// ReasonNoMembers (Healthy=Unknown): the selector matches no node or pod.
	ReasonNoMembers = "NoMembers"
	// ReasonDead (Healthy=False): a node or a pod is gone.
	ReasonDead = "Dead"
	// ReasonOverloaded (Healthy=False): a pod accepts connections, but doesn't answer in time, or fails more
	// requests than its peers.
	ReasonOverloaded = "Overloaded"
	// ReasonOrphaned (Healthy=False): clients of a failed heartbeat server haven't reached another one yet.
	ReasonOrphaned = "Orphaned"
	// ReasonSuspect (Healthy=False): there is evidence against a node or a pod, but not enough to act.
	ReasonSuspect = "Suspect"
	// ReasonStuckConnections (Healthy=False): one process of a pod hangs, while others work. The message says how many
	// connections wait.
	ReasonStuckConnections = "StuckConnections"
	// ReasonAgentDown (Healthy=False): a node is running, but its agent is broken or missing.
	ReasonAgentDown = "AgentDown"
	// ReasonIsolated (Healthy=False): a node is running, but gossip or other nodes can't reach it.
	ReasonIsolated = "Isolated"
	// ReasonSilent (Healthy=False): a node takes part in gossip, but its heartbeats don't arrive.
	ReasonSilent = "Silent"
	// ReasonUnknown (Healthy=Unknown): nothing is known about some members. The others seem fine.
	ReasonUnknown = "Unknown"
	// ReasonCannotAct (Healthy=Unknown): no member has failed, but Rollcall couldn't handle a failure. REASON and the
	// message say why.
	ReasonCannotAct = "CannotAct"
)

// These are the reasons of a Presence's Spread condition.
const (
	// ReasonSpread (Spread=True): the replicas of Rollcall's own pods run on different nodes.
	ReasonSpread = "Spread"
	// ReasonNodeAtRisk (Spread=False): one node runs most of Rollcall's own pods, so its failure would stop Rollcall.
	// Rollcall moves a pod once another node has room.
	ReasonNodeAtRisk = "NodeAtRisk"
	// ReasonTooFewNodes (Spread=False): Rollcall needs three nodes to handle the failure of one.
	ReasonTooFewNodes = "TooFewNodes"
)

// These are the reasons of a Presence's Frozen condition.
const (
	// ReasonNotFrozen (Frozen=False): nothing stops a failover.
	ReasonNotFrozen = "NotFrozen"
	// ReasonTooManyLost (Frozen=True): too many members failed at once.
	ReasonTooManyLost = "TooManyLost"
	// ReasonTooFewHealthy (Frozen=True): fewer pods are healthy than servers.failover.minHealthy.
	ReasonTooFewHealthy = "TooFewHealthy"
	// ReasonPaused (Frozen=True): a user ran rollcall pause, or the Presence has the annotation rollcall.dev/paused.
	ReasonPaused = "Paused"
	// ReasonNoHeadroom (Frozen=True on a Presence, Processing=True on a Failover): no pod has capacity left, or the
	// load of the other pods would be above servers.failover.maxLoad. So clients stay.
	ReasonNoHeadroom = "NoHeadroom"
	// ReasonSharedPeer (Frozen=True): a hung pod waits for a dependency, such as a database, that the other pods use too.
	ReasonSharedPeer = "SharedPeer"
)

// These are the reasons of a Presence's Calibrating condition.
const (
	// ReasonCalibrated (Calibrating=False): the pods' usual answer time is known, and is well below
	// servers.overload.answerTime.
	ReasonCalibrated = "Calibrated"
	// ReasonMeasuring (Calibrating=True): answer times haven't been steady for 30 s yet.
	ReasonMeasuring = "Measuring"
	// ReasonAnswerTimeTooShort (Calibrating=True): healthy pods take more than half of servers.overload.answerTime.
	ReasonAnswerTimeTooShort = "AnswerTimeTooShort"
)

// These are the reasons of a Presence's KernelAsked condition.
const (
	// ReasonKernelAsked (KernelAsked=True): a severer reports the kernel's socket statistics for every pod.
	ReasonKernelAsked = "KernelAsked"
	// ReasonPortClosed (KernelAsked=True): nothing listens on servers.port of a pod.
	ReasonPortClosed = "PortClosed"
	// ReasonErrorsIgnored (KernelAsked=True): a pod answers clearly more requests with an error than its peers do,
	// and stays in service.
	ReasonErrorsIgnored = "ErrorsIgnored"
	// ReasonRequestsNotCounted (KernelAsked=True): a severer doesn't count how requests end, because that is off or
	// its kernel refuses eBPF. Probes and waiting clients still decide.
	ReasonRequestsNotCounted = "RequestsNotCounted"
	// ReasonUnmovableConnections (KernelAsked=True): at least a quarter of a pod's connections can't be handed over or
	// drained, because they are older than the severer or than failover.handover.
	ReasonUnmovableConnections = "UnmovableConnections"
	// ReasonNoSeverer (KernelAsked=False): no severer reports from a node.
	ReasonNoSeverer = "NoSeverer"
	// ReasonKernelBlind (KernelAsked=False): a severer can't see a pod's connections, as with hostNetwork, Kata or
	// gVisor. The message says why.
	ReasonKernelBlind = "KernelBlind"
	// ReasonCannotClose (KernelAsked=False): a node's kernel can't close connections, or SELinux denies it. Clients of
	// a hung pod there reconnect only after their own timeout.
	ReasonCannotClose = "CannotClose"
	// ReasonOriginsUnknown (KernelAsked=False): a node can't tell which Service a connection came through. Such a client
	// keeps its pod until the deadline, and doesn't move in a rollout. The message says why.
	ReasonOriginsUnknown = "OriginsUnknown"
	// ReasonCannotHandOver (KernelAsked=False): no request can be handed over, so clients get resets. Usually, the
	// chart lacks agent.sever.handover=true, or a pod has failed and too few others work: a handover needs two, or one
	// with failover.handoverToLastPod.
	ReasonCannotHandOver = "CannotHandOver"
	// ReasonHandoverStopped (KernelAsked=False): the pod that got a hung pod's requests has stalled or ended, too. The
	// requests may be the cause, so none is handed over until the pods have recovered.
	ReasonHandoverStopped = "HandoverStopped"
	// ReasonNoConntrack (KernelAsked=False): a severer can't read its node's conntrack table, or Services bypass it.
	// When another node dies, connections through Services stay open. The message says why.
	ReasonNoConntrack = "NoConntrack"
)

// These are the reasons of a Presence's ClientsFollow condition.
const (
	// ReasonFollowsEndpoints (ClientsFollow=True): the severers move the clients of a pod that has left its Services.
	ReasonFollowsEndpoints = "FollowsEndpoints"
	// ReasonFollowSuspended (ClientsFollow=False): the mode isn't Automatic, or Rollcall is paused, so clients stay.
	ReasonFollowSuspended = "FollowSuspended"
	// ReasonCannotFollow (ClientsFollow=False): the setting servers.followEndpoints has no effect, because another
	// setting or the severer is missing. The message says which.
	ReasonCannotFollow = "CannotFollow"
	// ReasonExitsTooEarly (ClientsFollow=False): a pod with clients stopped serving within 3 s of its deletion, which is
	// too soon for a drain.
	ReasonExitsTooEarly = "ExitsTooEarly"
)

// These are the reasons of a Presence's Diverted condition.
const (
	// ReasonDiverted (Diverted=True): the Services stop routing to a pod that is out of service.
	ReasonDiverted = "Diverted"
	// ReasonNotFollowing (Diverted=False): a Service would go on routing to a pod that is out of service. The message
	// says what to change.
	ReasonNotFollowing = "NotFollowing"
	// ReasonNoAdmission (Diverted=False): Rollcall can't change EndpointSlices, or the API server doesn't reach its
	// webhook. The message says what to change.
	ReasonNoAdmission = "NoAdmission"
	// ReasonNoService (Diverted=False): the pods have no Service from which Rollcall could remove a pod.
	ReasonNoService = "NoService"
	// ReasonNoPort (Diverted=False): no container of the pods has a port with the name in servers.port.
	ReasonNoPort = "NoPort"
	// ReasonNotLabelled (Diverted=False): some pods lack the label rollcall.dev/accepting.
	ReasonNotLabelled = "NotLabelled"
	// ReasonNotGated (Diverted=False): some pods lack the readiness gate.
	ReasonNotGated = "NotGated"
	// ReasonMayNotSetGates (Diverted=False): the controller isn't allowed to write the status of pods.
	ReasonMayNotSetGates = "MayNotSetGates"
	// ReasonNotAsked (Diverted=False): the Presence has divert: None, so Rollcall moves no clients.
	ReasonNotAsked = "NotAsked"
	// ReasonNoEndpoints (Diverted=False, Healthy=False): clients can't connect, because a Service selects the label
	// rollcall.dev/accepting, which its pods lack.
	ReasonNoEndpoints = "NoEndpoints"
	// ReasonLabelInSelector (Diverted=False): a workload selects its pods by the label rollcall.dev/accepting, so
	// changing the label would orphan a pod.
	ReasonLabelInSelector = "LabelInSelector"
	// ReasonHeadlessService (Diverted=True): failover works, but clients of a headless Service first reconnect to the
	// failed pod.
	ReasonHeadlessService = "HeadlessService"
	// ReasonOtherPortNotDiverted (Diverted=True): a Service for another port would go on routing to a failed pod, so
	// its clients would wait. The message says what to change.
	ReasonOtherPortNotDiverted = "OtherPortNotDiverted"
	// ReasonLoadBalancerNotDiverted (Diverted=True): a load balancer of AWS or GKE ignores the readiness gate.
	ReasonLoadBalancerNotDiverted = "LoadBalancerNotDiverted"
)

// These are the reasons of a Presence's FewObservers condition.
const (
	// ReasonEnough (FewObservers=False): enough agents observe every pod.
	ReasonEnough = "EnoughObservers"
	// ReasonFewNodes (FewObservers=True): too few nodes have an agent that can observe.
	ReasonFewNodes = "FewNodes"
	// ReasonOneSource (FewObservers=True): there are fewer than two sources of evidence on a pod, so Rollcall takes
	// no action.
	ReasonOneSource = "OneSource"
)

// Reasons of Processing and Succeeded. kubectl get failovers prints them in the column STATE.
// Processing can also have the reason NoHeadroom.
const (
	// ReasonPending (Processing=True): the Failover hasn't started yet. It waits while failover is stopped, unless a
	// user created it.
	ReasonPending = "Pending"
	// ReasonMoving (Processing=True): clients are being moved.
	ReasonMoving = "Moving"
	// ReasonMoved (Processing=False, Succeeded=True): every client has reached another pod, or is gone.
	ReasonMoved = "Moved"
	// ReasonRecovered (Processing=False, Succeeded=True): the pod or node answers again and keeps the remaining
	// clients.
	ReasonRecovered = "Recovered"
	// ReasonUndone (Processing=False, Succeeded=False): the move has made clients worse off, or hasn't helped them. The
	// pod gets clients again. This reason can replace Moved for as long as the Failover keeps its pod out of service.
	ReasonUndone = "Undone"
	// ReasonAdvised (Processing=False, Succeeded=False): the mode is Advise, so nothing was done.
	ReasonAdvised = "Advised"
	// ReasonCancelled (Processing=False, Succeeded=False): the Presence has changed, the pod is gone, no
	// connection could be drained, a user paused it, or a user's drain has taken over.
	ReasonCancelled = "Cancelled"
	// ReasonTimedOut (Processing=False, Succeeded=False): some clients were still on the pod when the Failover's
	// time ran out.
	ReasonTimedOut = "TimedOut"
	// ReasonNotCounted (Processing=False, Succeeded=False): a severer didn't report, or couldn't see the connections,
	// so Rollcall can't tell whether clients are left.
	ReasonNotCounted = "NotCounted"
)

// These are the reasons of a Presence's ProbeAccepted condition.
const (
	// ReasonProbeAccepted (ProbeAccepted=True): every pod accepts the probe.
	ReasonProbeAccepted = "ProbeAccepted"
	// ReasonProbeRefused (ProbeAccepted=False): a pod rejects the probe or can't be probed. The message names the
	// setting to change.
	ReasonProbeRefused = "ProbeRefused"
	// ReasonProbeBlocked (ProbeAccepted=False): the agents can't connect to a running pod, probably because of a
	// NetworkPolicy.
	ReasonProbeBlocked = "ProbeBlocked"
	// ReasonProgressUnknown (ProbeAccepted=False): a pod's metrics don't show whether it makes progress, so only
	// its health check is used. The message names the setting to change.
	ReasonProgressUnknown = "ProgressUnknown"
	// ReasonKernelOnly (ProbeAccepted=True): the pods get no probes, so Rollcall notices a hang only if
	// clients wait or give up.
	ReasonKernelOnly = "KernelOnly"
)

// These are the reasons of a Presence's Balanced condition.
const (
	// ReasonBalanced (Balanced=True): no pod has more than its share of connections.
	ReasonBalanced = "Balanced"
	// ReasonUneven (Balanced=False): a pod has more than its share of connections. If this lasts for a minute,
	// Rollcall closes the surplus.
	ReasonUneven = "Uneven"
	// ReasonRebalancing (Balanced=False): Rollcall closes surplus connections.
	ReasonRebalancing = "Rebalancing"
	// ReasonRebalanceAdvised (Balanced=False): Rollcall would close surplus connections, but the mode is Advise.
	ReasonRebalanceAdvised = "RebalanceAdvised"
	// ReasonMovedRecently (Balanced=False): clients have moved in the last ten minutes. Rollcall delays rebalancing,
	// so that no client moves twice.
	ReasonMovedRecently = "MovedRecently"
	// ReasonRolloutInProgress (Balanced=False): rebalancing waits until all pods have the same revision and are ready.
	ReasonRolloutInProgress = "RolloutInProgress"
	// ReasonServerNotAlive (Balanced=False): rebalancing waits until every pod is healthy.
	ReasonServerNotAlive = "ServerNotAlive"
	// ReasonFailoverInProgress (Balanced=False): rebalancing waits until a running Failover has ended.
	ReasonFailoverInProgress = "FailoverInProgress"
	// ReasonFailoverStopped (Balanced=False): rebalancing waits while failover is stopped. The condition Frozen says
	// why.
	ReasonFailoverStopped = "FailoverStopped"
	// ReasonClientsReturn (Balanced=False): closing connections didn't help, because the clients reconnected to the
	// same pods.
	ReasonClientsReturn = "ClientsReturn"
	// ReasonSessionAffinity (Balanced=False): a Service or its ingress sends clients back to the same pod or zone.
	ReasonSessionAffinity = "SessionAffinity"
	// ReasonConnectionsUnknown (Balanced=False): no severer counts the connections of a pod.
	ReasonConnectionsUnknown = "ConnectionsUnknown"
)

// These reasons appear only in a Presence's status.reason or status.problems, and belong to no condition. They say
// why Rollcall wouldn't act on a future failure. kubectl get presence prints them in the column REASON.
const (
	// ReasonModeAdvise (status.reason): the mode is Advise, so Rollcall only says what it would do.
	ReasonModeAdvise = "ModeAdvise"
	// ReasonObserveOnly (status.reason): Rollcall is installed to observe only.
	ReasonObserveOnly = "ObserveOnly"
	// ReasonModeOff (status.reason): the mode is Off, so Rollcall does nothing about failures.
	ReasonModeOff = "ModeOff"
	// ReasonMayNotTaint (status.reason): the mode is Taint, and the controller isn't allowed to patch nodes.
	ReasonMayNotTaint = "MayNotTaint"
	// ReasonMayNotEvict (status.reason): the Presence sets servers.failover.restart, and the controller isn't allowed
	// to evict pods.
	ReasonMayNotEvict = "MayNotEvict"
	// ReasonOnlyServer (status.problems): a pod has failed, and no other pod can take its clients.
	ReasonOnlyServer = "OnlyServer"
	// ReasonNotRestartable (status.reason): only a restart could help, but no workload would replace the pod, or a
	// disruption budget forbids its eviction.
	ReasonNotRestartable = "NotRestartable"
	// ReasonRestartsUsedUp (status.reason): only a restart could help, but Rollcall has reached
	// servers.failover.restart.maxPerHour.
	ReasonRestartsUsedUp = "RestartsUsedUp"
	// ReasonRestartDue (status.problems): Rollcall can't take a hung pod out of service, and will restart it.
	ReasonRestartDue = "RestartDue"
)
