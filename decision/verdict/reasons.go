package verdict

import "time"

// Reasons of verdicts.
const (
	// Reasons of verdicts on pods.

	// ReasonAnswering means that observers get answers in time, and there is no evidence of a failure.
	ReasonAnswering = "Answering"
	// ReasonFlapping means that the pod answers, but has failed too often. If it is out of service,
	// it stays out for now.
	ReasonFlapping = "Flapping"
	// ReasonNotAnswering means that the pod's kernel acknowledges requests, but the process doesn't
	// answer them.
	ReasonNotAnswering = "NotAnswering"
	// ReasonReading and ReasonNotReading are for pods that get no probes. Their kernel shows no hang, or
	// shows that they don't accept connections or read requests.
	// ReasonNotReading also applies to an application behind a proxy that answers its probes, and to one that ignores
	// many requests.
	ReasonReading    = "Reading"
	ReasonNotReading = "NotReading"
	// ReasonClientsUnanswered means that the pod answers no client while its peers do, whatever its probes say.
	ReasonClientsUnanswered = "ClientsUnanswered"
	// ReasonRequestsFail means that the pod's requests fail clearly more often than those of its peers. With
	// the state Alive, Rollcall holds back: see Verdict.LooksBroken.
	ReasonRequestsFail = "RequestsFail"
	// ReasonWaitsForCallee means that the pod would have failed or be slow, but that a pod which it calls explains that.
	ReasonWaitsForCallee = "WaitsForCallee"
	// ReasonSlowAnswers means that the pod is Alive, but its clients wait clearly longer than those of its peers.
	ReasonSlowAnswers = "SlowAnswers"
	// ReasonUsualStall means that the pod stalls or answers late, but doesn't count as failed yet. A pod of its
	// Presence has recently recovered from a short failure by itself (see policy.Service.DivertAt).
	ReasonUsualStall = "UsualStall"
	// ReasonUnreadyWithSessions means that the pod would be Alive, but is unready and still has sessions.
	ReasonUnreadyWithSessions = "UnreadyWithSessions"
	// ReasonNotReady means that the pod answers its readiness probe with errors.
	ReasonNotReady = "NotReady"
	// ReasonStalled means that the pod's metrics show waiting requests and no completed work, even if its
	// health check passes.
	ReasonStalled = "Stalled"
	// ReasonAnswersLate means that answers take longer than PodPolicy.MaxAnswerTime.
	ReasonAnswersLate = "AnswersLate"
	// ReasonAnswersErrors means that the pod answers in time, but with errors.
	ReasonAnswersErrors = "AnswersErrors"
	// ReasonRefused means that connections are refused or reset, because the process is gone.
	ReasonRefused = "Refused"
	// ReasonUnreachable means that not even the pod's kernel answers, and that the pod's lease or
	// its node is gone, too, or that its peers are reachable.
	ReasonUnreachable = "Unreachable"
	// ReasonInsufficientEvidence means that there is evidence of a failure, but not enough.
	ReasonInsufficientEvidence = "FewWitnesses"
	// ReasonNeverAnswered means that the pod hasn't answered any probe since it started, so its missing
	// answers don't count as overload.
	ReasonNeverAnswered = "NeverAnswered"
	// ReasonNoUsableReports means that no online, healthy observer currently reports on the pod or node.
	ReasonNoUsableReports = "NobodyWatches"
	// ReasonPathLossy means that observers lose packets on the way to the pod, so they can't judge
	// it.
	ReasonPathLossy = "PathLossy"
	// ReasonCannotProbe means that observers can't judge the pod, because they lack something needed for
	// the probe, or because the pod rejects the probe.
	ReasonCannotProbe = "Unasked"
	// ReasonRecovering means that the pod or node answers again, but not for long enough yet.
	ReasonRecovering = "Recovering"
	// ReasonNotRecovered means that the pod or node failed and isn't known to work again.
	ReasonNotRecovered = "NotRecovered"
	// These reasons mean that the pod has failed, but that the controller doesn't move its clients:
	// its pod has never been ready, is being deleted, or is exempt by annotation.
	ReasonStarting    = "Starting"
	ReasonTerminating = "Terminating"
	ReasonExempt      = "Paused"

	// Reasons of verdicts on nodes.

	// ReasonHeartbeating means that the heartbeats of the agent arrive.
	ReasonHeartbeating = "Beating"
	// ReasonGossiping means that other agents reach the agent. Nothing is known about its heartbeats.
	ReasonGossiping = "Gossiping"
	// ReasonNothingAnswers means that there is no sign of life: no heartbeats, no gossip and no answer
	// over TCP.
	ReasonNothingAnswers = "NothingAnswers"
	// ReasonMachineAnswers means that the agent doesn't answer, but the machine does.
	ReasonMachineAnswers = "MachineAnswers"
	// ReasonGossipLost means that heartbeats arrive, but other agents can't reach the agent.
	ReasonGossipLost = "GossipLost"
	// ReasonHeartbeatsLost means that heartbeats have stopped, but no agent reports the node as dead.
	ReasonHeartbeatsLost = "BeatsLost"
	// ReasonCutOff means that the machine runs, but no other node reaches it.
	ReasonCutOff = "CutOff"
	// ReasonNoAgent means that the machine runs, but no agent works on it.
	ReasonNoAgent = "NoAgent"
	// ReasonDeleted means that the Node object is gone.
	ReasonDeleted = "Deleted"
	// ReasonSwitchedOff means that the machine of a node that was retiring is off.
	ReasonSwitchedOff = "SwitchedOff"
	// ReasonGracefulDisconnect means that the agent disconnected on purpose.
	ReasonGracefulDisconnect = "Goodbye"
)

