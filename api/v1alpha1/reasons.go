package v1alpha1

// These are the reasons of a Failover's Severing condition.
const (
	// ReasonSevering (Severing=True): the severer is closing the pod's connections.
	ReasonSevering = "Severing"
	// ReasonNoneLeft (Severing=False): the pod's port has no client connections left. The severer keeps looking for new
	// connections for as long as the controller asks it to close them.
	ReasonNoneLeft = "NoneLeft"
	// ReasonNotDiverted (Severing=False): the severer closes no connections yet, because a Service still routes to the
	// pod, and the clients would reconnect to that same pod. The Presence's condition Diverted says what to change.
	ReasonNotDiverted = "NotDiverted"
	// ReasonCallersPickedPod (Severing=False): the severer leaves the remaining connections open, because their callers
	// have connected to the pod's own address. Another pod may lack the data that these callers need.
	ReasonCallersPickedPod = "CallersPickedPod"
	// ReasonNoSurplus (Severing=False): the Failover was to close the pod's extra connections, and the severer has none
	// left that it may close.
	ReasonNoSurplus = "NoSurplus"
	// ReasonWaiting (Severing=False): the severer watches the pod's connections, but the controller hasn't yet told it
	// to close them.
	ReasonWaiting = "Waiting"
	// ReasonServerProgresses (Severing=False): the pod still answers clients, so their connections stay open.
	ReasonServerProgresses = "ServerProgresses"
	// ReasonRequestsRunning (Severing=False): the severer leaves the remaining connections open. Either the pod could
	// still run their requests after a reset, or they wait for a handover to another pod. To reset them anyway, set
	// failover.sever.runningRequestsAfter.
	ReasonRequestsRunning = "RequestsRunning"
	// ReasonSeveringEnded (Severing=False): the controller no longer asks the severer to close connections.
	ReasonSeveringEnded = "SeveringEnded"
	// ReasonHostNetwork (Severing=False): the pod uses hostNetwork, so the severer can't identify the pod's
	// connections.
	ReasonHostNetwork = "HostNetwork"
	// ReasonNoSuchPod (Severing=False): the pod is gone, or has no address yet.
	ReasonNoSuchPod = "NoSuchPod"
	// ReasonNoSuchPort (Severing=False): servers.port names a port that no container of the pod has.
	ReasonNoSuchPort = "NoSuchPort"
	// ReasonNoNamespace (Severing=False): the severer doesn't find the pod's network namespace.
	ReasonNoNamespace = "NoNamespace"
	// ReasonNotPermitted (Severing=False): the severer lacks CAP_NET_ADMIN or CAP_SYS_ADMIN.
	ReasonNotPermitted = "NotPermitted"
	// ReasonNotSupported (Severing=False): the node's kernel can't close connections of other processes
	// (CONFIG_INET_DIAG_DESTROY), as on Docker Desktop.
	ReasonNotSupported = "NotSupported"
	// ReasonSeveringFailed (Severing=False): the severer has failed to close connections, and will try again. The
	// message has the error.
	ReasonSeveringFailed = "SeveringFailed"
)

