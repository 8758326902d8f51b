package agenttest

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/report"
)

// Starve records enough stalls before end that the process counts as starved, from now until a few seconds after end.
func Starve(d *report.StallDetector, end time.Time) {
	for at := end.Add(-3 * time.Second); at.Before(end); at = at.Add(time.Second) {
		d.CheckForStall(at, at.Add(time.Second))
	}
}
