package snapshot

// storedNames has the fields that were renamed in Go. It maps a type and the Go name of a field to the name that
// recordings contain. Add a field here when you rename it, and change the key when you rename its type.
// The former names are only keys of the file format: no other code uses them, and their meaning doesn't matter.
var storedNames = map[string]map[string]string{
	"checkpoint.Reconciler": {"tooFewObserversSince": "few", "leaderTerm": "term"},
	"cluster.Diversion": {
		"DivertMode": "Mode", "InjectsReadinessGate": "Gating", "PodCount": "Pods", "PodsMissingLabelOrGate": "Lacking",
		"UnknownPortName": "Portless", "ServicesWithoutEndpoints": "Emptied", "DivertableServices": "Following",
		"UndivertableServices": "Straying", "HeadlessServices": "Headless", "SessionAffinityServices": "Affine",
		"NodeLocalServices": "NodeLocal", "UsesIstioAmbient": "Ambient", "UsesAWSLoadBalancer": "AWS", "PodsByService": "Ready",
		"ModeUnavailable": "Forbidden", "PodsWithPinnedLabel": "Held", "UndivertableOtherServices": "UndivertableOther",
		"AdmissionProblem": "FailedAdmission",
	},
	"cluster.EndpointSlices": {"withOutOfServicePods": "annotated"},
	"cluster.Inventory": {
		"ObserverCandidates": "Candidates", "SelectedPods": "Selected", "PresenceByPod": "Taken", "AgentProblemByNode": "Ailing",
	},
	"cluster.Node":        {"NodeMarkers": "Marks", "blockingTaints": "repels"},
	"cluster.NodeMarkers": {"HasDeadNodeTaint": "HasTaint", "TaintedAt": "Tainted", "MarkedDeadBy": "DeadBy", "HasPausedAnnotation": "Paused"},
	"cluster.ObjectCache": {"optedOutNamespaces": "optedOut"},
	"cluster.Dependency":  {"Name": "PeerName", "IsPerNode": "PerNode"},
	"cluster.Pod": {
		"ProbeAddress": "Address", "AcceptingLabelValue": "Accepting", "HasAcceptingLabel": "Labelled", "ReadinessGateStatus": "Gate",
		"HasReadinessGate": "Gated", "WasEverReady": "Begun", "HasPausedAnnotation": "Paused", "HasLongGracePeriod": "Lingers",
		"TemplateRevision": "Revision", "CreatedUnix": "Created",
	},
	"cluster.PresenceSelection": {"MemberKind": "Subject", "RejectReason": "Refused", "RejectCause": "Why"},
	"cluster.Workload":          {"OwnerRef": "Owner"},
	"core.Core": {
		"startedAt": "started", "lastDecisionAt": "decided", "nextDecisionAt": "due", "evidence": "book", "inventory": "roster",
		"servingReconciler": "serving", "checkpoints": "kept", "leaderTerm": "term", "storeDataLostAt": "rewound", "lastJudgeResult": "last",
		"permissions": "rights", "workloadSelectors": "workloads", "duplicateIDEvents": "duplicates", "inflightEffects": "agenda",
		"pendingEvents": "events", "objectsChanged": "changed",
	},
	"core.admissionTester": {"nextTestAt": "due", "consecutiveFailures": "failures", "lastError": "err"},
	"core.permissionEntry": {"checkedAt": "asked"},
	"core.selectorEntry":   {"requiresAcceptingLabel": "binds", "expiresAt": "until"},
	"core.trackedEffect":   {"effect": "of", "earliestRepeatAt": "until", "stopRequested": "stopped"},
	"evidence.Cache": {
		"syncedWatches": "filled", "syncedAt": "filledAt", "takeoverHistories": "origins", "nodeReports": "words", "sessionsByNode": "beats",
		"agentSetGeneration": "crew", "observerProcesses": "authors", "kubeletLeases": "kubelets", "fallbackAssignments": "assignments",
		"pendingFailbacks": "due", "flapPenalties": "penalties", "failoverPause": "pause",
	},
	"evidence.ClientBaseline": {"ClientCount": "Clients", "TakenOverClients": "TakenOver"},
	"evidence.ServerInfo": {
		"RecordEverSeen": "Known", "HasLiveRecord": "Live", "RegisteredAt": "Registered", "LivenessChangedAt": "Changed",
		"RecordWrittenAt": "Written", "ClientsWhenLastHealthy": "Well", "TakenOverClients": "TakenOver", "TakeoversSinceRecordWrite": "Left",
		"RecentlyMovedClients": "Moved", "ClientsLeftOnTimeout": "LeftLate", "ClientsLeftOnDisconnect": "LeftBroken",
	},
	"evidence.agentSession":      {"timedOut": "silent", "onlineChangedAt": "seen", "acquiredByServerAt": "held"},
	"evidence.cachedNodeReport":  {"firstSeenAt": "seen"},
	"evidence.cachedObservation": {"firstSeenAt": "seen"},
	"evidence.cachedServer": {
		"hasLiveRecord": "live", "livenessChangedAt": "changed", "registeredAt": "registered", "recordWrittenAt": "written",
		"recordWriteCount": "writes", "takeoversAtRecordWrite": "takenOver", "clientsWhenLastHealthy": "well",
		"writeCountWhenHealthy": "wellFrom",
	},
	"evidence.leaseHistory":    {"lastRead": "last", "watchedSince": "since", "renewalLowerBound": "renewed", "renewalNoticedAt": "noticed"},
	"evidence.observerProcess": {"bootTime": "boot", "firstReportAt": "since"},
	"evidence.takeoverHistory": {"samples": "growth", "lastReportedAt": "last"},
	"failover.ConnectionProgress": {
		"Initialized": "Known", "InitialCountOnOtherServers": "Elsewhere", "LowestCountOnSource": "Least", "NoConnectionsSince": "Emptied",
		"LastProgressAt": "Progress",
	},
	"failover.Progress": {
		"ClientsToMove": "Clients", "InitialTakeovers": "Base", "LastClientMovedAt": "Grown", "DirectiveWrittenAt": "Put", "StartedAt": "Began",
		"SlowestMoveRate": "Slowest", "TotalPausedTime": "Stood", "InitialOfflineSessions": "Ended", "InitialLostClients": "Lost",
		"DisconnectedClients": "Told", "LastDisconnectAt": "Acted", "RemainingSessions": "Remaining", "Connections": "Counts",
		"ExpiredOrphans": "Expired",
	},
	"failover.ReceiverChoice": {"ClientsPerSecond": "Rate", "FirstWaveSize": "FirstWave", "BlockedReason": "Blocked"},
	"failover.SevererReport":  {"IsReporting": "Reports", "SweepReport": "Sweep"},
	"failover.Step": {
		"Progress": "Memory", "PutDirective": "Put", "OnlyRateOrTargetsChanged": "Paced", "DeleteDirective": "Withdraw",
		"NeedsSessionCount": "Stalled", "RequeueAfter": "After",
	},
	"failover.Tracker": {"installation": "ours", "entries": "all", "pendingCreations": "creations"},
	"failover.failoverRunState": {
		"leaderTerm": "term", "progress": "memory", "writtenStatus": "written", "inflightStatus": "writing", "inflightStatusIsUrgent": "news",
		"lastStatusWriteAt": "wrote", "receivers": "choice", "pendingStep": "pending", "stepPendingSince": "since",
	},
	"failover.pendingCreation": {"receivers": "choice", "move": "active", "expiresAt": "until", "createFailed": "failed"},
	"failover.sweepProgress": {
		"PodAddresses": "Addresses", "ExemptClusterIPs": "Except", "StartedAt": "Began", "LastFlowFoundAt": "Found", "RoundDone": "Done",
		"MissedConnectionsMessage": "Gaps", "SweptPods": "Swept", "SeveredByNode": "Severed",
	},
	"failover.trackedFailover": {"createdAt": "made", "firstSeenAt": "seen", "runState": "life"},
	"hangs.podRun":             {"uid": "podUID"},
	"assess.ClientCounts":      {"RecentlyMoved": "Moved"},
	"assess.Config":            {"GossipOnHostNetwork": "Apart", "FallbackObserver": "StandIn"},
	"assess.Hang":              {"Cause": "HangCause", "DependencyAddress": "PeerAddress", "Dependency": "Peer", "IsDependencyShared": "PeerShared", "IsUndecided": "Undecided"},
	"assess.Judge": {
		"startedAt": "started", "inventory": "roster", "nodeJudgement": "nodes", "serverJudgements": "servers", "answerTimeBaselines": "usual",
		"planHistories": "memory", "lastResult": "last", "startedPods": "begun", "lastAliveAt": "alive",
		"restartCountWhenLastAlive": "runs", "podsWithHiddenSockets": "hiddenSockets",
	},
	"assess.MemberGroup": {
		"PresenceSelection": "Selection", "ControllerState": "World", "AnswerTimeBaseline": "Calibration", "PlanDecision": "Decision",
		"ServersDoneWithFailback": "Paid", "planPolicy": "plans", "PlanServerStates": "Fleet",
		"ActiveFailovers": "Active", "RecentRestarts": "Restarts", "StuckBlockedReason": "StuckBlocked", "Hangs": "HangCauses",
		"ImpairedSeverers": "UnableSeverers", "ClientCounts": "Counts", "AdvisedHeartbeatIntervals": "Advised", "isQuiet": "quiet",
		"hasReadinessGates": "gated", "hasPenalties": "penalized",
	},
	"assess.Result": {
		"Controller": "World", "Inventory": "Roster", "NodeJudgement": "Nodes", "Groups": "Populations", "OutagesByNode": "Outages",
		"NodeFailoverBrake": "OutageBrake", "FallbackAssignments": "Assignments", "FailoverPause": "Pause", "DuplicateClients": "Duplicates",
	},
	"assess.StuckServer":       {"Name": "StuckServer", "StuckConnections": "Stuck"},
	"assess.answeredObservers": {"observers": "by"},
	"assess.assignmentKey":     {"observedName": "name", "observerCount": "observers", "isServiceBackend": "service"},
	"assess.observerAssigner": {
		"pool": "voters", "inventory": "from", "agentSetGeneration": "crew", "assignments": "assigned", "answeredObserversByServer": "answered",
	},
	"nodes.Evacuation": {
		"TaintedAt": "Since", "evictedPods": "evicted", "replacedCount": "elsewhere", "unreplacedPods": "waiting", "lastReplacedAt": "reached",
	},
	"nodes.ManagedPod": {"OwnerUID": "Owner", "CreatedAt": "Created"},
	"nodes.Reconciler": {
		"InstallationNamespace": "Installation", "leaderTerm": "term", "lastPodCountAt": "counted", "nodesOverTaintLimit": "held",
		"taintPermissionDenied": "refused", "taintEnabled": "wants",
	},
	"nodes.trackedEvacuation": {"podsCountedOnce": "counted", "completionEventSent": "told"},
	"orphans.Reconciler": {
		"serverInstances": "lives", "lastCheckAt": "looked", "instancesListedAt": "read", "leaderTerm": "term", "storeDataLostAt": "rewound",
		"unregisteredServerSeenAt": "mute", "serversFullAt": "full",
	},
	"orphans.instanceState": {"firstSeenAt": "noticed", "lostAt": "lost", "nextCheckAt": "next", "failoverWasStopped": "frozen", "goneAt": "gone"},
	"outage.Reconciler":     {"podsByNode": "residents"},
	"outage.failedNodePods": {"inventory": "roster", "reusedIPs": "reused"},
	"outage.failedPod":      {"deleted": "gone", "serviceOptedOut": "optedOut"},
	"plan.ActiveFailover":   {"StartedAt": "Started", "WaitingToStart": "Waits", "PendingClients": "Pending"},
	"plan.ClientMove": {
		"TotalClients": "Clients", "ClientsToMove": "Count", "ConnectionsToKeep": "Keep", "FirstWaveSize": "FirstWave",
		"DetectedAt": "Detected",
	},
	"plan.ConnectionRebalancePolicy": {"PermanentBlocker": "Barred", "TemporaryBlocker": "Busy"},
	"plan.Decision": {
		"ServersToReadmit": "Readmit", "ServerToRestart": "Restart", "BlockedMessage": "Blocked",
		"BlockedByCapacity": "NoHeadroom", "ShedOrders": "Shed", "History": "Memory", "NextDecisionAt": "Next",
	},
	"plan.DecisionHistory": {
		"LoadUnevenSince": "Uneven", "LoadEvenSince": "Even", "LastRebalanceAt": "Rebalanced", "RebalanceAttempts": "Attempts",
		"LastImbalance": "Over", "LastFailbackAt": "Returning", "UnevenAfterFailure": "Shaken", "ReturnedToServiceAt": "Came",
	},
	"plan.InServiceRestart": {"Server": "InService", "DueAt": "Due"},
	"plan.MovePace":         {"PauseReason": "Held", "NextAdjustAt": "Next", "DesiredRate": "Want", "AdjustedAt": "At", "ReceiverWasSlow": "Slow"},
	"plan.Policy": {
		"MaxAnswerTime": "AnswerTime", "ConnectionRebalance": "Spread", "MaxLoadPercent": "MaxLoad",
		"RestartOverloadedAfter": "RestartAfter", "RecentRestarts": "Restarts", "NodesStopFailover": "NodesFrozen", "History": "Memory",
	},
	"plan.ServerState": {
		"ExemptFromFailover": "Exempt", "ServiceLacksAcceptingLabel": "Astray", "OutOfService": "Out", "FailbackPending": "Returned",
		"HasAdvisoryFailover": "Advised", "AnswerTime": "Answer", "RefusingNewClients": "Shedding", "IsNewestRevision": "Newest",
		"ProcessNotRestarted": "Runs", "BeingReplaced": "Replacing", "IsLastEndpoint": "LastEndpoint", "WhyNotReplaced": "NotReplaced",
		"MayRejectOnlyProbes": "RejectsOnlyProbes",
	},
	"plan.ShedOrder":               {"Reason": "Why"},
	"presence.Reconciler":          {"writers": "all", "lastResultForEvents": "told"},
	"presence.clientCountState":    {"lastStableClientCount": "settled", "statusOutdatedSince": "differs"},
	"presence.lastStatusWrite":     {"leaderTerm": "term", "writtenAt": "at", "resourceVersion": "version", "clientsWereMoving": "moving"},
	"presence.statusRepairBackoff": {"repairCount": "times", "lastRepairAt": "last"},
	"presence.statusWriter": {
		"lastStatusWrite": "written", "clientCountState": "crowd", "inflightStatus": "writing", "inflightLeaderTerm": "leading",
		"overwrittenByManager": "by",
	},
	"serving.Evictions":          {"byPresence": "evictions"},
	"serving.Reconciler":         {"failedPodsKeptInService": "stay"},
	"serving.evictionHistory":    {"lastEvictedPod": "evicted", "answeredAt": "answered"},
	"verdict.AnswerTimeBaseline": {"UsualAnswerTime": "Usual", "pendingAnswerTime": "candidate", "pendingSince": "from"},
	"verdict.ControllerState": {
		"StartedAt": "Started", "WarmedUp": "Warm", "StoreUnavailableFor": "StoreAway", "StoreRecoveredAt": "StoreBack",
		"FailoverPaused": "Paused", "GossipOnHostNetwork": "Apart",
	},
	"verdict.Judgement": {"ServersLackingObservers": "FewObservers", "RecheckAt": "Next"},
	"verdict.KernelObservation": {
		"Result": "Band", "FirstSeenAt": "Seen", "ObserverStartedAt": "Booted", "ObserverHealthy": "Healthy", "ObserverOnline": "Online",
		"PressureKind": "Strain", "PressureDetail": "StrainDetail", "CannotCloseConnections": "CannotClose", "CPULoadPercent": "Load",
	},
	"verdict.Observation": {
		"Result": "Band", "FirstSeenAt": "Seen", "ObserverStartedAt": "Booted", "ServerHasAnswered": "Answered", "ObserverHealthy": "Healthy",
		"ObserverOnline": "Online", "AnswerTime": "Answer",
	},
	"verdict.ObserverPool":      {"candidates": "voters", "zoneCount": "zones"},
	"verdict.Outage":            {"AnsweredSinceProof": "Answered"},
	"verdict.PenaltyCheckpoint": {"PenaltyUpdatedAt": "At", "SuppressedUntil": "Suppressed"},
	"verdict.ServerEvidence": {
		"RegisteredAt": "Registered", "ExemptFromFailover": "Paused", "HasLongTerminationGrace": "Lingers", "IsApplicationServer": "Service",
		"IsKernelOnly": "KernelOnly", "UsesReadinessProbe": "ReadinessProbe", "AssignedObservers": "Assigned", "TimedOutClients": "LeftLate",
		"DisconnectedClients": "LeftBroken", "SessionsWhenLastHealthy": "Sessions", "ClientsMoved": "Moved",
		"StoredPenalty": "Past", "IsBehindService": "BehindService", "MayWorkWithoutClients": "WorksWithoutClients", "IsDatabase": "Database",
	},
	"verdict.ServerPolicy":    {"MaxAnswerTime": "AnswerTime", "RecoveryPeriod": "Recovery", "ObserversPerServer": "Observers"},
	"verdict.hashedCandidate": {"ObserverCandidate": "Candidate", "nameHash": "hash", "zoneIndex": "zone"},
}

// RemovedFields has the stored names of the fields that only older recordings contain, by their type. Read skips
// their values. So a removed field must not have shared a pointer, a map or a slice with a remaining field: the
// recording may contain the shared value only in the skipped field.
var RemovedFields = map[string][]string{
	"assess.Judge":             {"pauses", "away", "back"},
	"assess.MemberGroup":       {"ExpectedPause"},
	"assess.Result":            {"stalls", "pods", "verdicts"},
	"assess.answeredObservers": {"round"},
	"assess.observerAssigner":  {"round"},
	"cluster.Diversion":        {"AdmissionProblem"},
	"evidence.ServerInfo":      {"Service"},
	"failover.pendingCreation": {"advise"},
	"plan.Decision":            {"Relief"},
	"plan.DecisionHistory":     {"Busy", "Trial", "Relief"},
	"plan.Policy":              {"Stay"},
	"plan.ServerState":         {"WaitingClients", "Relief", "HasBacklog"},
	"verdict.Observation":      {"Load"},
	"verdict.ServerEvidence":   {"NodeStalls"},
	"verdict.ServerPolicy":     {"Patience"}, // with "length length", "length learnedat" and "length recoveredat"
	"verdict.Verdict":          {"LongestPause", "StalledWithNode"},
}