// These are the reasons of a Presence's Accepted condition.
const (
	// ReasonHonoured (Accepted=True): the spec of the Presence is valid and in effect.
	ReasonHonoured = "Honoured"
	// ReasonForeign (Accepted=False, Ready=False): this Presence watches nodes, and such a Presence works only in the
	// namespace in which Rollcall is installed.
	ReasonForeign = "NotInstallationNamespace"
	// ReasonConflict (Accepted=False, Ready=False): this Presence has no effect, because an older Presence selects the
	// same pods.
	ReasonConflict = "SelectedByAnother"
	// ReasonInvalidSelector (Accepted=False, Ready=False): the selector has a label key or value that Kubernetes
	// doesn't allow.
	ReasonInvalidSelector = "InvalidSelector"
	// ReasonServiceUnusable (Accepted=False, Ready=False): Rollcall can't find out which pods and which port to watch
	// from the Service that servers.service names. The message says why.
	ReasonServiceUnusable = "ServiceUnusable"
	// ReasonTooManyPresences (Accepted=False, Ready=False): Rollcall ignores this Presence, because it has reached its
	// limit of 1,000 Presences that watch pods.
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
	// ReasonAllAlive (Healthy=True): every pod or node that the Presence watches is alive. In a Presence of MQTT
	// clients, no client is left on a failed heartbeat server. If servers.followEndpoints is set, Rollcall ignores pods
	// that start or terminate.
	ReasonAllAlive = "AllAlive"
	// ReasonSlowAnswers (Healthy=True): every pod is alive, but one pod makes its clients wait clearly longer than the
	// other pods do. Rollcall may have taken that pod out of service.
	ReasonSlowAnswers = "SlowAnswers"
	// ReasonRequestsFail (Healthy=False): every pod is alive, but one pod fails many requests. Rollcall leaves that pod
	// in service, and the message says why.
	ReasonRequestsFail = "RequestsFail"
	// ReasonBadRevision (Healthy=False): the pods of a new revision fail requests or are slow, while older pods work.
	// Rollcall leaves the new pods in service, so that your canary analysis sees their errors.
	ReasonBadRevision = "BadRevision"
	// ReasonWaitsForCallee (Healthy=True, Healthy=False): some pods answer late or fail requests only because they call
	// another pod that is slow or has failed. The message names the called pod. If that pod is in another namespace,
	// the message names only its Service.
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
	// ReasonOrphaned (Healthy=False): a heartbeat server has failed, and some of its MQTT clients haven't reached
	// another heartbeat server yet.
	ReasonOrphaned = "Orphaned"
	// ReasonSuspect (Healthy=False): a node or a pod may have failed, but Rollcall doesn't have enough evidence to act.
	ReasonSuspect = "Suspect"
	// ReasonStuckConnections (Healthy=False): one process of a pod hangs, while others work. The message says how many
	// connections wait.
	ReasonStuckConnections = "StuckConnections"
	// ReasonAgentDown (Healthy=False): a node is running, but its agent is broken or missing.
	ReasonAgentDown = "AgentDown"
	// ReasonIsolated (Healthy=False): a node is running, but the agents of the other nodes can't reach it.
	ReasonIsolated = "Isolated"
	// ReasonSilent (Healthy=False): the agents of the other nodes can reach a node, but that node's heartbeats don't
	// arrive at Rollcall's heartbeat servers.
	ReasonSilent = "Silent"
	// ReasonUnknown (Healthy=Unknown): Rollcall has no evidence about some of the watched pods or nodes. The others
	// seem fine.
	ReasonUnknown = "Unknown"
	// ReasonCannotAct (Healthy=Unknown): nothing has failed, but Rollcall would be unable to act if a pod or a node did
	// fail. The column REASON and the message say why.
	ReasonCannotAct = "CannotAct"
)

// These are the reasons of a Presence's Spread condition.
const (
	// ReasonSpread (Spread=True): the replicas of Rollcall's own pods run on different nodes.
	ReasonSpread = "Spread"
	// ReasonNodeAtRisk (Spread=False): one node runs most of Rollcall's own pods, so the failure of that node would
	// stop Rollcall. As soon as another node has room, Rollcall evicts one of its own pods, which then starts there.
	ReasonNodeAtRisk = "NodeAtRisk"
	// ReasonTooFewNodes (Spread=False): the cluster has fewer than three nodes, so Rollcall can't handle the failure of
	// a node.
	ReasonTooFewNodes = "TooFewNodes"
)

// These are the reasons of a Presence's Frozen condition.
const (
	// ReasonNotFrozen (Frozen=False): nothing keeps Rollcall from moving clients.
	ReasonNotFrozen = "NotFrozen"
	// ReasonTooManyLost (Frozen=True): so many pods or nodes have failed at once that Rollcall suspects a common cause,
	// and moves no clients.
	ReasonTooManyLost = "TooManyLost"
	// ReasonTooFewHealthy (Frozen=True): Rollcall moves no clients, because fewer pods are healthy than
	// servers.failover.minHealthy demands.
	ReasonTooFewHealthy = "TooFewHealthy"
	// ReasonPaused (Frozen=True): a user ran rollcall pause, or the Presence has the annotation rollcall.dev/paused.
	ReasonPaused = "Paused"
	// ReasonNoHeadroom (Frozen=True on a Presence, Processing=True on a Failover): Rollcall leaves the clients where
	// they are, because the other pods have no room for them. Either these pods are full, or their load would rise
	// above servers.failover.maxLoad.
	ReasonNoHeadroom = "NoHeadroom"
	// ReasonSharedPeer (Frozen=True): a pod hangs because it waits for a dependency, such as a database. The other pods
	// use that dependency too, so moving the clients wouldn't help.
	ReasonSharedPeer = "SharedPeer"
)

