package wire

import "time"

// RequestWindow is the period of RequestCounts.
const RequestWindow = 10 * time.Second

// RequestCounts says how the requests on a pod's main port have ended in the last RequestWindow. Only the severer
// reports it, and only after a change that may matter. So the numbers of a pod without failures can be old.
type RequestCounts struct {
	// Ended counts all requests. The next four count those that have failed.
	Ended int `json:"requestsEnded"`
	// Abandoned counts the requests that the client gave up on.
	Abandoned int `json:"abandoned,omitempty"`
	// Dropped counts the requests that got no answer because the pod closed the connection.
	Dropped int `json:"dropped,omitempty"`
	// Shed counts the status 503 and refused HTTP/2 streams. Errors counts the other 5xx, and with failover.onErrors the
	// gRPC calls without a message.
	Errors int `json:"errors,omitempty"`
	Shed   int `json:"shed,omitempty"`
	// ShedOfOneClient counts those of Shed that have hit one client clearly more often than all others, as a tenant's
	// rate limit does. Several addresses can count as that client. It needs failover.onErrors.
	ShedOfOneClient int `json:"shedOfOneClient,omitempty"`
	// MayHideTenants is true if some requests were shed, and so few addresses have sent requests that these may be the
	// replicas of a proxy. One tenant's requests then come from all of them.
	MayHideTenants bool `json:"mayHideTenants,omitempty"`
	// Rejections describes the answers with a 4xx status. Failed doesn't include them.
	Rejections Rejections `json:"rejections,omitzero"`
	// FailsNearlyAll is true if nine of ten of the latest requests were dropped, or got an error or a 4xx. That must also
	// hold without the client that has the most of these. Timeouts don't count, because the pod may only be full.
	// For the same reason, a pod that sheds most requests must give no good answer at all.
	FailsNearlyAll bool `json:"failsNearlyAll,omitempty"`
	// AbandonedAfter is how long clients waited on average before they abandoned a request. AnsweredAsLate counts the
	// answers that took about that long or longer. For each latency bucket, it uses the highest count of any window
	// in the last minute or two.
	AbandonedAfter time.Duration `json:"abandonedAfter,omitempty"`
	AnsweredAsLate int           `json:"answeredAsLate,omitempty"`
	// UsualWait is the 90th percentile of the response time, rounded up. It is zero if that percentile is half a second
	// or less.
	UsualWait time.Duration `json:"usualWait,omitempty"`
	// OthersEnded and OthersFailed count the ended and the failed requests of all clients except the one with the most
	// failures. A 5xx answer counts as failed here only if failover.onErrors is set.
	OthersEnded  int `json:"othersEnded,omitempty"`
	OthersFailed int `json:"othersFailed,omitempty"`
	// HasOneClient is true if one connection has nearly all requests, so that too few remain without it.
	HasOneClient bool `json:"oneClient,omitempty"`
	// SpeaksGRPC is true if there are Errors on a port with gRPC. DoMostClientsFail then says whether many requests fail
	// on most connections.
	SpeaksGRPC        bool `json:"speaksGRPC,omitempty"`
	DoMostClientsFail bool `json:"mostClientsFail,omitempty"`
	// LastFailureMillis dates the last failure, in Unix time by the severer's clock.
	LastFailureMillis int64 `json:"lastFailure,omitempty"`
	// Times says how long the answers took.
	Times AnswerTimes `json:"answerTimes,omitzero"`
}

// Rejections describes the answers with a 4xx status.
type Rejections struct {
	// Count is their number. RateLimited of them have the status 429.
	Count       int `json:"rejected"`
	RateLimited int `json:"rateLimited,omitempty"`
	// HitMostClients is true if most connections get many, and if not only one client does.
	HitMostClients bool `json:"hitMostClients,omitempty"`
	// LastMillis dates the last one, like RequestCounts.LastFailureMillis.
	LastMillis int64 `json:"lastRejection"`
}

// Failed returns the number of requests without a good answer.
func (c RequestCounts) Failed() int { return c.Abandoned + c.Dropped + c.Errors + c.Shed }

// EmptyCalls returns the number of Errors that may be gRPC calls with a harmless status, such as NOT_FOUND.
func (c RequestCounts) EmptyCalls() int {
	if c.SpeaksGRPC {
		return c.Errors
	}
	return 0
}