// The values of Brake.Reason, which say why failover is stopped. The API's condition Frozen uses the same
// values.
const (
	BrakePaused           = "Paused"
	BrakeStoreUnavailable = "StoreAway"
	BrakeWarmingUp        = "WarmingUp"
	BrakeTooManyLost      = "TooManyLost"
	BrakeTooFewHealthy    = "TooFewHealthy"
)

// Thresholds and delays for verdicts, and the defaults of PodPolicy.
const (
	// The defaults of PodPolicy. The API has the same defaults.
	DefaultMaxAnswerTime  = 500 * time.Millisecond
	DefaultRecoveryPeriod = 5 * time.Second
	DefaultObserverCount  = 3
	// NodeRecoveryPeriod is how long a Dead node must show signs of life before it is Alive.
	NodeRecoveryPeriod = 5 * time.Second
	// StoreOutageLimit is how long etcd may be down before failover stops. After etcd recovers, failover
	// stays stopped for the same time. The value is the TTL of a server's lease, so every running server has
	// renewed its lease by then.
	StoreOutageLimit = 5 * time.Second
	// PutBackAfter is how long etcd may be down before pods return to service. Without it, no controller can learn that
	// a pod has recovered.
	PutBackAfter = time.Minute
	// MaxFailedPercent is how many nodes may fail at once, in percent, and the default for pods. If more
	// fail, failover stops, because they probably have a common cause. One may always fail.
	MaxFailedPercent = 15
	// RelatedFailureWindow is the longest time between two failures with a common cause. After that, a pod
	// whose clients have moved doesn't count as failed for MaxFailedPercent.
	RelatedFailureWindow = time.Minute
	// FailureTTL is how long a failed pod counts for MaxFailedPercent if its clients haven't moved. Failed
	// nodes also count that long.
	FailureTTL = 10 * time.Minute
	// MassSuspectFailoverDelay is how long failover waits if too many pods become Suspect at the same
	// time. It equals the longest time that a hung pod stays Suspect before it is judged to have failed.
	MassSuspectFailoverDelay = time.Second
	// MassUnreachableDelay is how long failover waits if too many pods become unreachable together. Such a
	// pod is Dead once its lease has expired, or its node is Dead.
	MassUnreachableDelay = StoreOutageLimit + time.Second
	// NodeMassFailureDelay is how long changes to taints and node conditions are delayed if too many nodes
	// seem to fail at the same time. etcd can take seconds to deliver all reports about those nodes.
	NodeMassFailureDelay = 5 * time.Second
	// BrakeReleaseDelay is how long failover stays stopped after the number of failed members is back below
	// MaxFailedPercent.
	BrakeReleaseDelay = 10 * time.Second
	// MinBrakeReleaseDelay is the shortest time for which enough pods must be healthy again before failover
	// continues.
	MinBrakeReleaseDelay = time.Second
	// ObserverWarmup is how long an agent must run before its reports are used. A report summarizes the
	// probes of at most this much time.
	ObserverWarmup = 3 * time.Second
	// MinLeavingClients is how many clients must leave a pod before that counts as evidence.
	MinLeavingClients = 3
	// MinLeavingPercent is the percentage of a pod's clients that must leave before their leaving counts
	// as evidence of a failure. At least MinLeavingClients must leave in any case.
	MinLeavingPercent = 1
)