// These are the reasons of a Presence's Calibrating condition.
const (
	// ReasonCalibrated (Calibrating=False): Rollcall knows how long the pods usually take to answer a probe. That time
	// is well below servers.overload.answerTime, the limit at which an answer counts as late.
	ReasonCalibrated = "Calibrated"
	// ReasonMeasuring (Calibrating=True): Rollcall is still measuring how long the pods usually take to answer a probe.
	// It needs 30 s of steady answer times.
	ReasonMeasuring = "Measuring"
	// ReasonAnswerTimeTooShort (Calibrating=True): even healthy pods need more than half of servers.overload.answerTime
	// to answer a probe. That setting is the limit at which an answer counts as late, so Rollcall could mistake a
	// healthy pod for an overloaded one.
	ReasonAnswerTimeTooShort = "AnswerTimeTooShort"
)

// These are the reasons of a Presence's KernelAsked condition.
const (
	// ReasonKernelAsked (KernelAsked=True): a severer reports the kernel's socket statistics for every pod.
	ReasonKernelAsked = "KernelAsked"
	// ReasonPortClosed (KernelAsked=True): a pod doesn't listen on the port that servers.port names.
	ReasonPortClosed = "PortClosed"
	// ReasonErrorsIgnored (KernelAsked=True): a pod answers clearly more requests with an error than its peers do,
	// and stays in service.
	ReasonErrorsIgnored = "ErrorsIgnored"
	// ReasonRequestsNotCounted (KernelAsked=True): a severer doesn't count the failed requests of its node's pods,
	// because you have turned that off, or because the kernel refuses eBPF programs. Rollcall still finds hangs by its
	// probes, and by how long clients wait.
	ReasonRequestsNotCounted = "RequestsNotCounted"
	// ReasonUnmovableConnections (KernelAsked=True): at least a quarter of a pod's connections can only be reset, and
	// can't be handed over or drained. They were opened before the severer started, or before you turned on
	// failover.handover.
	ReasonUnmovableConnections = "UnmovableConnections"
	// ReasonNoSeverer (KernelAsked=False): a node has no severer, or its severer sends no reports.
	ReasonNoSeverer = "NoSeverer"
	// ReasonKernelBlind (KernelAsked=False): a severer can't see a pod's connections, for example because the pod uses
	// hostNetwork, Kata or gVisor. The message says why.
	ReasonKernelBlind = "KernelBlind"
	// ReasonCannotClose (KernelAsked=False): the severer can't close connections on a node, because the kernel lacks
	// that feature or SELinux denies it. If a pod on that node hangs, its clients reconnect only after their own
	// timeout.
	ReasonCannotClose = "CannotClose"
	// ReasonOriginsUnknown (KernelAsked=False): a severer can't tell whether a client has connected to a Service or to
	// the pod's own address. Such a client may need its pod, so Rollcall leaves it with a hung pod until the deadline,
	// and doesn't move it in a rollout. The message says why.
	ReasonOriginsUnknown = "OriginsUnknown"
	// ReasonCannotHandOver (KernelAsked=False): Rollcall can't hand a hung pod's requests over to another pod, so the
	// clients get resets instead. Usually, the Helm value agent.sever.handover is off, or too few other pods work. A
	// handover needs two working pods, or one if failover.handoverToLastPod is true.
	ReasonCannotHandOver = "CannotHandOver"
	// ReasonHandoverStopped (KernelAsked=False): Rollcall handed a hung pod's requests over to another pod, and that
	// pod then stalled or ended too. The requests may be the cause, so Rollcall hands no more over until the pods have
	// recovered.
	ReasonHandoverStopped = "HandoverStopped"
	// ReasonNoConntrack (KernelAsked=False): a severer can't find its node's connections to Services in the conntrack
	// table. If another node dies, the severer can't close the connections that lead through a Service to that node.
	// The message says why.
	ReasonNoConntrack = "NoConntrack"
)

