package verdict

import "time"

// Reasons of verdicts.
const (
	// Servers.

	// ReasonAnswering means that observers get answers in time, and there is no evidence of a failure.
	ReasonAnswering = "Answering"
	// ReasonFlapping means that the server answers, but has failed too often. If it is out of service,
	// it stays out for now.
	ReasonFlapping = "Flapping"
	// ReasonNotAnswering means that the server's kernel acknowledges requests, but the process doesn't
	// answer them.
	ReasonNotAnswering = "NotAnswering"
	// ReasonStalled means that requests wait, and that the server's metrics show no work done, whatever
	// its health check says.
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
	// ReasonFewWitnesses means that there is evidence of a failure, but not enough.
	ReasonFewWitnesses = "FewWitnesses"
	// ReasonNeverAnswered means that the server hasn't answered since it started. So missing answers
	// don't count as overload.
	ReasonNeverAnswered = "NeverAnswered"
	// ReasonNobodyWatches means that there is no usable report at the moment.
	ReasonNobodyWatches = "NobodyWatches"
	// ReasonPathLossy means that observers lose packets on the way to the server, so they can't judge
	// it.
	ReasonPathLossy = "PathLossy"
	// ReasonUnasked means that observers can't judge the server, because something that the probe needs
	// is missing, or because the server rejects the probe.
	ReasonUnasked = "Unasked"
	// ReasonRecovering means that the server or node answers again, but not for long enough yet.
	ReasonRecovering = "Recovering"
	// ReasonNotRecovered means that the server or node failed and isn't known to work again.
	ReasonNotRecovered = "NotRecovered"
	// These reasons mean that the server has failed, but that the controller doesn't move its clients:
	// its pod has never been ready, is being deleted, or is exempt by annotation.
	ReasonStarting    = "Starting"
	ReasonTerminating = "Terminating"
	ReasonExempt      = "Paused"

	// Nodes.

	// ReasonBeating means that the heartbeats of the agent arrive.
	ReasonBeating = "Beating"
	// ReasonGossiping means that other agents reach the agent. Nothing is known about its heartbeats.
	ReasonGossiping = "Gossiping"
	// ReasonNothingAnswers means that there is no sign of life: no heartbeats, no gossip and no answer
	// over TCP.
	ReasonNothingAnswers = "NothingAnswers"
	// ReasonMachineAnswers means that the agent doesn't answer, but the machine does.
	ReasonMachineAnswers = "MachineAnswers"
	// ReasonGossipLost means that heartbeats arrive, but other agents can't reach the agent.
	ReasonGossipLost = "GossipLost"
	// ReasonBeatsLost means that heartbeats have stopped, but no reporter says that the node is dead.
	ReasonBeatsLost = "BeatsLost"
	// ReasonDeleted means that the Node object is gone.
	ReasonDeleted = "Deleted"
	// ReasonGoodbye means that the agent or the client disconnected on purpose.
	ReasonGoodbye = "Goodbye"

	// Clients. They also use ReasonGoodbye and ReasonBeating.

	// ReasonMissed means that a heartbeat is late.
	ReasonMissed = "Missed"
	// ReasonServerLost means that the client's server has failed.
	ReasonServerLost = "ServerLost"
	// ReasonLeaseEnded means that no heartbeat came for the time of ClientPolicy.Lease.
	ReasonLeaseEnded = "LeaseEnded"
)

// Reasons of a Brake. The condition Frozen in the API uses the same ones.
const (
	BrakePaused        = "Paused"
	BrakeStoreAway     = "StoreAway"
	BrakeWarmingUp     = "WarmingUp"
	BrakeTooManyLost   = "TooManyLost"
	BrakeTooFewHealthy = "TooFewHealthy"
)

// Limits, and the defaults of ServerPolicy.
const (
	// HungAfter is how long a request must be unanswered before an observer reports that the server
	// hangs. It is the time of seven pings.
	HungAfter = 1400 * time.Millisecond
	// These are the defaults of the API, too.
	DefaultAnswerTime = 500 * time.Millisecond
	DefaultRecovery   = 5 * time.Second
	DefaultObservers  = 3
	// NodeRecovery is how long a Dead node must show signs of life before it is Alive.
	NodeRecovery = 5 * time.Second
	// StoreAwayLimit is how long etcd may be down before failover stops, and how long failover
	// stays stopped afterwards. It is the lifetime of a server's lease, which every running
	// server renews in that time.
	StoreAwayLimit = 5 * time.Second
	// LostShare is how many nodes may fail at once, in percent, and the default for servers. If more
	// fail, failover stops, because they probably have a common cause. One may always fail.
	LostShare = 15
	// RelatedWithin is the longest time between two failures with a common cause. After that, a server
	// whose clients have moved doesn't count as failed for LostShare.
	RelatedWithin = time.Minute
	// ForgetAfter is how long a failed server counts for LostShare if its clients haven't moved. Failed
	// nodes also count that long.
	ForgetAfter = 10 * time.Minute
	// DoubtFor is the longest time between the first report against a server and the verdict, if the
	// server hangs. If too many servers become Suspect together, failover waits for that long.
	DoubtFor = time.Second
	// ProofWithin is the same for a server that can't be reached. Such a server is Dead once its lease has
	// expired, or its node is Dead.
	ProofWithin = StoreAwayLimit + time.Second
	// NodeDoubtFor is how long taints and node conditions wait if too many nodes seem to fail together. It
	// can take seconds until etcd has delivered all reports about them.
	NodeDoubtFor = 5 * time.Second
	// ThawAfter is how long failover stays stopped after the number of failed members is back below
	// LostShare.
	ThawAfter = 10 * time.Second
	// ThawAtLeast is the shortest time for which enough servers must be healthy again before failover
	// continues.
	ThawAtLeast = time.Second
	// AuthorWindow is how long an agent must run before its reports count. It is the longest time that
	// a report covers.
	AuthorWindow = 3 * time.Second
	// LeftLateMin is how many clients must leave a server before that counts as evidence.
	LeftLateMin = 3
	// LeftLateShare is like LeftLateMin, in percent of the server's clients. The higher number counts.
	LeftLateShare = 1
)
