package report

import "time"

// The agent and the simulator both use these delays and timeouts to send reports.
const (
	// ChangeCoalesceDelay is how long a change waits, so that other changes can go into the same report.
	ChangeCoalesceDelay = 5 * time.Millisecond
	// ReportToAffectedServerDelay is how long an agent waits before it sends a report about a server to that
	// same server. By then, the agent has usually sent the report through its session with another server.
	ReportToAffectedServerDelay = 300 * time.Millisecond
	// SendTimeout limits one attempt to send a report. MaxRetryBackoff is the longest wait before the next
	// attempt.
	SendTimeout     = 2 * time.Second
	MaxRetryBackoff = 200 * time.Millisecond
)