// These are the reasons of a Presence's ClientsFollow condition.
const (
	// ReasonFollowsEndpoints (ClientsFollow=True): the severers move the clients of a pod that has left its Services.
	ReasonFollowsEndpoints = "FollowsEndpoints"
	// ReasonFollowSuspended (ClientsFollow=False): Rollcall leaves clients with a pod that has left its Services,
	// because the mode isn't Automatic, or because Rollcall is paused.
	ReasonFollowSuspended = "FollowSuspended"
	// ReasonCannotFollow (ClientsFollow=False): the setting servers.followEndpoints has no effect, because another
	// setting or the severer is missing. The message says which.
	ReasonCannotFollow = "CannotFollow"
	// ReasonExitsTooEarly (ClientsFollow=False): a pod with clients stopped serving within 3 s of its deletion. That
	// left Rollcall too little time to ask the clients to reconnect to another pod.
	ReasonExitsTooEarly = "ExitsTooEarly"
)

// These are the reasons of a Presence's Diverted condition.
const (
	// ReasonDiverted (Diverted=True): when Rollcall takes a pod out of service, its Services stop routing to it.
	ReasonDiverted = "Diverted"
	// ReasonNotFollowing (Diverted=False): if Rollcall took a pod out of service, one of its Services would still route
	// to it. The message says what to change.
	ReasonNotFollowing = "NotFollowing"
	// ReasonNoAdmission (Diverted=False): Rollcall can't take pods out of their EndpointSlices. Either that feature is
	// off, or the API server can't reach Rollcall's webhook. The message says what to change.
	ReasonNoAdmission = "NoAdmission"
	// ReasonNoService (Diverted=False): the pods have no Service from which Rollcall could remove a pod.
	ReasonNoService = "NoService"
	// ReasonNoPort (Diverted=False): no container of the pods has a port with the name in servers.port.
	ReasonNoPort = "NoPort"
	// ReasonNotLabelled (Diverted=False): some pods lack the label rollcall.dev/accepting, which Rollcall would change
	// to take them out of service.
	ReasonNotLabelled = "NotLabelled"
	// ReasonNotGated (Diverted=False): some pods lack the readiness gate with which Rollcall would take them out of
	// service.
	ReasonNotGated = "NotGated"
	// ReasonMayNotSetGates (Diverted=False): Rollcall can't close a pod's readiness gate, because the controller isn't
	// allowed to write the status of pods.
	ReasonMayNotSetGates = "MayNotSetGates"
	// ReasonNotAsked (Diverted=False): servers.failover.divert is None, so Rollcall takes no pod out of service, and
	// moves no clients.
	ReasonNotAsked = "NotAsked"
	// ReasonNoEndpoints (Diverted=False, Healthy=False): clients can't connect, because a Service selects the label
	// rollcall.dev/accepting, which its pods lack.
	ReasonNoEndpoints = "NoEndpoints"
	// ReasonLabelInSelector (Diverted=False): a workload selects its pods by the label rollcall.dev/accepting. If
	// Rollcall changed that label to take a pod out of service, the pod would no longer belong to its workload.
	ReasonLabelInSelector = "LabelInSelector"
	// ReasonHeadlessService (Diverted=True): Rollcall can move clients, but a failed pod stays in a headless Service.
	// The clients of that Service may reconnect to the failed pod first.
	ReasonHeadlessService = "HeadlessService"
	// ReasonOtherPortNotDiverted (Diverted=True): the pods have a second Service, for another port. That Service would
	// go on routing to a failed pod, so its clients would wait. The message says what to change.
	ReasonOtherPortNotDiverted = "OtherPortNotDiverted"
	// ReasonLoadBalancerNotDiverted (Diverted=True): Rollcall takes these pods out of service with a readiness gate,
	// but their load balancer of AWS or GKE ignores that gate.
	ReasonLoadBalancerNotDiverted = "LoadBalancerNotDiverted"
)

// These are the reasons of a Presence's FewObservers condition.
const (
	// ReasonEnough (FewObservers=False): enough agents probe every pod.
	ReasonEnough = "EnoughObservers"
	// ReasonFewNodes (FewObservers=True): too few nodes have an agent that can probe the pods.
	ReasonFewNodes = "FewNodes"
	// ReasonOneSource (FewObservers=True): Rollcall can't act on a pod, because it needs two independent sources of
	// evidence, such as an agent and a severer, and has only one.
	ReasonOneSource = "OneSource"
)

