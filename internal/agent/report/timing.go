package report

import "time"

// The agent and the simulator both use these delays and timeouts to send reports.
const (
	// CoalesceDelay is how long a change waits, so that other changes can go into the same report.
	CoalesceDelay = 5 * time.Millisecond
	// SameServerDelay is how long a report about a server is held back from the session on that server.
	// Usually the other session has sent the report by then.
	SameServerDelay = 300 * time.Millisecond
	// SendTimeout limits one attempt to send a report. MaxRetryBackoff is the longest wait before the next
	// attempt.
	SendTimeout     = 2 * time.Second
	MaxRetryBackoff = 200 * time.Millisecond
)
