package report

import "time"

// The agent and the simulator send reports with these times.
const (
	// Coalesce is how long a change waits, so that others can go into the same report.
	Coalesce = 5 * time.Millisecond
	// Yield is how long a report about a server isn't sent through that server. Usually the other
	// session has sent it by then.
	Yield = 300 * time.Millisecond
	// Timeout limits one attempt to send. Retry is the longest wait before the next one.
	Timeout = 2 * time.Second
	Retry   = 200 * time.Millisecond
)