// Reasons of Processing and Succeeded. kubectl get failovers prints them in the column STATE.
// Processing can also have the reason NoHeadroom.
const (
	// ReasonPending (Processing=True): the Failover hasn't started yet. A Failover that Rollcall has created waits for
	// as long as the Presence's condition Frozen is True.
	ReasonPending = "Pending"
	// ReasonMoving (Processing=True): clients are being moved.
	ReasonMoving = "Moving"
	// ReasonMoved (Processing=False, Succeeded=True): every client has reached another pod, or is gone.
	ReasonMoved = "Moved"
	// ReasonRecovered (Processing=False, Succeeded=True): the pod or node answers again, so the clients that haven't
	// moved yet stay with it.
	ReasonRecovered = "Recovered"
	// ReasonUndone (Processing=False, Succeeded=False): Rollcall has put the pod back in service, because moving its
	// clients made them worse off, or didn't help them. Even a Failover that has ended as Moved can become Undone, for
	// as long as its pod is out of service.
	ReasonUndone = "Undone"
	// ReasonAdvised (Processing=False, Succeeded=False): the mode is Advise, so nothing was done.
	ReasonAdvised = "Advised"
	// ReasonCancelled (Processing=False, Succeeded=False): Rollcall has ended the Failover early. That happens if the
	// Presence changes, the pod is deleted, or no connection can be drained. It also happens if a user pauses Rollcall,
	// or takes the pod out of service by hand.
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
	// ReasonProgressUnknown (ProbeAccepted=False): Rollcall can't tell from a pod's metrics whether the pod gets work
	// done, so it relies on the health check alone. The message names the setting to change.
	ReasonProgressUnknown = "ProgressUnknown"
	// ReasonKernelOnly (ProbeAccepted=True): the agents send these pods no probes, so Rollcall notices a hang only if
	// real clients wait or give up.
	ReasonKernelOnly = "KernelOnly"
)

// These are the reasons of a Presence's Balanced condition.
const (
	// ReasonBalanced (Balanced=True): no pod has more than its share of connections.
	ReasonBalanced = "Balanced"
	// ReasonUneven (Balanced=False): a pod has more than its share of connections. If this lasts for a minute, Rollcall
	// closes the extra connections.
	ReasonUneven = "Uneven"
	// ReasonRebalancing (Balanced=False): Rollcall is closing the extra connections of the fullest pods.
	ReasonRebalancing = "Rebalancing"
	// ReasonRebalanceAdvised (Balanced=False): Rollcall would close the extra connections of the fullest pods, but the
	// mode is Advise.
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
	// ReasonFailoverStopped (Balanced=False): Rollcall doesn't rebalance while it has stopped moving clients. The
	// condition Frozen says why it has stopped.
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
	// ReasonMayNotTaint (status.reason): the Presence asks Rollcall to taint dead nodes, but the controller isn't
	// allowed to patch nodes.
	ReasonMayNotTaint = "MayNotTaint"
	// ReasonMayNotEvict (status.reason): the Presence asks Rollcall to restart hung pods (servers.failover.restart),
	// but the controller isn't allowed to evict pods.
	ReasonMayNotEvict = "MayNotEvict"
	// ReasonOnlyServer (status.problems): a pod has failed, and no other pod can take its clients.
	ReasonOnlyServer = "OnlyServer"
	// ReasonNotRestartable (status.reason): only a restart could free a hung pod's clients, but Rollcall can't evict
	// the pod. Either no workload would replace it, or a disruption budget forbids the eviction.
	ReasonNotRestartable = "NotRestartable"
	// ReasonRestartsUsedUp (status.reason): only a restart could free a hung pod's clients, but Rollcall has already
	// restarted as many pods in this hour as servers.failover.restart.maxPerHour allows.
	ReasonRestartsUsedUp = "RestartsUsedUp"
	// ReasonRestartDue (status.problems): Rollcall can't take a hung pod out of service, and will restart it.
	ReasonRestartDue = "RestartDue"
)
