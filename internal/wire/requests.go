package wire

import "time"

// RequestWindow is the period of RequestCounts.
const RequestWindow = 10 * time.Second

// RequestCounts says how the requests on a server's main port have ended in the last RequestWindow. Only the severer
// reports it, and only after a change that may matter. So the numbers of a server without failures can be old.
type RequestCounts struct {
	// Ended counts all requests. The next four count those that have failed.
	Ended int `json:"requestsEnded"`
	// Abandoned requests were given up by their client. The server has closed the connection of a dropped one.
	Abandoned int `json:"abandoned,omitempty"`
	Dropped   int `json:"dropped,omitempty"`
	// Shed counts the status 503 and refused HTTP/2 streams. Errors counts the other 5xx.
	Errors int `json:"errors,omitempty"`
	Shed   int `json:"shed,omitempty"`
	// AbandonedAfter is the mean wait of the abandoned requests. AnsweredAsLate counts the answers that took about as
	// long or longer, in the window of the last minute or two that had the most.
	AbandonedAfter time.Duration `json:"abandonedAfter,omitempty"`
	AnsweredAsLate int           `json:"answeredAsLate,omitempty"`
	// UsualWait is the time within which nine of ten answers came, rounded up. It is zero up to half a second.
	UsualWait time.Duration `json:"usualWait,omitempty"`
	// OthersEnded and OthersFailed leave out the client with the most failures. They count 5xx answers as failed
	// only with failover.onErrors.
	OthersEnded  int `json:"othersEnded,omitempty"`
	OthersFailed int `json:"othersFailed,omitempty"`
	// LastFailureMillis dates the last failure, in Unix time by the severer's clock.
	LastFailureMillis int64 `json:"lastFailure,omitempty"`
}

// Failed returns the number of requests without a good answer.
func (c RequestCounts) Failed() int { return c.Abandoned + c.Dropped + c.Errors + c.Shed }
