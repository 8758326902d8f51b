package verdict

import "time"

// Reasons of verdicts.
const (
	// Reasons of verdicts on servers.

	// ReasonAnswering means that observers get answers in time, and there is no evidence of a failure.
	ReasonAnswering = "Answering"
	// ReasonFlapping means that the server answers, but has failed too often. If it is out of service,
	// it stays out for now.
	ReasonFlapping = "Flapping"
	// ReasonNotAnswering means that the server's kernel acknowledges requests, but the process doesn't
	// answer them.
	ReasonNotAnswering = "NotAnswering"
	// ReasonStalled means that requests wait, and that the server's metrics show no work done, regardless of
	// its health check.
	ReasonStalled = "Stalled"
	// ReasonAnswersLate means that answers take longer than ServerPolicy.AnswerTime.
	ReasonAnswersLate = "AnswersLate"
	// ReasonAnswersErrors means that the server answers in time, but with errors.
	ReasonAnswersErrors = "AnswersErrors"
	// ReasonRefused means that connections are refused or reset, because the process is gone.
	ReasonRefused = "Refused"
	// ReasonUnreachable means that not even the server's kernel answers, and that the server's lease or
	// its node is gone, too.
	ReasonUnreachable = "Unreachable"
	// ReasonInsufficientEvidence means that there is evidence of a failure, but not enough.
	ReasonInsufficientEvidence = "FewWitnesses"
	// ReasonNeverAnswered means that the server hasn't answered since it started. So missing answers
	// don't count as overload.
	ReasonNeverAnswered = "NeverAnswered"
	// ReasonNoUsableReports means that there is no usable report at the moment.
	ReasonNoUsableReports = "NobodyWatches"
	// ReasonPathLossy means that observers lose packets on the way to the server, so they can't judge
	// it.
	ReasonPathLossy = "PathLossy"
	// ReasonCannotProbe means that observers can't judge the server, because something that the probe needs
	// is missing, or because the server rejects the probe.
	ReasonCannotProbe = "Unasked"
	// ReasonRecovering means that the server or node answers again, but not for long enough yet.
	ReasonRecovering = "Recovering"
	// ReasonNotRecovered means that the server or node failed and isn't known to work again.
	ReasonNotRecovered = "NotRecovered"
	// These reasons mean that the server has failed, but that the controller doesn't move its clients:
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
	// ReasonDeleted means that the Node object is gone.
	ReasonDeleted = "Deleted"
	// ReasonGracefulDisconnect means that the agent or the client disconnected on purpose.
	ReasonGracefulDisconnect = "Goodbye"

	// Reasons of verdicts on clients. Clients also use ReasonGracefulDisconnect and ReasonHeartbeating.

	// ReasonHeartbeatMissed means that a heartbeat is late.
	ReasonHeartbeatMissed = "Missed"
	// ReasonServerLost means that the client's server has failed.
	ReasonServerLost = "ServerLost"
	// ReasonLeaseEnded means that no heartbeat came for ClientPolicy.LeaseDuration.
	ReasonLeaseEnded = "LeaseEnded"
)

// Reasons of a Brake. The condition Frozen in the API uses the same ones.
const (
	BrakePaused           = "Paused"
	BrakeStoreUnavailable = "StoreAway"
	BrakeWarmingUp        = "WarmingUp"
	BrakeTooManyLost      = "TooManyLost"
	BrakeTooFewHealthy    = "TooFewHealthy"
)

// Limits, and the defaults of ServerPolicy.
const (
	// HungAfter is how long a request must be unanswered before an observer reports that the server
	// hangs. It is the time of seven pings.
	HungAfter = 1400 * time.Millisecond
	// The defaults of ServerPolicy. The API has the same defaults.
	DefaultAnswerTime     = 500 * time.Millisecond
	DefaultRecoveryPeriod = 5 * time.Second
	DefaultObservers      = 3
	// NodeRecoveryPeriod is how long a Dead node must show signs of life before it is Alive.
	NodeRecoveryPeriod = 5 * time.Second
	// StoreOutageLimit is how long etcd may be down before failover stops, and how long failover
	// stays stopped afterwards. It is the lifetime of a server's lease, which every running
	// server renews in that time.
	StoreOutageLimit = 5 * time.Second
	// MaxFailedPercent is how many nodes may fail at once, in percent, and the default for servers. If more
	// fail, failover stops, because they probably have a common cause. One may always fail.
	MaxFailedPercent = 15
	// RelatedFailureWindow is the longest time between two failures with a common cause. After that, a server
	// whose clients have moved doesn't count as failed for MaxFailedPercent.
	RelatedFailureWindow = time.Minute
	// FailureTTL is how long a failed server counts for MaxFailedPercent if its clients haven't moved. Failed
	// nodes also count that long.
	FailureTTL = 10 * time.Minute
	// SuspectHoldTime is how long failover waits if too many servers become Suspect together. It is the
	// longest time between the first report about a hung server and the verdict.
	SuspectHoldTime = time.Second
	// UnreachableHoldTime is how long failover waits if too many servers become unreachable together. Such a
	// server is Dead once its lease has expired, or its node is Dead.
	UnreachableHoldTime = StoreOutageLimit + time.Second
	// NodeHoldTime is how long taints and node conditions wait if too many nodes seem to fail together. It
	// can take seconds until etcd has delivered all reports about them.
	NodeHoldTime = 5 * time.Second
	// BrakeReleaseDelay is how long failover stays stopped after the number of failed members is back below
	// MaxFailedPercent.
	BrakeReleaseDelay = 10 * time.Second
	// MinBrakeReleaseDelay is the shortest time for which enough servers must be healthy again before failover
	// continues.
	MinBrakeReleaseDelay = time.Second
	// ObserverWarmup is how long an agent must run before its reports are used. It is the longest period that
	// a report covers.
	ObserverWarmup = 3 * time.Second
	// MinLeavingClients is how many clients must leave a server before that counts as evidence.
	MinLeavingClients = 3
	// MinLeavingPercent is how many of a server's clients must leave it, in percent, before that counts as
	// evidence. MinLeavingClients applies if it is the higher number.
	MinLeavingPercent = 1
)
